//! Sets the install name of the shared library for macOS. On Linux, `tools/packaging/install.sh`
//! links the shared library that is installed, and gives it its soname.
#![allow(clippy::print_stdout, reason = "cargo reads the output")]

const HEADER: &str = include_str!("../include/spanlog.h");

fn main() {
    if std::env::var_os("CARGO_CFG_TARGET_OS").is_some_and(|name| name == "macos") {
        let value =
            HEADER.lines().find_map(|line| line.strip_prefix("#define SPANLOG_ABI_VERSION "));
        let abi = value.expect("the header defines it").trim_matches('"');
        println!("cargo::rustc-cdylib-link-arg=-Wl,-install_name,@rpath/libspanlog.{abi}.dylib");
    }
    println!("cargo::rerun-if-changed=build.rs");
}
