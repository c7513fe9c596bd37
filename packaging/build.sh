#!/usr/bin/env bash
# Builds the binary packages of one platform: a wheel, an npm package, an archive with the C library
# and the command, and for glibc the Debian packages. Runs on Linux.
#
#   packaging/build.sh PLATFORM FOLDER     PLATFORM is a Rust target from packaging/platforms.sh
#
# PROFILE   cargo profile: dist (the default) or draft
# COMMAND   as for deb.sh
set -euo pipefail
[ $# -eq 2 ] || { echo "usage: $0 PLATFORM FOLDER" >&2; exit 2; }
out=$(realpath -m "$2")
cd "$(dirname "$0")/.."
source scripts/python.sh
source packaging/platforms.sh
profile=${PROFILE:-dist}
export PLATFORM=$1 BUILD=$CARGO_TARGET_DIR/$1/$profile MACOSX_DEPLOYMENT_TARGET=$oldest_macos
case $PLATFORM in
*-gnu) suffix=so policy=(--compatibility "manylinux_${oldest_glibc/./_}") ;;
*-musl) suffix=so policy=(--compatibility musllinux_1_2) ;;
*-darwin) suffix=dylib policy=() ;;
esac
export "CARGO_TARGET_$(tr a-z- A-Z_ <<<"$PLATFORM")_LINKER=$(cross_compiler "$PLATFORM")"
flags=(--locked --profile "$profile" --target "$PLATFORM")

# One at a time, so that the libraries do not get the features that the command needs.
for crate in cli ffi node; do cargo build "${flags[@]}" -p spanlog-$crate; done
maturin build "${flags[@]}" "${policy[@]}" --auditwheel check -m bindings-python/Cargo.toml --out "$out"
node packaging/npm.mjs pack "$out" "$PLATFORM" "$BUILD/libspanlog_node.$suffix"
[[ $PLATFORM != *-gnu ]] || packaging/deb.sh "$out"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
name=spanlog-$version-$PLATFORM
DESTDIR=$work packaging/install.sh /usr/local
mv "$work/usr/local" "$work/$name"
install -D -t "$work/$name/bin" "$BUILD/spanlog"
install -D -m 644 -t "$work/$name/share/doc/spanlog" README.md LICENSE CHANGELOG.md
tar -czf "$out/$name.tar.gz" --owner=0 --group=0 -C "$work" "$name"
