#!/usr/bin/env bash
# Packs the Node.js package, installs it in a new directory and tests it there.
#
# SPANLOG_COMMAND   path of the spanlog command (default: builds it)
# PROFILE           cargo profile: dev (the default) or release
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/checks.sh

folder=$target/node-test
scripts/node-tools.sh
scripts/pack-node.sh "$folder"
cp -r bindings-node/test "$folder/test"
cp -r examples/node "$folder/examples"
cp -r tests/scenarios "$folder/scenarios"
cp README.md "$folder"
if [ -z "${SPANLOG_COMMAND:-}" ]; then
    cargo build --quiet --locked --profile "$PROFILE" -p spanlog-cli
    export SPANLOG_COMMAND=$BUILD/spanlog
fi
export SPANLOG_TOOLS=$PWD/bindings-node/node_modules

cd "$folder"
exec node --test --test-reporter=dot --test-reporter-destination=stdout \
    --test-reporter=junit --test-reporter-destination="$results/node.xml" test/*.test.js
