#!/usr/bin/env bash
# Compares replicated appends with those of RocketMQ's store and its slave, and prints a table. Also
# writes the results to target/bench-replication.json. Takes two minutes and 6 GiB of disk space.
#
# BENCH_DIR and BENCH_QUICK   as for scripts/bench.sh
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/rocketmq-clients.sh

if have_java; then
    resolve_peers
    BENCH_CLASSPATH=$(<benches/peers/target/classpath.txt)
    export BENCH_CLASSPATH
else
    echo "skipped: RocketMQ's baselines: a JDK of Java 17 and Maven are not installed"
fi
BENCH_JSON=target/bench-replication.json \
    exec cargo run --quiet --release --locked -p spanlog-benches replication
