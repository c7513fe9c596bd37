#!/usr/bin/env python3
"""Compares the C ABI and the Rust API with those of the last release.

    interface.py check     fails if a compatible version removes or changes something
    interface.py record    does the same, and then makes this version the last release
    interface.py replace   records without comparing, for a version that is unpublished

An interface is a set of lines, each of which stays true in all compatible releases. clang and
rustdoc provide them. docs/design/languages.md explains why no other tool does.
"""

import html
import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

REPOSITORY = Path(__file__).resolve().parents[2]
HEADER = REPOSITORY / "include/spanlog.h"
RELEASED = REPOSITORY / "tools/packaging/released-interface.txt"


class Interface(NamedTuple):
    version: str
    abi_version: str
    lines: set[str]


def output(*command):
    return subprocess.check_output(command, cwd=REPOSITORY, text=True)


def c_interface(header):
    """Returns the functions, types, fields, constants and macros of a header."""
    clang = ["clang", "-std=c11", "-x", "c", header]
    tree = json.loads(output(*clang, "-fsyntax-only", "-Xclang", "-ast-dump=json"))
    lines = {line for node in tree["inner"] for line in c_declaration(node)}
    macros = re.findall(r"#define (SPANLOG_.*)", output(*clang, "-E", "-dM"))
    lines |= {f"macro {macro}" for macro in macros if "VERSION" not in macro.split()[0]}
    return {f"C {line.strip()}" for line in lines if re.match(r"\w+ (spanlog|SPANLOG)_", line)}


def c_declaration(node):
    name = node.get("name")
    parts = [part for part in node.get("inner", []) if part["kind"].endswith("Decl")]
    if node["kind"] == "FunctionDecl":
        yield f"function {name}: {node['type']['qualType']}"
    elif node["kind"] == "TypedefDecl":
        yield f"type {name}: {node['type']['qualType']}"
    elif node["kind"] == "EnumDecl":
        for constant in parts:
            yield f"constant {constant['name']} = {c_value(constant)}"
    elif node["kind"] == "RecordDecl" and parts:
        # There is no padding, so the types and their order determine the layout.
        for number, field in enumerate(parts):
            yield f"field {name}.{number:02} {field['name']}: {field['type']['qualType']}"
        if parts[0]["name"] != "struct_size":
            yield f"frozen {name}: {len(parts)} fields"


def c_value(node):
    return node["value"] if "value" in node else c_value(node["inner"][0])


def rust_interface(directory):
    """Returns the items in rustdoc's pages of a crate, which include those of other crates."""
    lines = set()
    for page in directory.rglob("*.html"):
        module = "".join(f"{part}::" for part in page.parent.relative_to(directory).parts)
        text = page.read_text()
        lines |= {f"Rust {module}{page.stem.split('.')[-1]}: {line}" for line in rust_item(text)}
        names = re.findall(r'id="reexport\.(\w+)"', text)
        lines |= {f"Rust {module}{name}: pub use" for name in names}
    return lines


def rust_item(page):
    # Implementations for all types come from other crates.
    page = page.split('<h2 id="blanket-implementations"')[0]
    declaration = re.search(r'<pre class="rust item-decl">(.*?)</pre>', page, flags=re.DOTALL)
    if declaration is None:
        return  # A module, or a redirection from a private path.
    declaration = rust_code(declaration[1])
    # Users may list all fields or variants, unless the type forbids it.
    can_grow = re.search(r"^#\[non_exhaustive\]|private fields|\bpub (unsafe )?trait ", declaration)
    yield re.sub(r"^#\[non_exhaustive\] ?| \{.*", "", declaration) if can_grow else declaration
    if can_grow and "pub enum " in declaration:
        yield from re.findall(r"\w+ \{[^{}]*\}", declaration.partition("{")[2])
    required = re.findall(r'<section id="tymethod\.(\w+)"', page)
    if "trait " in declaration:
        yield f"requires {', '.join(sorted(required)) or 'nothing'}"
    for field in re.findall(r'<span id="structfield\..*?<code>(.*?)</code>', page, flags=re.DOTALL):
        yield rust_code(field)
    headers = r'<section id="[^"]*" class="([^"]*)">.*?class="code-header">(.*?)</h[34]>'
    for classes, header in re.findall(headers, page, flags=re.DOTALL):
        code = rust_code(header)
        # A trait declares its own methods. Gaining an automatic trait breaks nothing.
        is_implied = "method trait-impl" in classes or re.match(r"impl(<.*>)? !", code)
        if not is_implied and not re.search(
            r"\b(Freeze|UnsafeUnpin|StructuralPartialEq) for", code
        ):
            yield code


def rust_code(markup):
    """Returns code on one line, without the names of parameters, which callers do not use."""
    markup = re.sub(r'<summary.*?</summary>|<a href="#" class="tooltip".*?</a>', "", markup)
    code = " ".join(html.unescape(re.sub(r"<.*?>", "", markup.replace("<div", " <div"))).split())
    code = re.sub(r",? ([)}])", lambda end: ")" if end[1] == ")" else " }", code.replace("( ", "("))
    return re.sub(r"(\(|, )[a-z_]\w*: ", r"\1", code) if re.search(r"\bfn \w", code) else code


def current_interface():
    # Its own directory, because the pages of removed items would remain.
    target = Path(os.environ.get("CARGO_TARGET_DIR", REPOSITORY / "target")) / "interface"
    output("rm", "-rf", target / "doc")
    features = ["--package=spanlog", "--features=sql,tls"]
    output("cargo", "doc", "--locked", "--no-deps", *features, "--target-dir", target)
    lines = c_interface(HEADER) | rust_interface(target / "doc/spanlog")
    for expected in ("C function spanlog_store_append:", "Rust Store: pub fn append("):
        if not any(line.startswith(expected) for line in lines):
            sys.exit(f"cannot read the output of clang or rustdoc: `{expected}` was not found")
    versions = dict(re.findall(r'#define SPANLOG_(\w*VERSION) "(.*)"', HEADER.read_text()))
    return Interface(versions["VERSION"], versions["ABI_VERSION"], lines)


def released_interface():
    title, *lines = RELEASED.read_text().splitlines()
    version, abi_version = re.match(r"# spanlog (\S+), ABI version (\S+)\. ", title).groups()
    return Interface(version, abi_version, set(lines))


def objection(released, current, action):
    """Returns the reason why the current interface cannot be released, or None."""
    missing = sorted(released.lines - current.lines)
    if missing and current.abi_version == released.abi_version:
        title = (
            f"removed or changed since {released.version}; restore it, or raise the ABI version:"
        )
        return "\n  ".join([title, *missing])
    if action == "check" and current.version != released.version:
        # Otherwise the next release could remove what this one adds.
        return f"{current.version} is not recorded: run `tools/packaging/interface.py record`"
    return None


def main():
    if sys.argv[1:] not in (["check"], ["record"], ["replace"]):
        sys.exit(__doc__)
    action = sys.argv[1]
    current = current_interface()
    if action != "replace" and (reason := objection(released_interface(), current, action)):
        sys.exit(reason)
    if action != "check":
        title = f"# spanlog {current.version}, ABI version {current.abi_version}. "
        title += "Generated by tools/packaging/interface.py; do not edit."
        RELEASED.write_text("\n".join([title, *sorted(current.lines), ""]))
    print(f"spanlog {current.version}: {len(current.lines)} declarations")


if __name__ == "__main__":
    main()
