//! Verifies RocketMQ's stores as they are, and after spanlog has opened and closed them.

use std::fs;

use spanlog::Options;
use spanlog::config::OnDamage;
use spanlog::repair::{FindingKind, Verification};
use spanlog_tests::golden::{Golden, files_below, golden_dir};

fn names() -> Vec<String> {
    let entries = fs::read_dir(golden_dir()).expect("cannot list the golden stores");
    let names = entries.map(|entry| entry.expect("cannot read the directory entry").file_name());
    let names = names.map(|name| name.to_string_lossy().into_owned());
    let mut names: Vec<_> = names.filter(|name| golden_dir().join(name).is_dir()).collect();
    names.sort();
    assert!(names.len() > 10, "{names:?}");
    names
}

fn verify(golden: &Golden, options: &Options) -> Verification {
    let mut verification =
        Verification::new(&golden.root, options).expect("cannot start the verification");
    verification.run().expect("verification failed");
    verification
}

/// The expected findings: the store, the kind, the position, and whether it is damage.
const FINDINGS: [(&str, FindingKind, u64, bool); 6] = [
    ("v49-multipath-crash", FindingKind::TornTail, 35744, false),
    ("v5-crash", FindingKind::TornTail, 9024, false),
    ("v5-torn-body", FindingKind::TornTail, 8608, false),
    ("v5-torn-middle", FindingKind::Record, 2898, true),
    ("v5-torn-middle-full-scan", FindingKind::Record, 2898, true),
    ("v5-torn-zeroed", FindingKind::TornTail, 8608, false),
];

#[test]
fn verification_has_the_expected_findings() {
    for name in names() {
        let golden = Golden::unpack(&name);
        let before = files_below(&golden.root);
        let verification = verify(&golden, &golden.options());
        let found = verification.findings().iter().map(|found| {
            let range = found.range.clone().unwrap_or_default();
            (&*name, found.kind, range.start.get(), found.is_damage)
        });
        let expected: Vec<_> = FINDINGS.into_iter().filter(|row| row.0 == name).collect();
        assert_eq!(found.collect::<Vec<_>>(), expected);
        let is_record = |row: &&serde_json::Value| row["blank"].is_null();
        let records = golden.records().iter().filter(is_record).count() as u64;
        let expected = match &*name {
            "v5-torn-middle" => records - 1,
            // RocketMQ itself deletes the records after the corrupt one.
            "v5-torn-middle-full-scan" => records + 12,
            _ => records,
        };
        assert_eq!(verification.report().records, expected, "{name}");
        assert!(files_below(&golden.root) == before, "{name}: a file changed");
    }
}

/// Queues, watermarks, offset table and RocketMQ's checkpoint must match the log.
#[test]
fn every_store_is_valid_after_a_close() {
    for name in names() {
        let golden = Golden::unpack(&name);
        let options = golden.options().on_damage(OnDamage::Truncate);
        golden.try_open(options).expect("open failed").close().expect("close failed");
        let verification = verify(&golden, &Options::new());
        assert_eq!(verification.findings(), [], "{name}");
        assert!(verification.report().was_closed && verification.is_sound());
    }
}

/// RocketMQ's index files are compared entry by entry.
#[test]
fn a_flipped_byte_in_rocketmqs_index_is_detected() {
    let mut flipped = 0;
    for name in names() {
        let golden = Golden::unpack(&name);
        let entries = fs::read_dir(golden.root.join("index")).into_iter().flatten();
        let Some(path) =
            entries.map(|entry| entry.expect("cannot read the directory entry").path()).next()
        else {
            continue;
        };
        let original = fs::read(&path).expect("read failed");
        let count =
            u32::from_be_bytes(original[36..40].try_into().expect("expected 4 bytes")) as usize;
        let is_closed = !golden.root.join("abort").exists();
        if count < 3 || !is_closed || !verify(&golden, &golden.options()).is_sound() {
            continue;
        }
        let entry = 40 + 4 * golden.slots.unwrap_or(5_000_000) as usize + 20;
        for at in [8, 39, entry, entry + 11, entry + 19] {
            let mut damaged = original.clone();
            damaged[at] ^= 1;
            fs::write(&path, &damaged).expect("cannot write the file");
            let verification = verify(&golden, &golden.options());
            let is_expected =
                |found: &spanlog::repair::Finding| found.is_damage && found.path == path;
            assert!(verification.findings().iter().any(is_expected), "{name}: byte {at}");
            flipped += 1;
        }
        fs::write(&path, &original).expect("cannot write the file");
    }
    assert!(flipped >= 10, "{flipped} bytes were flipped");
}
