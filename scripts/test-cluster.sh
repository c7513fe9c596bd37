#!/usr/bin/env bash
# Tests the command with real name servers, brokers and clients of RocketMQ. Arguments are passed to
# pytest.
#
# SPANLOG   absolute path of the command to test; by default, it is built
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/checks.sh
source scripts/rocketmq-clients.sh

# These mostly wait for downloads.
(
    install_python_client
    build_java 4.9.7 tests/cluster/java
    build_java 5.5.0 tests/cluster/java
) &
if [ -z "${SPANLOG:-}" ]; then
    cargo build --quiet --locked --profile "$PROFILE" -p spanlog-cli
    export SPANLOG=$BUILD/spanlog
fi
wait $!

cd tests/cluster
# More processes than cores, because the tests mostly wait.
exec "$python" -m pytest --numprocesses 4 --dist worksteal \
    --junitxml="$results/cluster.xml" -o junit_suite_name=cluster "$@"
