"""The promises of docs/reference/compatibility.md, and the check of a release that guards them."""

import os
import re
import runpy
import shutil

import pytest
from programs import (
    HERE,
    POSIX,
    PREFIX,
    REPOSITORY,
    SCENARIOS,
    build,
    build_scenarios,
    run,
)

HEADER = (PREFIX / "include/spanlog.h").read_text()
CODE = re.sub(r"/\*.*?\*/", "", HEADER, flags=re.DOTALL)
VERSION = re.search(r'#define SPANLOG_VERSION "(.*)"', CODE)[1]
ABI_VERSION = re.search(r'#define SPANLOG_ABI_VERSION "(.*)"', CODE)[1]
SHARED = PREFIX / "lib/libspanlog.so"
FROZEN = {"spanlog_bytes", "spanlog_lease", "spanlog_name", "spanlog_property"}
INTERFACE = runpy.run_path(str(REPOSITORY / "tools/packaging/interface.py"))


def test_soname_and_symbols_have_the_abi_version():
    assert f"soname: [libspanlog.so.{ABI_VERSION}]" in run("readelf", "--dynamic", SHARED)
    assert SHARED.with_name(f"libspanlog.so.{ABI_VERSION}").samefile(SHARED)
    symbols = re.findall(r" (spanlog_\w+)(\S*)", run("readelf", "--dyn-syms", "--wide", SHARED))
    assert {version for _, version in symbols} == {f"@@SPANLOG_{ABI_VERSION}"}


@pytest.mark.system
@pytest.mark.parametrize(
    ("version", "abi_version", "accepted", "refused"),
    [
        ("0.2.3", "0.2", ["0.2", "0.2.1", "0.2.3"], ["0", "0.1.9", "0.2.4", "0.3", "1.2"]),
        ("2.1.0", "2", ["2", "2.0.5", "2.1"], ["0.1", "1.9", "2.2", "3"]),
    ],
)
def test_cmake_accepts_the_earlier_versions_with_the_same_soname(
    tmp_path, version, abi_version, accepted, refused
):
    template = (REPOSITORY / "tools/packaging/spanlogConfigVersion.cmake.in").read_text()

    def filled(version, abi_version):
        return template.replace("@version@", version).replace("@abi_version@", abi_version)

    installed = PREFIX / "lib/cmake/spanlog/spanlogConfigVersion.cmake"
    assert installed.read_text() == filled(VERSION, ABI_VERSION)
    script = tmp_path / "version.cmake"
    script.write_text(
        filled(version, abi_version) + 'message(STATUS "${PACKAGE_VERSION_COMPATIBLE}")'
    )
    for wanted in accepted + refused:
        answer = run("cmake", f"-DPACKAGE_FIND_VERSION={wanted}", "-P", script)
        assert ("TRUE" in answer) == (wanted in accepted), wanted


def obstacles_to_growth(code):
    """Returns the declarations that would break programs if a structure grew."""
    structures = dict(re.findall(r"struct (spanlog_\w+) \{(.*?)\}", code, flags=re.DOTALL))
    assert structures.keys() > FROZEN
    found = []
    for name in structures.keys() - FROZEN:
        if not structures[name].lstrip().startswith("size_t struct_size;"):
            found.append(f"{name} has no size")
        if re.search(rf"(?<!struct )\b{name} \w+ *[,;()[]", code):
            found.append(f"{name} is used by value")
        if re.search(rf"\b{name} \*\w+\(", code):
            found.append(f"{name} is returned as an array")
    return found


def test_every_structure_can_grow_or_is_frozen():
    assert obstacles_to_growth(CODE) == []
    policy = (REPOSITORY / "docs/reference/compatibility.md").read_text()
    assert all(f"`{name}`" in policy for name in FROZEN)


@pytest.mark.parametrize(
    ("declaration", "obstacle"),
    [
        ("struct spanlog_new { int64_t a; };", "spanlog_new has no size"),
        ("struct spanlog_new { size_t struct_size; spanlog_lag a; };", "is used by value"),
        ("void spanlog_new(spanlog_lag lag);", "is used by value"),
        ("spanlog_lag spanlog_new(void);", "is used by value"),
        ("const spanlog_lag *spanlog_new(size_t *count);", "is returned as an array"),
    ],
)
def test_obstacles_to_growth_are_detected(declaration, obstacle):
    [found] = obstacles_to_growth(CODE + declaration)
    assert found.endswith(obstacle)


def header_with(directory, change):
    """Writes a header whose structures have other fields, and returns the flag that selects it."""

    def changed(match):
        fields = [field.strip() for field in match[1].split(";")[:-1]]
        return "{" + "".join(f"{field};\n" for field in change(fields)) + "}"

    header = directory / "other.h"
    header.write_text(re.sub(r"\{(\s*size_t struct_size;[^}]*)\}", changed, CODE))
    return f"-include{header}"


def shorter(fields):
    return fields[:-2] if "int32_t" in fields[-1] else fields[:-1]


def longer(fields):
    return [*fields, "uint64_t later"]


def test_program_with_shorter_structures(tmp_path, data):
    run(build(tmp_path, [HERE / "other_release.c"], *POSIX, header_with(tmp_path, shorter)), data)


def test_program_with_longer_structures(tmp_path, data):
    flags = [*POSIX, header_with(tmp_path, longer), "-DHAS_LATER"]
    run(build(tmp_path, [HERE / "other_release.c"], *flags), data)


@pytest.mark.system
def test_scenarios_with_longer_structures(tmp_path, data):
    run(build_scenarios(tmp_path, header_with(tmp_path, longer)), data, *SCENARIOS)


def is_compatible(describe, path, source, old, new):
    """Returns true if the check of a release accepts the replacement of `old` in the source."""
    assert old in source
    path.write_text(source)
    released = describe(path)
    path.write_text(source.replace(old, new))
    return released <= describe(path)


@pytest.mark.system
@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("} spanlog_receipt;", "uint64_t later; } spanlog_receipt;", True),
        ("SPANLOG_TASK_MOVE = 8,", "SPANLOG_TASK_MOVE = 8, SPANLOG_TASK_NEW = 99,", True),
        ("spanlog_version(void);", "spanlog_version(void); void spanlog_new(void);", True),
        ("const char *root", "const char *renamed", True),
        ("} spanlog_bytes;", "uint64_t later; } spanlog_bytes;", False),
        ("uint64_t queue_offset;", "uint64_t earlier; uint64_t queue_offset;", False),
        ("uint64_t queue_offset;", "uint32_t queue_offset;", False),
        ("SPANLOG_TASK_MOVE = 8,", "SPANLOG_TASK_MOVE = 99,", False),
        ("spanlog_version(void);", "spanlog_version(int more);", False),
        ("spanlog_version(void);", "spanlog_renamed(void);", False),
        ("void *context, int32_t level", "int32_t level", False),
        ("SPANLOG_ZERO UINT64_MAX", "SPANLOG_ZERO 1", False),
    ],
)
def test_release_accepts_only_additions_to_the_header(tmp_path, old, new, expected):
    assert is_compatible(INTERFACE["c_interface"], tmp_path / "a.h", HEADER, old, new) == expected


CRATE = """
pub use engine::Open;
pub use inner::Twice;
pub mod inner { pub struct Twice; }
pub struct Store(u8);
impl Store { pub fn read(&self, from: u64) {} }
#[derive(Clone)] pub struct Closed { pub a: u8 }
pub enum Kind { A }
#[non_exhaustive] pub enum Reason { B, D { d: u8 } }
pub trait Disk { fn sync(&self); }
// The engine:
#[non_exhaustive] pub struct Open { pub b: u8 }
impl Open { pub fn get(&self) {} }
"""


def rust_interface(path):
    engine = path.read_text().split("// The engine:")[1]
    path.write_text(path.read_text().replace(engine, ""))
    options = {"cwd": path.parent, "env": os.environ | {"RUSTUP_TOOLCHAIN": toolchain()}}
    run("rustc", "--crate-type=lib", "--crate-name=engine", "-", input=engine, **options)
    shutil.rmtree(path.parent / "doc", ignore_errors=True)
    run("rustdoc", "--edition=2024", "--extern=engine=libengine.rlib", path, **options)
    return INTERFACE["rust_interface"](path.parent / "doc" / path.stem)


def toolchain():
    return re.search(r'channel = "(.*)"', (REPOSITORY / "rust-toolchain.toml").read_text())[1]


@pytest.mark.system
@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("impl Store {", "impl Store { pub fn write() {}", True),
        ("from: u64", "renamed: u64", True),
        ("pub b: u8", "pub b: u8, pub c: u8", True),
        ("{ B,", "{ B, C,", True),
        ("fn sync(&self);", "fn sync(&self); fn close(&self) {}", True),
        ("from: u64", "from: u32", False),
        ("pub fn get", "fn get", False),
        ("pub b: u8", "pub b: u16", False),
        ("pub a: u8", "pub a: u8, pub c: u8", False),
        ("pub a: u8", "pub a: u8, c: u8", False),
        ("{ A }", "{ A, C }", False),
        ("{ B,", "{ C,", False),
        ("d: u8", "d: u8, e: u8", False),
        ("pub use inner::Twice;", "", False),
        ("#[derive(Clone)]", "", False),
        ("Store(u8)", "Store(*const u8)", False),
        ("fn sync(&self);", "fn sync(&self); fn close(&self);", False),
    ],
)
def test_release_accepts_only_additions_to_the_crate(tmp_path, old, new, expected):
    assert is_compatible(rust_interface, tmp_path / "a.rs", CRATE, old, new) == expected


@pytest.mark.parametrize(
    ("released", "current", "action", "complaint"),
    [
        ("0.1.0 0.1 a", "0.1.0 0.1 a b", "check", None),
        ("0.1.0 0.1 a", "0.1.0 0.1 b", "check", "removed or changed"),
        ("0.1.0 0.1 a", "0.1.1 0.1 a b", "check", "interface.py record"),
        ("0.1.0 0.1 a", "0.1.1 0.1 a b", "record", None),
        ("0.1.0 0.1 a", "0.1.1 0.1 b", "record", "removed or changed"),
        ("0.1.0 0.1 a", "0.2.0 0.2 b", "record", None),
    ],
)
def test_only_a_new_abi_version_may_remove_something(released, current, action, complaint):
    def parsed(text):
        version, abi_version, *lines = text.split()
        return INTERFACE["Interface"](version, abi_version, set(lines))

    found = INTERFACE["objection"](parsed(released), parsed(current), action)
    assert complaint in found if complaint else found is None
