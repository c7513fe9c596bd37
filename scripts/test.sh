#!/usr/bin/env bash
# Runs the tests. The last line is "N passed, N failed, N skipped". Exits with 1 if a test failed.
#
#   scripts/test.sh           runs every test once; the result does not depend on the machine's speed
#   scripts/test.sh stress    repeats randomized and concurrent tests while the machine is busy
#   scripts/test.sh lint      only checks format, dependencies and lints
set -uo pipefail
cd "$(dirname "$0")/.."
case ${1:-test} in
lint) scripts/setup.sh build ;;
*) scripts/setup.sh test ;;
esac || exit 1
source scripts/checks.sh
rm -f "$results"/*

# suite FILE COMMAND...: runs a command that writes its own results to FILE.
suite() {
    local file=$results/$1 start=$SECONDS
    shift
    echo "== $*"
    timeout --kill-after=10 "$hang_timeout_s" "$@" </dev/null && [ -s "$file" ] ||
        grep -E '^failed|<(failure|error)' "$file" >/dev/null 2>&1 ||
        result failed "$start" "$*"
    echo "$((SECONDS - start)) s"
}

have_python() { python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))'; }

lint() (
    source scripts/python.sh
    check "format" cargo fmt --all --check
    check "format of the RocketMQ broker" cargo fmt --check --manifest-path brokers/rocketmq/Cargo.toml
    check "dependencies" cargo deny --locked check bans licenses sources
    check "lints" cargo clippy --workspace --all-targets --locked -- -D warnings
    ruff=(--no-cache --config bindings-python/pyproject.toml tests/cluster)
    check "format of the cluster tests" ruff format --check "${ruff[@]}"
    check "lints of the cluster tests" ruff check "${ruff[@]}"
)

java() {
    if command -v javac >/dev/null && command -v mvn >/dev/null; then
        check "build RocketMQ's store" tests/interop/build.sh
    else
        skip "build RocketMQ's store" "no JDK or no Maven"
    fi
}

# Runs in parallel, because most of these tests wait.
packages() {
    suite test-c.txt scripts/test-c.sh &
    if have_python; then
        suite python-wheel.xml scripts/test-python.sh
    else
        skip "Python" "needs Python 3.11"
    fi
    if scripts/pack-node.sh --check; then
        suite node.xml scripts/test-node.sh
    else
        skip "Node.js" "needs Node.js 20.17 and npm"
    fi
    wait $!
}

brokers() {
    if ! scripts/pack-node.sh --check; then
        skip "brokers" "their tests need Node.js 20.17 and npm"
        return
    fi
    suite mqtt.xml scripts/test-mqtt.sh
    if hash javac mvn protoc 2>/dev/null && have_python; then
        suite rocketmq.xml scripts/test-rocketmq.sh
    else
        skip "RocketMQ broker" "needs a JDK, Maven, protoc and Python 3.11"
    fi
}

cluster() {
    if hash javac mvn 2>/dev/null && have_python; then
        suite cluster.xml scripts/test-cluster.sh
    else
        skip "RocketMQ cluster" "needs a JDK, Maven and Python 3.11"
    fi
}

everything() {
    java &
    lint
    wait $!
    suite rust.xml scripts/rust.sh
    check "examples in the documentation" cargo test --doc --locked
    packages
    suite test-cross-language.txt scripts/test-cross-language.sh
    brokers
    cluster
    suite test-portability.txt scripts/test-portability.sh
    # Each processor and each C library once. `make release` checks all platforms.
    suite release.txt scripts/release.sh --draft aarch64-unknown-linux-gnu x86_64-unknown-linux-musl
    RUSTDOCFLAGS="-D warnings" check "documentation" cargo doc --workspace --no-deps --locked
}

# load: starts four processes that compute and write to the disk until this script ends.
load() {
    local number
    busy=()
    for number in 1 2 3 4; do
        while :; do
            head -c 50M /dev/zero | sha256sum >/dev/null
            head -c 20M /dev/urandom >"$work/$number"
        done &
        busy+=($!)
    done
    trap 'kill "${busy[@]}"; rm -rf "$work"' EXIT
}

stress() {
    java
    work=$(mktemp -d)
    load
    export SPANLOG_ROUNDS=${SPANLOG_ROUNDS:-10} PROFILE=release
    suite rust.xml scripts/rust.sh
    packages
}

case ${1:-test} in
lint) lint ;;
test) everything ;;
stress) stress ;;
esac
echo "$SECONDS seconds"
python3 scripts/results.py "$results"
