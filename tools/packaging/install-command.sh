#!/usr/bin/env bash
# Installs the command, the alert rules for Prometheus and the units for systemd.
#
#   tools/packaging/install-command.sh PREFIX
#
# DESTDIR    directory to install to instead of /, for packages; installed files do not contain it
# BUILD      directory that contains the command that cargo built
set -euo pipefail
cd "$(dirname "$0")/../.."
[ $# -eq 1 ] || { echo "usage: $0 PREFIX" >&2; exit 2; }
prefix=$1
: "${BUILD:?is not set; run make install}"
to=${DESTDIR:-}$prefix

install -d "$to/bin" "$to/share/spanlog" "$to/lib/systemd/system"
install -m 755 "$BUILD/spanlog" "$to/bin/"
install -m 644 tools/packaging/alerts.yml "$to/share/spanlog/"
for name in spanlog-http spanlog-node; do
    unit=$to/lib/systemd/system/$name@.service
    sed "s|@bindir@/spanlog|\"$prefix/bin/spanlog\"|" "tools/packaging/$name@.service" >"$unit"
    chmod 644 "$unit"
done
