//! Tests for reading broker configuration files.

use spanlog::config::Thresholds;

use super::*;

fn parse(text: &str) -> spanlog::Result<Conf> {
    Conf::parse(format!("storePathRootDir=/s\n{text}").as_bytes(), Path::new("broker.conf"))
}

fn options(text: &str) -> Options {
    parse(text).unwrap_or_else(|error| panic!("{text:?}: {error}")).options
}

fn directories(text: &str) -> Vec<(String, Role)> {
    let rows = options(text).directories.into_iter();
    rows.map(|row| (row.path.display().to_string(), row.role.unwrap())).collect()
}

#[test]
fn typical_broker_conf() {
    let text = "# a broker\nbrokerClusterName = DefaultCluster\nbrokerName=broker-a\n\
        brokerIP1=10.1.2.3\nlistenPort=20911\nstorePathCommitLog=/d0/log, /d1/log ,/d2/log\n\
        readOnlyCommitLogStorePaths=/d9/log\nmappedFileSizeCommitLog=1073741824\n\
        mappedFileSizeConsumeQueue=6000010\nflushDiskType=SYNC_FLUSH\nfileReservedTime=48\n\
        deleteWhen=04;16\ndiskMaxUsedSpaceRatio=70\ndiskSpaceCleanForciblyRatio=80\n\
        diskSpaceWarningLevelRatio=88\ncleanFileForciblyEnable=false\nmaxMessageSize=65536\n\
        enabledAppendPropCRC=TRUE\n";
    let found = options(text);
    let mut expected = Options::new()
        .directory(DirectoryOptions::new("/d0/log").role(Role::ReadWrite))
        .directory(DirectoryOptions::new("/d1/log").role(Role::ReadWrite))
        .directory(DirectoryOptions::new("/d2/log").role(Role::ReadWrite))
        .directory(DirectoryOptions::new("/d9/log").role(Role::Retiring))
        .segment_size(1 << 30)
        .queue_file_size(6_000_020)
        .durability(Durability::Group)
        .retention(Duration::from_secs(48 * 3600))
        .delete_hours("4;16".parse().unwrap())
        .forced_clean(false)
        .max_body(65_536)
        .store_host("10.1.2.3:20911".parse().unwrap());
    expected.thresholds = expected.thresholds.clean(0.7).force(0.8).refuse(0.88);
    assert_eq!(found, expected);
    assert!(found.validate().is_ok());
}

/// A broker expects index files of the configured size. So both sizes are set explicitly, unless
/// all options have their defaults.
#[test]
fn index_sizes_are_those_of_the_broker() {
    let sizes = |text: &str| {
        let options = options(text);
        (options.key_index, options.index_slots, options.index_entries)
    };
    assert_eq!(sizes("messageIndexEnable=false"), (false, None, None));
    assert_eq!(sizes("maxHashSlotNum=50"), (true, Some(50), Some(20_000_000)));
    assert_eq!(sizes("maxIndexNum=200\nmaxHashSlotNum=50"), (true, Some(50), Some(200)));
    let short = sizes("mappedFileSizeCommitLog=16384");
    assert_eq!(short, (true, Some(5_000_000), Some(20_000_000)));
    assert_eq!(sizes("maxHashSlotNum=0\nmaxIndexNum=1"), (true, Some(1), Some(2)));
}

#[test]
fn missing_keys_use_defaults() {
    assert_eq!(options("brokerName=a\nfoo=bar\n"), Options::new().segment_size(1 << 30));
    assert_eq!(parse("").unwrap().root, Path::new("/s"));
    let conf = Conf::parse(b"", Path::new("broker.conf")).unwrap();
    assert!(conf.root.ends_with("store"));
}

/// RocketMQ creates a single directory named after the whole list, and does not trim the entries.
#[test]
fn path_lists() {
    let write = |paths: &[&str]| -> Vec<(String, Role)> {
        paths.iter().map(|path| ((*path).to_owned(), Role::ReadWrite)).collect()
    };
    let rows: [(&str, &[&str]); 11] = [
        ("", &[]),
        (",", &[]),
        ("/a", &["/a"]),
        ("/a:/b", &["/a", "/b"]),
        (",/a,,/b", &["/a", "/b"]),
        ("/a,/b", &["/a", "/b"]),
        ("/a, /b ,\t/c", &["/a", "/b", "/c"]),
        ("/a,", &["/a"]),
        ("/a,/b, ,", &["/a", "/b"]),
        ("/a,/a", &["/a"]),
        ("/a b,\\\n  /c", &["/a b", "/c"]),
    ];
    for (text, paths) in rows {
        assert_eq!(directories(&format!("storePathCommitLog={text}\n")), write(paths), "{text:?}");
    }
}

/// With a single writable path, RocketMQ ignores the read-only paths.
#[test]
fn read_only_paths_retire() {
    let one = directories("readOnlyCommitLogStorePaths=/old\n");
    let commitlog = ("/s/commitlog".to_owned(), Role::ReadWrite);
    assert_eq!(one, [commitlog, ("/old".to_owned(), Role::Retiring)]);
    let both = directories("storePathCommitLog=/a,/b\nreadOnlyCommitLogStorePaths = /b\n");
    assert_eq!(both, [("/a".to_owned(), Role::ReadWrite), ("/b".to_owned(), Role::Retiring)]);
    assert_eq!(directories("readOnlyCommitLogStorePaths=\n"), []);
}

#[test]
fn invalid_values_report_line_key_and_value() {
    let rows = [
        ("enableDLegerCommitLog=true", "DLedger"),
        ("messageDelayLevel=1s soon", "delays"),
        ("storePathCommitLog=/a:b", "create it first"),
        ("storePathRootDir=", "a path"),
    ];
    for (text, part) in rows {
        let error = parse(&format!("# c\n\n{text}\n")).unwrap_err();
        let (key, value) = text.split_once('=').unwrap();
        let expected = format!("line 4: {key} is {value:?}: it must be ");
        assert!(error.message().starts_with(&expected), "{text}: {error}");
        assert!(error.message().contains(part), "{text}: {error}");
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert_eq!(error.path(), Some(Path::new("broker.conf")));
    }
}

#[test]
fn other_values_have_the_effect_that_they_have_in_a_broker() {
    let rows = [
        ("mappedFileSizeCommitLog=1G", ""),
        ("mappedFileSizeCommitLog=2147483648", ""),
        ("mappedFileSizeCommitLog=1024", "mappedFileSizeCommitLog=4096"),
        ("flushDiskType=SYNC", ""),
        ("flushDiskType=SYNC_FLUSH ", "flushDiskType=SYNC_FLUSH"),
        ("fileReservedTime=5 ", ""),
        ("fileReservedTime=5 # hours", ""),
        ("fileReservedTime=5\nfileReservedTime=72h", ""),
        ("deleteWhen=05;24;", "deleteWhen=5"),
        ("diskMaxUsedSpaceRatio=0.6", ""),
        ("diskMaxUsedSpaceRatio=-1", "diskMaxUsedSpaceRatio=10"),
        ("cleanFileForciblyEnable=yes", "cleanFileForciblyEnable=false"),
        ("enableDLegerCommitLog=true # later", ""),
        ("brokerIP1=", ""),
        ("brokerIP1={{ host }}", ""),
        ("listenPort=${PORT}", ""),
        ("storeType=tiered", ""),
        ("fileReservedTime\\u200b=5", ""),
    ];
    for (text, equivalent) in rows {
        assert_eq!(options(text), options(equivalent), "{text}");
        options(text).validate().unwrap();
    }
    assert_eq!(options("deleteWhen=04:30").delete_hours, DeleteHours::NEVER);
}

/// A space at the end of a path would silently name another directory.
#[test]
fn invisible_characters_are_trimmed_or_reported() {
    assert_eq!(options("storePathCommitLog=/a \t\n").directories[0].path, Path::new("/a"));
    let rows = [("/a\\u200b", "U+200B"), ("/\\u00a0a", "U+00A0"), ("/caf\u{e9}", "Latin-1")];
    for (text, part) in rows {
        let found = properties::parse(format!("storePathCommitLog={text}").as_bytes()).unwrap();
        assert!(suspicion(&found[0]).unwrap().contains(part), "{text}");
    }
    assert_eq!(
        options("storePathCommitLog=/caf\\u00e9").directories[0].path,
        Path::new("/caf\u{e9}")
    );
    let marked = Conf::parse(b"\xEF\xBB\xBFstorePathRootDir=/r", Path::new("f")).unwrap();
    assert_eq!(marked.root, Path::new("/r"));
}

#[test]
fn misspelled_keys_are_ignored() {
    let text = "filereservedtime=1\nfileReserveTime=1\nbrokerIP2=x\nbrokerId=0\n";
    assert_eq!(options(text), Options::new().segment_size(1 << 30));
}

#[test]
fn last_duplicate_key_wins() {
    assert_eq!(
        options("fileReservedTime=1\nfileReservedTime=2").retention,
        Duration::from_secs(2 * 3600)
    );
}

#[test]
fn durability_does_not_depend_on_key_order() {
    let expected = Durability::Async { interval: Duration::from_millis(100), bytes: 16 << 20 };
    for text in [
        "flushIntervalCommitLog=100\nflushDiskType=ASYNC_FLUSH",
        "flushDiskType=ASYNC_FLUSH\nflushIntervalCommitLog=100",
    ] {
        assert_eq!(options(text).durability, expected);
    }
}

/// A broker accepts ratios in any order: above a higher ratio it also performs the actions of the
/// lower ones. Ratios that are out of range are replaced by the nearest allowed value.
#[test]
fn disk_ratios_are_clamped() {
    let rows = [
        ("diskMaxUsedSpaceRatio=88", [0.88, 0.85, 0.9]),
        ("diskMaxUsedSpaceRatio=5\ndiskSpaceWarningLevelRatio=99", [0.1, 0.85, 0.9]),
        ("diskSpaceWarningLevelRatio=60", [0.75, 0.85, 0.6]),
        ("diskSpaceCleanForciblyRatio=50", [0.75, 0.5, 0.9]),
    ];
    for (text, expected) in rows {
        let found = options(text);
        let Thresholds { clean, force, refuse, .. } = found.thresholds;
        assert_eq!([clean, force, refuse], expected, "{text}");
        found.validate().unwrap();
    }
}

#[test]
fn delay_levels_are_those_of_the_broker() {
    let expected = [3600, 86_400, 604_800].map(Duration::from_secs);
    assert_eq!(options("messageDelayLevel=1h 1d 7d").delay_levels, expected);
}

#[test]
fn rocksdb_store_is_opened_read_only() {
    assert!(options("storeType=defaultRocksDB").read_only);
    assert!(!options("storeType=default").read_only);
}

/// Two paths to the same directory are the same entry.
#[test]
fn read_only_paths_are_resolved_before_comparison() {
    let old = std::env::current_dir().unwrap();
    let link = "/proc/self/cwd";
    let old = old.display();
    let text = format!("storePathCommitLog=/a,{old}/\nreadOnlyCommitLogStorePaths={link}\n");
    let expected = [("/a".to_owned(), Role::ReadWrite), (link.to_owned(), Role::Retiring)];
    assert_eq!(directories(&text), expected);
}
