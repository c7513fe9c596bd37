#!/usr/bin/env bash
# Packs aedes-persistence-spanlog, installs it in a new directory and tests it there.
#
# SPANLOG_COMMAND   path of the spanlog command (default: builds it)
# PROFILE           cargo profile: dev (the default) or release
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/checks.sh

folder=$target/mqtt-test
scripts/pack-mqtt.sh "$folder"
cp -r brokers/mqtt/test "$folder/test"
cp bindings-node/test/limits.js "$folder/test"
if [ -z "${SPANLOG_COMMAND:-}" ]; then
    cargo build --quiet --locked --profile "$PROFILE" -p spanlog-cli
    export SPANLOG_COMMAND=$BUILD/spanlog
fi
TMPDIR=$(mktemp -d)
trap 'rm -rf "$TMPDIR"' EXIT

# run_tests NAME ARGUMENT...: writes the results to NAME.xml.
run_tests() {
    node --test --test-concurrency=3 --test-timeout=$((hang_timeout_s * 1000 / 4)) \
        --test-reporter=dot --test-reporter-destination=stdout \
        --test-reporter=junit --test-reporter-destination="$results/$1.xml" "${@:2}"
}

cd "$folder"
# The test runner can ignore files in node_modules.
cp -r node_modules/aedes aedes
shopt -s extglob
status=0
run_tests mqtt --expose-gc test/*.test.js || status=1
run_tests mqtt-aedes --require ./test/aedes.js test/replaced.mjs aedes/test/!(drain-*|helper).js || status=1
skip "aedes' drain-timeout.js" "it depends on the kernel's socket buffers"
skip "aedes' drain-toxiproxy.js" "it needs Docker"
skip "aedes' require.cjs" "it needs Node.js 20.19"
check "TypeScript types for MQTT" node node_modules/typescript/bin/tsc --noEmit --strict --module node16 \
    --target es2022 --lib es2022,esnext.disposable --types node test/types.mts
have_passed && exit $status
