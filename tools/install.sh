#!/usr/bin/env bash
# `make install`: builds and installs the command and the library for C and C++.
#
#   tools/install.sh PREFIX
#
# SLIM      if 1, only the library, built for size and without SQL filter conditions and TLS
# PROFILE   cargo's profile, default: release
#
# tools/packaging/install.sh describes DESTDIR and LIBDIR.
set -euo pipefail
cd "$(dirname "$0")/.."
source tools/paths.sh
[ $# -eq 1 ] || { echo "usage: $0 PREFIX" >&2; exit 2; }
prefix=$1
if ! is_writable "${DESTDIR:-}$prefix"; then
    echo "cannot write to ${DESTDIR:-}$prefix; run \`sudo make install\`, or add PREFIX=\$HOME/.local" >&2
    exit 1
fi

# Under sudo, the user compiles: Rust is in that user's home, and the checkout must not get files of
# root. A login shell restores the variables that sudo has removed.
builder=(bash)
if [ "$(id -u)" = 0 ] && [ ! -O . ] && [ -n "${SUDO_USER:-}" ]; then
    builder=(sudo --preserve-env --set-home --user "$SUDO_USER" bash --login)
fi
as_builder() { "${builder[@]}" -c 'cd "$0" && source tools/paths.sh && exec "$@"' "$PWD" "$@"; }
build() { as_builder cargo build --locked --target-dir "$target" --profile "$profile" "$@"; }

# Where setup cannot provide protoc, the command is built without it.
goal=build
if [ "${SLIM:-}" != 1 ] && command -v apt-get >/dev/null; then goal=install; fi
tools/setup.sh --no-rust $goal
as_builder tools/setup.sh

profile=${PROFILE:-release}
[ "${SLIM:-}" != 1 ] || profile=slim
export BUILD=$target/${CARGO_BUILD_TARGET:-}/${profile/#dev/debug}
if [ "${SLIM:-}" = 1 ]; then
    build --package spanlog-ffi --no-default-features
else
    features=etcd
    if ! command -v "${PROTOC:-protoc}" >/dev/null; then
        echo "warning: protoc is missing, so the command is built without \`serve --etcd\`" >&2
        features=
    fi
    # Separately, so that the library does not get the features of the command's dependencies.
    build --package spanlog-cli --features "$features"
    build --package spanlog-ffi
    tools/packaging/install-command.sh "$prefix"
fi
tools/packaging/install.sh "$prefix"
