#!/usr/bin/env bash
# Tests spanlog-rocketmq with the official Java, Python and Node.js clients. Arguments are passed to
# pytest.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/checks.sh
source scripts/rocketmq-clients.sh

# These mostly wait for downloads.
(
    install_python_client
    build_java client
    tests/interop/build.sh
    scripts/node-tools.sh brokers/rocketmq/tests
) &
# Lints during the build, because `cargo clippy` would compile all dependencies again.
RUSTC_WORKSPACE_WRAPPER=clippy-driver build_broker "$PROFILE" -- -D warnings
cargo build --quiet --locked --profile "$PROFILE" -p spanlog-cli
export SPANLOG=$BUILD/spanlog
wait $!

cd "$clients"
# More processes than cores, because the tests mostly wait.
exec "$python" -m pytest --numprocesses 6 --dist worksteal \
    --junitxml="$results/rocketmq.xml" -o junit_suite_name=rocketmq "$@"
