//! Runs every fuzz target with the committed corpora, without libFuzzer.

use std::fs;
use std::path::Path;

type Target = (&'static str, fn(&[u8]));

const TARGETS: [Target; 9] = [
    ("record", spanlog_fuzz::record),
    ("scan", spanlog_fuzz::scan),
    ("index", spanlog_fuzz::index),
    ("properties", spanlog_fuzz::properties),
    ("slots", spanlog_fuzz::slots),
    ("cursors", spanlog_fuzz::cursors),
    ("conf", spanlog_fuzz::conf),
    ("tags", spanlog_fuzz::tags),
    ("condition", spanlog_fuzz::condition),
];

/// Runs every input as it is, truncated to several lengths, and with flipped bits.
#[test]
fn every_corpus_input_is_handled() {
    for (name, target) in TARGETS {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(name);
        let entries = fs::read_dir(&dir).expect("cannot list the corpus");
        let mut count = 0;
        for entry in entries {
            let path = entry.expect("cannot read the directory entry").path();
            println!("{}", path.display());
            let data = fs::read(&path).expect("cannot read the input");
            run_variations(&data, target);
            count += 1;
        }
        assert!(count > 0, "the corpus of {name} is empty");
    }
}

fn run_variations(data: &[u8], target: fn(&[u8])) {
    target(data);
    let step = (data.len() / 16).max(1);
    for at in (0..data.len()).step_by(step) {
        target(&data[..at]);
        let mut other = data.to_vec();
        other[at] ^= 1 << (at % 8);
        target(&other);
    }
}
