#!/usr/bin/env bash
# Tests spanlog-rocketmq with the official Java, Python and Node.js clients. Arguments are passed to
# pytest.
#
# SPANLOG_ROCKETMQ, SPANLOG   the programs to test
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/checks.sh
source scripts/rocketmq-clients.sh

export SPANLOG_ROCKETMQ=${SPANLOG_ROCKETMQ:-$BUILD/spanlog-rocketmq}
export SPANLOG=${SPANLOG:-$BUILD/spanlog}

install_python_client
build_java client
tests/interop/build.sh
scripts/node-tools.sh "$clients"
cd "$clients"
# More processes than cores, because the tests mostly wait.
exec "$python" -m pytest --numprocesses 6 --dist worksteal \
    --junitxml="$results/rocketmq.xml" -o junit_suite_name=rocketmq "$@"
