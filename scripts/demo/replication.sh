#!/usr/bin/env bash
# Demonstrates replication with three spanlog processes and a RocketMQ slave: kills the leader,
# promotes a follower and compares the logs. The steps are in tests/cluster/demo.py.
#
# SPANLOG      absolute path of the command; by default, it is built
# FIRST_STEP   number of the first step (default: 1)
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/tmpdir.sh
source scripts/rocketmq-clients.sh

if ! have_java || ! python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null; then
    printf '\nskipped: the demo of replication needs a JDK of Java 17, Maven and Python 3.11;'
    printf ' scripts/setup.sh demo installs them\n'
    exit
fi
if [ -z "${SPANLOG:-}" ]; then
    echo "Building the command (takes a few minutes the first time)."
    cargo build --release --locked --quiet -p spanlog-cli
    SPANLOG=$(realpath "${CARGO_TARGET_DIR:-target}/release/spanlog")
fi
build_java 5.5.0 tests/cluster/java
SPANLOG=$SPANLOG PYTHONPATH=$clients exec python3 -u tests/cluster/demo.py
