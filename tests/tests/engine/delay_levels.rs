//! Messages that a broker with its own delay levels has left parked.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::Message;
use spanlog::embedding::Task;
use spanlog::internal::disk::{Disk, MemDisk};
use spanlog_tests::small_store::{NOW_MS, TOPIC, open_at, options};

const DELAY_TOPIC: &str = "SCHEDULE_TOPIC_XXXX";
const DAY_MS: i64 = 86_400_000;

#[test]
fn delay_levels_determine_the_delivery_and_the_index_entry() {
    let disk = Arc::new(MemDisk::new());
    let levels = [3600, 86_400].map(Duration::from_secs);
    let open = |now_ms| open_at(&disk, options().delay_levels(levels.into()), now_ms).unwrap();
    let properties = [("DELAY", "2"), ("REAL_TOPIC", TOPIC), ("REAL_QID", "0")];
    open(NOW_MS).append(&Message::new(DELAY_TOPIC, 1, b"later").properties(&properties)).unwrap();
    let path = Path::new("/store/consumequeue/SCHEDULE_TOPIC_XXXX/1/00000000000000000000");
    let entries = disk.read(path).unwrap().unwrap();
    assert_eq!(entries[12..20], (NOW_MS + DAY_MS).to_be_bytes());
    for (elapsed_ms, is_due) in [(DAY_MS - 1, false), (DAY_MS, true)] {
        let store = open(NOW_MS + elapsed_ms);
        store.run(Task::Deliver).unwrap();
        assert_eq!(store.bounds(TOPIC, 0).unwrap().is_some(), is_due);
    }
}
