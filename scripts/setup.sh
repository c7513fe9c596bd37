#!/usr/bin/env bash
# Installs the missing build and test dependencies on a Debian-like machine.
#
#   scripts/setup.sh build    a C toolchain and Rust
#   scripts/setup.sh demo     also Python, Node.js, and Java and Maven (for RocketMQ)
#   scripts/setup.sh test     also mkfs, ip, tools for C, qemu
#
# Fails only if the project cannot be built. Prints other dependencies that it could not install; tests
# that need them are skipped.
set -euo pipefail
cd "$(dirname "$0")/.."
purpose=${1:-test}
export PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH:/usr/sbin:/sbin"

have() { command -v "$1" >/dev/null 2>&1; }

# have_jdk: succeeds if a JDK of Java 17 or later is installed. A runtime cannot compile the tests.
have_jdk() {
    have javac && [ "$(javac -version 2>&1 | sed -E 's/^javac ([0-9]+).*/\1/')" -ge 17 ]
}

needed=()
have cc && have make || needed+=(build-essential)
have git || needed+=(git)
have cargo || have rustup || have curl || needed+=(curl ca-certificates)
if [ "$purpose" != build ]; then
    have python3 && python3 -c 'import ensurepip, venv' || needed+=(python3 python3-venv)
    have node && have npm || needed+=(nodejs npm)
    have_jdk || needed+=(default-jdk-headless)
    have mvn || needed+=(maven)
fi
if [ "$purpose" = test ]; then
    have mkfs.ext4 || needed+=(e2fsprogs)
    have mkfs.btrfs || needed+=(btrfs-progs)
    have losetup && have mount || needed+=(util-linux mount)
    have ip || needed+=(iproute2)
    have mosquitto_pub || needed+=(mosquitto-clients)
    # For the tests of the C interface.
    have clang++ || needed+=(clang libclang-rt-14-dev)
    have valgrind || needed+=(valgrind)
    have cmake || needed+=(cmake)
    have pkg-config || needed+=(pkg-config)
    [ -e /usr/include/cjson/cJSON.h ] || needed+=(libcjson-dev)
    [ -e /usr/include/librdkafka/rdkafka_mock.h ] || needed+=(librdkafka-dev)
    have curl || needed+=(curl)
    # For brokers/rocketmq.
    have protoc || needed+=(protobuf-compiler)
    [ -e /usr/include/google/protobuf/duration.proto ] || needed+=(libprotobuf-dev)
    have openssl || needed+=(openssl)
    # For the packages of other platforms.
    have aarch64-linux-gnu-gcc || needed+=(gcc-aarch64-linux-gnu libc6-dev-arm64-cross)
    have x86_64-linux-gnu-gcc || needed+=(gcc-x86-64-linux-gnu libc6-dev-amd64-cross)
    have qemu-aarch64-static || needed+=(qemu-user-static)
    have bwrap || needed+=(bubblewrap)
fi

install_packages() {
    local as_root=()
    if [ "$(id -u)" -ne 0 ]; then
        have sudo && sudo -n true 2>/dev/null || return 1
        as_root=(sudo -n)
    fi
    have apt-get || return 1
    echo "setup: installing ${needed[*]}"
    "${as_root[@]}" apt-get update -qq </dev/null &&
        DEBIAN_FRONTEND=noninteractive "${as_root[@]}" \
            apt-get install -y -qq --no-install-recommends "${needed[@]}" </dev/null >/dev/null
}

if [ ${#needed[@]} -gt 0 ] && ! install_packages; then
    echo "setup: could not install packages; run as root: apt-get install ${needed[*]}"
fi

if ! have cargo; then
    echo "setup: installing Rust through rustup"
    if ! have curl || ! curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs |
        sh -s -- -y -q --profile minimal --default-toolchain none --no-modify-path; then
        echo "setup: could not install Rust; install it from https://rustup.rs and try again" >&2
        exit 1
    fi
fi

# Installs the compiler version that rust-toolchain.toml requires.
toolchain=$(sed -nE 's/^channel = "(.*)"/\1/p' rust-toolchain.toml)
if have rustup && ! rustup toolchain list | grep "^$toolchain-" >/dev/null; then
    echo "setup: installing Rust $toolchain"
    rustup toolchain install "$toolchain" --profile minimal -c rustfmt -c clippy
fi

if ! have cc || ! cargo --version >/dev/null; then
    echo "setup: a C compiler and cargo are required" >&2
    exit 1
fi
