#!/usr/bin/env bash
# `cargo xtask` runs the compiler through this script. The unit tests of the core are a second copy
# of it, which takes minutes to optimize and seconds to run. A profile cannot tell the copies apart.
if [[ ${CARGO_PKG_NAME:-} = spanlog?(-engine) ]]; then
    for argument; do
        if [ "$argument" = --test ]; then exec "$@" -C opt-level=0; fi
    done
fi
exec "$@"
