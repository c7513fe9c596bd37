#!/usr/bin/env bash
# Builds the Node.js packages for this machine, and installs their tarballs in a directory.
#
#   scripts/pack-node.sh DIRECTORY  replaces DIRECTORY
#   scripts/pack-node.sh --check    succeeds if this machine has the required Node.js and npm
#
# PROFILE   cargo profile: dev, or release (the default)
set -euo pipefail
export PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH"

new_enough='const [a, b] = process.versions.node.split("."); process.exit(a > 20 || a == 20 && b >= 17 ? 0 : 1)'
case ${1:?usage: pack-node.sh DIRECTORY} in
--check)
    command -v npm >/dev/null && node -e "$new_enough"
    exit
    ;;
/*) folder=$1 ;;
*) folder=$PWD/$1 ;;
esac
cd "$(dirname "$0")/.."

profile=${PROFILE:-release}
host=$(rustc -vV | sed -n 's/^host: //p')
library=libspanlog_node.so
case $host in
*-darwin) library=libspanlog_node.dylib ;;
esac
flags=(--quiet --locked --profile "$profile" --target "$host" -p spanlog-node)
[ "$profile" = dev ] || flags+=(-- -C strip=symbols)
cargo rustc "${flags[@]}"

rm -rf "$folder"
node packaging/npm.mjs pack "$folder"
node packaging/npm.mjs pack "$folder" "$host" "${CARGO_TARGET_DIR:-target}/$host/${profile/dev/debug}/$library"
node packaging/npm.mjs install "$folder" "$folder"
