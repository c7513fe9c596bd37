//! Tests of defaults and of both ends of every range.

use std::time::Duration;

use spanlog_engine::options::Role;

use super::*;

/// Returns the message of the error for invalid `options`.
fn validation_error(options: &Options) -> String {
    let error = options.validate().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid, "{error}");
    error.to_string()
}

/// Returns the default options after `change`.
fn with(change: impl FnOnce(&mut Options)) -> Options {
    let mut options = Options::default();
    change(&mut options);
    options
}

#[test]
fn defaults_match_the_documentation() {
    let options = Options::new();
    options.validate().unwrap();
    assert_eq!(options.segment_size, 0);
    assert_eq!(options.queue_file_size, 6_000_000);
    assert_eq!(options.retention, Duration::from_secs(259_200));
    assert_eq!(options.delete_hours.to_string(), "04");
    assert_eq!(options.store_host.to_string(), "127.0.0.1:10911");
    let ratios = (options.thresholds.clean, options.thresholds.force, options.thresholds.refuse);
    assert_eq!(ratios, (0.75, 0.85, 0.90));
}

#[test]
fn limits_of_every_range_are_valid() {
    let mut options = Options::new();
    let mut queue_options = crate::QueueOptions::new();
    for option in Options::LIST {
        options.set(option.name, option.default).unwrap();
        for value in option.range.iter().flatten().filter(|_| option.name != "queue_file_size") {
            options.set(option.name, value).unwrap();
        }
    }
    for option in crate::QueueOptions::LIST {
        queue_options.set(option.name, option.default).unwrap();
        for value in option.range.iter().flatten() {
            queue_options.set(option.name, value).unwrap();
        }
    }
}

#[test]
fn values_out_of_range_are_rejected() {
    type Change = fn(&mut Options);
    let rows: [(&str, Change); 11] = [
        ("segment_size", |o| o.segment_size = 4095),
        ("segment_size", |o| o.segment_size = 1 << 31),
        ("queue_file_size", |o| o.queue_file_size = 0),
        ("multiple of 20", |o| o.queue_file_size = 6_000_001),
        ("max_body", |o| o.max_body = 0),
        ("max_maps", |o| o.max_maps = 3),
        ("index_entries", |o| o.index_entries = Some(1)),
        ("probe_interval", |o| o.probe_interval = Duration::from_secs(86_401)),
        ("max_forced_per_round", |o| o.max_forced_per_round = 0),
        ("durability.interval in ms", |o| {
            o.durability = Durability::Async { interval: Duration::from_millis(0), bytes: 1 };
        }),
        ("durability.bytes", |o| {
            o.durability = Durability::Async { interval: Duration::from_millis(1), bytes: 0 }
        }),
    ];
    for (text, change) in rows {
        let message = validation_error(&with(change));
        assert!(message.contains(text), "{message}");
    }
}

#[test]
fn options_are_set_from_text() {
    let mut options = Options::new();
    for (name, value) in [
        ("placement", "hash"),
        ("segment_size", "64MiB"),
        ("retention", "24h"),
        ("index_slots", "16"),
        ("durability", "async=50ms,1MiB"),
        ("thresholds", "clean:50%"),
        ("thresholds", "force:1GiB"),
        ("create", "false"),
    ] {
        options.set(name, value).unwrap();
    }
    let thresholds = Thresholds::new().clean(0.5).force(1.0).force_free_bytes(1 << 30);
    let expected = Options::new()
        .placement(Placement::Hash)
        .segment_size(64 << 20)
        .retention(Duration::from_secs(86_400))
        .index_slots(Some(16))
        .durability(Durability::Async { interval: Duration::from_millis(50), bytes: 1 << 20 })
        .thresholds(thresholds)
        .create(false);
    assert_eq!(options, expected);
}

#[test]
fn invalid_text_changes_nothing() {
    let mut options = Options::new();
    for (name, value, expected) in [
        ("segment_size", "1kB", "segment_size is 1000: it must be a size such as 64MiB, from 4KiB"),
        ("segment_size", "1g", "option segment_size is \"1g\": it must be a size"),
        ("retention", "72", "retention is \"72\": it must be a duration with a unit"),
        ("on_damage", "ignore", "it must be refuse, skip or truncate"),
        ("create", "yes", "it must be true or false"),
        ("thresholds", "clean:75", "it must be thresholds such as"),
        ("no_option", "1", "unknown option no_option"),
    ] {
        let error = options.set(name, value).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert!(error.to_string().contains(expected), "{error}");
    }
    assert_eq!(options, Options::new());
}

#[test]
fn directories_inherit_the_thresholds_of_parsed_options() {
    let texts = ["directory=/a=force:80%", "directory=/b", "thresholds=clean:60%"];
    let options = Options::parse(texts).unwrap();
    let thresholds = Thresholds::new().clean(0.6).force(0.8);
    let first = DirectoryOptions::new("/a").thresholds(thresholds);
    assert_eq!(options.directories, [first, DirectoryOptions::new("/b")]);
    assert_eq!(Options::parse(["create"]).unwrap_err().kind(), ErrorKind::Invalid);
}

#[test]
fn error_contains_option_value_and_range() {
    let message = validation_error(&Options::new().segment_size(100));
    let expected = "invalid: option segment_size is 100: it must be a size such as 64MiB, from \
        4KiB to 2147483647";
    assert_eq!(message, expected);
}

#[test]
fn error_in_directory_thresholds_contains_the_path() {
    let strict = Thresholds::new().clean(0.10).force(0.30).refuse(0.35);
    let wrong = strict.force(1.01);
    let options = Options::new()
        .directory("/a")
        .directory(DirectoryOptions::new("/b").thresholds(strict).role(Role::Draining));
    options.validate().unwrap();
    assert_eq!(options.directories[0].thresholds, None);
    assert_eq!(options.directories[1].thresholds, Some(strict));
    let message =
        validation_error(&options.directory(DirectoryOptions::new("/c").thresholds(wrong)));
    assert!(message.contains("force is 1.01") && message.contains("/c"), "{message}");
    let message = validation_error(&Options::new().thresholds(wrong));
    assert!(message.contains("from 0.3 to 1"), "{message}");
    assert!(validation_error(&Options::new().directory("")).contains("empty"));
}

#[test]
fn names_of_roles_and_quantifiers_round_trip() {
    for role in Role::ALL {
        assert_eq!(role.name().parse::<Role>().unwrap(), role);
    }
    for quantifier in [Quantifier::Any, Quantifier::All] {
        assert_eq!(quantifier.name().parse::<Quantifier>().unwrap(), quantifier);
    }
    for text in ["", "Any", "readwrite", "both"] {
        assert_eq!(text.parse::<Role>().unwrap_err().kind(), ErrorKind::Invalid);
        assert_eq!(text.parse::<Quantifier>().unwrap_err().kind(), ErrorKind::Invalid);
    }
}

#[test]
fn no_quantifier_holds_for_an_empty_list() {
    let rows = [
        (vec![], false, false),
        (vec![false, false], false, false),
        (vec![false, true], true, false),
        (vec![true, true], true, true),
    ];
    for (disks, any, all) in rows {
        assert_eq!(Quantifier::Any.holds(&disks, |&disk| disk), any, "{disks:?}");
        assert_eq!(Quantifier::All.holds(&disks, |&disk| disk), all, "{disks:?}");
    }
}

#[test]
fn on_damage_names_round_trip() {
    for choice in OnDamage::ALL {
        assert_eq!(choice.to_string().parse::<OnDamage>().unwrap(), choice);
    }
    assert_eq!("Truncate".parse::<OnDamage>().unwrap_err().kind(), ErrorKind::Invalid);
}

/// Parses a directory with the default thresholds.
fn parsed(text: &str) -> Result<DirectoryOptions> {
    DirectoryOptions::parse(text, Thresholds::default())
}

#[test]
fn role_of_a_directory_is_optional() {
    let rows = [
        ("/a", "/a", None),
        ("/a=draining", "/a", Some(Role::Draining)),
        ("/a=read-only", "/a", Some(Role::ReadOnly)),
        ("a=b=read-write", "a=b", Some(Role::ReadWrite)),
        ("/a=b/", "/a=b/", None),
        ("/a=b/c", "/a=b/c", None),
        ("/a,b", "/a,b", None),
        ("/a/=draining", "/a/", Some(Role::Draining)),
    ];
    for (text, path, role) in rows {
        let mut expected = DirectoryOptions::new(path);
        expected.role = role;
        assert_eq!(parsed(text).unwrap(), expected, "{text}");
    }
}

#[test]
fn thresholds_of_a_directory_default_to_those_of_the_store() {
    let found = parsed("/a=draining,force:80%,refuse:10GiB").unwrap();
    let expected = Thresholds::new().force(0.8).refuse(1.0).refuse_free_bytes(10 << 30);
    assert_eq!((found.role, found.thresholds), (Some(Role::Draining), Some(expected)));
    let found = parsed("/a=clean:0.5,refuse:88%").unwrap();
    let expected = Thresholds::new().clean(0.5).refuse(0.88);
    assert_eq!((found.role, found.thresholds), (None, Some(expected)));
}

#[test]
fn invalid_directory_settings_are_rejected() {
    for text in ["", "=draining", "/a=drainig", "/a=", "/a=b", "/a=full:1%", "/a=clean:75"] {
        assert!(parsed(text).is_err(), "{text}");
    }
}
