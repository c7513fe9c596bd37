#!/usr/bin/env bash
# Compares the MQTT broker with aedes in memory, aedes with LevelDB, and mosquitto. Prints a Markdown table.
#
# BENCH_DIR     directory on the disk to measure (default: in target)
# BENCH_QUICK   if set, runs one short round
set -euo pipefail
cd "$(dirname "$0")/.."
folder=$(realpath -m "${CARGO_TARGET_DIR:-target}")/mqtt-bench
scripts/pack-mqtt.sh "$folder" >&2
cp -r brokers/mqtt/{bench,test} "$folder"
export TMPDIR=${BENCH_DIR:-$folder} PATH=$PATH:/usr/sbin
mkdir -p "$TMPDIR"
exec node "$folder/bench/bench.js"
