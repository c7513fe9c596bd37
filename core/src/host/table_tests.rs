use std::time::Duration;

use super::*;

const NOW_MS: i64 = 1_700_000_000_000;

fn write(values: &mut Values, changes: Vec<Change>) {
    for (key, value) in changes {
        values.set(&key, value);
    }
}

fn run(values: &mut Values, update: &StateUpdate<'_>, call: Option<Call>) -> bool {
    let changes = apply(values, update, call, NOW_MS).unwrap();
    changes.map(|changes| write(values, changes)).is_some()
}

fn expiring(key: &str, ttl_ms: u64) -> StateUpdate<'_> {
    StateUpdate::new().set(key, Some(b"v")).ttl(Duration::from_millis(ttl_ms))
}

#[test]
fn entry_expires_at_the_time_of_its_last_change() {
    let mut values = Values::default();
    for key in ["early", "renewed", "kept"] {
        run(&mut values, &expiring(key, 10), None);
    }
    run(&mut values, &expiring("renewed", 20), None);
    run(&mut values, &StateUpdate::new().set("kept", Some(b"v")), None);
    assert_eq!(get(&values, "early", NOW_MS + 9), Some(&b"v"[..]));
    assert_eq!(get(&values, "early", NOW_MS + 10), None);
    assert_eq!(remove_expired(&values, NOW_MS + 9), []);

    for (elapsed_ms, remaining) in [(10, 2), (20, 1)] {
        let changes = remove_expired(&values, NOW_MS + elapsed_ms);
        write(&mut values, changes);
        assert_eq!(scan(&values, "", None, 9, NOW_MS).entries.len(), remaining);
    }
    assert_eq!(values.len(), 1, "nothing remains of the index");
}

#[test]
fn work_on_expired_entries_is_bounded() {
    let keys: Vec<_> = (0..PAGE_ENTRIES).map(|number| number.to_string()).collect();
    let update = keys.iter().fold(expiring("0", 1), |update, key| update.set(key, Some(b"")));
    let mut values = Values::default();
    run(&mut values, &update, None);
    run(&mut values, &expiring("last", 2), None);

    let first = scan(&values, "", None, 1, NOW_MS + 1);
    assert_eq!(first.entries, []);
    let second = scan(&values, "", first.after.as_deref(), 1, NOW_MS + 1);
    assert_eq!(second.entries[0].expires_ms, Some(NOW_MS + 2));
    assert_eq!(remove_expired(&values, NOW_MS + 1).len(), 2 * STEP_ENTRIES);
}

#[test]
fn repeated_call_gets_its_first_answer_and_changes_nothing() {
    let mut values = Values::default();
    let lock = StateUpdate::new().expect("lock", None).set("lock", Some(b"mine"));
    let call = Call { caller: 7, number: 1, sent_ms: NOW_MS, is_repeated: true };
    assert!(run(&mut values, &lock, Some(call)), "the first owner did not execute it");
    run(&mut values, &StateUpdate::new().set("lock", Some(b"theirs")), None);

    assert!(run(&mut values, &lock, Some(call)));
    assert_eq!(get(&values, "lock", NOW_MS), Some(&b"theirs"[..]));
    assert!(!run(&mut values, &lock, Some(Call { number: 2, ..call })));
    assert_eq!(remove_expired(&values, NOW_MS + CALL_LIFETIME_MS), []);

    let later_ms = NOW_MS + 2 * CALL_LIFETIME_MS;
    let changes = remove_expired(&values, later_ms);
    write(&mut values, changes);
    assert_eq!(values.len(), 1, "the caller is forgotten");
    let error = apply(&values, &lock, Some(call), later_ms).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unresponsive);
}
