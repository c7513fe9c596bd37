#!/usr/bin/env bash
# Builds the binary packages of platforms: a wheel, an npm package, an archive with the C library and
# the command, and for glibc the Debian packages. `cargo xtask release` runs it.
#
#   tools/packaging/build.sh FOLDER PLATFORM...     a PLATFORM is a Rust target from platforms.sh
#
# PROFILE   cargo profile: dist (the default) or draft
# COMMAND   as for deb.sh
set -euo pipefail
[ $# -ge 2 ] || { echo "usage: $0 FOLDER PLATFORM..." >&2; exit 2; }
out=$(realpath -m "$1")
shift
cd "$(dirname "$0")/../.."
source tools/packaging/platforms.sh
profile=${PROFILE:-dist}
export MACOSX_DEPLOYMENT_TARGET=$oldest_macos
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

archive() {
    local name=spanlog-$version-$RUST_PLATFORM
    DESTDIR=$work tools/packaging/install.sh /usr/local
    DESTDIR=$work tools/packaging/install-command.sh /usr/local
    mv "$work/usr/local" "$work/$name"
    install -D -m 644 -t "$work/$name/share/doc/spanlog" README.md LICENSE NOTICE CHANGELOG.md
    tar -czf "$out/$name.tar.gz" --owner=0 --group=0 -C "$work" "$name"
}

for RUST_PLATFORM; do
    compiler=$(cross_compiler "$RUST_PLATFORM")
    export "CARGO_TARGET_$(tr a-z- A-Z_ <<<"$RUST_PLATFORM")_LINKER=$compiler" "CC_${RUST_PLATFORM//-/_}=$compiler"
done
# One at a time, so that the libraries do not get the features that the command needs.
for crate in "cli --features=etcd" ffi node; do
    cargo build --locked --profile "$profile" "${@/#/--target=}" -p spanlog-$crate
done
for RUST_PLATFORM; do
    export RUST_PLATFORM BUILD=$CARGO_TARGET_DIR/$RUST_PLATFORM/$profile
    case $RUST_PLATFORM in
    *-gnu) suffix=so policy=(--compatibility "manylinux_${oldest_glibc/./_}") ;;
    *-musl) suffix=so policy=(--compatibility musllinux_1_2) ;;
    *-darwin) suffix=dylib policy=() ;;
    esac
    maturin build --locked --profile "$profile" --target "$RUST_PLATFORM" "${policy[@]}" --auditwheel check \
        -m bindings-python/Cargo.toml --out "$out"
    node tools/packaging/npm.mjs pack "$out" "$RUST_PLATFORM" "$BUILD/libspanlog_node.$suffix"
    archive
    [[ $RUST_PLATFORM != *-gnu ]] || tools/packaging/deb.sh "$out"
done
