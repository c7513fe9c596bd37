#!/usr/bin/env bash
# Builds the Debian packages libspanlogABI_VERSION (the shared library), libspanlog-dev (headers and the
# static library) and spanlog (the command).
#
#   tools/packaging/deb.sh FOLDER
#
# BUILD      directory that contains the libraries and the command; by default they are built
# RUST_PLATFORM   Rust target of the files in BUILD, default: this machine
# COMMAND    a spanlog command that runs on this machine, for manual pages; default: the one in BUILD
set -euo pipefail
cd "$(dirname "$0")/../.."
[ $# -eq 1 ] || { echo "usage: $0 FOLDER" >&2; exit 2; }
mkdir -p "$1"
out=$(realpath "$1")
source tools/packaging/platforms.sh
processor=${RUST_PLATFORM:-$(uname -m)}
triplet=${processor%%-*}-linux-gnu
arch=$(debian_arch "$triplet")
if [ -z "${BUILD:-}" ]; then
    for crate in ffi cli; do cargo build --quiet --release --locked -p spanlog-$crate; done
    export BUILD=${CARGO_TARGET_DIR:-target}/${CARGO_BUILD_TARGET:-}/release
fi
command=${COMMAND:-$BUILD/spanlog}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
DESTDIR=$work/all LIBDIR=lib/$triplet tools/packaging/install.sh /usr

# dependencies FILE: prints the packages that a program or a shared library needs. dpkg-shlibdeps
# would report the versions of this machine, even for a file that was linked for an older glibc.
dependencies() {
    local headers
    headers=$(binutils objdump -p "$1")
    printf 'libc6 (>= %s)' "$(grep -oP 'GLIBC_\K[0-9.]+' <<<"$headers" | sort -V | tail -n 1)"
    [[ $headers != *libgcc_s.so* ]] || printf ', libgcc-s1'
}

# package NAME SECTION DEPENDS SUMMARY
package() {
    local tree=$work/$1
    install -d "$tree/DEBIAN" "$tree/usr/share/doc/$1"
    cat LICENSE NOTICE >"$tree/usr/share/doc/$1/copyright"
    gzip -9n <CHANGELOG.md >"$tree/usr/share/doc/$1/changelog.gz"
    cat >"$tree/DEBIAN/control" <<END
Package: $1
Version: $version
Architecture: $arch
Section: $2
Priority: optional
Maintainer: the spanlog maintainers <maintainers@users.noreply.github.com>
Homepage: https://github.com/spanlog/spanlog
Depends: $3
Installed-Size: $(du -sk "$tree" | cut -f1)
Description: $4
 An embedded message log for message brokers and other programs. It stores one
 commit log on several disks, in the file format of Apache RocketMQ.
END
    chmod -R u=rwX,go=rX "$tree"
    dpkg-deb --root-owner-group -Zgzip -z6 --build "$tree" "$out/$1_${version}_$arch.deb" >/dev/null
    echo "$out/$1_${version}_$arch.deb"
}

shared=libspanlog$abi_version
install -d "$work/$shared/usr/lib/$triplet" "$work/$shared/DEBIAN"
mv "$work/all/usr/lib/$triplet/"libspanlog.so.* "$work/$shared/usr/lib/$triplet/"
echo "activate-noawait ldconfig" >"$work/$shared/DEBIAN/triggers"
echo "libspanlog $abi_version $shared (>= $version)" >"$work/$shared/DEBIAN/shlibs"
package "$shared" libs "$(dependencies "$work/$shared/usr/lib/$triplet/libspanlog.so.$version")" \
    "embedded message log (shared library)"
mkdir -p "$work/libspanlog-dev"
mv "$work/all/usr" "$work/libspanlog-dev/"
package libspanlog-dev libdevel "$shared (= $version), libc6-dev" \
    "embedded message log (headers and static library)"

usr=$work/spanlog/usr
DESTDIR=$work/spanlog tools/packaging/install-command.sh /usr
install -d "$usr"/share/{bash-completion/completions,zsh/vendor-completions}
binutils strip -o "$usr/bin/spanlog" "$BUILD/spanlog"
"$command" generate man "$usr/share/man/man1"
gzip -9n "$usr"/share/man/man1/*
"$command" generate completions bash >"$usr/share/bash-completion/completions/spanlog"
"$command" generate completions zsh >"$usr/share/zsh/vendor-completions/_spanlog"
package spanlog utils "$(dependencies "$BUILD/spanlog")" "embedded message log (command-line tool)"
