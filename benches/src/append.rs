//! Appends: single ones, by two writers, in batches, and durable ones.

use std::fmt::Write as _;
use std::fs::{self, OpenOptions};
use std::hint::black_box;
use std::io::Write as _;
use std::thread;

use spanlog::record::checksum;
use spanlog::record::encode;
use spanlog::{Message, Options};

use crate::harness::{Figure, Outcome, Setup, Variant, per_second};
use crate::load::{QUEUES, append, append_to, body, encoding, message, record, store, unique_ids};

/// The number of queues of a large broker.
const MANY_QUEUES: u32 = 1000;

/// Messages in a batch.
const BATCH: u64 = 16;

/// Messages that are flushed together.
const GROUP: u64 = 100;

/// Measures encoding a message with a body of 128 bytes into a reused buffer; the record has 347
/// bytes. The baseline copies the record and computes the checksum of its body.
pub fn encodings(setup: &Setup) -> Outcome<Vec<Figure>> {
    let count = setup.sizes.small;
    let body = body(128);
    let record = record(&body)?;
    let nanoseconds = |rate: f64| 1e9 / rate;
    let encode_all = || {
        let encoding = encoding();
        let id = unique_ids().next(1);
        let mut out = Vec::new();
        per_second(count, || {
            for _ in 0..count {
                out.clear();
                encode(black_box(&message(0, &body)), &encoding, &id, &mut out)?;
                black_box(&out);
            }
            Ok(())
        })
    };
    let copy_all = || {
        let mut out = record.clone();
        per_second(count, || {
            for _ in 0..count {
                out.copy_from_slice(black_box(&record));
                black_box((&out, checksum(black_box(&body))));
            }
            Ok(())
        })
    };
    let mut variants: [Variant<'_>; 2] =
        [Box::new(|| encode_all().map(nanoseconds)), Box::new(|| copy_all().map(nanoseconds))];
    figure(setup, "encode_128", 0, &mut variants)
}

/// Measures single appends of 128 bytes, with and without a key index. The baseline is `write`.
pub fn small(setup: &Setup) -> Outcome<Vec<Figure>> {
    let names = ["append_128", "append_128_no_keys"];
    compare_with_write(setup, names, setup.sizes.small, &body(128))
}

/// Measures single appends of 1 KiB, with and without a key index. The baseline is `write`.
pub fn large(setup: &Setup) -> Outcome<Vec<Figure>> {
    compare_with_write(setup, ["append_1k", "append_1k_no_keys"], setup.sizes.large, &body(1024))
}

fn compare_with_write(
    setup: &Setup,
    [name, name_without]: [&'static str; 2],
    count: u64,
    body: &[u8],
) -> Outcome<Vec<Figure>> {
    let record = record(body)?;
    let options_without_keys = || setup.sizes.options_without_keys();
    let mut variants: [Variant<'_>; 3] = [
        Box::new(|| singles(setup, count, body)),
        Box::new(|| singles_with(setup, options_without_keys(), count, body)),
        Box::new(|| writes(setup, count, body, &record)),
    ];
    let medians = setup.measure_alternately(count * record.len() as u64, &mut variants)?;
    let baseline = Some(medians[2]);
    Ok(vec![
        Figure { name, value: medians[0], baseline },
        Figure { name: name_without, value: medians[1], baseline },
    ])
}

/// Measures two threads that append to one store. The baseline is one thread that appends as many
/// messages.
pub fn two_writers(setup: &Setup) -> Outcome<Vec<Figure>> {
    let count = setup.sizes.large;
    let body = body(1024);
    let bytes = count * record(&body)?.len() as u64;
    let mut variants: [Variant<'_>; 2] =
        [Box::new(|| doubles(setup, count, &body)), Box::new(|| singles(setup, count, &body))];
    figure(setup, "append_1k_two_writers", bytes, &mut variants)
}

/// Measures appends of 128 bytes to 1,000 queues in turn, each of which already has a message. The
/// baseline uses the default of eight queues.
pub fn many_queues(setup: &Setup) -> Outcome<Vec<Figure>> {
    let count = setup.sizes.small;
    let body = body(128);
    let bytes = count * record(&body)?.len() as u64;
    let to = |queues: u32| {
        let root = setup.dir.join("store");
        let store = store(&root, setup.sizes.options())?;
        append_to(&store, queues.into(), b"first", queues)?;
        store.wait_indexed()?;
        let rate = per_second(count, || {
            append_to(&store, count, &body, queues)?;
            Ok(store.wait_indexed()?)
        })?;
        drop(store);
        fs::remove_dir_all(root)?;
        Ok(rate)
    };
    let mut variants: [Variant<'_>; 2] = [Box::new(|| to(MANY_QUEUES)), Box::new(|| to(QUEUES))];
    figure(setup, "append_128_1000_queues", bytes, &mut variants)
}

/// Measures appends of 1 KiB with two keys. The baseline has no keys. Both have a unique ID and
/// tags.
pub fn two_keys(setup: &Setup) -> Outcome<Vec<Figure>> {
    let count = setup.sizes.large;
    let body = body(1024);
    let bytes = count * record(&body)?.len() as u64;
    let mut variants: [Variant<'_>; 2] =
        [Box::new(|| keyed(setup, count, &body, 2)), Box::new(|| keyed(setup, count, &body, 0))];
    figure(setup, "append_1k_two_keys", bytes, &mut variants)
}

/// Measures batches of 16 messages of 128 bytes. The baseline is single appends.
pub fn batches(setup: &Setup) -> Outcome<Vec<Figure>> {
    let count = setup.sizes.small;
    let body = body(128);
    let bytes = count * record(&body)?.len() as u64;
    let mut variants: [Variant<'_>; 2] =
        [Box::new(|| in_batches(setup, count, &body)), Box::new(|| singles(setup, count, &body))];
    figure(setup, "batch_16x128", bytes, &mut variants)
}

/// Measures durable batches of 100 messages of 1 KiB. The baseline is 100 calls of `write` and one
/// `fdatasync`.
pub fn durable_groups(setup: &Setup) -> Outcome<Vec<Figure>> {
    let body = body(1024);
    let record = record(&body)?;
    let bytes = setup.sizes.groups * GROUP * record.len() as u64;
    let mut variants: [Variant<'_>; 2] = [
        Box::new(|| durable_batches(setup, &body)),
        Box::new(|| durable_writes(setup, &body, &record)),
    ];
    figure(setup, "durable_groups_of_100", bytes, &mut variants)
}

fn figure(
    setup: &Setup,
    name: &'static str,
    bytes: u64,
    variants: &mut [Variant<'_>; 2],
) -> Outcome<Vec<Figure>> {
    let medians = setup.measure_alternately(bytes, variants)?;
    Ok(vec![Figure { name, value: medians[0], baseline: Some(medians[1]) }])
}

/// Returns the appends per second into a new store, until all messages are indexed.
fn singles(setup: &Setup, count: u64, body: &[u8]) -> Outcome<f64> {
    singles_with(setup, setup.sizes.options(), count, body)
}

/// Like [`singles`], with other options.
pub fn singles_with(setup: &Setup, options: Options, count: u64, body: &[u8]) -> Outcome<f64> {
    in_new_store(setup, options, count, |store| append(store, count, body))
}

fn doubles(setup: &Setup, count: u64, body: &[u8]) -> Outcome<f64> {
    let half =
        |store: &spanlog::Store| append(store, count / 2, body).map_err(|error| error.to_string());
    in_new_store(setup, setup.sizes.options(), count, |store| {
        thread::scope(|scope| {
            let other = scope.spawn(|| half(store));
            half(store)?;
            other.join().expect("the second writer panicked")?;
            Ok(())
        })
    })
}

/// Returns the appends per second of messages with `keys` keys, until the queues and the key index
/// contain all of them.
fn keyed(setup: &Setup, count: u64, body: &[u8], keys: usize) -> Outcome<f64> {
    in_new_store(setup, setup.sizes.options(), count, |store| {
        let mut texts = [String::new(), String::new()];
        for number in 0..count {
            for (text, kind) in texts.iter_mut().zip(["order", "customer"]) {
                text.clear();
                write!(text, "{kind}-{number:010}")?;
            }
            let all_keys = [texts[0].as_str(), texts[1].as_str()];
            let queue = (number % u64::from(QUEUES)) as u32;
            store.append(&Message { keys: &all_keys[..keys], ..message(queue, body) })?;
        }
        store.wait_indexed()?;
        Ok(store.wait_keys_indexed()?)
    })
}

fn in_batches(setup: &Setup, count: u64, body: &[u8]) -> Outcome<f64> {
    in_new_store(setup, setup.sizes.options(), count, |store| {
        for number in 0..count / BATCH {
            let queue = (number % u64::from(QUEUES)) as u32;
            let batch: [_; BATCH as usize] = std::array::from_fn(|_| message(queue, body));
            store.append_batch(&batch)?;
        }
        Ok(())
    })
}

fn in_new_store(
    setup: &Setup,
    options: Options,
    count: u64,
    work: impl FnOnce(&spanlog::Store) -> Outcome<()>,
) -> Outcome<f64> {
    let root = setup.dir.join("store");
    let store = store(&root, options)?;
    let rate = per_second(count, || {
        work(&store)?;
        Ok(store.wait_indexed()?)
    })?;
    drop(store);
    fs::remove_dir_all(root)?;
    Ok(rate)
}

fn durable_batches(setup: &Setup, body: &[u8]) -> Outcome<f64> {
    let root = setup.dir.join("store");
    let options = setup.sizes.durable_options();
    let store = store(&root, options)?;
    let groups = setup.sizes.groups;
    let rate = per_second(groups * GROUP, || {
        for number in 0..groups {
            let queue = (number % u64::from(QUEUES)) as u32;
            let group: [_; GROUP as usize] = std::array::from_fn(|_| message(queue, body));
            store.append_batch(&group)?;
        }
        Ok(store.wait_indexed()?)
    })?;
    drop(store);
    fs::remove_dir_all(root)?;
    Ok(rate)
}

/// Returns the `write` calls per second, one per record, including the computation of its two
/// checksums.
fn writes(setup: &Setup, count: u64, body: &[u8], record: &[u8]) -> Outcome<f64> {
    in_new_file(setup, count, |file| {
        for _ in 0..count {
            write_one(file, body, record)?;
        }
        Ok(())
    })
}

fn durable_writes(setup: &Setup, body: &[u8], record: &[u8]) -> Outcome<f64> {
    let groups = setup.sizes.groups;
    in_new_file(setup, groups * GROUP, |file| {
        for _ in 0..groups {
            for _ in 0..GROUP {
                write_one(file, body, record)?;
            }
            file.sync_data()?;
        }
        Ok(())
    })
}

fn write_one(file: &mut fs::File, body: &[u8], record: &[u8]) -> Outcome<()> {
    black_box(checksum(black_box(body)));
    black_box(checksum(black_box(record)));
    Ok(file.write_all(record)?)
}

fn in_new_file(
    setup: &Setup,
    count: u64,
    work: impl FnOnce(&mut fs::File) -> Outcome<()>,
) -> Outcome<f64> {
    let path = setup.dir.join("plain");
    let mut file = OpenOptions::new().append(true).create_new(true).open(&path)?;
    let rate = per_second(count, || work(&mut file))?;
    fs::remove_file(path)?;
    Ok(rate)
}
