#!/usr/bin/env bash
# The last part of the demo: the same store from four languages.
#
# SPANLOG_PREFIX         where the C library is installed
# SPANLOG_PYTHON         an interpreter that has the Python package
# SPANLOG_NODE_PROJECT   a directory in which the npm package is installed
source "$(dirname "$0")/prepare.sh"

# has_lines FILE LANGUAGE: checks the lines that a program in LANGUAGE read.
has_lines() {
    cmp -s lines "$1" || fail "$2 read other lines"
    well "$2 read all $lines lines"
}

say 'One store in four languages: Python writes, Rust, Node.js and C read'
"$SPANLOG_PYTHON" "$demo/write.py" shared lines lines | sed 's/^/   /'

"$spanlog" read --root shared --topic lines --bodies >by_command
has_lines by_command Rust

ln -s "$SPANLOG_NODE_PROJECT/node_modules" .
cp "$demo/read.mjs" .
node read.mjs shared lines >by_node
has_lines by_node "Node.js $(node --version)"

cc -I "$SPANLOG_PREFIX/include" "$demo/read.c" -o read_c -L "$SPANLOG_PREFIX/lib" -lspanlog -Wl,-rpath,"$SPANLOG_PREFIX/lib"
./read_c shared lines >by_c
has_lines by_c C
show verify --root shared
