# The directories into which tools/setup.sh installs. Requires: the current one is the checkout.
target=${CARGO_TARGET_DIR:-target}
[[ $target = /* ]] || target=$PWD/$target
unpacked=$target/unpacked
cargo_bin=${CARGO_HOME:-$HOME/.cargo}/bin
export PATH=$cargo_bin:$unpacked/bin:$PATH:/usr/sbin:/sbin

# is_writable DIRECTORY: returns 0 if this user can write to it, or create it.
is_writable() {
    local path=$1
    while [ ! -e "$path" ]; do path=$(dirname "$path"); done
    [ -d "$path" ] && [ -w "$path" ]
}
