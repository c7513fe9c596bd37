//! Tests that options are saved with a store or queue, and can be changed while it is open.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spanlog::config::{DirectoryOptions, OnFull, Role};
use spanlog::embedding::Task;
use spanlog::internal::disk::{Clock, Disk, MemDisk};
use spanlog::report::Usage;
use spanlog::{
    CursorOptions, Durability, ErrorKind, Message, Options, Queue, QueueOptions, ReadLimits, Store,
};
use spanlog_tests::small_store::{
    NOW_MS, QUEUES, TOPIC, append, bare_options, check, cleaning_all_day, open, open_at, options,
};

const DAY_MS: i64 = 86_400_000;

fn parsed(texts: &[&str]) -> Options {
    Options::parse(texts).unwrap()
}

/// Runs a requested round of cleaning to its end, and returns the start of the log.
fn clean(store: &Store) -> u64 {
    store.clean(None).unwrap();
    store.watermarks().unwrap().start.get()
}

fn filled(options: Options) -> Arc<MemDisk> {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options).unwrap();
    append(&store, 0..200);
    store.close().unwrap();
    disk
}

#[test]
fn options_that_are_not_given_stay_as_saved() {
    let mut first = options().retention(Duration::from_secs(30 * 86_400)).key_index(false);
    first.set("thresholds", "clean:60%,refuse:88%").unwrap();
    let disk = filled(first);
    let mut second = bare_options();
    second.set("thresholds", "refuse:90%").unwrap();
    let store = open_at(&disk, second, NOW_MS + 10 * DAY_MS).unwrap();
    let found = store.options();
    assert_eq!((found.thresholds.clean, found.thresholds.refuse), (0.6, 0.9));
    assert!(!found.key_index);
    assert_eq!(clean(&store), 0);
    store.close().unwrap();

    // The default value can be given too.
    let default = bare_options().retention(Options::new().retention);
    assert_ne!(clean(&open_at(&disk, default, NOW_MS + 10 * DAY_MS).unwrap()), 0);
}

#[test]
fn every_value_is_printed_as_it_is_parsed() {
    for option in Options::LIST {
        let mut options = Options::new();
        options.set(option.name, &Options::new().get(option.name).unwrap()).unwrap();
        assert_eq!(options, Options::new(), "{}", option.name);
        // A saved option that only the features know would be lost.
        if option.scope.is_saved() {
            let changes = parsed(&[&format!("{}={}", option.name, option.default)]);
            let disk = Arc::new(MemDisk::new());
            open(&disk, bare_options()).unwrap().configure(&changes).unwrap();
            let file = disk.read(Path::new("/store/.spanlog/policy")).unwrap().unwrap();
            assert!(String::from_utf8(file).unwrap().contains(&format!("\n{} ", option.name)));
        }
    }
}

#[test]
fn invalid_changes_change_nothing() {
    let store = open(&filled(options()), bare_options()).unwrap();
    let before = store.options();
    for wrong in
        ["segment_size=1MiB", "read_only=true", "leader=127.0.0.1:1", "thresholds=force:1%"]
    {
        let error = store.configure(&parsed(&["retention=1s", wrong])).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid, "{wrong}");
    }
    assert!(store.configure(&before).unwrap().is_empty());
    assert_eq!(store.options(), before);
}

#[test]
fn longer_retention_stops_a_round_that_has_begun() {
    let disk = filled(cleaning_all_day(options()));
    let store = open_at(&disk, bare_options(), NOW_MS + 10 * DAY_MS).unwrap();
    store.run(Task::Clean).unwrap();
    assert_eq!(store.watermarks().unwrap().start.get(), 4096);
    let changes = store.configure(&parsed(&["retention=30d"])).unwrap();
    assert_eq!(changes[0].to_string(), "retention changed from 3d to 30d");
    store.run(Task::Clean).unwrap();
    assert_eq!(clean(&store), 4096);
}

#[test]
fn unlimited_retention_refuses_appends_instead_of_deleting() {
    let disk = filled(options().retention(Duration::MAX));
    let store = open_at(&disk, bare_options(), NOW_MS + 100 * DAY_MS).unwrap();
    for path in ["/d0", "/d1", "/d2"] {
        store.set_usage(path, Usage::new(99 << 20, 1 << 20)).unwrap();
    }
    assert_eq!(clean(&store), 0);
    let refused = store.append(&Message::new("t", 0, b"tea")).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Full);
    assert_ne!(store.trim(store.watermarks().unwrap().appended).unwrap().get(), 0);
}

#[test]
fn shorter_retention_is_the_way_out_of_a_full_disk() {
    let disk = filled(options().retention(Duration::MAX));
    let store = open(&disk, bare_options()).unwrap();
    disk.set_capacity(Path::new("/"), disk.space(Path::new("/")).unwrap().used);
    store.configure(&parsed(&["retention=0s"])).unwrap();
    assert_ne!(clean(&store), 0);
    let crashed = Arc::new(disk.crash(&mut || false));
    let reader = open(&crashed, bare_options().read_only(true)).unwrap();
    assert_eq!(reader.options().retention, Duration::ZERO);
}

#[test]
fn store_without_saved_options_deletes_nothing_until_it_is_told_to() {
    let disk = filled(options());
    disk.remove(Path::new("/store/.spanlog/policy")).unwrap();
    for _ in 0..2 {
        assert_eq!(clean(&open_at(&disk, bare_options(), NOW_MS + 10 * DAY_MS).unwrap()), 0);
    }
    let told = bare_options().retention(Duration::ZERO);
    assert_ne!(clean(&open_at(&disk, told, NOW_MS + 10 * DAY_MS).unwrap()), 0);
}

#[test]
fn read_only_store_follows_changes_and_saves_none() {
    let disk = filled(options());
    let writer = open(&disk, bare_options()).unwrap();
    let reader = open(&disk, bare_options().read_only(true).forced_clean(false)).unwrap();
    writer.configure(&parsed(&["retention=1h", "directory=/d1=force:50%"])).unwrap();
    assert_eq!(reader.options().retention, Duration::from_secs(3600));
    assert_eq!(reader.disks().unwrap()[1].thresholds.force, 0.5);
    assert!(!reader.options().forced_clean && writer.options().forced_clean);
    assert_eq!(reader.configure(&Options::new()).unwrap_err().kind(), ErrorKind::Invalid);
}

#[test]
fn new_directory_does_not_get_the_thresholds_of_a_removed_one() {
    let disk = filled(options());
    let store = open(&disk, bare_options()).unwrap();
    store.configure(&parsed(&["directory=/d3=force:50%"])).unwrap();
    store.remove_directory("/d3").unwrap();
    store.add_directory(&DirectoryOptions::new("/d4")).unwrap();
    store.close().unwrap();
    let store = open(&disk, bare_options()).unwrap();
    assert!(store.disks().unwrap().iter().all(|disk| disk.thresholds.force == 0.85));
}

#[test]
fn durability_changes_in_both_directions() {
    let disk = Arc::new(MemDisk::new());
    let store = open(&disk, options().durability(Durability::Group)).unwrap();
    let is_flushed = || store.watermarks().map(|marks| marks.flushed == marks.appended).unwrap();
    append(&store, 0..30);
    store.configure(&parsed(&["durability=async"])).unwrap();
    append(&store, 30..60);
    assert!(!is_flushed());
    // Another process sees the records, so they would survive the crash of this one.
    check(&open(&disk, bare_options().read_only(true)).unwrap(), 0..60);
    store.configure(&parsed(&["durability=group"])).unwrap();
    append(&store, 60..61);
    assert!(is_flushed());
    check(&store, 0..61);
}

#[test]
fn client_changes_options_through_the_owner_and_not_again_at_a_takeover() {
    let dir = tempfile::tempdir().unwrap();
    let open = |texts| Store::open(dir.path(), parsed(texts)).unwrap();
    let owner = open(&["shared=true", "segment_size=4KiB", "forced_clean=false"]);
    let client = open(&["retention=1h"]);
    assert_eq!(owner.options().get("retention").unwrap(), "1h");
    owner.configure(&parsed(&["retention=30d"])).unwrap();
    assert_eq!(client.options().get("retention").unwrap(), "30d");
    owner.close().unwrap();
    client.append(&Message::new("t", 0, b"tea")).unwrap();
    assert_eq!(client.options().get("retention").unwrap(), "30d");
    assert!(!client.options().forced_clean);
}

#[test]
fn cursor_keeps_its_options_and_open_handles_follow_changes() {
    let disk = filled(options());
    let store = open(&disk, bare_options()).unwrap();
    let limited = |count| CursorOptions::new().max_pending(count);
    let first = limited(1).max_attempts(3);
    drop(store.cursor(TOPIC, "workers", first).unwrap());
    store.close().unwrap();

    let store = open(&disk, bare_options()).unwrap();
    let cursor = store.cursor(TOPIC, "workers", CursorOptions::new()).unwrap();
    let poll = || cursor.poll(ReadLimits::new(), Duration::ZERO).unwrap().len();
    assert_eq!(poll(), QUEUES as usize);
    store.configure_cursor(TOPIC, "workers", &limited(3)).unwrap();
    assert_eq!(poll(), 2 * QUEUES as usize);
    assert_eq!(cursor.report().unwrap().max_attempts, Some(3));
}

#[test]
fn takeover_does_not_restore_the_options_of_an_open_cursor() {
    let dir = tempfile::tempdir().unwrap();
    let open = || Store::open(dir.path(), parsed(&["shared=true", "segment_size=4KiB"])).unwrap();
    let holding = |bytes| CursorOptions::new().hold_bytes(bytes);
    let owner = open();
    let client = open();
    let cursor = client.cursor("jobs", "workers", holding(0)).unwrap();
    owner.configure_cursor("jobs", "workers", &holding(7)).unwrap();
    owner.close().unwrap();
    assert_eq!(cursor.report().unwrap().hold_bytes, Some(7));
}

fn open_queue(disk: &Arc<MemDisk>, options: QueueOptions) -> Queue {
    let clock = Arc::new(Clock::manual(NOW_MS));
    Queue::open_on(Arc::clone(disk) as Arc<_>, clock, "/queue", options.background(false)).unwrap()
}

#[test]
fn queue_keeps_and_changes_its_options() {
    let disk = Arc::new(MemDisk::new());
    let capacity = |segments: u64| QueueOptions::new().capacity(segments * 4096);
    open_queue(&disk, capacity(4).segment_size(4096)).close().unwrap();
    let queue = open_queue(&disk, QueueOptions::new());
    let fill = || (0..).take_while(|_| queue.push(&[7; 1000]).is_ok()).count();
    assert_eq!(fill(), 16);
    queue.configure(&capacity(8)).unwrap();
    assert_eq!(fill(), 16);

    // Only the oldest segment is dropped, although it was written under another policy.
    queue.configure(&QueueOptions::new().on_full(OnFull::DropOldest)).unwrap();
    queue.push(&[7; 1000]).unwrap();
    assert_eq!(queue.stat().unwrap().dropped, 4);

    queue.ack_up_to(queue.pop_many(100, 1 << 20, Duration::ZERO).unwrap().end().unwrap()).unwrap();
    queue.configure(&capacity(4)).unwrap();
    assert!(queue.stat().unwrap().segments <= 4);
    queue.close().unwrap();
    let found = open_queue(&disk, QueueOptions::new()).options();
    assert_eq!((found.capacity, found.on_full), (4 * 4096, OnFull::DropOldest));
}

#[test]
fn queue_of_an_earlier_release_opens_on_a_full_disk_with_its_capacity() {
    let disk = Arc::new(MemDisk::new());
    let queue = open_queue(&disk, QueueOptions::new().segment_size(4096).capacity(4 * 4096));
    queue.push(b"tea").and_then(|_| queue.close()).unwrap();
    disk.remove(Path::new("/queue/.spanlog/policy")).unwrap();
    disk.set_capacity(Path::new("/"), disk.space(Path::new("/")).unwrap().used);
    let queue = open_queue(&disk, QueueOptions::new());
    assert_eq!(queue.stat().unwrap().capacity_segments, 4);
    assert_eq!(&*queue.pop(Duration::ZERO).unwrap().unwrap().body, b"tea");
}

#[test]
fn restart_undoes_nothing_that_an_operator_did() {
    for is_client in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let given = |text| format!("directory={}", path(text).display());
        let start = |retention| {
            let list = ["a", "b=read-write,force:80%"].map(given);
            let texts = ["shared=true", "segment_size=4KiB", retention, &list[0], &list[1]];
            Store::open(path("root"), parsed(&texts)).unwrap()
        };
        let first = start("retention=1h");
        append(&first, 0..50);
        first.add_directory(&path("c").into()).unwrap();
        first.drain(path("a")).and_then(|()| first.remove_directory(path("a"))).unwrap();
        std::fs::remove_dir_all(path("a")).unwrap();
        first.configure(&parsed(&["retention=30d", &given("b=cold,force:82%")])).unwrap();
        spanlog::repair::Verification::of(&first).unwrap();
        if !is_client {
            first.close().unwrap();
        }

        let second = start("retention=1h");
        first.close().unwrap();
        let disks = second.disks().unwrap();
        let found: Vec<_> = disks.iter().map(|disk| (disk.role, disk.thresholds.force)).collect();
        assert_eq!(found, [(Role::Cold, 0.82), (Role::ReadWrite, 0.85)]);
        assert!(!path("a").exists());
        assert_eq!(second.options().get("retention").unwrap(), "30d");
        check(&second, 0..50);
        // The example of the README can run twice.
        second.drain(path("a")).and_then(|()| second.remove_directory(path("a"))).unwrap();
        // A new release of the program means its new value, once.
        assert_eq!(start("retention=2h").options().get("retention").unwrap(), "2h");
        second.configure(&parsed(&["retention=9d"])).unwrap();
        assert_eq!(start("retention=2h").options().get("retention").unwrap(), "9d");
    }
}

#[test]
fn queue_keeps_the_directory_and_the_capacity_of_an_operator() {
    let disk = Arc::new(MemDisk::new());
    let given = || QueueOptions::new().segment_size(4096).capacity(4 * 4096).directory("/a");
    let queue = open_queue(&disk, given());
    queue.configure(&QueueOptions::new().capacity(8 * 4096).directory("/b")).unwrap();
    for _ in 0..24 {
        queue.push(&[7; 1000]).unwrap();
    }
    queue.close().unwrap();
    assert!(!disk.list(Path::new("/b")).unwrap().is_empty());
    let queue = open_queue(&disk, given().directory("/mistyped"));
    assert_eq!(queue.pop_many(100, 1 << 20, Duration::ZERO).unwrap().len(), 24);
    assert!(disk.stat(Path::new("/mistyped")).unwrap().is_none());
}

#[test]
fn registry_that_is_older_than_the_log_is_refused() {
    let disk = filled(options());
    let registry = Path::new("/store/.spanlog/store");
    let older = disk.read(registry).unwrap().unwrap();
    let store = open(&disk, options()).unwrap();
    store.add_directory(&"/d3".into()).unwrap();
    let mut count = 200;
    while !store.segments().unwrap().last().unwrap().path.starts_with("/d3") {
        append(&store, count..count + 1);
        count += 1;
    }
    store.close().unwrap();
    disk.replace(registry, &older).unwrap();
    let all = || options().directory("/d3");
    assert_eq!(open(&disk, all()).unwrap_err().path(), Some(Path::new("/d3")));
    check(&open(&disk, all().adopt(true)).unwrap(), 0..count);
}

#[test]
fn programs_with_different_values_do_not_undo_a_change() {
    let disk = Arc::new(MemDisk::new());
    let start = |days: u64| {
        let options = options().retention(Duration::from_secs(days * 86_400));
        open(&disk, options).unwrap().options().retention.as_secs() / 86_400
    };
    assert_eq!([1, 2, 1].map(start), [1, 2, 1]);
    open(&disk, bare_options()).unwrap().configure(&parsed(&["retention=30d"])).unwrap();
    assert_eq!([2, 1, 30, 2].map(start), [30; 4]);
    assert_eq!([7, 1].map(start), [7, 1]);
}

#[test]
fn operator_who_confirms_the_saved_value_protects_it() {
    let disk = Arc::new(MemDisk::new());
    let start = |retention| open(&disk, options().retention(retention)).unwrap();
    let short = Duration::from_secs(3600);
    let long = Duration::from_secs(30 * 86_400);
    drop(start(short));
    let store = start(long);
    assert_eq!(store.configure(&Options::new().retention(long)).unwrap(), []);
    let crashed = Arc::new(disk.crash(&mut || false));
    assert_eq!(open(&crashed, options().retention(short)).unwrap().options().retention, long);

    let capacity = |segments: u64| QueueOptions::new().capacity(segments * 4096);
    drop(open_queue(&disk, capacity(4).segment_size(4096)));
    open_queue(&disk, capacity(8)).configure(&capacity(8)).unwrap();
    assert_eq!(open_queue(&disk, capacity(4)).options().capacity, 8 * 4096);
}

#[test]
fn each_threshold_has_a_history_of_its_own() {
    let disk = Arc::new(MemDisk::new());
    let start = |text| {
        let mut options = options();
        options.set("thresholds", text).unwrap();
        let found = open(&disk, options).unwrap().options().thresholds;
        (found.clean, found.force)
    };
    assert_eq!(start("clean:70%,force:80%"), (0.7, 0.8));
    open(&disk, options()).unwrap().configure(&parsed(&["thresholds=force:88%"])).unwrap();
    assert_eq!(start("clean:60%"), (0.6, 0.88));
    assert_eq!(start("force:80%"), (0.6, 0.88));
    assert_eq!(start("clean:70%,force:80%"), (0.7, 0.88));
    assert_eq!(start("force:82%"), (0.7, 0.82));
}

#[test]
fn updated_backup_follows_the_operator_of_its_source_unless_it_has_its_own() {
    let program = || options().id_window(Duration::from_secs(60));
    let source = open(&filled(program()), program()).unwrap();
    let disk = Arc::new(MemDisk::new());
    let window_after_update = |text| {
        source.configure(&parsed(&[text])).unwrap();
        let backup = open(&disk, options()).unwrap();
        let mut copy = spanlog::repair::StoreCopy::new(&source, &backup).unwrap();
        while copy.step().unwrap().is_some() {}
        open(&Arc::new(disk.kill()), program()).unwrap().options().get("id_window").unwrap()
    };
    assert_eq!(window_after_update("retention=30d"), "1m");
    assert_eq!(window_after_update("id_window=1h"), "1h");
    assert_eq!(window_after_update("id_window=2h"), "2h");
    open(&disk, options()).unwrap().configure(&parsed(&["id_window=3h"])).unwrap();
    assert_eq!(window_after_update("id_window=4h"), "3h");
}

#[test]
fn new_values_of_a_program_on_a_backup_apply_until_the_operator_of_the_source_sets_another() {
    let source = open(&filled(options()), options()).unwrap();
    let disk = Arc::new(MemDisk::new());
    let update = || {
        let backup = open(&disk, options()).unwrap();
        let mut copy = spanlog::repair::StoreCopy::new(&source, &backup).unwrap();
        while copy.step().unwrap().is_some() {}
    };
    let start = |minutes: u64| {
        let store = open(&disk, options().id_window(Duration::from_secs(60 * minutes))).unwrap();
        store.options().get("id_window").unwrap()
    };
    source.configure(&parsed(&["id_window=1h"])).unwrap();
    update();
    assert_eq!([start(2), start(3)], ["2m", "3m"]);
    update();
    assert_eq!(start(3), "3m");
    source.configure(&parsed(&["id_window=2h"])).unwrap();
    update();
    assert_eq!([start(2), start(3), start(4)], ["2h", "2h", "4m"]);
    // The operator only confirms the value, which is a later decision too.
    source.configure(&parsed(&["id_window=2h"])).unwrap();
    update();
    assert_eq!(start(4), "2h");
    open(&disk, options()).unwrap().configure(&parsed(&["id_window=3h"])).unwrap();
    assert_eq!(start(5), "5m");
    // The operators of both stores have now made four changes, so counting them would not do.
    source.configure(&parsed(&["id_window=4h"])).unwrap();
    update();
    assert_eq!(start(5), "4h");
}

#[test]
fn interrupted_first_copy_gets_the_options_of_its_source() {
    let large = || options().segment_size(1 << 20).max_body(1 << 19);
    let source =
        open(&Arc::new(MemDisk::new()), large().id_window(Duration::from_secs(60))).unwrap();
    // More than one step copies.
    for _ in 0..40 {
        source.append(&spanlog::Message::new("large", 0, &vec![1; 1 << 18])).unwrap();
    }
    let backup = open(&Arc::new(MemDisk::new()), large()).unwrap();
    let mut copy = spanlog::repair::StoreCopy::new(&source, &backup).unwrap();
    assert!(copy.step().unwrap().is_some() && copy.records() > 0);
    assert_ne!(backup.options().id_window, source.options().id_window);
    let mut copy = spanlog::repair::StoreCopy::new(&source, &backup).unwrap();
    while copy.step().unwrap().is_some() {}
    assert_eq!(backup.options().id_window, source.options().id_window);
}

#[test]
fn client_does_not_count_as_an_operator() {
    let dir = tempfile::tempdir().unwrap();
    let start = |retention| {
        Store::open(dir.path(), parsed(&["shared=true", "segment_size=4KiB", retention])).unwrap()
    };
    let owner = start("retention=1h");
    for retention in ["retention=2h", "retention=2h", "retention=1h"] {
        start(retention);
        assert_eq!(owner.options().retention, parsed(&[retention]).retention);
    }
}

#[test]
fn opening_with_a_mistyped_root_or_invalid_options_creates_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    Store::open(path("log"), Options::new().directory(path("a"))).unwrap();
    std::fs::create_dir(path("empty")).unwrap();
    let missing = DirectoryOptions::new(path("missing")).role(Role::Retiring);
    for (last, kind) in [(path("a").into(), ErrorKind::Foreign), (missing, ErrorKind::Invalid)] {
        for root in [path("mistyped/log"), path("empty")] {
            for is_shared in [false, true] {
                let options = Options::new().directory(path("new")).directory(last.clone());
                let error = Store::open(&root, options.shared(is_shared)).unwrap_err();
                assert_eq!(error.kind(), kind, "{error}");
            }
        }
    }
    let error = Queue::open(path("mistyped"), QueueOptions::new().directory(path("a")));
    assert_eq!(error.unwrap_err().kind(), ErrorKind::Foreign);
    let too_small = QueueOptions::new().segment_size(4096).capacity(1);
    assert_eq!(Queue::open(path("mistyped"), too_small).unwrap_err().kind(), ErrorKind::Invalid);
    let existing = Options::new().create(false).directory(path("empty"));
    assert_eq!(Store::open(dir.path(), existing).unwrap_err().kind(), ErrorKind::Invalid);
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 3);
    assert_eq!(std::fs::read_dir(path("empty")).unwrap().count(), 0);
}

#[test]
fn refused_new_directories_are_not_left_behind() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    std::fs::write(path("file"), "").unwrap();
    let root = path("new/log");
    for refused in ["x/a", "x/a/inside", "x", "x/../x/a", "new/log", "new/log/index", "file/a"] {
        let list = [path("x/a"), path("b"), path(refused)].map(DirectoryOptions::new);
        for is_shared in [false, true] {
            let mut options = Options::new().shared(is_shared);
            options.directories = list.to_vec();
            Store::open(&root, options).unwrap_err();
            let mut options = QueueOptions::new();
            options.directories = list.to_vec();
            Queue::open(&root, options).unwrap_err();
            assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1, "{refused}");
        }
    }
    let store = Store::open(&root, Options::new().directory(path("new/log/../../b"))).unwrap();
    let error = store.add_directory(&path("b/inside/deep").into()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
    assert!(!path("b/inside").exists());
}

#[test]
fn root_on_a_new_disk_adopts_the_directories_without_the_option_create() {
    let disk = filled(options());
    disk.lose(Path::new("/store"));
    disk.make_dir(Path::new("/store/lost+found")).unwrap();
    check(&open(&disk, options().create(false).adopt(true)).unwrap(), 0..200);
}

#[test]
fn program_that_is_started_on_a_backup_does_not_return_to_its_old_retention() {
    let program = || options().retention(Duration::from_secs(3600));
    let source = open(&filled(program()), program()).unwrap();
    let disk = Arc::new(MemDisk::new());
    let back_up = || {
        let backup = open(&disk, options()).unwrap();
        let mut copy = spanlog::repair::StoreCopy::new(&source, &backup).unwrap();
        while copy.step().unwrap().is_some() {}
    };
    back_up();
    let started = |disk| open(&Arc::new(disk), program()).unwrap().options().retention.as_secs();
    assert_eq!(started(disk.kill()), 3600, "no operator has changed it");
    let configured = Arc::new(disk.kill());
    open(&configured, options()).unwrap().configure(&parsed(&["retention=2h"])).unwrap();
    assert_eq!(started(configured.kill()), 7200);

    source.configure(&parsed(&["retention=30d"])).unwrap();
    back_up();
    assert_eq!(clean(&open_at(&disk, program(), NOW_MS + 10 * DAY_MS).unwrap()), 0);
}

#[test]
fn restart_does_not_undo_the_configuration_of_a_cursor() {
    let disk = filled(options());
    let given = |attempts| CursorOptions::new().max_attempts(attempts).hold_bytes(0).ordered(true);
    let in_force = |cursor: &spanlog::Cursor| {
        let report = cursor.report().unwrap();
        (report.max_attempts, report.hold_bytes, report.ordered)
    };
    let restart = |attempts| {
        let store = open(&disk, bare_options()).unwrap();
        in_force(&store.cursor(TOPIC, "workers", given(attempts)).unwrap())
    };
    assert_eq!(restart(3), (Some(3), Some(0), true));

    let store = open(&disk, bare_options()).unwrap();
    let running = store.cursor(TOPIC, "workers", given(5)).unwrap();
    let change = CursorOptions::new().max_attempts(u32::MAX).hold_bytes(u64::MAX).ordered(false);
    store.configure_cursor(TOPIC, "workers", &change).unwrap();
    assert_eq!(in_force(&running), (None, None, false));
    store.close().unwrap();
    assert_eq!([3, 5].map(restart), [(None, None, false); 2]);
    // A new release means its new value, and no other.
    assert_eq!(restart(4), (Some(4), None, false));
    assert_eq!(restart(3), (Some(3), None, false));
}

#[test]
fn only_a_changed_configuration_of_a_broker_changes_a_role() {
    for is_client in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let start = |role| {
            let first = DirectoryOptions::new(path("a")).role(role);
            let options = parsed(&["shared=true", "segment_size=4KiB"]);
            Store::open(path("root"), options.directory(first).directory(path("b"))).unwrap()
        };
        let role_after = |role| start(role).disks().unwrap()[0].role;
        let owner = start(Role::ReadWrite);
        if !is_client {
            owner.close().unwrap();
        }
        assert_eq!(role_after(Role::Retiring), Role::Retiring);
        start(Role::Retiring).set_role(path("a"), Role::ReadWrite).unwrap();
        assert_eq!(role_after(Role::Retiring), Role::ReadWrite);
        start(Role::ReadWrite).set_role(path("a"), Role::Retiring).unwrap();
        assert_eq!(role_after(Role::ReadWrite), Role::Retiring);
        start(Role::ReadWrite).set_role(path("a"), Role::Cold).unwrap();
        start(Role::Retiring).set_role(path("a"), Role::ReadWrite).unwrap();
        assert_eq!(role_after(Role::Retiring), Role::ReadWrite);
    }
}

#[test]
fn program_starts_after_its_only_disk_was_given_to_another_store() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let start =
        |root, disk| Store::open(path(root), parsed(&["segment_size=4KiB"]).directory(path(disk)));
    let store = start("first", "a").unwrap();
    append(&store, 0..50);
    store.add_directory(&path("b").into()).unwrap();
    store.drain(path("a")).unwrap();
    store.remove_directory(path("a")).unwrap();
    store.close().unwrap();
    append(&start("second", "a").unwrap(), 0..10);

    check(&start("first", "a").unwrap(), 0..50);
    let mistyped = start("first", "typo").unwrap().drain(path("typo"));
    assert_eq!(mistyped.unwrap_err().kind(), ErrorKind::Invalid);
    // This store never had that directory, so the root is the wrong one.
    for root in ["second", "frist"] {
        let error = start(root, "b").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Foreign);
        assert!(error.message().contains("/first"), "{error}");
    }
}
