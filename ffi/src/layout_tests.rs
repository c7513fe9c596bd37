//! Checks the layout of all structures: they have no padding, and the C compiler finds the same
//! sizes and offsets in the header.

use std::io::Write;
use std::mem::{offset_of, size_of};
use std::process::{Command, Stdio};

use crate::append::spanlog_receipt;
use crate::batch::spanlog_batch_info;
use crate::cursor::{spanlog_cursor_options, spanlog_lag, spanlog_seek};
use crate::delivery::{spanlog_delivered, spanlog_failure, spanlog_lease, spanlog_missed_range};
use crate::lookup::spanlog_query_options;
use crate::message::{spanlog_message, spanlog_property};
use crate::output::spanlog_bytes;
use crate::read::{spanlog_bounds, spanlog_read_options};
use crate::reader::{spanlog_reader_info, spanlog_record};
use crate::report::spanlog_watermarks;
use crate::state::spanlog_state_entry;
use crate::topics::spanlog_name;
use crate::verify::spanlog_progress;
use crate::view::spanlog_message_view;

/// The layout of a structure. Each field has a name, an offset and a size.
struct Layout {
    name: &'static str,
    size: usize,
    fields: Vec<(&'static str, usize, usize)>,
}

fn size_of_field<S, F>(_: fn(&S) -> &F) -> usize {
    size_of::<F>()
}

macro_rules! layouts {
    ($($name:ident { $($field:ident),* $(,)? })*) => {
        vec![$(Layout {
            name: stringify!($name),
            size: size_of::<$name>(),
            fields: vec![$((
                stringify!($field),
                offset_of!($name, $field),
                size_of_field::<$name, _>(|structure| &structure.$field),
            )),*],
        }),*]
    };
}

fn layouts() -> Vec<Layout> {
    layouts! {
        spanlog_bytes { data, len }
        spanlog_property { name, value }
        spanlog_state_entry { struct_size, key, value, is_absent, reserved }
        spanlog_message {
            struct_size, topic, body, body_len, tags, keys, key_count, properties, property_count,
            born_host, born_ms, prepared_position, queue, flag, sys_flag, reconsume_times,
            reserved, reserved2, delay_ms, deliver_at_ms, id, ttl_ms,
        }
        spanlog_message_view {
            struct_size, topic, body, stored_body, record, queue_offset, position,
            prepared_position, born_ms, store_ms, queue, flag, sys_flag, reconsume_times,
            body_status, reserved,
        }
        spanlog_receipt {
            struct_size, position, queue_offset, end, store_ms, is_duplicate, reserved,
        }
        spanlog_read_options {
            struct_size, max_messages, max_bytes, verify, reserved, tags, r#where,
        }
        spanlog_batch_info { struct_size, count, next, min, max, status, reserved }
        spanlog_query_options { struct_size, from_ms, to_ms, max_messages, kind, reserved }
        spanlog_bounds { struct_size, min, max }
        spanlog_watermarks { struct_size, start, flushed, indexed, appended }
        spanlog_progress { struct_size, done, total }
        spanlog_cursor_options {
            struct_size, queues, queue_count, visibility_ms, max_pending, hold_age_ms, hold_bytes,
            from_end, max_attempts, by_priority, reserved, tags, r#where, ordered, keep_leases,
        }
        spanlog_seek { struct_size, offset, time_ms, queue, kind }
        spanlog_lag { struct_size, messages, bytes, age_ms, has_age, reserved }
        spanlog_lease { cursor, delivery, offset, queue, reserved }
        spanlog_delivered { struct_size, message, lease, attempt, reserved }
        spanlog_missed_range { struct_size, from, to, queue, reserved }
        spanlog_failure { struct_size, text, path, offset, queue, status }
        spanlog_record { struct_size, body, position, end, number }
        spanlog_reader_info {
            struct_size, acknowledged, reading, records, unread_records, unread_bytes,
        }
        spanlog_name { text }
    }
}

#[test]
fn structures_have_no_padding() {
    for Layout { name, size, fields } in layouts() {
        let mut end = 0;
        for (field, offset, bytes) in fields {
            assert_eq!(offset, end, "{name}.{field}");
            end += bytes;
        }
        assert_eq!(size, end, "{name} has padding, or a field is missing in this test");
    }
}

#[test]
fn all_structures_are_checked() {
    let lines = include_str!("../../include/spanlog.h").lines();
    let definitions = lines.filter(|line| line.contains("struct spanlog_") && line.ends_with('{'));
    assert_eq!(layouts().len(), definitions.count());
}

/// Returns true if the C compiler confirms the layouts. Otherwise it prints the differences.
fn header_has(layouts: &[Layout]) -> bool {
    let mut program = String::from("#include <spanlog.h>\n");
    for Layout { name, size, fields } in layouts {
        program += &format!("_Static_assert(sizeof({name}) == {size}, \"size\");\n");
        for (field, offset, _) in fields {
            let field = field.trim_start_matches("r#");
            let condition = format!("offsetof({name}, {field}) == {offset}");
            program += &format!("_Static_assert({condition}, \"{name}.{field}\");\n");
        }
    }
    let include = concat!(env!("CARGO_MANIFEST_DIR"), "/../include");
    let mut compiler = Command::new("cc")
        .args(["-std=c11", "-fsyntax-only", "-I", include, "-x", "c", "-"])
        .stdin(Stdio::piped())
        .spawn()
        .expect("cannot start the C compiler");
    compiler.stdin.take().unwrap().write_all(program.as_bytes()).unwrap();
    compiler.wait().unwrap().success()
}

#[test]
fn the_header_has_the_same_layouts() {
    let mut layouts = layouts();
    assert!(header_has(&layouts));
    layouts[0].size += 8;
    assert!(!header_has(&layouts), "the compiler accepted a wrong size");
}
