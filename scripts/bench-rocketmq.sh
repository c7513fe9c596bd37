#!/usr/bin/env bash
# Compares spanlog-rocketmq with RocketMQ's JVM broker and proxy, and prints a Markdown table.
# Takes 6 minutes, after a build of about 10. `--help` lists the options.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/tmpdir.sh
source scripts/rocketmq-clients.sh

build_broker release
build_java client >&2
build_java broker >&2
PYTHONPATH=$clients exec python3 brokers/rocketmq/bench/bench.py "$@"
