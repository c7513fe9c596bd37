//! Sets the soname or install name of the shared library, with the major version of spanlog.
#![allow(clippy::print_stdout, reason = "cargo reads the output")]

fn main() {
    let is_macos = std::env::var_os("CARGO_CFG_TARGET_OS").is_some_and(|name| name == "macos");
    let name = if is_macos {
        "-install_name,@rpath/libspanlog.0.dylib"
    } else {
        "-soname,libspanlog.so.0"
    };
    println!("cargo::rustc-cdylib-link-arg=-Wl,{name}");
    println!("cargo::rerun-if-changed=build.rs");
}
