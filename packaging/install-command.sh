#!/usr/bin/env bash
# Installs the command, the alert rules for Prometheus and the unit for systemd.
#
#   packaging/install-command.sh PREFIX
#
# DESTDIR    directory to install to instead of /, for packages; installed files do not contain it
# BUILD      directory that contains the command that cargo built; by default it is built
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH"
[ $# -eq 1 ] || { echo "usage: $0 PREFIX" >&2; exit 2; }
prefix=$1
if [ -z "${BUILD:-}" ]; then
    cargo build --quiet --locked --release -p spanlog-cli
    BUILD=${CARGO_TARGET_DIR:-target}/${CARGO_BUILD_TARGET:-}/release
fi
to=${DESTDIR:-}$prefix
unit=$to/lib/systemd/system/spanlog-http@.service

install -d "$to/bin" "$to/share/spanlog" "$to/lib/systemd/system"
install -m 755 "$BUILD/spanlog" "$to/bin/"
install -m 644 packaging/alerts.yml "$to/share/spanlog/"
sed "s|@bindir@/spanlog|\"$prefix/bin/spanlog\"|" packaging/spanlog-http@.service >"$unit"
chmod 644 "$unit"
