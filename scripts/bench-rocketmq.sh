#!/usr/bin/env bash
# Compares spanlog-rocketmq with RocketMQ's JVM broker and proxy, and prints a Markdown table.
# Takes less than 5 minutes. `--help` lists the options.
#
# SPANLOG_ROCKETMQ   the program to measure: a release build
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/tmpdir.sh
source scripts/rocketmq-clients.sh

export SPANLOG_ROCKETMQ=${SPANLOG_ROCKETMQ:-${CARGO_TARGET_DIR:-target}/release/spanlog-rocketmq}

build_java client >&2
build_java broker >&2
PYTHONPATH=$clients exec python3 brokers/rocketmq/bench/bench.py "$@"
