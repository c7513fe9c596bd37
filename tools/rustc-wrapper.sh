#!/usr/bin/env bash
# `cargo xtask` runs the compiler through this script. The tests are fastest if only the code that
# they spend their time in is optimized, but a profile cannot tell the targets of a package apart.

target=program
is_dev=no
for argument; do
    case $argument in
        --test) target=tests ;;
        lib) target=library ;;
        */debug/deps) is_dev=yes ;;
    esac
done

case $is_dev/${CARGO_PKG_NAME:-}/$target in
    # A second copy of the core, which takes minutes to optimize and seconds to run.
    */spanlog/tests | */spanlog-engine/tests) exec "$@" -C opt-level=0 ;;
    # Only the simulation in its unit tests has to be fast.
    yes/spanlog-etcd/library) exec "$@" -C opt-level=0 ;;
    # The simulations and their disks. Optimizing would otherwise turn the assertions off.
    yes/spanlog-tests/library) exec "$@" -C opt-level=2 -C debug-assertions=on ;;
esac
exec "$@"
