# Functions for the scripts that run tests. Results are written to files in $results: JUnit XML by test
# runners, and lines "OUTCOME SECONDS NAME" by the functions below. scripts/results.py summarizes them.
#
# PROFILE   cargo profile for libraries and packages: dev (the default) or release
source scripts/tmpdir.sh
export PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH:/usr/sbin:/sbin"
export CARGO_TERM_COLOR=never CARGO_INCREMENTAL=0 PROFILE=${PROFILE:-dev}
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
results=$PWD/target/results
own_results=$results/$(basename "$0" .sh).txt
mkdir -p "$results"
rm -f "$own_results"
# Time after which a hanging check is killed, in seconds. It is not a limit on the speed of tests.
hang_timeout_s=3600

# result OUTCOME START NAME: records the result of a check. START is the value of $SECONDS at its start.
result() {
    printf '%s %s %s\n' "$1" $((SECONDS - $2)) "$3" >>"$own_results"
    printf '%-8s%4s s  %s\n' "$1" $((SECONDS - $2)) "$3"
}

# check NAME COMMAND...: runs a check. Prints its output only if it fails.
check() {
    local name=$1 start=$SECONDS output limit=(timeout --kill-after=10 "$hang_timeout_s")
    shift
    output=$(mktemp)
    [ "$(type -t "$1")" != function ] || limit=()
    if ${limit[@]+"${limit[@]}"} "$@" >"$output" 2>&1 </dev/null; then
        result passed "$start" "$name"
    else
        cat "$output"
        result failed "$start" "$name"
    fi
    rm "$output"
}

# skip NAME REASON: records a check that cannot run on this machine.
skip() { result skipped "$SECONDS" "$1: $2"; }

# have_passed: succeeds if no check of this script failed.
have_passed() { ! grep '^failed' "$own_results"; }

# add_target TARGET: installs Rust's standard library for a target, unless it exists.
add_target() {
    [ -d "$(rustc --print target-libdir --target "$1")" ] || rustup --quiet target add "$1"
}

# build_library: builds the C library in $BUILD.
build_library() {
    cargo build --quiet --locked --profile "$PROFILE" -p spanlog-ffi
}
# scripts/pack-node.sh sets this target too. Without it here, everything would be compiled twice.
CARGO_BUILD_TARGET=$(rustc -vV | sed -n 's/^host: //p')
export CARGO_BUILD_TARGET
export BUILD=$target/$CARGO_BUILD_TARGET/${PROFILE/dev/debug}
