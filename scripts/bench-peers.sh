#!/usr/bin/env bash
# Compares spanlog with other stores, and writes the results to docs/performance.md and
# docs/peers.svg.
#
# BENCH_DIR    directory for the data, on the disk to measure (benches/peers/target by default)
# BENCH_QUICK  set to 1 for a short test run, which writes its results to benches/peers/target
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/rocketmq-clients.sh
resolve_peers
cargo run --quiet --release --locked --manifest-path benches/peers/Cargo.toml
