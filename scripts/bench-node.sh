#!/usr/bin/env bash
# Benchmarks the Node.js package and lmdb-js. Adds the results to target/bench.json.
#
#   scripts/bench-node.sh           all benchmarks
#   scripts/bench-node.sh NAME...   only these
#
# BENCH_DIR and BENCH_QUICK   as for scripts/bench.sh
# BENCH_JSON                  file for the results (default: target/bench.json)
set -euo pipefail
cd "$(dirname "$0")/.."
folder=$(realpath -m "${CARGO_TARGET_DIR:-target}")/node-bench
scripts/node-tools.sh
scripts/pack-node.sh "$folder"
exec node bindings-node/bench/bench.js "$folder" "$@"
