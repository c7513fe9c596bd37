//! Refuses unsupported systems with one message, and selects the system calls for the others.
#![allow(clippy::print_stdout, clippy::disallowed_methods, reason = "cargo's interface")]

fn main() {
    let setting = |name| std::env::var(name).unwrap_or_default();
    let system = setting("CARGO_CFG_TARGET_OS");
    if !matches!(&*system, "linux" | "macos") || setting("CARGO_CFG_TARGET_POINTER_WIDTH") != "64" {
        println!(
            "cargo::error=spanlog requires 64-bit Linux or macOS and does not support {}. \
             On Windows, use WSL 2: https://learn.microsoft.com/windows/wsl/install",
            setting("TARGET")
        );
    }
    if system != "linux" || !setting("CARGO_FEATURE__FALLBACKS").is_empty() {
        println!("cargo::rustc-cfg=fallbacks");
    }
    println!("cargo::rustc-check-cfg=cfg(fallbacks)");
    println!("cargo::rerun-if-changed=build.rs");
}
