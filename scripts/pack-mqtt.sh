#!/usr/bin/env bash
# Builds aedes-persistence-spanlog and spanlog for this machine, and installs their tarballs in a
# directory. All other packages have the versions of the lock file.
#
#   scripts/pack-mqtt.sh DIRECTORY  replaces DIRECTORY
#
# PROFILE   as for scripts/pack-node.sh
set -euo pipefail
folder=$(realpath -m "${1:?usage: pack-mqtt.sh DIRECTORY}")
cd "$(dirname "$0")/.."
scripts/node-tools.sh brokers/mqtt
scripts/pack-node.sh "$folder"
node packaging/npm.mjs pack-mqtt "$folder"
cp -RP brokers/mqtt/node_modules/* "$folder/node_modules"
# Not with npm, which would ask the public registry for spanlog.
tar -xzf "$folder"/aedes-persistence-spanlog-*.tgz -C "$folder"
mv "$folder/package" "$folder/node_modules/aedes-persistence-spanlog"
