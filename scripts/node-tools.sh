#!/usr/bin/env bash
# Installs the npm packages that the Node.js tests and benchmarks use, unless they are up to date.
# The argument is the directory with package.json (default: bindings-node).
set -euo pipefail
cd "${1:-$(dirname "$0")/../bindings-node}"
if [ package-lock.json -nt node_modules/.package-lock.json ]; then
    npm ci --loglevel=error --no-audit --no-fund --ignore-scripts
fi
