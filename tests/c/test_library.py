"""The installed files: headers, symbols, and the ways to link them."""

import os

import pytest
from programs import (
    EXAMPLES,
    HERE,
    PREFIX,
    REPOSITORY,
    SCENARIOS,
    STRICT,
    attempt,
    build_scenarios,
    pkg_config,
    run,
)

SHARED = PREFIX / "lib/libspanlog.so"
STATIC = PREFIX / "lib/libspanlog.a"
QUICKSTART = EXAMPLES / "c/quickstart.c"
EXPORTED = (REPOSITORY / "tools/packaging/exported-symbols.txt").read_text().split()


def defined_symbols(*arguments):
    rows = map(str.split, run("nm", "--defined-only", *arguments).splitlines())
    # The version of the symbols is a symbol too, of the type A.
    return sorted(row[2].split("@")[0] for row in rows if len(row) == 3 and row[1] != "A")


@pytest.mark.parametrize("standard", ["c99", "c11", "c2x", "c++17"])
@pytest.mark.parametrize("compiler", ["gcc", pytest.param("clang", marks=pytest.mark.system)])
def test_header_compiles_alone_and_twice(compiler, standard):
    if standard == "c++17":
        flags = ["-x", "c++"]
        source = "#include <spanlog.hpp>\n" * 2
    else:
        flags = ["-x", "c", "-Wc++-compat"]
        source = "#include <spanlog.h>\n" * 2 + "int unused = SPANLOG_VERSION_NUMBER;\n"
    flags += [f"-std={standard}", *STRICT, f"-I{PREFIX}/include"]
    run(compiler, *flags, "-O1", "-c", "-", "-o", os.devnull, input=source)


def test_libraries_export_only_the_documented_functions():
    assert defined_symbols("--dynamic", SHARED) == EXPORTED
    assert defined_symbols("--extern-only", STATIC) == EXPORTED


def test_static_library_links_with_another_rust_library(tmp_path, data):
    other = tmp_path / "libother.a"
    run("rustc", "--edition=2024", "--crate-type=staticlib", HERE / "other.rs", "-o", other)
    flags = [flag for flag in pkg_config("--static") if flag != "-lspanlog"]
    run("gcc", *STRICT, HERE / "two_libraries.c", STATIC, other, *flags, "-o", tmp_path / "two")
    run(tmp_path / "two", data)


def test_fully_static_program(tmp_path, data):
    program = tmp_path / "static"
    linker = attempt("gcc", QUICKSTART, "-static", *pkg_config("--static"), "-o", program)
    assert linker.returncode == 0, linker.stderr
    # docs/guides/embedding.md explains the warning of glibc about host names.
    warnings = [line for line in linker.stderr.splitlines() if "warning:" in line]
    assert [line for line in warnings if "getaddrinfo" not in line] == []
    assert "0: tea [drink]" in run(program, data / "store")


@pytest.mark.system
def test_cmake_project(tmp_path, data):
    settings = [f"-DCMAKE_PREFIX_PATH={PREFIX}", f"-DEXAMPLES={EXAMPLES}"]
    run("cmake", "-S", HERE / "outside", "-B", tmp_path, *settings)
    run("cmake", "--build", tmp_path)
    for name in ["c_spanlog", "c_static", "cpp_spanlog", "cpp_static"]:
        assert "0: tea [drink]" in run(tmp_path / name, data / name).splitlines()
    assert f"{SHARED}." in run("ldd", tmp_path / "c_spanlog")
    assert "libspanlog" not in run("ldd", tmp_path / "c_static")


@pytest.mark.system
def test_variables_that_the_installation_prints_are_sufficient(tmp_path, monkeypatch):
    monkeypatch.delenv("PKG_CONFIG_PATH", raising=False)
    monkeypatch.delenv("LD_LIBRARY_PATH", raising=False)
    output = run(REPOSITORY / "tools/packaging/install.sh", tmp_path / "prefix")
    exports = [line for line in output.splitlines() if line.startswith("  export ")]
    assert len(exports) == 2
    script = [*exports, 'gcc "$0" $(pkg-config --cflags --libs spanlog)', "./a.out store"]
    assert "0: tea [drink]" in run("sh", "-ec", "\n".join(script), QUICKSTART, cwd=tmp_path)


@pytest.mark.slim
def test_slim_library_lacks_only_conditions(tmp_path, data):
    # docs/guides/installation.md states its size. Update both if the library has to grow.
    assert SHARED.stat().st_size < 5_000_000
    assert defined_symbols("--dynamic", SHARED) == EXPORTED
    scenarios = build_scenarios(tmp_path)
    conditions = REPOSITORY / "tests/scenarios/conditions.json"
    run(scenarios, data, *(path for path in SCENARIOS if path != conditions))
    (tmp_path / "conditions").mkdir()
    refused = attempt(scenarios, tmp_path / "conditions", conditions)
    assert "without the feature sql" in refused.stdout + refused.stderr
