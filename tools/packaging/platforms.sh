# The platforms of a release, and functions for the scripts that build and test their packages.
version=$(sed -nE '/^\[workspace.package\]/,/^\[/s/^version = "(.*)"/\1/p' Cargo.toml)
# Releases are compatible if they have the same one: see docs/reference/compatibility.md.
abi_version=$(sed -nE 's/^#define SPANLOG_ABI_VERSION "(.*)"/\1/p' include/spanlog.h)
platforms=({x86_64,aarch64}-{unknown-linux-{gnu,musl},apple-darwin})
oldest_glibc=2.28
oldest_macos=11.0
# The tools from PyPI, which `cargo xtask release` installs and puts on the PATH.
tools=${CARGO_TARGET_DIR:-}/python-tools

# debian_arch PLATFORM: prints Debian's name of the processor.
debian_arch() {
    case $1 in
    x86_64-*) echo amd64 ;;
    aarch64-*) echo arm64 ;;
    esac
}

# wheel_tag PLATFORM: prints the platform tag of the wheel.
wheel_tag() {
    case $1 in
    *-gnu) echo "manylinux_${oldest_glibc/./_}_${1%%-*}" ;;
    *-musl) echo "musllinux_1_2_${1%%-*}" ;;
    aarch64-*-darwin) echo "macosx_${oldest_macos/./_}_arm64" ;;
    x86_64-*-darwin) echo "macosx_${oldest_macos/./_}_x86_64" ;;
    esac
}

# binutils TOOL ARGUMENTS...: runs ld, nm or the like for the processor of $RUST_PLATFORM, if that is set.
binutils() {
    "${RUST_PLATFORM:+${RUST_PLATFORM%%-*}-linux-gnu-}$1" "${@:2}"
}

# cross_compiler PLATFORM: prints the path of a C compiler and linker for the platform. It is zig,
# which contains the headers and symbols of all these systems.
cross_compiler() {
    local script=$tools/bin/$1-cc system
    case $1 in
    *-gnu) system=linux-gnu.$oldest_glibc ;;
    *-musl) system=linux-musl ;;
    *-darwin) system=macos.$oldest_macos-none ;;
    esac
    # By default, code that zig does not optimize needs its sanitizer library.
    printf '#!/bin/sh\nexec cargo-zigbuild zig cc -- -target %s -fno-sanitize=all "$@"\n' "${1%%-*}-$system" \
        >"$script.$BASHPID"
    chmod +x "$script.$BASHPID"
    mv "$script.$BASHPID" "$script"
    echo "$script"
}
