#!/usr/bin/env bash
# Installs the files for C and C++ programs: headers, the shared and the static library, and the
# files for pkg-config and CMake.
#
#   tools/packaging/install.sh PREFIX
#
# If programs would not find the library there, it prints the environment variables to export.
#
# DESTDIR    directory to install to instead of /, for packages; installed files do not contain it
# LIBDIR     directory for libraries under PREFIX, default: lib
# BUILD      directory that contains the libraries that cargo built
# CC         C compiler that links the shared library for this machine, default: cc
# RUST_PLATFORM   Rust target of the libraries in BUILD, default: this machine
set -euo pipefail
cd "$(dirname "$0")/../.."
[ $# -eq 1 ] || { echo "usage: $0 PREFIX" >&2; exit 2; }
prefix=$1
libdir=${LIBDIR:-lib}
: "${BUILD:?is not set; run make install}"
source tools/packaging/platforms.sh
lib=${DESTDIR:-}$prefix/$libdir
include=${DESTDIR:-}$prefix/include
case ${RUST_PLATFORM:-$OSTYPE} in
*darwin*)
    suffix=dylib file=libspanlog.$version.dylib soname=libspanlog.$abi_version.dylib
    install_name=@rpath/$soname system_libraries="iconv" search_path=DYLD_LIBRARY_PATH
    # shellcheck disable=SC2016
    rpath=' -Wl,-rpath,${libdir}'
    ;;
*)
    suffix=so file=libspanlog.so.$version soname=libspanlog.so.$abi_version
    install_name=$soname system_libraries="util rt pthread m dl c" search_path=LD_LIBRARY_PATH
    rpath=
    ;;
esac

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

fill() {
    # pkg-config splits flags at spaces that are not escaped.
    local escaped=${prefix// /\\\\ }
    sed "s|@prefix@|$escaped|; s|@libdir@|$libdir|; s|@version@|$version|; s|@rpath@|$rpath|
         s|@abi_version@|$abi_version|; s|@file@|$file|; s|@install_name@|$install_name|
         s|@link_flags@|-l${system_libraries// / -l}|; s|@link_list@|${system_libraries// /;}|
         s|@up@|$(sed -E 's|[^/]+|..|g' <<<"$libdir")|" "$1" >"$2"
    chmod 644 "$2"
}

# Prints the undefined symbols of an object that only discarded code used. `ld -r` makes them
# required, even those that Rust declares as weak because older C libraries lack them.
unused_symbols() {
    # Not readelf, which takes minutes for an object with many sections.
    binutils objdump --reloc "$1" | awk '{ sub(/[-+]0x.*/, "", $3) } !seen[$3]++ { print $3 }' |
        LC_ALL=C sort >"$work/used"
    binutils nm --undefined-only "$1" | awk '{ print $2 }' | LC_ALL=C sort | LC_ALL=C comm -23 - "$work/used"
}

# Links the static library into one object that only exports the documented symbols. Otherwise it
# could not be linked together with another static library of the same Rust compiler.
localize() {
    local wanted=()
    while read -r symbol; do wanted+=(-u "$symbol"); done <tools/packaging/exported-symbols.txt
    binutils ld -r --gc-sections --force-group-allocation "${wanted[@]}" "$BUILD/libspanlog.a" -o "$work/spanlog.o"
    # Remove the LLVM bitcode: its version can differ from that of the linker plugin of ar.
    binutils objcopy --keep-global-symbols=tools/packaging/exported-symbols.txt --strip-debug \
        -R .llvmbc -R .llvmcmd "$work/spanlog.o"
    unused_symbols "$work/spanlog.o" >"$work/unused"
    # objcopy fails if the list is empty.
    [ ! -s "$work/unused" ] || binutils objcopy --strip-symbols="$work/unused" "$work/spanlog.o"
    binutils ar rcsD "$work/libspanlog.a" "$work/spanlog.o"
}

# Links the shared library from the same object, with versioned symbols. That of cargo cannot have
# them: rustc passes a version script without a name, which linkers do not combine with another.
link_shared() {
    local compiler flags=(-Wl,-soname,"$soname" -Wl,--version-script,"$work/versions")
    read -ra compiler <<<"${CC:-cc}"
    [ -z "${RUST_PLATFORM:-}" ] || compiler=("$(cross_compiler "$RUST_PLATFORM")")
    # Cargo strips what it links with these profiles.
    [[ $BUILD != */@(dist|slim) ]] || flags+=(-s)
    echo "SPANLOG_$abi_version { global: spanlog_*; local: *; };" >"$work/versions"
    # shellcheck disable=SC2086
    "${compiler[@]}" -shared "${flags[@]}" -Wl,--gc-sections,--as-needed,-z,defs,-z,relro,-z,now,-z,noexecstack \
        "$work/spanlog.o" -lgcc_s -l${system_libraries// / -l} -o "$work/libspanlog.so"
}

# Returns 0 if the dynamic linker searches a directory by default.
is_searched() {
    local folder
    while IFS=: read -r folder _; do
        if [ "$folder" -ef "$1" ]; then return 0; fi
    done <<<"$(PATH=$PATH:/usr/sbin:/sbin ldconfig -vNX 2>/dev/null)"
    return 1
}

# Updates the cache of the dynamic linker, or prints the variables to export.
register() {
    if [ "$(id -u)" = 0 ] && is_searched "$lib"; then
        PATH=$PATH:/usr/sbin:/sbin ldconfig
        return
    fi
    echo "To build and run programs with it:"
    echo "  export PKG_CONFIG_PATH=$lib/pkgconfig\${PKG_CONFIG_PATH:+:\$PKG_CONFIG_PATH}"
    echo "  export $search_path=$lib\${$search_path:+:\$$search_path}"
}

if [ $suffix = so ]; then
    localize
    link_shared
else
    cp "$BUILD"/libspanlog.{a,dylib} "$work"
fi
install -d "$include" "$lib/pkgconfig" "$lib/cmake/spanlog"
install -m 644 include/spanlog.h include/spanlog.hpp "$include/"
install -m 644 "$work/libspanlog.a" "$lib/"
install -m 644 "$work/libspanlog.$suffix" "$lib/$file"
ln -sf "$file" "$lib/$soname"
ln -sf "$soname" "$lib/libspanlog.$suffix"
fill tools/packaging/spanlog.pc.in "$lib/pkgconfig/spanlog.pc"
fill tools/packaging/spanlogConfig.cmake.in "$lib/cmake/spanlog/spanlogConfig.cmake"
fill tools/packaging/spanlogConfigVersion.cmake.in "$lib/cmake/spanlog/spanlogConfigVersion.cmake"
[ -n "${DESTDIR:-}" ] || register
