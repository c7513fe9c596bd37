#!/usr/bin/env bash
# Builds, checks and lists all packages in target/packages. Publishes nothing.
#
#   scripts/release.sh [PLATFORM...]           optimized; a check that cannot run fails
#   scripts/release.sh --draft [PLATFORM...]   unoptimized, in target/drafts; such a check is skipped
#
# The default is all platforms of packaging/platforms.sh.
set -uo pipefail
cd "$(dirname "$0")/.."
source scripts/checks.sh
source scripts/python.sh
source packaging/platforms.sh
export PROFILE=dist
out=$target/packages unavailable=failed publish_flags=()
if [ "${1:-}" = --draft ]; then
    # install_crates compiles the packaged crates too.
    PROFILE=draft out=$target/drafts unavailable=skipped publish_flags=(--allow-dirty --no-verify)
    shift
fi
[ $# -gt 0 ] || set -- "${platforms[@]}"
# One check builds all platforms.
hang_timeout_s=$((hang_timeout_s * $#))
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# requires NAME COMMAND...: runs a command that finds or installs the tools for the checks NAME.
requires() {
    local output
    output=$("${@:2}" 2>&1 </dev/null) && return
    tail -n 20 <<<"$output"
    result $unavailable "$SECONDS" "$1: '${*:2}' failed"
    return 1
}

pack_crates() {
    cargo publish --dry-run --locked "${publish_flags[@]}" -p spanlog -p spanlog-cli &&
        cargo package --locked --allow-dirty --no-verify -p spanlog -p spanlog-cli &&
        cp "$target"/package/spanlog{,-cli}-"$version".crate "$out"
}

# Installs the command by name, from a local registry with the packaged crates and their dependencies.
install_crates() {
    local crate
    cargo vendor --quiet --locked --respect-source-config "$work/vendor" || return 1
    for crate in "$out"/*.crate; do
        tar -xzf "$crate" -C "$work/vendor"
        printf '{"files": {}, "package": "%s"}' "$(sha256sum "$crate" | cut -d ' ' -f 1)" \
            >"$work/vendor/$(basename "$crate" .crate)/.cargo-checksum.json"
    done
    cargo install --locked --debug --root "$work" --target-dir "$work/target" spanlog-cli \
        --config 'profile.dev.debug = false' --config 'source.crates-io.replace-with = "packaged"' \
        --config "source.packaged.directory = '$work/vendor'" &&
        [ "$("$work/bin/spanlog" --version)" = "spanlog $version" ]
}

have_documents() {
    local package document
    for package in "$out"/*.{crate,tgz,tar.gz}; do
        [[ $package = *-"$version"[.-]* ]] || { echo "$package is not version $version"; return 1; }
        tar -tzf "$package" >"$work/list"
        for document in README.md LICENSE CHANGELOG.md; do
            grep -q "/$document$" "$work/list" || { echo "$package has no $document"; return 1; }
        done
    done
}

portable_packages() {
    check "NOTICE is up to date" sh -c 'packaging/notice.py | diff NOTICE -'
    check "cargo publish --dry-run" pack_crates
    check "cargo install spanlog-cli" install_crates
    check "source distribution" maturin sdist -m bindings-python/Cargo.toml --out "$out"
}

test_packages() {
    local kind kinds=(wheel npm archive) verb=install
    if [[ $1 = *-linux-* ]]; then
        check "$1: create container" scripts/container.sh "$1"
        verb=run
    fi
    [[ $1 != *-gnu ]] || kinds+=(deb)
    for kind in "${kinds[@]}"; do
        check "$1: $verb $kind" scripts/test-platform.sh "$1" "$out" "$kind"
    done
}

has_interpreters() {
    echo "needs Python 3.11, Node.js 20.17 and npm 10.8, or later versions"
    python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' && scripts/pack-node.sh --check &&
        printf '10.8\n%s\n' "$(npm --version)" | sort -CV
}

requires packages has_interpreters || { have_passed; exit; }
rm -rf "$out"
mkdir -p "$out"
# A copy, because `cargo publish` builds the command again.
export COMMAND=$work/spanlog
cargo build --quiet --locked -p spanlog-cli && cp "$target/$CARGO_BUILD_TARGET/debug/spanlog" "$COMMAND" || exit 1
check "npm pack" node packaging/npm.mjs pack "$out"
check "npm pack for MQTT" node packaging/npm.mjs pack-mqtt "$out"
portable_packages &
started=($!)
available=()
for platform; do
    [[ $platform != *-linux-* ]] || requires "$platform" scripts/container.sh "$platform" --check || continue
    requires "$platform" add_target "$platform" || continue
    available+=("$platform")
done
[ ${#available[@]} = 0 ] || check "build for ${available[*]}" packaging/build.sh "$out" "${available[@]}"
# After all builds, so that pip and npm have to choose among the packages.
for platform in "${available[@]}"; do
    test_packages "$platform" &
    started+=($!)
done
for job in "${started[@]}"; do wait "$job" || exit 1; done
shopt -s nullglob
check "twine check" twine check --strict "$out"/*.whl "$out/spanlog-$version.tar.gz"
check "version, README, license and changelog" have_documents
have_passed || exit 1

cd "$out" && sha256sum -- * >"$work/SHA256SUMS" && mv "$work/SHA256SUMS" . || exit 1
echo "Packages in $out:"
du --apparent-size -h -- *
