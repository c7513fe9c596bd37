//! A copy of a store whose first messages have expired.

use spanlog::repair::StoreCopy;
use spanlog::{Options, Store};
use spanlog_tests::golden::{Golden, number, rows};
use spanlog_tests::oracle::{Layout, Oracle, Version};

/// RocketMQ mistook the index entries before a queue's first message for messages, and its
/// consumers skipped the whole first segment.
#[test]
fn rocketmq_reads_a_copy_from_its_first_message() {
    let Some(oracle) = Oracle::find() else { return };
    let golden = Golden::unpack("v5-expired");
    let root = golden.root.with_extension("copy");
    let source = golden.open();
    let options = source.options();
    let target = Options::new()
        .background(false)
        .segment_size(options.segment_size)
        .queue_file_size(options.queue_file_size)
        .index_slots(options.index_slots)
        .index_entries(options.index_entries);
    let target = Store::open(&root, target).unwrap();
    let mut copy = StoreCopy::new(&source, &target).unwrap();
    while copy.step().unwrap().is_some() {}
    target.close().unwrap();
    for version in Version::ALL {
        let layout = Layout::new(&root, &[root.join("commitlog")], 4096, 400);
        let found = oracle.read(version, &layout);
        for (queue, original) in rows(&found["queues"]).iter().zip(golden.queues()) {
            assert_eq!(queue["min"], original["min"], "{version:?}: {}", original["topic"]);
            let count = number(&original["max"]) - number(&original["min"]);
            assert_eq!(rows(&queue["messages"]).len() as u64, count, "{version:?}");
        }
    }
}
