use std::collections::HashSet;

use proptest::prelude::*;

use super::super::scan::{Content, classify, classify_structure};
use super::super::unique_id::UniqueIds;
use super::super::view::{Damage, MessageView};
use super::*;

const UNIQUE_ID: UniqueId = UniqueId(*b"7F00000100010000000200000003ABCD");
const V4: &str = "10.0.0.5:10911";
const V6: &str = "[2001:db8::5]:10911";
const STAMP: Stamp = Stamp { position: 4096, queue_offset: 3, store_ms: 1_700_000_000_123 };

fn encoding(record_checksum: bool, store_host: &str) -> Encoding {
    Encoding {
        record_checksum,
        max_body: 1 << 20,
        max_record: 2 << 20,
        store_host: store_host.parse().unwrap(),
    }
}

fn stamped(message: &Message<'_>, encoding: &Encoding) -> Vec<u8> {
    let mut out = Vec::new();
    let len = encode(message, encoding, &UNIQUE_ID, &mut out).unwrap();
    assert_eq!(len, out.len());
    stamp(&mut out, &STAMP);
    out
}

/// Encodes an invalid message and returns the error. Checks that nothing was written.
fn encode_error(message: &Message<'_>, encoding: &Encoding) -> Error {
    let mut out = b"before".to_vec();
    let error = encode(message, encoding, &UNIQUE_ID, &mut out).unwrap_err();
    assert_eq!(out, b"before");
    error
}

/// An append passes the CRC of the body on, so that a long body is read once.
#[test]
fn checksum_from_the_crc_of_the_body_equals_that_of_all_bytes() {
    let body: Vec<_> = (0..5000_u32).map(|at| (at % 251) as u8).collect();
    for (born, store) in [(V4, V4), (V6, V4), (V4, V6), (V6, V6)] {
        for len in [0, 100, 1024, 5000] {
            let message = Message::new("t", 0, &body[..len]).born_host(born.parse().unwrap());
            let encoding = encoding(true, store);
            let mut record = vec![0xFF; record_bytes(&message, &encoding).unwrap()];
            let body_crc = write_record(&message, &encoding, &UNIQUE_ID, &mut record);
            stamp_fields(&mut record, &STAMP);
            stamp_checksum(&mut record, len, body_crc);
            assert_eq!(record, stamped(&message, &encoding), "{born} {store} {len}");
        }
    }
}

#[test]
fn header_offsets_depend_on_host_lengths() {
    let rows = [
        (V4, V4, 0x00, 56, 72 + 16),
        (V6, V4, 0x10, 68, 72 + 28),
        (V4, V6, 0x20, 56, 72 + 28),
        (V6, V6, 0x30, 68, 72 + 40),
    ];
    for (born, store, flags, stored, header) in rows {
        let born_host = born.parse().unwrap();
        // Host bits set by the caller are ignored.
        let message = Message::new("T", 1, b"body").born_host(born_host).sys_flag(0x31);
        let record = stamped(&message, &encoding(true, store));
        assert_eq!(read_i32(&record, 36), Some(flags | 1), "{born} {store}");
        assert_eq!(read_i64(&record, stored), Some(STAMP.store_ms), "{born} {store}");
        assert_eq!(&record[header..header + 6], b"body\x01T", "{born} {store}");
        let view = MessageView::parse(&record).unwrap();
        assert_eq!((view.born_host(), view.store_host()), (born_host, store.parse().unwrap()));
        assert_eq!(view.verify(), Ok(()));
    }
}

#[test]
fn properties_are_written_in_fixed_order() {
    let message = Message::new("T", 0, b"")
        .properties(&[("WAIT", "true"), ("a", "b")])
        .tags("TagA")
        .keys(&["k1", "k2"]);
    let record = stamped(&message, &encoding(true, V4));
    let view = MessageView::parse(&record).unwrap();
    let names = ["KEYS", "UNIQ_KEY", "TAGS", "WAIT", "a", "__CRC32#"];
    assert!(view.properties().map(|(name, _)| name).eq(names));
    assert_eq!(view.property("KEYS"), Some("k1 k2"));
    assert_eq!(record.last(), Some(&VALUE_END));
    assert_eq!(view.unique_id(), Some(UNIQUE_ID.as_str()));
}

#[test]
fn unique_id_of_producer_is_kept() {
    let message = Message::new("T", 0, b"").properties(&[("UNIQ_KEY", "mine")]);
    let record = stamped(&message, &encoding(false, V4));
    assert!(MessageView::parse(&record).unwrap().properties().eq([("UNIQ_KEY", "mine")]));
}

#[test]
fn topic_length_selects_magic() {
    for (len, magic) in [(1, MAGIC_V1), (126, MAGIC_V1), (127, MAGIC_V1), (128, MAGIC_V2)] {
        let topic = "t".repeat(len);
        let record = stamped(&Message::new(&topic, 0, b"b"), &encoding(true, V4));
        assert_eq!(read_i32(&record, 4), Some(magic), "{len}");
        assert_eq!(MessageView::parse(&record).unwrap().topic(), topic);
    }
    let topic = "t".repeat(255);
    let record = stamped(&Message::new(&topic, 0, b"b"), &encoding(true, V4));
    assert_eq!(MessageView::parse(&record).unwrap().topic(), topic);
    let error = encode_error(&Message::new(&"t".repeat(256), 0, b""), &encoding(true, V4));
    assert_eq!((error.kind(), error.limit()), (ErrorKind::Invalid, Some(255)));
}

#[test]
fn property_string_length_is_limited() {
    for record_checksum in [false, true] {
        let encoding = encoding(record_checksum, V4);
        let fixed = "a\x01\x02UNIQ_KEY\x01\x02".len() + 32 + if record_checksum { 20 } else { 0 };
        for (total, fits) in [(32_766, true), (32_767, true), (32_768, false), (65_536, false)] {
            let value = "v".repeat(total - fixed);
            let pairs = [("a", &*value)];
            let message = Message::new("T", 0, b"b").properties(&pairs);
            if fits {
                let record = stamped(&message, &encoding);
                assert_eq!(record.len(), 91 + 1 + 1 + total);
                assert_eq!(MessageView::parse(&record).unwrap().property("a"), Some(&*value));
            } else {
                let error = encode_error(&message, &encoding);
                assert_eq!((error.kind(), error.limit()), (ErrorKind::TooLarge, Some(32_767)));
                assert!(error.message().contains(&total.to_string()), "{error}");
            }
        }
    }
}

#[test]
fn the_copy_of_the_longest_record_fits_with_any_encoding() {
    let record = [7; 1000];
    let encoding = Encoding { max_record: 1000, ..encoding(true, V6) };
    let copy = Message::new(super::MOVED_TOPIC, 0, &record);
    assert!(record_bytes(&copy, &encoding).is_ok());
}

#[test]
fn too_large_error_reports_length_and_limit() {
    let body = [7; 101];
    let limits = |max_body, max_record| Encoding { max_body, max_record, ..encoding(false, V4) };
    let record = 91 + 101 + 1 + 42;
    assert!(
        encode(&Message::new("T", 0, &body), &limits(101, record), &UNIQUE_ID, &mut vec![]).is_ok()
    );
    let error = encode_error(&Message::new("T", 0, &body), &limits(100, record));
    assert_eq!(
        error.to_string(),
        "too_large: the body has 101 bytes, expected at most 100 (raise the option max_body) \
         (limit 100)"
    );
    let error = encode_error(&Message::new("T", 0, &body), &limits(101, record - 1));
    assert_eq!(
        error.to_string(),
        "too_large: the record has 235 bytes, expected at most 234 (create the store with a \
         larger segment_size) (limit 234)"
    );
}

#[test]
fn invalid_message_fields_are_rejected() {
    let plain = Message::new("T", 0, b"");
    let bad_pairs: [(&str, &str); 13] = [
        ("n\0", "v"),
        ("n", "v\0"),
        ("", "v"),
        ("n", ""),
        ("n\x01", "v"),
        ("n\x02", "v"),
        ("n", "\x01"),
        ("n", "v\x02"),
        ("KEYS", "v"),
        ("TAGS", "v"),
        ("__CRC32#", "v"),
        ("x__CRC32#", "0123456789"),
        ("\x01", "\x02"),
    ];
    for pair in bad_pairs {
        let pairs = [("good", "value"), pair];
        let error = encode_error(&plain.clone().properties(&pairs), &encoding(true, V4));
        assert_eq!(error.kind(), ErrorKind::Invalid, "{pair:?}");
    }
    for key in ["", " ", "a b", "a\n", "\x01", "\x02", "a\x7f", "\0"] {
        let keys = ["good", key];
        let error = encode_error(&plain.clone().keys(&keys), &encoding(true, V4));
        assert_eq!(error.kind(), ErrorKind::Invalid, "{key:?}");
    }
    for tags in ["", "a\x01", "\x02b", "\0"] {
        let error = encode_error(&plain.clone().tags(tags), &encoding(true, V4));
        assert_eq!(error.kind(), ErrorKind::Invalid, "{tags:?}");
    }
    for topic in ["", ".", "..", "a/b", "a\\b", "a\0", "a b"] {
        let error = encode_error(&Message::new(topic, 0, b""), &encoding(true, V4));
        assert_eq!(error.kind(), ErrorKind::Invalid, "{topic:?}");
    }
    let error = encode_error(&Message::new("T", 1 << 31, b""), &encoding(true, V4));
    assert_eq!((error.kind(), error.limit()), (ErrorKind::Invalid, Some(0x7FFF_FFFF)));
    let far = Message { prepared_position: 1 << 63, ..plain };
    assert_eq!(encode_error(&far, &encoding(true, V4)).kind(), ErrorKind::Invalid);
}

#[test]
fn unusual_valid_texts_round_trip() {
    let pairs = [("n ", "v\n"), ("caf\u{e9}", "\u{1F600}"), ("n ", "again")];
    let message = Message::new("T", i32::MAX as u32, b"")
        .properties(&pairs)
        .tags("a || b")
        .keys(&["\u{e9}t\u{e9}"]);
    let record = stamped(&message, &encoding(true, V4));
    let view = MessageView::parse(&record).unwrap();
    assert_eq!(view.queue(), i32::MAX as u32);
    assert_eq!(view.tags(), Some("a || b"));
    assert!(view.keys().eq(["\u{e9}t\u{e9}"]));
    assert!(view.properties().skip(3).take(3).eq(pairs));
    assert_eq!(view.property("n "), Some("again"));
}

#[test]
fn born_time_defaults_to_store_time() {
    for (born, expected) in [(None, STAMP.store_ms), (Some(0), STAMP.store_ms), (Some(-5), -5)] {
        let message = Message { born_ms: born, ..Message::new("T", 0, b"") };
        let mut record = stamped(&message, &encoding(true, V6));
        assert_eq!(MessageView::parse(&record).unwrap().born_ms(), expected);
        let later = Stamp { position: 9, queue_offset: 8, store_ms: STAMP.store_ms + 7 };
        stamp(&mut record, &later);
        let view = MessageView::parse(&record).unwrap();
        assert_eq!((view.born_ms(), view.store_ms()), (expected, later.store_ms));
        assert_eq!((view.position().get(), view.queue_offset().get()), (9, 8));
        assert_eq!(view.verify(), Ok(()));
    }
}

/// The check processes eight bytes at a time, so all lengths and offsets are tested.
#[test]
fn invalid_byte_is_found_at_every_offset() {
    for (highest, bad) in [(0x20, &[0, 1, 2, 0x1F, 0x20, 0x7F][..]), (0x02, &[0, 1, 2])] {
        for len in 1..=19 {
            for at in 0..len {
                for byte in 0..=0x7F_u8 {
                    let mut text = ["\u{3}", "\u{7e}", "\u{21}"][len % 3].repeat(len).into_bytes();
                    text.iter_mut().for_each(|byte| *byte = (*byte).max(highest + 1));
                    text[at] = byte;
                    let text = String::from_utf8(text).unwrap();
                    let is_bad = byte <= highest || bad.contains(&byte);
                    assert_eq!(check_text("t", &text, highest).is_err(), is_bad, "{text:?}");
                }
            }
        }
        assert!(check_text("t", "", highest).is_err());
        assert!(check_text("t", "caf\u{e9}-\u{4f60}\u{597d}", highest).is_ok());
    }
}

#[test]
fn batched_records_are_distinct() {
    let encoding = encoding(true, V4);
    let ids = UniqueIds::new([127, 0, 0, 1].into(), 1, 2, 3);
    let mut out = Vec::new();
    let mut ranges = Vec::new();
    for body in 0..10_u8 {
        let message = Message::new("T", 0, std::slice::from_ref(&body)).keys(&["k"]);
        let start = out.len();
        let len = encode(&message, &encoding, &ids.next(3), &mut out).unwrap();
        ranges.push(start..start + len);
    }
    for (queue_offset, range) in (0..).zip(&ranges) {
        let position = 1000 + range.start as u64;
        stamp(&mut out[range.clone()], &Stamp { position, queue_offset, store_ms: 5 });
    }
    let mut seen = HashSet::new();
    for (i, range) in ranges.iter().enumerate() {
        let found = classify(&out[range.start..], 1000 + range.start as u64);
        let Content::Record(view) = found else { panic!("{i}: {found:?}") };
        assert_eq!((view.queue_offset().get(), view.stored_body()), (i as u64, &[i as u8][..]));
        assert!(seen.insert(view.unique_id().unwrap()));
    }
}

#[test]
#[should_panic(expected = "padding is shorter than its header")]
fn padding_shorter_than_header_panics() {
    let _ = padding(7);
}

/// Returns a record in which all fields are used.
fn full(record_checksum: bool) -> Vec<u8> {
    let message = Message::new("Topic", 2, b"some body")
        .tags("TagA")
        .keys(&["k1", "k2"])
        .properties(&[("WAIT", "true")])
        .born_ms(1);
    stamped(&message, &encoding(record_checksum, V4))
}

#[test]
fn torn_tail_of_any_length_is_rejected() {
    for record in [full(true), full(false)] {
        for torn in 1..=record.len() {
            let mut segment = record.clone();
            segment.resize(record.len() + 64, 0);
            segment[record.len() - torn..record.len()].fill(0);
            match classify(&segment, STAMP.position) {
                Content::Damaged(_) => {}
                Content::Unwritten => assert!(torn >= record.len() - 3, "{torn} bytes lost"),
                other => panic!("{torn}: {other:?}"),
            }
        }
    }
}

/// After a crash, any sector of a record may still contain the zeros from before the write.
#[test]
fn torn_sectors_in_any_combination_are_rejected() {
    let long = "v".repeat(700);
    let keys = ["k1", "k2"];
    let pairs = [("long", &*long), ("WAIT", "true"), ("longer", &long)];
    let message = Message::new("Topic", 2, &[7; 600]).keys(&keys).properties(&pairs);
    let record = stamped(&message, &encoding(true, V4));
    for start in 0..512 {
        let sectors = (start + record.len()).div_ceil(512);
        for lost in 1..1_u32 << sectors {
            let mut bytes = record.clone();
            for sector in (0..sectors).filter(|sector| lost >> sector & 1 == 1) {
                let from = (sector * 512).saturating_sub(start);
                let to = (sector * 512 + 512 - start).min(record.len());
                bytes[from..to].fill(0);
            }
            match classify(&bytes, STAMP.position) {
                Content::Damaged(_) | Content::Unwritten => {}
                Content::Record(_) if bytes == record => {}
                other => panic!("from {start}, sectors {lost:b}: {other:?}"),
            }
        }
    }
}

#[test]
fn every_changed_byte_is_detected() {
    let record = full(true);
    for i in 0..record.len() {
        for change in 1..=255 {
            let mut other = record.clone();
            other[i] ^= change;
            let found = classify(&other, STAMP.position);
            assert!(matches!(found, Content::Damaged(_)), "byte {i} ^ {change}: {found:?}");
        }
    }
}

#[test]
fn body_is_verified_without_record_checksum() {
    let record = full(false);
    let body = record.windows(9).position(|window| window == b"some body").unwrap();
    let mut other = record.clone();
    other[body] ^= 1;
    assert_eq!(MessageView::parse(&other).unwrap().verify(), Err(Damage::BodyChecksum));
    let Content::Damaged(Damage::BodyChecksum) = classify(&other, STAMP.position) else {
        panic!("the changed body was not detected")
    };
    assert!(matches!(classify_structure(&other, STAMP.position), Content::Record(_)));
}

fn word() -> impl Strategy<Value = String> {
    "[a-zA-Z0-9_\u{e9}\u{1F600}]{1,12}"
}

prop_compose! {
    fn any_host()(six in any::<bool>(), bits in any::<u128>(), port in any::<u16>()) -> SocketAddr {
        let four = (bits as u32).to_be_bytes();
        if six { (bits.to_be_bytes(), port).into() } else { (four, port).into() }
    }
}

proptest! {
    #[test]
    fn encoded_message_round_trips(
        topic in "[%|a-zA-Z0-9_-]{1,255}",
        queue in 0..=i32::MAX as u32,
        body in prop::collection::vec(any::<u8>(), 0..300),
        tags in prop::option::of(word()),
        keys in prop::collection::vec(word(), 0..4),
        pairs in prop::collection::vec((word(), word()), 0..4),
        (flag, sys_flag, reconsume_times) in any::<(i32, i32, i32)>(),
        (born_ms, prepared_position) in (1..i64::MAX, 0..=i64::MAX as u64),
        (born_host, store_host) in (any_host(), any_host()),
        record_checksum in any::<bool>(),
    ) {
        let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
        let pairs: Vec<_> = pairs
            .iter()
            .map(|(name, value)| (&**name, &**value))
            .filter(|(name, _)| !matches!(*name, "KEYS" | "TAGS" | "UNIQ_KEY"))
            .collect();
        let message = Message {
            topic: &topic, queue, body: &body, tags: tags.as_deref(), keys: &keys,
            properties: &pairs, flag, sys_flag, born_ms: Some(born_ms), born_host,
            reconsume_times, prepared_position, delay_ms: 0, deliver_at_ms: 0, id: None, ttl_ms: 0,
        };
        let encoding = Encoding { store_host, ..encoding(record_checksum, V4) };
        let mut record = stamped(&message, &encoding);
        record.extend_from_slice(b"what follows");
        let view = MessageView::parse(&record).unwrap();
        prop_assert_eq!(view.verify(), Ok(()));
        prop_assert_eq!(view.bytes().len() + 12, record.len());
        prop_assert_eq!((view.topic(), view.queue(), view.stored_body()), (&*topic, queue, &*body));
        prop_assert_eq!(view.tags(), tags.as_deref());
        prop_assert_eq!(view.unique_id(), Some(UNIQUE_ID.as_str()));
        prop_assert!(view.keys().eq(keys.iter().copied()));
        let given = keys.len().min(1) + tags.iter().count() + 1;
        prop_assert!(view.properties().skip(given).take(pairs.len()).eq(pairs.iter().copied()));
        let all = given + pairs.len() + usize::from(record_checksum);
        prop_assert_eq!(view.properties().count(), all);
        let hosts = i32::from(born_host.is_ipv6()) << 4 | i32::from(store_host.is_ipv6()) << 5;
        prop_assert_eq!((view.flag(), view.sys_flag()), (flag, sys_flag & !0x30 | hosts));
        prop_assert_eq!((view.born_ms(), view.born_host()), (born_ms, born_host));
        prop_assert_eq!((view.store_ms(), view.store_host()), (STAMP.store_ms, store_host));
        prop_assert_eq!(view.position().get(), STAMP.position);
        prop_assert_eq!(view.queue_offset().get(), STAMP.queue_offset);
        prop_assert_eq!(view.reconsume_times(), reconsume_times);
        prop_assert_eq!(view.prepared_position(), prepared_position);
    }
}
