//! The crate without its feature `replication`. The suite `lints` builds it that way.
#![cfg(not(feature = "replication"))]

use std::path::Path;
use std::sync::Arc;

use spanlog::internal::disk::{Clock, Disk, MemDisk};
use spanlog::{ErrorKind, Message, Options, Result, Store};

fn open(disk: &Arc<MemDisk>, options: Options) -> Result<Store> {
    Store::open_on(disk.clone(), Arc::new(Clock::system()), "/store", options.segment_size(4096))
}

#[test]
fn options_for_replication_are_refused_before_a_store_is_created() {
    let disk = Arc::default();
    let error = open(&disk, Options::new().leader(Some("127.0.0.1:1".into()))).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
    assert_eq!(disk.stat(Path::new("/store")).unwrap(), None);
}

/// Otherwise its log would diverge from those of the other nodes.
#[test]
fn member_of_a_group_can_be_read_but_not_written() {
    let disk = Arc::default();
    let store = open(&disk, Options::new()).unwrap();
    let receipt = store.append(&Message::new("orders", 0, b"tea")).unwrap();
    store.close().unwrap();
    disk.replace(Path::new("/store/.spanlog/replication"), b"a role").unwrap();

    assert_eq!(open(&disk, Options::new()).unwrap_err().kind(), ErrorKind::Invalid);
    let store = open(&disk, Options::new().read_only(true)).unwrap();
    assert_eq!(store.watermarks().unwrap().appended, receipt.end);
}
