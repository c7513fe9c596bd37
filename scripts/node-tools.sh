#!/usr/bin/env bash
# Installs the npm packages that the Node.js tests and benchmarks use, unless they are up to date.
#
#   scripts/node-tools.sh [PACKAGE]   a directory of the repository (default: bindings-node)
set -euo pipefail
cd "$(dirname "$0")/../${1:-bindings-node}"
if [ package-lock.json -nt node_modules/.package-lock.json ]; then
    npm ci --loglevel=error --no-audit --no-fund --ignore-scripts
fi
