//! The option `compression`.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use spanlog::config::Compression;
use spanlog::internal::MOVED_TOPIC;
use spanlog::internal::disk::MemDisk;
use spanlog::record::{MessageView, sys_flag};
use spanlog::{CursorOptions, ErrorKind, Message, Options, QueueOffset, ReadLimits, Store};
use spanlog_tests::small_store::{TOPIC, bare_options, open};

const KINDS: [Compression; 2] = [Compression::Lz4, Compression::Zlib];

fn options(compression: Compression) -> Options {
    bare_options().segment_size(1 << 16).queue_file_size(2000).compression(compression)
}

fn new_store(options: Options) -> Store {
    open(&Arc::new(MemDisk::new()), options).unwrap()
}

/// Returns an order of about 1 KiB in JSON, with random names and numbers.
fn order(seed: u64) -> Vec<u8> {
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut items = Vec::new();
    for _ in 0..13 {
        let name: String = (0..13).map(|_| rng.lowercase()).collect();
        items.push(json!({
            "sku": format!("SKU-{}", rng.u32(..100_000)),
            "name": name,
            "quantity": rng.u32(1..=5),
            "price": f64::from(rng.u32(..10_000)) / 100.0,
        }));
    }
    let id = format!("{:032x}", rng.u128(..));
    let order = json!({"id": id, "customer": rng.u32(..1_000_000), "items": items});
    order.to_string().into_bytes()
}

fn bodies(store: &Store) -> Vec<Vec<u8>> {
    let messages = store.messages(TOPIC, 0, QueueOffset::ZERO);
    messages.map(|message| message.unwrap().body().to_vec()).collect()
}

/// Appends a message, and returns true if its record has a compressed body.
fn is_stored_compressed(store: &Store, message: &Message<'_>) -> bool {
    let record = store.get(store.append(message).unwrap().position).unwrap();
    MessageView::parse(&record).unwrap().is_compressed()
}

/// Appends 200 orders, and returns the average length of their records in bytes.
fn record_bytes(compression: Compression) -> u64 {
    let store = new_store(options(compression));
    let orders: Vec<_> = (0..200).map(order).collect();
    let mut bytes = 0;
    for order in &orders {
        let receipt = store.append(&Message::new(TOPIC, 0, order).tags("paid")).unwrap();
        bytes += receipt.end - receipt.position;
    }
    assert_eq!(bodies(&store), orders);
    bytes / orders.len() as u64
}

#[test]
fn zlib_about_halves_a_log_of_json() {
    let [plain, lz4, zlib] = Compression::ALL.map(record_bytes);
    println!("bytes per record: none {plain}, lz4 {lz4}, zlib {zlib}");
    assert!(lz4 * 100 <= plain * 70);
    assert!(zlib * 100 <= plain * 55);
}

#[test]
fn the_option_changes_at_any_time_and_is_saved() {
    let disk = Arc::new(MemDisk::new());
    let body = order(0);
    let message = Message::new(TOPIC, 0, &body);
    let store = open(&disk, bare_options()).unwrap();
    assert!(!is_stored_compressed(&store, &message));
    store.configure(&Options::new().compression(Compression::Lz4)).unwrap();
    assert!(is_stored_compressed(&store, &message));
    store.close().unwrap();

    let store = open(&disk, bare_options()).unwrap();
    assert!(is_stored_compressed(&store, &message));
    store.configure(&Options::new().compression(Compression::None)).unwrap();
    assert!(!is_stored_compressed(&store, &message));
    assert_eq!(bodies(&store), [&body[..]; 4]);
}

#[test]
fn a_batch_may_mix_compressed_and_other_bodies() {
    for compression in KINDS {
        let store = new_store(options(compression).zero_copy(true));
        let sent = [order(0), b"tea".to_vec(), order(1)];
        let pairs = sent.iter().zip(["a", "b", "c"]);
        let batch: Vec<_> = pairs.map(|(body, id)| Message::new(TOPIC, 0, body).id(id)).collect();
        let receipt = store.append_many(&batch).unwrap();
        let repeated = store.append(&batch[2]).unwrap();
        assert!(repeated.is_duplicate);
        assert_eq!(repeated.end, receipt.end);
        assert_eq!(bodies(&store), sent);
        assert_eq!(store.append_many(&[]).unwrap_err().kind(), ErrorKind::Invalid);
    }
}

#[test]
fn the_limits_apply_to_the_original_body() {
    let zeros = vec![0; 1 << 16];
    let store = new_store(options(Compression::Zlib).max_body(1000));
    assert!(is_stored_compressed(&store, &Message::new(TOPIC, 0, &zeros[..1000])));
    let error = store.append(&Message::new(TOPIC, 0, &zeros[..1001])).unwrap_err();
    assert_eq!((error.kind(), error.limit()), (ErrorKind::TooLarge, Some(1000)));

    let store = new_store(options(Compression::Zlib));
    let error = store.append(&Message::new(TOPIC, 0, &zeros)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TooLarge, "the record is longer than a segment");
}

#[test]
fn a_quota_counts_the_stored_bytes() {
    let store = new_store(options(Compression::Zlib));
    store.set_topic_limits(TOPIC, None, 2000).unwrap();
    let message = Message::new(TOPIC, 0, &[7; 3000]);
    let receipt = store.append(&message).unwrap();
    for _ in 1..2000 / (receipt.end - receipt.position) {
        store.append(&message).unwrap();
    }
    assert_eq!(store.append(&message).unwrap_err().topic(), Some(TOPIC));
}

#[test]
fn the_bodies_of_system_topics_are_not_compressed() {
    let store = new_store(options(Compression::Zlib));
    assert!(!is_stored_compressed(&store, &Message::new("rmq_sys_REVIVE_LOG_a", 0, &order(0))));
}

#[test]
fn a_moved_job_is_compressed_only_once() {
    for compression in KINDS {
        let store = new_store(options(compression));
        let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
        // Its compressed record would shrink again.
        let body = vec![7; 60_000];
        let padding = "x".repeat(1000);
        let properties = [("padding", padding.as_str())];
        let job = store.append(&Message::new(TOPIC, 0, &body).properties(&properties)).unwrap();
        let other = Message::new("other", 0, &body).sys_flag(sys_flag::COMPRESSED);
        for _ in 0..4 {
            store.append(&other).unwrap();
        }
        assert!(store.trim(store.watermarks().unwrap().appended).unwrap() >= job.end);
        assert!(store.bounds(MOVED_TOPIC, 0).unwrap().is_some());
        let delivery = cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap();
        let view = delivery.iter().next().unwrap().decode_verified().unwrap();
        assert!(view.is_compressed());
        assert_eq!(view.body().unwrap(), body);
    }
}
