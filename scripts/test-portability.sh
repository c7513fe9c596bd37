#!/usr/bin/env bash
# Checks other systems and the oldest supported compiler. No Mac is needed: the code for macOS is
# type-checked, and its fallbacks are tested on Linux (docs/macos.md).
set -uo pipefail
cd "$(dirname "$0")/.."
source scripts/checks.sh
source scripts/python.sh
source packaging/platforms.sh

shipped=(-p spanlog -p spanlog-cli -p spanlog-ffi -p spanlog-python -p spanlog-node)
oldest=$(sed -nE 's/^rust-version = "(.*)"/\1.0/p' Cargo.toml)

# check_for TARGET NAME COMMAND...: runs a check for another target, if rustup can install it.
check_for() {
    local triple=$1
    shift
    if add_target "$triple"; then
        check "$@" --target "$triple"
    else
        skip "$1" "rustup cannot install $triple"
    fi
}

# is_refused ARGUMENTS...: succeeds if cargo fails with spanlog's message and no compiler error.
is_refused() {
    local output
    ! output=$(cargo "$@" --locked 2>&1) || return 1
    echo "$output"
    [ "$(grep -c '^error.*use WSL 2' <<<"$output")" = 1 ] && ! grep -E '^error(\[|: could not compile)' <<<"$output"
}

oldest_compiler() {
    local home=$target/rust-$oldest run
    if rustup run --install "$oldest" cargo --version >/dev/null 2>&1; then
        run=(rustup run "$oldest")
    elif [ -x "$home/bin/cargo" ] || micromamba create -qy -p "$home" -c conda-forge "rust=$oldest"; then
        run=(env "PATH=$home/bin:$PATH")
    else
        skip "Rust $oldest" "neither rustup nor micromamba can install it"
        return
    fi
    check "Rust $oldest" "${run[@]}" cargo check --locked --target-dir "$target/oldest" "${shipped[@]}"
}

# Runs the tests that use real files and processes. Only the core and these tests are rebuilt. They
# replace the programs of tests/src/bin, so scripts/rust.sh must not run at the same time.
fallbacks() {
    local tests=(portability scenarios shared fork hosting record_queue crash_process consumer_process
        multiprocess power_loss closed_files closed_streams untrusted)
    # The crash tests of `hosting` use the in-memory disk.
    SPANLOG_EXPECT_FALLBACKS=1 check "fallbacks for macOS" cargo nextest run --locked --profile fallbacks \
        --test-threads $((3 * $(nproc))) -p spanlog-tests --features spanlog/_fallbacks \
        "${tests[@]/#/--test=}" -E 'not test(/^crashes::/)'
}

# The build script of ring compiles C even for lints.
CC_aarch64_apple_darwin=$(cross_compiler aarch64-apple-darwin) check_for aarch64-apple-darwin "lints for macOS" \
    sh -c 'cargo clippy --locked "$@" -- -D warnings' - "${shipped[@]}"
for package in spanlog spanlog-cli spanlog-python; do
    check_for x86_64-pc-windows-gnu "$package refuses Windows" is_refused check -p $package
done
check_for i686-unknown-linux-gnu "spanlog refuses 32 bits" is_refused build -p spanlog
oldest_compiler
fallbacks

have_passed
