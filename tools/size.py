#!/usr/bin/env python3
"""Prints what takes the space of a shared library that still has its symbols.

    cargo build --release -p spanlog-ffi && tools/size.py target/release/libspanlog.so

Generic code counts for the first part that its name mentions, and inlined code for its caller.
"""

import re
import subprocess
import sys
from collections import Counter

CODE = {
    "SQL parser": r"sqlparser::",
    "TLS": r"rustls|webpki::|\bring(::|_core_)",
    "decompression": r"ruzstd::|miniz_oxide::|lz4_flex::",
    "verification and repair": r"spanlog::verify::",
    "serialization and sharing": r"serde|postcard::|spanlog::sharing::",
    "engine and C interface": r"spanlog",
    "Rust's standard library and other code": r"",
}
SECTIONS = {
    "unwinding tables": r"\.eh_frame|\.gcc_except_table",
    "constants and relocations": r"\.rodata|\.data|\.rela|\.got|\.dyn",
}


def rows(*command: str) -> list[list[str]]:
    output = subprocess.check_output([*command, sys.argv[1]], text=True)
    return [line.split(maxsplit=3) for line in output.splitlines() if line]


sizes: Counter[str] = Counter()
symbols = rows("nm", "--demangle", "--print-size", "--size-sort")
# Functions with the same code share an address.
for _, size, kind, name in {row[0]: row for row in symbols}.values():
    if kind in "tT":
        sizes[next(part for part in CODE if re.search(CODE[part], name))] += int(size, 16)
for name, size, *_ in rows("size", "-A"):
    sizes.update({part: int(size) for part in SECTIONS if re.match(SECTIONS[part], name)})
for part, total in [*sizes.most_common(), ("total", sizes.total())]:
    print(f"{total / 1e6:5.2f} MB  {part}")
