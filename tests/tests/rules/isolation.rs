//! Checks where the core may use unsafe code, threads, locks, sockets and system calls (see
//! "Invariants" in ARCHITECTURE.md). Test code may use anything.

use crate::source::{self, Source};

/// A restricted feature, the paths that use it, and the files that may do so.
struct Restriction {
    name: &'static str,
    matches: fn(&str) -> bool,
    is_allowed: fn(&str) -> bool,
}

/// Returns true if one of `words` follows `before` in a path.
fn has_pair(path: &str, before: &str, words: &[&str]) -> bool {
    let parts: Vec<&str> = path.split("::").collect();
    parts.windows(2).any(|pair| pair[0] == before && words.contains(&pair[1]))
}

/// Returns true for the files that use sockets.
fn has_sockets(path: &str) -> bool {
    path.starts_with("core/src/sharing/socket") || path.starts_with("core/src/replication/network/")
}

/// Returns true for the files that call the operating system.
fn is_system(path: &str) -> bool {
    path.starts_with("core/engine/src/disk/os")
        || path == "core/engine/src/disk/map.rs"
        || has_sockets(path)
}

/// Returns true for files that must be free of side effects: records and the policies.
fn is_pure(path: &str) -> bool {
    let pure = [
        "core/engine/src/record/",
        "core/engine/src/directory/retention/",
        "core/engine/src/files/segment/name.rs",
        "core/src/filter/",
        "core/src/queue/eviction.rs",
        "core/src/queue/frame.rs",
    ];
    pure.iter().any(|start| path.starts_with(start))
}

const RESTRICTIONS: [Restriction; 8] = [
    Restriction { name: "unsafe code", matches: |path| path == "unsafe", is_allowed: is_system },
    Restriction {
        name: "threads and sleeping",
        matches: |path| {
            let words = ["spawn", "sleep", "park", "park_timeout", "scope", "Builder", "yield_now"];
            has_pair(path, "thread", &words)
        },
        is_allowed: |path| {
            ["core/engine/src/engine/background/threads.rs", "core/engine/src/disk/pool.rs"]
                .contains(&path)
        },
    },
    Restriction {
        name: "the file system and system calls",
        matches: |path| {
            // Converting file names to bytes and passing descriptors on does not access files.
            let is_passive = has_pair(path, "unix", &["ffi"]) || has_pair(path, "os", &["fd"]);
            has_pair(path, "std", &["fs", "os"]) && !is_passive
                || ["libc", "memmap2", "rustix"].contains(&path.split("::").next().unwrap_or(path))
        },
        is_allowed: is_system,
    },
    Restriction {
        name: "sockets",
        matches: |path| {
            let types = ["TcpListener", "TcpStream", "UdpSocket", "UnixListener", "UnixStream"];
            has_pair(path, "net", &types) || has_pair(path, "rustix", &["net"])
        },
        is_allowed: has_sockets,
    },
    Restriction {
        name: "the disk and the clock",
        matches: |path| {
            has_pair(path, "crate", &["disk"]) || has_pair(path, "spanlog_engine", &["disk"])
        },
        is_allowed: |path| !is_pure(path),
    },
    Restriction {
        name: "locks",
        matches: |path| {
            path.split("::")
                .any(|word| ["Mutex", "RwLock", "Condvar", "parking_lot"].contains(&word))
        },
        is_allowed: |path| !is_pure(path),
    },
    Restriction {
        name: "the environment and other programs",
        matches: |path| {
            has_pair(path, "std", &["env"])
                || has_pair(path, "env", &["var", "vars", "args"])
                || has_pair(path, "process", &["Command", "exit", "abort"])
        },
        is_allowed: |_| false,
    },
    Restriction {
        name: "an async runtime",
        matches: |path| path == "async" || path == "await",
        is_allowed: |_| false,
    },
];

fn restricted_uses(sources: &[Source]) -> Vec<String> {
    let mut faults = Vec::new();
    for source in sources.iter().filter(|source| !source.is_test()) {
        for (line, path) in source.production_paths() {
            for home in RESTRICTIONS
                .iter()
                .filter(|home| (home.matches)(&path) && !(home.is_allowed)(&source.path))
            {
                faults.push(format!("{}:{line}: {} ({path})", source.path, home.name));
            }
        }
    }
    faults
}

#[test]
fn restricted_features_are_detected() {
    let rows = [
        ("core/engine/src/log/read.rs", "fn f() { unsafe { g() } }", 1),
        ("core/engine/src/disk/map.rs", "fn f() { unsafe { libc::munmap() } }", 0),
        ("core/engine/src/disk/os_linux.rs", "use std::{fs::File, io};", 0),
        ("core/engine/src/disk/mem.rs", "use std::{fs::File, io};", 1),
        ("core/engine/src/log/read.rs", "use memmap2::MmapRaw;", 1),
        ("core/engine/src/log/read.rs", "fn f() { std::thread::sleep(d); }", 1),
        ("core/engine/src/engine/background/flush.rs", "use std::thread::{self, Builder};", 1),
        ("core/engine/src/engine/background/threads.rs", "fn f() { std::thread::spawn(g); }", 0),
        ("core/engine/src/record/scan.rs", "use crate::base::sync::Mutex;", 1),
        ("core/engine/src/log/appender.rs", "use crate::base::sync::Mutex;", 0),
        ("core/src/store/open.rs", "fn f() { std::env::var(\"A\"); }", 1),
        ("core/src/store/open.rs", "fn f() { std::process::exit(std::process::id()) }", 1),
        ("core/src/store/open.rs", "use std::os::unix::{ffi::OsStrExt, fs::FileExt};", 1),
        ("core/engine/src/directory/retention/evaluate.rs", "use std::sync::Mutex;", 1),
        ("core/engine/src/disk/os.rs", "use std::os::unix::net::UnixStream;", 1),
        ("core/src/sharing/socket.rs", "use std::os::unix::net::UnixStream;", 0),
        ("core/engine/src/record/scan.rs", "use crate::disk::Clock;", 1),
        ("core/src/store/open.rs", "async fn f() {}", 1),
        ("core/src/store/open.rs", "// unsafe\nconst A: &str = \"unsafe std::fs::read\";", 0),
        ("core/src/store/open.rs", "#[cfg(test)]\nmod tests { use std::fs; }", 0),
    ];
    for (path, text, count) in rows {
        let faults = restricted_uses(&[Source::new(path, text)]);
        assert_eq!(faults.len(), count, "{path}: {text}: {faults:?}");
    }
}

#[test]
fn restricted_features_stay_in_their_files() {
    let faults = restricted_uses(&source::core());
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// A thread that is started in another way would receive the signals of the host.
#[test]
fn libraries_start_threads_only_through_the_engine() {
    let folders = [
        "bindings-node/src",
        "bindings-python/src",
        "core/engine/src",
        "core/src",
        "ffi/src",
        "integrations/etcd/src",
    ];
    let mut files = Vec::new();
    for source in source::parse(&folders).iter().filter(|source| !source.is_test()) {
        let starts = |path: &str| has_pair(path, "thread", &["spawn", "scope", "Builder"]);
        if source.production_paths().iter().any(|(_, path)| starts(path)) {
            files.push(source.path.clone());
        }
    }
    assert_eq!(files, ["core/engine/src/disk/pool.rs"]);
}
