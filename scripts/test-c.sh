#!/usr/bin/env bash
# Installs the C and C++ library in a temporary directory and tests it from there, as other programs use
# it.
#
# PROFILE   cargo profile: dev (the default) or release
set -uo pipefail
cd "$(dirname "$0")/.."
source scripts/checks.sh
unset RUST_BACKTRACE

tree=$PWD
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
prefix=$work/prefix

# fresh NAME: creates an empty directory and prints its path.
fresh() {
    rm -rf "$work/$1"
    mkdir "$work/$1"
    echo "$work/$1"
}

strict=(-Wall -Wextra -Wpedantic -Wshadow -Werror -g -O1)
# For tests and examples that use POSIX functions.
posix=(-D_GNU_SOURCE -Wno-unknown-warning-option -Wno-format-truncation)

# Compiles the headers without other includes, twice in one file, with each compiler and standard.
headers() {
    printf '#include <spanlog.h>\n#include <spanlog.h>\nint unused = SPANLOG_VERSION_NUMBER;\n' >"$work/twice.c"
    printf '#include <spanlog.hpp>\n#include <spanlog.hpp>\n' >"$work/twice.cpp"
    local compiler dialect
    for compiler in gcc clang; do
        if ! command -v $compiler >/dev/null; then skip "header with $compiler" "not installed"; continue; fi
        for dialect in c99 c11 c2x; do
            check "header, $compiler -std=$dialect" $compiler -std=$dialect "${strict[@]}" \
                -Wc++-compat -Wno-unknown-warning-option -I"$prefix/include" -c "$work/twice.c" -o "$work/twice.o"
        done
        check "header, ${compiler} -std=c++17" ${compiler/gcc/g++} -std=c++17 "${strict[@]}" \
            -x c++ -I"$prefix/include" -c "$work/twice.cpp" -o "$work/twice.o"
    done
}

symbols() {
    nm -D --defined-only "$prefix/lib/libspanlog.so" | awk '{ print $3 }' | LC_ALL=C sort >"$work/symbols"
    check "exported symbols of the shared library" diff "$work/symbols" packaging/exported-symbols.txt
    nm --defined-only --extern-only "$prefix/lib/libspanlog.a" 2>/dev/null |
        awk 'NF == 3 { print $3 }' | LC_ALL=C sort >"$work/symbols"
    check "exported symbols of the static library" diff "$work/symbols" packaging/exported-symbols.txt
    objdump -p "$prefix/lib/libspanlog.so" >"$work/headers"
    check "soname" grep -q 'SONAME *libspanlog.so.0$' "$work/headers"
}

sources_of() {
    case $1 in
    scenarios) echo tests/c/scenarios.c tests/c/values.c tests/c/results.c tests/c/consumers.c tests/c/verify.c tests/c/hosting.c ;;
    classes) echo tests/c/classes.cpp ;;
    *) echo "tests/c/$1.c" ;;
    esac
}

# build NAME PROGRAM COMPILER FLAGS...: compiles a test program.
build() {
    local name=$1 program=$2 compiler=$3 dialect=-std=c11
    shift 3
    if [ "$program" = classes ]; then compiler=${compiler/gcc/g++} dialect=-std=c++17; fi
    if [ "$program-$compiler" = classes-clang ]; then compiler=clang++; fi
    # shellcheck disable=SC2046
    check "build $name" "$compiler" $dialect "${strict[@]}" "${posix[@]}" "$@" $(sources_of "$program") \
        $(pkg-config --cflags --libs spanlog) $([ "$program" = scenarios ] && echo -lcjson) -lpthread \
        -Wl,-rpath,"$prefix/lib" -o "$work/$program"
}

# runs NAME PROGRAM [WRAPPER...]: runs a test program with an empty directory.
runs() {
    local name=$1 program=$2 arguments=()
    shift 2
    [ "$program" != scenarios ] || arguments=(tests/scenarios/*.json)
    check "$name" "$@" "$work/$program" "$(fresh folder)" ${arguments[@]+"${arguments[@]}"}
}

programs() {
    local program all=(every_call store cursors queue forks classes)
    if pkg-config --exists libcjson; then all+=(scenarios); else skip scenarios "libcjson is not installed"; fi
    check "layout of structures" gcc -std=c11 -I"$prefix/include" -c tests/c/layout.c -o "$work/layout.o"
    for program in "${all[@]}"; do
        build "$program" "$program" gcc
        runs "$program" "$program"
        if command -v valgrind >/dev/null; then
            runs "$program under valgrind" "$program" valgrind --quiet --error-exitcode=9 \
                --leak-check=full --show-leak-kinds=definite,indirect --errors-for-leak-kinds=definite,indirect
        else
            skip "$program under valgrind" "not installed"
        fi
        # After a fork, the child may deadlock on locks of the sanitizer that another thread held.
        if [ "$program" != forks ]; then
            build "$program with sanitizers" "$program" gcc -fsanitize=address,undefined \
                -fno-sanitize-recover=all
            ASAN_OPTIONS=detect_leaks=1 runs "$program with sanitizers" "$program"
        fi
        if command -v clang >/dev/null; then
            build "$program with clang" "$program" clang
            runs "$program with clang" "$program"
        else
            skip "$program with clang" "not installed"
        fi
    done
}

two_static_libraries() {
    rustc --edition 2024 --crate-type staticlib -C panic=unwind tests/c/other.rs -o "$work/libother.a" || return 1
    # shellcheck disable=SC2046
    gcc "${strict[@]}" -I"$prefix/include" tests/c/two_libraries.c "$prefix/lib/libspanlog.a" \
        "$work/libother.a" $(pkg-config --static --libs spanlog | sed 's/-lspanlog//') -o "$work/two" || return 1
    "$work/two" "$(fresh folder)"
}

# The only warning allowed is that of glibc about host names (docs/embedding.md).
static_program() {
    # shellcheck disable=SC2046
    gcc examples/c/quickstart.c -static $(pkg-config --static --cflags --libs spanlog) -o "$work/static" 2>&1 |
        tee "$work/output" || return 1
    ! grep warning: "$work/output" | grep -v getaddrinfo && "$work/static" "$(fresh folder)/s"
}

# `make install SLIM=1` has the same functions, and refuses only conditions and TLS.
slim() (
    unset BUILD
    prefix=$work/slim
    SLIM=1 packaging/install.sh "$prefix" || return 1
    PKG_CONFIG_PATH=$prefix/lib/pkgconfig build "scenarios with the slim library" scenarios gcc
    local GLOBIGNORE=tests/scenarios/conditions.json
    "$work/scenarios" "$(fresh folder)" tests/scenarios/*.json || return 1
    [[ $("$work/scenarios" "$(fresh folder)" $GLOBIGNORE 2>&1) = *"without the feature sql"* ]] &&
        [ "$(wc -c <"$prefix/lib/libspanlog.so")" -lt 3000000 ]
)

outside() {
    local kind
    cmake -S tests/c/outside -B "$work/outside" -DCMAKE_PREFIX_PATH="$prefix" -DEXAMPLES="$tree/examples" || return 1
    cmake --build "$work/outside" || return 1
    for kind in c_spanlog c_static cpp_spanlog cpp_static; do
        "$work/outside/$kind" "$(fresh folder)/s" >"$work/output" || return 1
        grep -q '^0: tea \[drink\]$' "$work/output" || return 1
    done
    ldd "$work/outside/c_spanlog" | grep "$prefix/lib/libspanlog.so.0" >/dev/null || return 1
    ! ldd "$work/outside/c_static" | grep libspanlog >/dev/null
}

# program_prints OUTPUT LANGUAGE: compiles the program on standard input, c or cpp, and checks its output.
program_prints() {
    local source=$work/program.$2 compiler=gcc
    [ "$2" = c ] || compiler=g++
    cat >"$source"
    [ "$(wc -l <"$source")" -ge 8 ] || return 1
    # shellcheck disable=SC2046
    $compiler -Wall -Wextra -Wpedantic -Werror "$source" $(pkg-config --cflags --libs spanlog) \
        -Wl,-rpath,"$prefix/lib" -o "$work/program" || return 1
    [ "$(cd "$(fresh folder)" && "$work/program")" = "$1" ]
}

# readme LANGUAGE: tests the README's example in c or cpp.
readme() {
    sed -n '/^```'"$1"'$/,/^```$/p' README.md | sed '/^```/d' |
        program_prints '{"to": "https://example.org/hook"}' "$1"
}

# Tests the example at the top of spanlog.h.
header_example() {
    sed -n '/^ \*     #include/,/^ \*     }$/s/^ \*     //p' include/spanlog.h | program_prints tea c
}

# Programs must find the library with only the variables that packaging/install.sh says to export.
exports() (
    unset PKG_CONFIG_PATH LD_LIBRARY_PATH
    [ "$(grep -c '^  export ' "$work/installing")" = 2 ] || return 1
    eval "$(grep '^  export ' "$work/installing")"
    # shellcheck disable=SC2046
    gcc examples/c/quickstart.c $(pkg-config --cflags --libs spanlog) -o "$work/exported" &&
        "$work/exported" "$(fresh folder)/s"
)

# Installs, uses and removes the packages on this machine.
debian_packages() {
    cargo build --quiet --locked --profile "$PROFILE" -p spanlog-cli || return 1
    packaging/deb.sh "$work/debs" || return 1
    local outcome=0
    dpkg -i "$work"/debs/*.deb || outcome=1
    if [ $outcome = 0 ]; then
        # shellcheck disable=SC2046
        env -u PKG_CONFIG_PATH gcc examples/c/quickstart.c $(env -u PKG_CONFIG_PATH pkg-config --cflags --libs spanlog) \
            -o "$work/installed" && "$work/installed" "$(fresh folder)/s" || outcome=1
        /usr/bin/spanlog verify --root "$work/folder/s" || outcome=1
    fi
    dpkg -r spanlog libspanlog-dev libspanlog0 || outcome=1
    [ ! -e /usr/include/spanlog.h ] && ! ldconfig -p | grep libspanlog >/dev/null || outcome=1
    return $outcome
}

example() {
    local name=$1 language=${2:-c} compiler=gcc dialect=-std=c11
    if [ "$language" = cpp ]; then compiler=g++ dialect=-std=c++17; fi
    [ "$(wc -l <"examples/$language/$name.$language")" -le 60 ] || return 1
    # shellcheck disable=SC2046
    $compiler $dialect "${strict[@]}" "${posix[@]}" "examples/$language/$name.$language" \
        $(pkg-config --cflags --libs spanlog) "${@:3}" -Wl,-rpath,"$prefix/lib" -o "$work/$name"
}

# survives_outage NAME LANGUAGE FLAGS...: tests an example with a receiver that fails.
survives_outage() {
    example "$@" -pthread && timeout "$hang_timeout_s" python3 tests/c/outages.py "$1" "$work/$1" "$(fresh folder)"
}

prints() {
    local name=$1 text=$2
    example "$name" "${3:-c}" && "$work/$name" "$(fresh folder)/s" | tee "$work/output" && grep -q "$text" "$work/output"
}

tails() {
    example tail && printf 'one\ntwo\n' | "$work/tail" "$(fresh folder)" lines 2 >"$work/output" &&
        [ "$(cat "$work/output")" = $'one\ntwo' ]
}

# Each process continues with the queue of the previous one.
works() {
    example work_queue cpp || return 1
    local folder
    folder=$(fresh folder)
    printf 'one\ntwo\n' | "$work/work_queue" "$folder/q" >"$work/output" || return 1
    printf 'three\n' | "$work/work_queue" "$folder/q" >>"$work/output" || return 1
    [ "$(cat "$work/output")" = $'done 0: one\ndone 1: two\ndone 3: three' ]
}

# The first run is killed by one of its jobs. The second one continues with that job.
jobs() {
    example jobs || return 1
    local folder
    folder=$(fresh folder)
    "$work/jobs" "$folder/s" 'echo one' "[ -e $folder/x ] || { touch $folder/x; kill -9 \$PPID; }" \
        'echo two; false' >"$work/output"
    "$work/jobs" "$folder/s" >>"$work/output" || return 1
    [ "$(cat "$work/output")" = $'one\ntwo\ntwo\ntwo' ]
}

# After SIGTERM, the store has the lines of two clients, including one without a newline.
collects() {
    example line_collector || return 1
    local folder socket collector
    folder=$(fresh folder) socket=$work/socket
    "$work/line_collector" "$folder" "$socket" &
    collector=$!
    until [ -S "$socket" ]; do kill -0 "$collector" || return 1; sleep 0.05; done
    python3 - "$socket" <<'PY' || { kill "$collector"; return 1; }
import socket, sys
for text in (b"<11>disk full\n<14>all is ", b"well\n"), (b"last words",):
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(sys.argv[1])
        for part in text:
            client.sendall(part)
        client.shutdown(socket.SHUT_WR)
        assert client.recv(1) == b""
PY
    kill -TERM "$collector" && wait "$collector" || return 1
    : | "$work/tail" "$folder" syslog 3 >"$work/output"
    [ "$(cat "$work/output")" = $'<11>disk full\n<14>all is well\nlast words' ]
}

build_library || exit 1
packaging/install.sh "$prefix" >"$work/installing" || exit 1
export PKG_CONFIG_PATH=$prefix/lib/pkgconfig
headers
symbols
programs
check "two static Rust libraries in one program" two_static_libraries
check "statically linked program" static_program
if pkg-config --exists libcjson; then check "slim library" slim; else skip "slim library" "libcjson is not installed"; fi
if command -v cmake >/dev/null; then
    check "CMake project" outside
else
    skip "CMake project" "cmake is not installed"
fi
if [ "$(id -u)" = 0 ] && command -v dpkg-deb >/dev/null && [ -z "$(dpkg -s libspanlog0 spanlog 2>/dev/null)" ]; then
    check "Debian packages" debian_packages
else
    skip "Debian packages" "requires root and dpkg, and no installed spanlog package"
fi
check "exports that install.sh prints" exports
check "README example in C" readme c
check "README example in C++" readme cpp
check "example in the header" header_example
check "example quickstart" prints quickstart '^2: cocoa \[drink\]$'
check "example durable" prints durable 'messages up to 101 are durable'
check "example many_disks" prints many_disks '"used_ratio":0.75,.*"pressure":"refuse","offline":null,"takes_segments":false'
check "example tail" tails
check "example epoll" prints epoll '^record 99$'
check "example line_collector" collects
check "example jobs" jobs
check "example quickstart in C++" prints quickstart '^1: coffee$' cpp
check "example work_queue in C++" works
if command -v curl >/dev/null; then
    check "example telemetry" survives_outage telemetry c
else
    skip "example telemetry" "curl is not installed"
fi
if [ -e /usr/include/librdkafka/rdkafka_mock.h ]; then
    check "example kafka_spool in C++" survives_outage kafka_spool cpp -lrdkafka++
else
    skip "example kafka_spool in C++" "librdkafka is not installed"
fi

have_passed
