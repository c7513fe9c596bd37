//! Lookups of messages by tag, key, ID and time.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use spanlog::config::OnDamage;
use spanlog::embedding::Task;
use spanlog::internal::disk::{Clock, Disk, MemDisk};
use spanlog::read::{Boundary, KeyKind, KeyQuery, PropertyFilter, ReadStatus, TagFilter};
use spanlog::record::{MessageView, offset_id};
use spanlog::{Batch, Error, ErrorKind, Message, Options, QueueOffset, ReadLimits, Store};

const NOW_MS: i64 = 1_700_000_000_000;

fn options() -> Options {
    Options::new().segment_size(16 << 10).queue_file_size(400).checkpoint_bytes(0).background(false)
}

/// A simulated machine with one store.
struct Machine {
    disk: Arc<MemDisk>,
    clock: Arc<Clock>,
}

impl Machine {
    fn new() -> Self {
        Self { disk: Arc::new(MemDisk::new()), clock: Arc::new(Clock::manual(NOW_MS)) }
    }

    fn try_open(&self, options: Options) -> Result<Store, Error> {
        let disk: Arc<dyn Disk> = Arc::clone(&self.disk) as Arc<_>;
        Store::open_on(disk, Arc::clone(&self.clock) as Arc<_>, "/store", options)
    }

    fn open(&self) -> Store {
        self.try_open(options()).expect("open failed")
    }

    fn reader(&self) -> Store {
        self.try_open(options().read_only(true)).expect("open failed")
    }

    /// Returns the machine after the process was killed, or after a power failure.
    fn after(&self, power: bool) -> Self {
        let disk = if power { self.disk.crash(&mut || false) } else { self.disk.kill() };
        Self { disk: Arc::new(disk), clock: Arc::new(Clock::manual(NOW_MS)) }
    }

    fn index_files(&self) -> Vec<std::path::PathBuf> {
        let dir = Path::new("/store/index");
        let entries = self.disk.list(dir).unwrap_or_default().into_iter();
        let mut files: Vec<_> = entries.map(|entry| dir.join(entry.name)).collect();
        files.sort();
        files
    }
}

/// Appends messages to topic `t`. The keys of message `n` are `n` and its last digit, its tag is
/// its parity.
fn append(store: &Store, numbers: std::ops::Range<u64>) {
    for n in numbers {
        let own_key = format!("n{n}");
        let digit = format!("d{}", n % 10);
        let body = format!("body {n}");
        let keys = [own_key.as_str(), digit.as_str()];
        let tag = if n % 2 == 0 { "even" } else { "odd" };
        let message = Message::new("t", (n % 3) as u32, body.as_bytes()).keys(&keys).tags(tag);
        store.append(&message).expect("append failed");
    }
}

fn views(batch: &Batch) -> Vec<MessageView<'_>> {
    batch.iter().map(|stored| stored.decode_verified().expect("invalid record")).collect()
}

/// Returns the numbers of the messages in a batch.
fn numbers(batch: &Batch) -> Vec<u64> {
    let number = |view: MessageView<'_>| {
        let text = String::from_utf8_lossy(view.stored_body()).into_owned();
        text.strip_prefix("body ").and_then(|rest| rest.parse().ok()).expect("expected a number")
    };
    views(batch).into_iter().map(number).collect()
}

fn unlimited() -> KeyQuery {
    KeyQuery::new().max_messages(10_000)
}

fn find(store: &Store, key: &str) -> Vec<u64> {
    numbers(&store.query("t", key, &unlimited()).expect("lookup failed"))
}

/// Checks that every message is found by each of its keys, newest first, and by its tag and IDs.
fn check(store: &Store, range: std::ops::Range<u64>) {
    for n in range.clone() {
        assert_eq!(find(store, &format!("n{n}")), [n]);
    }
    for digit in 0..10 {
        let own_key: Vec<_> = range.clone().rev().filter(|n| n % 10 == digit).collect();
        assert_eq!(find(store, &format!("d{digit}")), own_key, "digit {digit}");
    }
    let tagged = unlimited().kind(KeyKind::Tag);
    let even = store.query("t", "even", &tagged).expect("lookup failed");
    assert_eq!(numbers(&even), range.clone().rev().filter(|n| n % 2 == 0).collect::<Vec<_>>());
    for view in views(&even) {
        let id = view.unique_id().expect("the message has no unique ID");
        let batch = store.find_by_id("t", id).expect("lookup failed");
        assert_eq!(numbers(&batch), number_of(&view));
        let id = offset_id(view.store_host(), view.position().get());
        let batch = store.find_by_id("t", &id).expect("lookup failed");
        assert_eq!(numbers(&batch), number_of(&view));
    }
    assert_eq!(find(store, "none"), [0; 0]);
}

fn number_of(view: &MessageView<'_>) -> Vec<u64> {
    let text = String::from_utf8_lossy(view.stored_body()).into_owned();
    vec![text.strip_prefix("body ").and_then(|rest| rest.parse().ok()).expect("expected a number")]
}

// Lookups by key.

#[test]
fn messages_are_found_by_key_tag_and_id() {
    let machine = Machine::new();
    let store = machine.open();
    append(&store, 0..300);
    assert_eq!(find(&store, "n7"), [7], "a message is found as soon as it is appended");
    store.wait_indexed().unwrap();
    store.wait_keys_indexed().unwrap();
    check(&store, 0..300);
    assert!(machine.index_files().len() > 2, "expected several index files");
    store.close().unwrap();
    check(&machine.reader(), 0..300);
    let store = machine.open();
    check(&store, 0..300);
    append(&store, 300..400);
    store.wait_indexed().unwrap();
    store.wait_keys_indexed().unwrap();
    check(&store, 0..400);
}

/// After a crash, RocketMQ deletes the last index file and loses some of its keys.
#[test]
fn keys_survive_a_crash() {
    for power in [false, true] {
        for checkpointed in [0, 50, 150, 299] {
            let machine = Machine::new();
            let store = machine.open();
            append(&store, 0..checkpointed);
            store.wait_indexed().unwrap();
            store.wait_keys_indexed().unwrap();
            store.run(Task::Checkpoint).unwrap();
            append(&store, checkpointed..300);
            store.wait_indexed().unwrap();
            store.wait_keys_indexed().unwrap();
            store.flush().unwrap();
            let next = machine.after(power);
            check(&next.reader(), 0..300);
            let store = next.open();
            check(&store, 0..300);
            store.close().unwrap();
            let last = next.after(true);
            check(&last.reader(), 0..300);
            check(&last.open(), 0..300);
        }
    }
}

/// The result of a clean close survives a power failure immediately after it.
#[test]
fn a_closed_index_survives_a_power_failure() {
    let machine = Machine::new();
    let store = machine.open();
    append(&store, 0..200);
    store.close().unwrap();
    let next = machine.after(true);
    let store = next.open();
    assert_eq!(store.watermarks().unwrap().indexed, store.watermarks().unwrap().appended);
    check(&store, 0..200);
}

/// If the index is missing or incomplete, it is rebuilt with the same content. Until then, lookups
/// read the log.
#[test]
fn a_rebuilt_index_equals_the_original() {
    let rows: [&dyn Fn(&Machine); 4] = [
        &|machine| machine.disk.lose(Path::new("/store/index")),
        &|machine| machine.disk.lose(&machine.index_files()[0]),
        &|machine| machine.disk.truncate(&machine.index_files()[1], 999).unwrap(),
        &|machine| machine.disk.lose(Path::new("/store/.spanlog/keys")),
    ];
    for damage in rows {
        let machine = Machine::new();
        let store = machine.open();
        append(&store, 0..200);
        store.close().unwrap();
        let before: Vec<_> =
            machine.index_files().iter().map(|file| machine.disk.read(file).unwrap()).collect();
        damage(&machine);
        check(&machine.reader(), 0..200);
        let store = machine.open();
        check(&store, 0..200);
        while store.run(Task::Index).unwrap() == spanlog::embedding::Next::Again {}
        check(&store, 0..200);
        store.close().unwrap();
        let after: Vec<_> =
            machine.index_files().iter().map(|file| machine.disk.read(file).unwrap()).collect();
        assert_eq!(after, before, "the rebuilt files differ");
    }
}

/// Regression test: rebuilt files have the names of the lost ones. The saved state of the lost
/// files was applied to them, although a power failure had left them empty.
#[test]
fn the_saved_state_of_lost_index_files_is_discarded() {
    let machine = Machine::new();
    let store = machine.open();
    append(&store, 0..100);
    store.close().unwrap();
    machine.disk.lose(Path::new("/store/index"));
    let store = machine.open();
    while store.run(Task::Index).unwrap() == spanlog::embedding::Next::Again {}
    assert!(!machine.index_files().is_empty());
    machine.disk.sync_dir(Path::new("/store/index")).unwrap();
    let next = machine.after(true);
    check(&next.reader(), 0..100);
    check(&next.open(), 0..100);
}

/// An outdated index is detected by its own content.
#[test]
fn an_outdated_index_is_detected() {
    let machine = Machine::new();
    let store = machine.open();
    append(&store, 0..100);
    store.close().unwrap();
    let own_key = Path::new("/store/.spanlog/keys");
    let files: Vec<_> = machine.index_files().into_iter().chain([own_key.to_owned()]).collect();
    let old: Vec<_> =
        files.iter().map(|file| (file, machine.disk.read(file).unwrap().unwrap())).collect();
    let store = machine.open();
    append(&store, 100..200);
    store.close().unwrap();
    for (file, bytes) in old {
        machine.disk.write(file, &bytes);
    }
    let store = machine.open();
    check(&store, 0..200);
}

#[test]
fn lookups_read_the_log_without_an_index() {
    let machine = Machine::new();
    let store = machine.try_open(options().key_index(false)).unwrap();
    append(&store, 0..100);
    store.wait_indexed().unwrap();
    store.wait_keys_indexed().unwrap();
    check(&store, 0..100);
    assert_eq!(machine.index_files().len(), 0);
    store.close().unwrap();
    // An index is built once the option is enabled. After it was disabled, the existing index is
    // incomplete.
    let store = machine.try_open(options().key_index(true)).unwrap();
    append(&store, 100..150);
    store.close().unwrap();
    assert!(!machine.index_files().is_empty());
    let store = machine.try_open(options().key_index(false)).unwrap();
    append(&store, 150..200);
    store.close().unwrap();
    check(&machine.try_open(options().key_index(true)).unwrap(), 0..200);
}

#[test]
fn changed_index_sizes_rebuild_the_index() {
    let machine = Machine::new();
    let store = machine.open();
    append(&store, 0..100);
    store.close().unwrap();
    let other = options().index_slots(Some(50)).index_entries(Some(200));
    let store = machine.try_open(other).unwrap();
    check(&store, 0..100);
    append(&store, 100..120);
    store.close().unwrap();
    let len = |path: &Path| machine.disk.stat(path).unwrap().unwrap().len;
    assert!(machine.index_files().iter().all(|file| len(file) == 40 + 200 + 4000));
    check(&machine.open(), 0..120);
}

/// Two topics and two keys have the same hash. The limit applies to matching messages.
#[test]
fn keys_with_equal_hashes_are_distinguished() {
    let machine = Machine::new();
    let store = machine.open();
    for n in 0..40 {
        let (topic, key) = [("Aa", "k"), ("BB", "k"), ("t", "Aa"), ("t", "BB")][n % 4];
        let body = format!("body {n}");
        store.append(&Message::new(topic, 0, body.as_bytes()).keys(&[key])).unwrap();
    }
    store.wait_indexed().unwrap();
    store.wait_keys_indexed().unwrap();
    for (at, (topic, key)) in
        [("Aa", "k"), ("BB", "k"), ("t", "Aa"), ("t", "BB")].iter().enumerate()
    {
        let limited = KeyQuery::new().max_messages(3);
        let batch = store.query(topic, key, &limited).unwrap();
        let at = at as u64;
        assert_eq!(numbers(&batch), [36 + at, 32 + at, 28 + at]);
        assert_eq!(batch.status(), ReadStatus::Found);
        assert_eq!(store.query(topic, key, &unlimited()).unwrap().len(), 10);
    }
}

/// The limit also applies across several files. Zero is invalid.
#[test]
fn query_respects_its_limit() {
    let machine = Machine::new();
    let store = machine.open();
    append(&store, 0..300);
    store.wait_indexed().unwrap();
    store.wait_keys_indexed().unwrap();
    for max_messages in [1, 2, 29, 30, 31] {
        let batch = store.query("t", "d4", &unlimited().max_messages(max_messages)).unwrap();
        let all: Vec<_> = (0..300).rev().filter(|n| n % 10 == 4).collect();
        assert_eq!(numbers(&batch), all[..max_messages.min(30)]);
    }
    let none = store.query("t", "d4", &unlimited().max_messages(0));
    assert_eq!(none.unwrap_err().kind(), ErrorKind::Invalid);
}

/// Covers ranges within a file, across files and around everything. The store time counts, not the
/// producer's time.
#[test]
fn queries_by_time_range_are_exact() {
    let machine = Machine::new();
    let store = machine.open();
    for n in 0..120 {
        machine.clock.advance(7);
        let body = format!("body {n}");
        let message = Message::new("t", 0, body.as_bytes()).keys(&["k"]);
        store.append(&message.born_ms(NOW_MS - 3_600_000)).unwrap();
    }
    store.wait_indexed().unwrap();
    store.wait_keys_indexed().unwrap();
    let mut rng = Rng::with_seed(7);
    for _ in 0..200 {
        let from_ms = NOW_MS + rng.i64(-20..900);
        let to_ms = from_ms + rng.i64(-5..300);
        let batch = store.query("t", "k", &unlimited().from_ms(from_ms).to_ms(to_ms)).unwrap();
        let is_in_range = |n: &u64| (from_ms..=to_ms).contains(&(NOW_MS + 7 * (*n as i64 + 1)));
        assert_eq!(numbers(&batch), (0..120).rev().filter(is_in_range).collect::<Vec<_>>());
    }
}

/// Covers times before the first one in the index file, and 50 days and 30 years after it.
#[test]
fn keys_are_found_at_any_store_time() {
    let machine = Machine::new();
    let store = machine.open();
    let times = [0, -90_000_000, 50 * 86_400_000, 30 * 365 * 86_400_000, 5];
    for (n, &offset_ms) in times.iter().enumerate() {
        machine.clock.set(NOW_MS + offset_ms);
        let body = format!("body {n}");
        store.append(&Message::new("t", 0, body.as_bytes()).keys(&["k"])).unwrap();
    }
    store.wait_indexed().unwrap();
    store.wait_keys_indexed().unwrap();
    assert_eq!(find(&store, "k"), [4, 3, 2, 1, 0]);
    for (n, &offset_ms) in times.iter().enumerate() {
        let at = NOW_MS + offset_ms;
        let batch = store.query("t", "k", &unlimited().from_ms(at).to_ms(at)).unwrap();
        assert_eq!(numbers(&batch), [n as u64]);
    }
}

#[test]
fn keys_expire_with_their_messages() {
    let machine = Machine::new();
    let store = machine.try_open(options().retention(Duration::ZERO)).unwrap();
    append(&store, 0..300);
    store.wait_indexed().unwrap();
    store.wait_keys_indexed().unwrap();
    let before = machine.index_files().len();
    machine.clock.advance(1000);
    store.clean_round(None, 30).unwrap();
    let start = store.watermarks().unwrap().start;
    assert!(start.get() > 0);
    let bounds =
        (0..3).map(|queue| store.bounds("t", queue).unwrap().unwrap().min.get() * 3 + queue as u64);
    let first = bounds.min().unwrap();
    check(&store, first..300);
    assert!(machine.index_files().len() < before, "no index file was deleted");
    assert_eq!(find(&store, "n0"), [0; 0]);
    store.close().unwrap();
    check(&machine.open(), first..300);
}

/// With a corrupt index, lookups read the log, and the index is rebuilt.
#[test]
fn lookups_are_correct_with_a_corrupt_index() {
    for read_only in [false, true] {
        let machine = Machine::new();
        let store = machine.open();
        append(&store, 0..60);
        store.close().unwrap();
        let file = machine.index_files()[0].clone();
        let len = machine.disk.stat(&file).unwrap().unwrap().len;
        let entries_at = len - 20 * u64::from(entry_count(&machine, &file));
        for at in [entries_at + 20, entries_at + 24, entries_at + 31, entries_at + 60] {
            machine.disk.corrupt(&file, at, &[0xEE, 0xEE, 0xEE]).unwrap();
        }
        let store = machine.try_open(options().read_only(read_only)).unwrap();
        check(&store, 0..60);
        if !read_only {
            while store.run(Task::Index).unwrap() == spanlog::embedding::Next::Again {}
            check(&store, 0..60);
            store.close().unwrap();
            check(&machine.reader(), 0..60);
        }
    }
}

/// Returns the number of entries in the file, calculated from its length and RocketMQ's ratio.
fn entry_count(machine: &Machine, file: &Path) -> u32 {
    let len = machine.disk.stat(file).unwrap().unwrap().len - 40;
    // Each 4-byte slot has four 20-byte entries.
    (len / 84 * 4) as u32
}

/// A corrupt message is reported, or skipped if the store is configured to do that.
#[test]
fn query_reports_or_skips_a_corrupt_message() {
    let machine = Machine::new();
    let store = machine.open();
    append(&store, 0..100);
    store.wait_indexed().unwrap();
    store.wait_keys_indexed().unwrap();
    let position = store.query("t", "n50", &unlimited()).unwrap().get(0).unwrap().position();
    store.close().unwrap();
    let segment = position.get() / (16 << 10) * (16 << 10);
    let path = Path::new("/store/commitlog").join(format!("{segment:020}"));
    machine.disk.corrupt(&path, position.get() - segment, &[0xFF; 8]).unwrap();
    let store = machine.open();
    assert_eq!(store.query("t", "n50", &unlimited()).unwrap_err().kind(), ErrorKind::Corrupt);
    drop(store);
    let store = machine.try_open(options().on_damage(OnDamage::Skip)).unwrap();
    assert_eq!(find(&store, "n50"), [0; 0]);
    assert_eq!(find(&store, "d0").len(), 9);
}

#[test]
fn ids_identify_a_single_message() {
    let machine = Machine::new();
    let store = machine.open();
    let own_key = [("UNIQ_KEY", "my own id")];
    store.append(&Message::new("t", 0, b"body 1").properties(&own_key)).unwrap();
    let receipt = store.append(&Message::new("t", 0, b"body 2")).unwrap();
    store.wait_indexed().unwrap();
    store.wait_keys_indexed().unwrap();
    assert_eq!(numbers(&store.find_by_id("t", "my own id").unwrap()), [1]);
    let host = "127.0.0.1:10911".parse().unwrap();
    let position = receipt.position.get();
    assert_eq!(numbers(&store.find_by_id("t", &offset_id(host, position)).unwrap()), [2]);
    for (topic, id) in [
        ("u", offset_id(host, position)),
        ("t", offset_id(host, position + 1)),
        ("t", offset_id(host, u64::MAX)),
        ("t", offset_id("10.0.0.1:10911".parse().unwrap(), position)),
        ("t", "no id".to_owned()),
    ] {
        assert_eq!(store.find_by_id(topic, &id).unwrap().len(), 0, "{topic} {id}");
    }
}

// Lookups by tag.

/// Tags with the same hash are distinguished, and a read advances past messages that do not match.
#[test]
fn filtered_reads_skip_other_messages() {
    let machine = Machine::new();
    let store = machine.try_open(options().segment_size(1 << 20)).unwrap();
    for n in 0..10_100 {
        let body = format!("body {n}");
        let tag = if n % 1000 == 999 { "Aa" } else { "BB" };
        store.append(&Message::new("t", 0, body.as_bytes()).tags(tag)).unwrap();
    }
    store.wait_indexed().unwrap();
    store.wait_keys_indexed().unwrap();
    let filter = TagFilter::parse("Aa").unwrap();
    let limits = ReadLimits::new().max_messages(4);
    let mut from = QueueOffset::ZERO;
    let mut seen = Vec::new();
    loop {
        let batch = store.read_filtered("t", 0, from, &filter, limits).unwrap();
        if batch.status() == ReadStatus::AtEnd {
            break;
        }
        assert!(batch.next() > from && batch.len() <= 4);
        assert_eq!(batch.is_empty(), batch.status() == ReadStatus::NoMatch);
        seen.extend(numbers(&batch));
        from = batch.next();
    }
    assert_eq!(seen, (0..10).map(|n| 1000 * n + 999).collect::<Vec<_>>());
    assert_eq!(from.get(), 10_100);
    let none = TagFilter::parse("C").unwrap();
    let batch = store.read_filtered("t", 0, QueueOffset::ZERO, &none, limits).unwrap();
    assert_eq!((batch.status(), batch.next().get()), (ReadStatus::NoMatch, 10_100));
}

#[test]
fn filtered_reads_have_the_statuses_of_reads() {
    let machine = Machine::new();
    let store = machine.open();
    append(&store, 0..30);
    store.wait_indexed().unwrap();
    store.wait_keys_indexed().unwrap();
    let read = |expression: &str, queue, from| {
        let filter = TagFilter::parse(expression).unwrap();
        let from = QueueOffset::new(from);
        store.read_filtered("t", queue, from, &filter, ReadLimits::new()).unwrap()
    };
    assert_eq!(numbers(&read("even || odd", 1, 0)), (0..10).map(|n| 3 * n + 1).collect::<Vec<_>>());
    assert_eq!(numbers(&read("*", 1, 8)), [25, 28]);
    assert_eq!(numbers(&read("odd", 1, 5)), [19, 25]);
    for (queue, from, status, next) in [
        (0, 10, ReadStatus::AtEnd, 10),
        (0, 11, ReadStatus::TooLarge, 10),
        (7, 0, ReadStatus::NoQueue, 0),
    ] {
        let batch = read("odd", queue, from);
        assert_eq!((batch.status(), batch.next().get()), (status, next));
    }
}

/// Conditions are evaluated on the records, so the number of records per read is bounded.
#[test]
fn reads_with_a_condition_examine_a_bounded_number_of_records() {
    const COUNT: u64 = 40_000;
    let machine = Machine::new();
    let large = options().segment_size(1 << 24).queue_file_size(20 << 16);
    let store = machine.try_open(large).unwrap();
    for n in 0..COUNT {
        let body = format!("body {n}");
        let price = n.to_string();
        let properties = [("price", price.as_str())];
        let message = Message::new("t", 0, body.as_bytes()).properties(&properties);
        store.append(&message.tags(if n % 2 == 0 { "even" } else { "odd" })).unwrap();
    }
    store.wait_indexed().unwrap();
    let condition = PropertyFilter::parse(&format!("price > {}", COUNT - 4)).unwrap();
    let read = |tags: &str, from: QueueOffset| {
        let tags = TagFilter::parse(tags).unwrap();
        store.read_where("t", 0, from, &tags, &condition, ReadLimits::new()).unwrap()
    };
    let first = read("*", QueueOffset::ZERO);
    assert_eq!(first.status(), ReadStatus::NoMatch);
    assert!(first.next().get() > 1000 && first.next().get() < COUNT - 4, "{:?}", first.next());
    assert_eq!(numbers(&read("*", first.next())), [COUNT - 3, COUNT - 2, COUNT - 1]);
    assert_eq!(numbers(&read("odd", QueueOffset::ZERO)), [COUNT - 3, COUNT - 1]);
}

/// The tag code of a delayed message is a time, but filters still find it by its tag.
#[test]
fn delayed_messages_are_found_by_tag() {
    let machine = Machine::new();
    let store = machine.open();
    let delay = [("DELAY", "3")];
    for (n, tag) in ["a", "b", "a"].iter().enumerate() {
        let body = format!("body {n}");
        let message = Message::new("SCHEDULE_TOPIC_XXXX", 2, body.as_bytes());
        store.append(&message.tags(tag).properties(&delay)).unwrap();
    }
    store.wait_indexed().unwrap();
    store.wait_keys_indexed().unwrap();
    let filter = TagFilter::parse("a").unwrap();
    let limits = ReadLimits::new();
    let batch = store.read_filtered("SCHEDULE_TOPIC_XXXX", 2, QueueOffset::ZERO, &filter, limits);
    assert_eq!(numbers(&batch.unwrap()), [0, 2]);
}

// Lookups by time.

fn offset_at(store: &Store, time: i64, boundary: Boundary) -> u64 {
    store.offset_at("t", 0, time, boundary).expect("lookup failed").get()
}

/// Creates a store whose queue `t/0` has messages with these store times, interleaved with messages
/// of another topic.
fn create_store(machine: &Machine, times: &[i64]) -> Store {
    let store = machine.try_open(options().queue_file_size(60)).unwrap();
    for &time in times {
        machine.clock.set(time);
        store.append(&Message::new("t", 0, b"x")).unwrap();
        store.append(&Message::new("u", 0, b"y")).unwrap();
    }
    store.wait_indexed().unwrap();
    store.wait_keys_indexed().unwrap();
    store
}

/// Covers repeated times, and times between, before and after the messages, across several queue
/// files.
#[test]
fn offsets_are_found_by_time() {
    let machine = Machine::new();
    let [t0, t1, t2, t3, t4] = [0, 100, 200, 300, 400].map(|offset_ms| NOW_MS + offset_ms);
    let store = create_store(&machine, &[t1, t1, t1, t3, t3]);
    let rows = [(t0, 0, 0), (t1, 0, 2), (t2, 3, 2), (t3, 3, 4), (t4, 5, 4)];
    let extremes = [(i64::MIN, 0, 0), (i64::MAX, 5, 4)];
    for (time, lower, upper) in rows.into_iter().chain(extremes) {
        let find =
            (offset_at(&store, time, Boundary::Lower), offset_at(&store, time, Boundary::Upper));
        assert_eq!(find, (lower, upper), "{time}");
    }
    let none = store.offset_at("none", 0, t2, Boundary::Lower).unwrap();
    assert_eq!(none, QueueOffset::ZERO);
}

/// The clock steps back. The results are still the first message at or after a time, and the last
/// one at or before it.
#[test]
fn lookups_by_time_work_after_the_clock_stepped_back() {
    let machine = Machine::new();
    let store = create_store(&machine, &[100, 200, 150, 300]);
    let rows = [(99, 0, 0), (150, 1, 2), (160, 1, 2), (200, 1, 2), (250, 3, 2), (300, 3, 3)];
    for (time, lower, upper) in rows {
        let find =
            (offset_at(&store, time, Boundary::Lower), offset_at(&store, time, Boundary::Upper));
        assert_eq!(find, (lower, upper), "{time}");
    }
}

/// With any history of the clock, the result equals that of a linear search, also after a close, a
/// crash, and the deletion of the first messages.
#[test]
fn lookups_by_time_match_a_linear_search() {
    for seed in 0..60 {
        let mut rng = Rng::with_seed(seed);
        let mut now = NOW_MS;
        let times: Vec<i64> = (0..rng.usize(1..150))
            .map(|_| {
                now += if rng.u8(..) < 25 { -rng.i64(0..400) } else { rng.i64(0..12) };
                now
            })
            .collect();
        let machine = Machine::new();
        let mut store = create_store(&machine, &times);
        let machine = match rng.u8(..3) {
            0 => machine,
            1 => {
                store.close().unwrap();
                store = machine.open();
                machine
            }
            _ => {
                let next = machine.after(false);
                store = next.open();
                next
            }
        };
        if rng.bool() {
            store.close().unwrap();
            store = machine.try_open(options().retention(Duration::ZERO)).unwrap();
            machine.clock.set(now + 1_000_000);
            store.clean_round(None, rng.usize(1..4)).unwrap();
        }
        let min = store.bounds("t", 0).unwrap().unwrap().min.get();
        let max = times.len() as u64;
        let retained = |range: std::ops::Range<u64>| range.map(|n| (n, times[n as usize]));
        for _ in 0..50 {
            let time = times[rng.usize(..times.len())] + rng.i64(-3..4);
            let lower =
                retained(min..max).find(|(_, stored)| *stored >= time).map_or(max, |(n, _)| n);
            let upper = retained(min..max).rfind(|(_, stored)| *stored <= time);
            let upper = upper.map_or(min, |(n, _)| n);
            let find = (
                offset_at(&store, time, Boundary::Lower),
                offset_at(&store, time, Boundary::Upper),
            );
            assert_eq!(find, (lower, upper), "seed {seed}, {time} in {:?}", &times[min as usize..]);
        }
    }
}
