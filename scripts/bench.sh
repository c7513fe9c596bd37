#!/usr/bin/env bash
# Runs the benchmarks and prints a table. Also writes the results to target/bench.json.
#
#   scripts/bench.sh              all benchmarks: about twelve minutes, up to 12 GiB of disk
#   scripts/bench.sh NAME...      only these, e.g. append_128 python_append_1k replication
#
# BENCH_DIR    directory for the data, on the disk to measure (default: target/bench)
# BENCH_QUICK  if 1, uses tiny sizes to check that the benchmarks run; the results are meaningless
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH"
engine=()
python=()
node=()
replication=0
for name in "$@"; do
    case $name in
    python_*) python+=("$name") ;;
    node_*) node+=("$name") ;;
    replication) replication=1 ;;
    *) engine+=("$name") ;;
    esac
done

# wanted COUNT: succeeds if a group of benchmarks runs: COUNT of its names, or all, were given.
all=$#
wanted() { [ "$all" -eq 0 ] || [ "$1" -gt 0 ]; }

if wanted ${#engine[@]}; then
    cargo build --quiet --release --locked -p spanlog-benches -p spanlog-ffi
    "${CARGO_TARGET_DIR:-target}/release/spanlog-benches" ${engine[@]+"${engine[@]}"}
fi
if wanted $replication; then
    scripts/bench-replication.sh
fi
if ! wanted ${#python[@]}; then
    :
elif python3 -c 'import sys, ensurepip, venv; sys.exit(sys.version_info < (3, 11))' 2>/dev/null; then
    scripts/bench-python.sh ${python[@]+"${python[@]}"}
else
    echo "skipped: Python benchmarks: Python 3.11 with venv is not installed"
fi
if ! wanted ${#node[@]}; then
    :
elif scripts/pack-node.sh --check; then
    scripts/bench-node.sh ${node[@]+"${node[@]}"}
else
    echo "skipped: Node.js benchmarks: Node.js 20.17 with npm is not installed"
fi
