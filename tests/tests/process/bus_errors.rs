//! A page that cannot be loaded is an error, and the host keeps its own handling of `SIGBUS`.
//!
//! The kernel treats a page of a truncated file like one that a dead disk cannot supply.
//! `kernel/dying_disks.rs` has real disks.

use std::cell::OnceCell;
use std::ffi::{c_int, c_void};
use std::fs::File;
use std::hint::black_box;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{mem, ptr, thread};

use rusty_fork::{ExitStatusWrapper, fork, rusty_fork_id};
use spanlog::config::QueueDurability;
use spanlog::embedding::Task;
use spanlog::internal::disk::{Access, Disk, OsDisk};
use spanlog::read::KeyQuery;
use spanlog::{
    Batch, ErrorKind, Message, Options, Queue, QueueBatch, QueueOffset, QueueOptions, ReadLimits,
    Result, Store,
};
use spanlog_tests::shortage::limit;
use spanlog_tests::small_store::files;

const BODY: &[u8] = &[7; 100];

/// So many operations make a writer use its mapping, and a reader trust the page cache.
const MANY: u32 = 20_000;

/// The exit code of the host's handler.
const HANDLED: i32 = 42;

/// Runs `work` in a new process, in an empty directory.
fn in_child(work: fn()) -> ExitStatusWrapper {
    // The child runs this function too, and must not create a directory that nothing removes.
    let top = OnceCell::new();
    let status = fork(
        thread::current().name().unwrap(),
        rusty_fork_id!(),
        |command| _ = command.current_dir(top.get_or_init(|| tempfile::tempdir().unwrap())),
        |child, _| child.wait().unwrap(),
        || {
            limit(libc::RLIMIT_CORE, Some(0));
            work();
        },
    );
    status.unwrap()
}

fn busy_store(root: &Path, options: Options) -> Store {
    let store = Store::open(root, options.segment_size(16 << 20).background(false)).unwrap();
    for _ in 0..MANY {
        store.set_state("count", Some(BODY)).unwrap();
        append(&store).unwrap();
    }
    store.wait_keys_indexed().unwrap();
    store.run(Task::Checkpoint).unwrap();
    store
}

fn append(store: &Store) -> Result<()> {
    store.append(&Message::new("t", 0, BODY).keys(&["key"])).map(drop)
}

fn read(store: &Store, offset: u32) -> Result<Batch> {
    store.read("t", 0, QueueOffset::new(offset.into()), ReadLimits::new().max_messages(3))
}

fn truncate_all(dir: &Path) {
    let found = files(&OsDisk::default(), dir);
    assert!(!found.is_empty());
    for (path, _) in found {
        File::create(path).unwrap();
    }
}

#[test]
fn a_held_message_outlives_its_page() {
    let top = tempfile::tempdir().unwrap();
    let store = busy_store(top.path(), Options::new());
    let batch = read(&store, 0).unwrap();
    let found = store.query("t", "key", &KeyQuery::new()).unwrap();
    let slice = batch.get(0).unwrap().slice();
    truncate_all(top.path());
    for stored in batch.iter().chain(&found) {
        assert_eq!(&*stored.decode_verified().unwrap().body().unwrap(), BODY);
    }
    assert_eq!(&*slice, batch.get(0).unwrap().bytes());
}

#[test]
fn only_zero_copy_hands_out_the_mapping() {
    let status = in_child(|| {
        let store = busy_store(Path::new("store"), Options::new().zero_copy(true));
        let batch = read(&store, 0).unwrap();
        truncate_all(Path::new("store/commitlog"));
        black_box(batch.get(0).unwrap().decode_verified().is_ok());
    });
    assert_eq!(status.unix_signal(), Some(libc::SIGBUS));
}

#[test]
fn a_read_of_a_page_that_was_just_written_fails_and_is_counted() {
    let top = tempfile::tempdir().unwrap();
    let store = busy_store(top.path(), Options::new());
    append(&store).unwrap();
    read(&store, MANY).unwrap();
    let path = store.segments().unwrap().pop().unwrap().path;
    File::create(&path).unwrap();
    let error = read(&store, MANY).unwrap_err();
    assert_eq!((error.kind(), error.path()), (ErrorKind::Io, Some(&*path)));
    assert_eq!(store.disks().unwrap()[0].read_errors, 1);
}

#[test]
fn a_busy_store_survives_the_loss_of_any_pages() {
    for dir in ["commitlog", "consumequeue", "index", ".spanlog"] {
        let top = tempfile::tempdir().unwrap();
        let store = busy_store(top.path(), Options::new());
        let work = || {
            let changed = store.set_state("count", Some(b"1"));
            let found = store.query("t", "key", &KeyQuery::new()).map(drop);
            [changed, found, append(&store), read(&store, 0).map(drop), store.wait_keys_indexed()]
        };
        for _ in 0..MANY / 4 {
            assert!(work().iter().all(Result::is_ok));
        }
        truncate_all(&top.path().join(dir));
        for error in work().into_iter().filter_map(Result::err) {
            assert!(matches!(error.kind(), ErrorKind::Io | ErrorKind::Corrupt), "{dir}: {error}");
        }
    }
}

#[test]
fn a_record_queue_survives_the_loss_of_its_pages() {
    let top = tempfile::tempdir().unwrap();
    let options = QueueOptions::new().durability(QueueDurability::None).background(false);
    let queue = Queue::open(top.path(), options).unwrap();
    let reader = queue.reader("reader").unwrap();
    for _ in 0..MANY {
        queue.push(BODY).unwrap();
    }
    let pop = |batch: &mut QueueBatch| reader.pop_into(batch, 1, u64::MAX, Duration::ZERO);
    let mut held = QueueBatch::new();
    pop(&mut held).unwrap();
    truncate_all(&top.path().join("segments"));
    assert_eq!(held.iter().next().unwrap().body, BODY);
    assert_eq!(pop(&mut held).unwrap_err().kind(), ErrorKind::Io);
    // On a copy-on-write file system, it is a system call, which makes the file longer again.
    if let Err(error) = queue.push(BODY) {
        assert_eq!(error.kind(), ErrorKind::Io);
    }
}

/// Lets the library meet a missing page, some time after `change` has changed the signal.
fn fault_in_library(change: impl FnOnce()) {
    let file = File::create("mapped").unwrap();
    file.set_len(4096).unwrap();
    let opened = OsDisk::default().open(Path::new("mapped"), Access::Read).unwrap();
    let map = opened.map(Access::Read).unwrap();
    change();
    for _ in 0..MANY {
        map.read(0, &mut [0]).unwrap();
    }
    file.set_len(0).unwrap();
    assert_eq!(map.read(0, &mut [0]).unwrap_err().kind(), ErrorKind::Io);
}

/// The address at which the host has faulted.
static HOST_FAULT: AtomicUsize = AtomicUsize::new(0);

fn fault_in_host() {
    let file = tempfile::tempfile().unwrap();
    let descriptor = file.as_raw_fd();
    // SAFETY: this creates a new mapping.
    let page =
        unsafe { libc::mmap(ptr::null_mut(), 1, libc::PROT_READ, libc::MAP_SHARED, descriptor, 0) };
    HOST_FAULT.store(page.addr(), Ordering::SeqCst);
    // SAFETY: the address is mapped. The read does not return.
    unsafe { page.cast::<u8>().read_volatile() };
}

type Handler = extern "C" fn(c_int, *mut libc::siginfo_t, *mut c_void);

/// Returns the previous handler.
fn set_handler(handler: usize) -> usize {
    // SAFETY: zero is valid for all fields.
    let mut action: libc::sigaction = unsafe { mem::zeroed() };
    let mut old = action;
    action.sa_sigaction = handler;
    action.sa_flags = libc::SA_SIGINFO;
    // SAFETY: the handlers of this file are async-signal-safe.
    assert_eq!(unsafe { libc::sigaction(libc::SIGBUS, &raw const action, &raw mut old) }, 0);
    old.sa_sigaction
}

extern "C" fn exit_at_fault(_: c_int, info: *mut libc::siginfo_t, _: *mut c_void) {
    // SAFETY: the system passes the cause.
    let info = unsafe { &*info };
    // SAFETY: this signal has an address.
    let is_expected = unsafe { info.si_addr() }.addr() == HOST_FAULT.load(Ordering::SeqCst);
    // SAFETY: the call is async-signal-safe.
    unsafe { libc::_exit(if is_expected { HANDLED } else { 1 }) }
}

static REPLACED: AtomicUsize = AtomicUsize::new(0);

extern "C" fn pass_on(signal: c_int, info: *mut libc::siginfo_t, context: *mut c_void) {
    // SAFETY: it is the library's handler.
    let replaced = unsafe { mem::transmute::<usize, Handler>(REPLACED.load(Ordering::SeqCst)) };
    replaced(signal, info, context);
}

#[test]
fn a_fault_of_a_host_without_a_handler_still_ends_it() {
    let status = in_child(|| {
        set_handler(libc::SIG_DFL);
        fault_in_library(|| ());
        fault_in_host();
    });
    assert_eq!(status.unix_signal(), Some(libc::SIGBUS));
}

#[test]
fn a_later_handler_gets_only_the_faults_of_the_host() {
    let status = in_child(|| {
        // A test runner may do this for each test.
        for _ in 0..20 {
            fault_in_library(|| _ = set_handler(libc::SIG_DFL));
            fault_in_library(|| _ = set_handler(exit_at_fault as Handler as usize));
        }
        fault_in_host();
    });
    assert_eq!(status.code(), Some(HANDLED));
}

#[test]
fn a_fault_reaches_an_earlier_handler_through_a_later_one() {
    let status = in_child(|| {
        set_handler(exit_at_fault as Handler as usize);
        fault_in_library(|| {
            REPLACED.store(set_handler(pass_on as Handler as usize), Ordering::SeqCst);
        });
        fault_in_host();
    });
    assert_eq!(status.code(), Some(HANDLED));
}

#[test]
fn a_thread_that_blocks_all_signals_is_guarded_too() {
    let status = in_child(|| {
        fault_in_library(|| {
            // SAFETY: a set consists of numbers.
            let mut all = unsafe { mem::zeroed() };
            // SAFETY: the set is initialized.
            unsafe { libc::sigfillset(&raw mut all) };
            // SAFETY: likewise.
            unsafe { libc::pthread_sigmask(libc::SIG_BLOCK, &raw const all, ptr::null_mut()) };
        });
    });
    assert!(status.success(), "{status}");
}

#[test]
fn a_quiet_reader_notices_a_later_handler() {
    let status = in_child(|| {
        let store = Store::open("store", Options::new().background(false)).unwrap();
        append(&store).unwrap();
        read(&store, 0).unwrap();
        set_handler(libc::SIG_DFL);
        thread::sleep(Duration::from_millis(200));
        truncate_all(Path::new("store/commitlog"));
        assert_eq!(read(&store, 0).unwrap_err().kind(), ErrorKind::Io);
    });
    assert!(status.success(), "{status}");
}
