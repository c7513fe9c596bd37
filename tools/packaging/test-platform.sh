#!/usr/bin/env bash
# Installs a package of a platform and tests it. On Linux, it runs the scenarios in the platform's
# container (container.sh). Packages for macOS are installed and linked, but cannot be run.
#
#   tools/packaging/test-platform.sh PLATFORM FOLDER wheel|npm|archive|deb
#
# FOLDER    contains the packages
# COMMAND   a spanlog command that runs on this machine
set -euo pipefail
platform=$1 out=$(realpath "$2")
cd "$(dirname "$0")/../.."
source tools/packaging/platforms.sh
root=$CARGO_TARGET_DIR/containers/$platform
processor=${platform%%-*}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

inside() { tools/packaging/container.sh "$platform" "$@"; }

is_macos() { [[ $platform = *-darwin ]]; }

# is_mach_o FILE: succeeds if the file is a binary for macOS and the platform's processor.
is_mach_o() {
    local cpu=0100000c
    [ "$processor" = aarch64 ] || cpu=01000007
    [ "$(od -An -tx4 -N8 "$1")" = " feedfacf $cpu" ]
}

test_wheel() {
    local install=(install --no-index --find-links "$out" --only-binary :all: --target "$work" spanlog)
    case $platform in
    *-gnu) inside python3 -m pip "${install[@]}" ;;
    *) pip "${install[@]}" --platform "$(wheel_tag "$platform")" ;;
    esac
    if is_macos; then
        is_mach_o "$work/spanlog/_spanlog.abi3.so"
    else
        # Without --basetemp, pytest deletes the files of the other platforms' runs when it exits.
        PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 PYTHONPATH=$work:$(echo "$tools"/lib/python3*/site-packages) \
            inside python3 -m pytest --basetemp="$work/pytest" bindings-python/tests/test_scenarios.py
    fi
}

test_npm() {
    local flags installed
    case $platform in
    *-gnu) flags=(--os=linux --libc=glibc) ;;
    *-musl) flags=(--os=linux --libc=musl) ;;
    *-darwin) flags=(--os=darwin) ;;
    esac
    node tools/packaging/npm.mjs install "$out" "$work" "${flags[@]}" \
        --cpu="$(debian_arch "$platform" | sed s/amd/x/)"
    installed=("$work"/node_modules/spanlog-*/spanlog.node)
    [ ${#installed[@]} = 1 ]
    if is_macos; then
        is_mach_o "${installed[0]}"
    else
        cp -r bindings-node/test tests/scenarios "$work"
        inside node "$work/test/scenarios.test.js"
    fi
}

# Reads a store of RocketMQ, and exchanges a store with the command of this machine.
test_command() {
    tar -xzf tests/golden/v5-basic/store.tar.gz -C "$work"
    inside "$1" verify --root "$work/store"
    echo tea | inside "$1" append --root "$work/new" --topic orders --lines -
    echo coffee | "$COMMAND" append --root "$work/new" --topic orders --lines -
    [ "$(inside "$1" read --root "$work/new" --topic orders --bodies)" = $'tea\ncoffee' ]
}

# run_scenarios COMPILER FLAGS...
run_scenarios() {
    "$1" -O0 -fno-sanitize=all -D_GNU_SOURCE -I"$root/src" "$root/src/cjson/cJSON.c" \
        tests/c/{scenarios,values,results,consumers,verify,hosting}.c "${@:2}" -o "$work/scenarios"
    inside "$work/scenarios" "$work" tests/scenarios/*.json
}

# shellcheck disable=SC2046
test_archive() {
    local cc config=(pkg-config --define-prefix --cflags --libs spanlog)
    cc=$(cross_compiler "$platform")
    tar -xzf "$out/spanlog-$version-$platform.tar.gz" --strip-components=1 -C "$work"
    export PKG_CONFIG_PATH=$work/lib/pkgconfig
    if is_macos; then
        is_mach_o "$work/bin/spanlog"
        "$cc" examples/c/quickstart.c $("${config[@]}") -o "$work/quickstart"
        grep -q "@rpath/libspanlog.$abi_version.dylib" "$work/quickstart"
        return
    fi
    test_command "$work/bin/spanlog"
    readelf --dyn-syms --wide "$work/lib/libspanlog.so" | grep "spanlog_store_open@@SPANLOG_$abi_version"
    run_scenarios "$cc" $("${config[@]}") -Wl,-rpath,"$work/lib"
    rm "$work"/lib/libspanlog.so*
    # Unlike gcc and clang, zig does not link an unwinder by itself.
    run_scenarios "$cc" $("${config[@]}" --static) -lunwind
}

# Installs, uses and removes the packages with dpkg. Overlays in a private mount namespace receive
# the changes, so this machine stays as it is. Needs root.
install_with_dpkg() {
    local as_root=()
    [ "$(id -u)" = 0 ] || as_root=(sudo -n)
    mkdir "$work/layers"
    "${as_root[@]}" unshare --mount bash -euxs "$work/layers" "$abi_version" \
        "$out"/*_"$(debian_arch "$platform")".deb <<'END'
layers=$1 abi_version=$2
shift 2
mount -t tmpfs layers "$layers"
for directory in etc usr var/cache var/lib var/log; do
    mkdir -p "$layers/$directory"/{upper,work}
    mount -t overlay layer "/$directory" \
        -o "lowerdir=/$directory,upperdir=$layers/$directory/upper,workdir=$layers/$directory/work"
done
dpkg --install "$@"
gcc examples/c/quickstart.c $(pkg-config --cflags --libs spanlog) -o "$layers/quickstart"
"$layers/quickstart" "$layers/store"
/usr/bin/spanlog verify --root "$layers/store"
ls /usr/lib/systemd/system/spanlog-http@.service /usr/share/spanlog/alerts.yml
dpkg --remove spanlog libspanlog-dev "libspanlog$abi_version"
[ ! -e /usr/include/spanlog.h ]
[[ $(ldconfig -p) != *libspanlog* ]]
END
}

test_deb() {
    local package file needed
    for package in "libspanlog$abi_version" libspanlog-dev spanlog; do
        file=$out/${package}_${version}_$(debian_arch "$platform").deb
        dpkg-deb --extract "$file" "$work"
        [ $package != libspanlog-dev ] || continue
        needed=$(dpkg-deb --field "$file" Depends | grep -oP '^libc6 \(>= \K[0-9.]+(?=\)$)')
        dpkg --compare-versions "$needed" le "$oldest_glibc"
    done
    test_command "$work/usr/bin/spanlog"
    [ "$processor" != "$(uname -m)" ] || install_with_dpkg
    export PKG_CONFIG_SYSROOT_DIR=$work PKG_CONFIG_LIBDIR=$work/usr/lib/$processor-linux-gnu/pkgconfig
    # shellcheck disable=SC2046
    run_scenarios "$processor-linux-gnu-gcc" -static $(pkg-config --static --cflags --libs spanlog)
}

"test_$3"
