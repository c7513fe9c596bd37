#!/usr/bin/env bash
# Installs a C toolchain and Rust on a Debian-like machine, unless they exist. `cargo xtask` installs
# everything else when a step needs it.
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH:/usr/sbin:/sbin"

have() { command -v "$1" >/dev/null 2>&1; }

needed=()
have cc && have make || needed+=(build-essential)
have cargo || have rustup || have curl || needed+=(curl ca-certificates)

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
