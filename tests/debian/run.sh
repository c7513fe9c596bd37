#!/usr/bin/env bash
# The suite `debian`: follows the README on a minimal Debian 12 in target/debian/ACCOUNT.
#
#   tests/debian/run.sh ACCOUNT create|demo|test|install|remove
#   tests/debian/run.sh ACCOUNT run PROMPTS COMMAND    any command, in the copy of the checkout
#
# The account `root` starts with make and nothing else. The account `user` also has Git, Debian's old
# cargo, and a sudo that asks for the password every time.
#
# PROFILE   cargo's profile for `make install`
set -euo pipefail
[ "$(id -u)" = 0 ] || exec sudo --preserve-env "$0" "$@"
cd "$(dirname "$0")/../.."
source tools/paths.sh
account=$1
case $account in
root) home=/root packages=(make) prompts=0 ;;
user) home=/home/user packages=(make git cargo sudo) prompts=1 ;;
*) echo "unknown account $account, expected root or user" >&2 && exit 2 ;;
esac
system=$target/debian/$account
release=bookworm
export PASSWORD=spanlog

# The system gets this machine's way to the registries, and no other variable.
bundle=/etc/ssl/certs/ca-certificates.crt
settings=("PIP_CERT=$bundle" "NODE_EXTRA_CA_CERTS=$bundle")
while read -r setting; do settings+=("$setting"); done < <(
    if url=$(python3 -m pip config get global.index-url 2>/dev/null); then echo "PIP_INDEX_URL=$url"; fi
    if url=$(npm config get registry 2>/dev/null); then echo "npm_config_registry=$url"; fi
    env | grep -iE '^([a-z]+_proxy|PIP_(INDEX_URL|DEFAULT_TIMEOUT)|RUSTUP_(DIST_SERVER|UPDATE_ROOT))='
)

# The mounts and the processes end with the command. After chroot, unlike pivot_root, Linux would
# refuse the user namespaces that a real machine has.
# shellcheck disable=SC2016
enter=(env -i PATH=/usr/sbin:/usr/bin TERM=dumb "${settings[@]}" unshare --mount --pid --kill-child bash -ec '
    mount --bind "$0" "$0"
    cd "$0"
    mount -t proc proc proc
    mount --rbind /sys sys
    mount --rbind /dev dev
    mount -t tmpfs tmpfs dev/shm
    pivot_root . mnt
    umount --lazy /mnt
    # Not exec: the first process has to reap orphans.
    "$@" || exit' "$system")

# run PROMPTS COMMAND
run() {
    python3 tests/debian/terminal.py "$1" "${enter[@]}" runuser --user "$account" -- \
        bash --login -ec "cd $home/spanlog; $2"
}

remove() { rm -rf --one-file-system "$system"; }

create() {
    local sources mirror cargo_settings=${CARGO_HOME:-$HOME/.cargo}/config.toml
    # shellcheck disable=SC2016
    sources=$(apt-get indextargets --no-release-info --format 'deb $(REPO_URI) $(RELEASE) main' | sort -u |
        grep -E "/debian(-security)?/ $release(-security|-updates)? ") || { echo "needs Debian 12" >&2 && exit 1; }
    mirror=$(awk -v release=$release '$3 == release { print $2; exit }' <<<"$sources")
    remove
    mkdir -p "$system"
    unshare --mount debootstrap --variant=minbase $release "$system" "$mirror"
    echo "$sources" >"$system/etc/apt/sources.list"
    apt-config dump | sed -nE '/^Acquire::(https?::|Check-)/Ip' >"$system/etc/apt/apt.conf.d/host"
    cp /etc/hosts "$system/etc"
    echo "127.0.1.1 $(uname -n)" >>"$system/etc/hosts"
    cp -rL /usr/local/share/ca-certificates "$system/usr/local/share"
    "${enter[@]}" sh -ec "
        export DEBIAN_FRONTEND=noninteractive
        apt-get update -qq
        apt-get install -qq --no-install-recommends ${packages[*]}
        rm -r /var/lib/apt/lists/*"
    if [ "$account" = user ]; then
        "${enter[@]}" sh -ec "useradd --create-home --groups sudo user; echo user:$PASSWORD | chpasswd"
        echo 'Defaults timestamp_timeout=0' >"$system/etc/sudoers.d/always-ask"
    fi
    [ ! -e "$cargo_settings" ] || install -D -m 600 "$cargo_settings" "$system$home/.cargo/config.toml"

    git init --quiet "$system$home/spanlog"
    git ls-files -z --cached --others --exclude-standard | tar -c --null -T - | tar -x -C "$system$home/spanlog"
    "${enter[@]}" chown -R "$account:" $home
}

check_demo() {
    run $prompts 'set -o pipefail; make demo | tee ../demo.log'
    grep -E 'importing [0-9]+ lines of /var/log/dpkg.log' "$system$home/demo.log"
}

# As a background job, which ignores SIGINT, and with settings that tests must not notice. Root can
# run every test, so CI turns its skips into failures.
check_test() {
    local is_strict=false
    [ "$account" != root ] || is_strict=true
    run 0 "umask 077; ulimit -Sn 256; CI=$is_strict TZ=XYZ-13 LC_ALL=POSIX NODE_ENV=production make test & wait \$!"
}

# shellcheck disable=SC2016
check_install() {
    local command="make install ${PROFILE:+PROFILE=$PROFILE}"
    if [ "$account" = user ]; then
        run 0 "$command PREFIX=$home/.local; $home/.local/bin/spanlog --version"
        command="sudo $command"
    fi
    run $prompts "$command"
    run 0 'spanlog serve --help | grep -e --etcd
        cc examples/c/quickstart.c -lspanlog -o ../quickstart
        ../quickstart "$(mktemp -d)/store"
        test -z "$(find . ! -user "$USER")"'
}

case $2 in
create | remove | run) "${@:2}" ;;
demo | test | install) "check_$2" ;;
*) echo "unknown stage $2" >&2 && exit 2 ;;
esac
