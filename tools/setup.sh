#!/usr/bin/env bash
# Provides all that some targets of make or some suites need, before anything is compiled.
#
#   tools/setup.sh [GOAL...]            a C compiler, Rust, and the tools in tools/needs.sh
#   tools/setup.sh --no-rust [GOAL...]  leaves Rust to the user who will compile
#   tools/setup.sh --list [GOAL...]     only prints the names of the tools
#
# It runs at most one command as root, which installs packages of Debian or Ubuntu. Rust goes to the
# home directory. `cargo xtask` puts the packages of PyPI and npm into the checkout.
set -euo pipefail
cd "$(dirname "$0")/.."
source tools/paths.sh
source tools/needs.sh

say() { printf 'setup: %s\n' "$@" >&2; }
fail() { say "$@"; exit 1; }
have() { type "$@" >/dev/null 2>&1; }
is_root() { [ "$(id -u)" = 0 ]; }
has_header() { cc -E -isystem "$unpacked/include" - <<<"#include <$1>"; }

# has_version PROGRAM OLDEST
has_version() {
    [[ $("$1" --version 2>/dev/null) =~ ([0-9]+)\.([0-9]+) ]] &&
        ((BASH_REMATCH[1] * 1000 + BASH_REMATCH[2] >= ${2%.*} * 1000 + ${2#*.}))
}

oldest_rust=$(sed -nE 's/^rust-version = "(.*)"/\1/p' Cargo.toml)
has_rust() { has_version cargo "$oldest_rust" && has_version rustc "$oldest_rust" && have rustfmt; }

row() { method=$1 packages=$2 probe=$3; }

# missing METHOD...: prints the missing tools with one of these methods.
missing() {
    local tool
    for tool in $tools; do
        describe "$tool"
        if [[ " $* " = *" $method "* ]] && ! eval "$probe" >/dev/null 2>&1; then echo "$tool"; fi
    done
}

# packages_of TOOL...
packages_of() {
    local tool all=
    for tool; do
        describe "$tool"
        all+=" $packages"
    done
    echo "${all# }"
}

# install_packages TOOL...
install_packages() {
    local list script
    list=$(packages_of "$@")
    say "installing $list"
    # A source that is broken, such as the installation medium, need not matter for these packages.
    script="apt-get update -qq; DEBIAN_FRONTEND=noninteractive apt-get install -qq --no-remove \
        --no-install-recommends -o DPkg::Lock::Timeout=600 $list </dev/null >/dev/null"
    if is_root; then
        sh -c "$script"
    elif have sudo; then
        sudo sh -c "$script"
    else
        # Debian installs no sudo if root has a password.
        [ -t 0 ] && say "su asks for the password of root" && su - root -c "$script"
    fi || fail "cannot install packages; run this as root, and try again:" \
        "  apt-get update; apt-get install --no-install-recommends $list"
}

# Runs apt-get with package lists of its own, because only root can update those of the system.
private_apt() {
    apt-get -qq -o Dir::State::Lists="$unpacked/apt/lists" -o Dir::Cache="$unpacked/apt" \
        -o Debug::NoLocking=true -o APT::Sandbox::User="$(id -un)" "$@"
}

# wrap NAME COMMAND...: creates a program that runs COMMAND with the libraries in $libraries.
wrap() {
    printf '#!/usr/bin/env bash\nLD_LIBRARY_PATH=%q exec %s"$@"\n' "$libraries" "$(printf '%q ' "${@:2}")" \
        >"$unpacked/bin/$1"
    chmod +x "$unpacked/bin/$1"
}

# unpack TOOL: unpacks its packages, and those of their dependencies that the system lacks.
unpack() (
    home=$unpacked/$1
    libraries=$home/usr/lib/$(cc -print-multiarch)
    describe "$1"
    rm -rf "$home"
    mkdir -p "$home/usr/lib"
    cd "$home"
    ln -s usr/lib lib
    absent=$(private_apt install --simulate --no-install-recommends $packages | sed -nE 's/^Inst ([^ ]+) \(.*/\1/p')
    private_apt download $packages $absent
    for package in *.deb; do dpkg-deb --fsys-tarfile "$package" | tar -x --keep-directory-symlink; done
    rm ./*.deb
    case $1 in
    cjson)
        cp -L "$(compgen -G "$libraries/libcjson.so.1" || cc -print-file-name=libcjson.so.1)" "$unpacked/lib"
        ln -sf libcjson.so.1 "$unpacked/lib/libcjson.so"
        cp -r usr/include/cjson "$unpacked/include"
        ;;
    uwsgi) wrap uwsgi_python3 "$home/usr/bin/uwsgi-core" --plugin "$home"/usr/lib/uwsgi/plugins/python3?*_plugin.so ;;
    *) wrap "$1" "$home/usr/bin/$1" ;;
    esac
)

# unpack_packages TOOL...
unpack_packages() {
    local tool
    say "unpacking $(packages_of "$@") in $unpacked"
    mkdir -p "$unpacked"/{apt/{lists,archives}/partial,bin,include,lib}
    private_apt update || say "continuing with the sources that apt could read"
    for tool; do unpack "$tool"; done
    rm -r "$unpacked/apt"
}

provide_tools() {
    local tool absent privileged=install
    absent=$(missing manual)
    for tool in $absent; do say "install $(packages_of "$tool"), and try again"; done
    [ -z "$absent" ] || exit 1

    if is_root; then privileged+=" if-root"; fi
    absent=$(missing $privileged either unpack)
    [ -n "$absent" ] || return 0
    have apt-get || fail "install this system's equivalents of Debian's $(packages_of $absent), and try again"

    if is_root || [ -n "$(missing install)" ]; then
        absent=$(missing $privileged either)
        [ -z "$absent" ] || install_packages $absent
    fi
    absent=$(missing either unpack)
    [ -z "$absent" ] || unpack_packages $absent

    absent=$(missing $privileged either unpack)
    for tool in $absent; do
        describe "$tool"
        say "the system's $tool is too old, or another one hides it; it fails the check: $probe"
    done
    [ -z "$absent" ] || exit 1
}

# A rustup that a cargo of the system hides is of no use.
needs_rustup() { ! [ "$(command -v cargo)" -ef "$(command -v rustup)" ] && ! has_rust; }

provide_rust() {
    local toolchain advice="install Rust $oldest_rust or later from https://rustup.rs, and try again"
    if needs_rustup; then
        say "found no Rust $oldest_rust or later with rustfmt; installing rustup in $cargo_bin"
        curl -sSfL "${RUSTUP_UPDATE_ROOT:-https://static.rust-lang.org/rustup}/rustup-init.sh" |
            RUSTUP_INIT_SKIP_PATH_CHECK=yes sh -s -- -y -q --default-toolchain none --no-modify-path >/dev/null ||
            fail "$advice"
        hash -r
        say "make finds it there; to run cargo yourself: export PATH=\"$cargo_bin:\$PATH\""
    fi
    toolchain=$(sed -nE 's/^channel = "(.*)"/\1/p' rust-toolchain.toml)
    if have rustup && ! rustup toolchain list | grep "^$toolchain-" >/dev/null; then
        say "installing Rust $toolchain"
        rustup toolchain install "$toolchain" --no-self-update --profile minimal -c rustfmt -c clippy
    fi
    has_rust || fail "$advice"
}

option=
case ${1:-} in --list | --no-rust) option=$1 && shift ;; esac
tools=$({ echo cc certificates; needs "$@"; } | tr ' ' '\n' | sort -u)
for tool in $tools; do describe "$tool"; done
if [ "$option" = --list ]; then exec echo "$tools"; fi

is_writable "$target" || fail "cannot write to $target; change its owner, or set CARGO_TARGET_DIR"
if [[ $tools != *curl* ]] && needs_rustup; then tools+=" curl"; fi
provide_tools
[ "$option" = --no-rust ] || provide_rust
