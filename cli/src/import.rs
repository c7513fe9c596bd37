//! `spanlog import`: appends messages printed by `spanlog read --json`, or saved records.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde_json::json;
use spanlog::internal::describe_file;
use spanlog::record::MessageView;
use spanlog::repair::FileKind;
use spanlog::{Message, Store};
use spanlog_args::failure::{Failure, Outcome};
use spanlog_args::options::Creating;
use spanlog_args::store::StoreArgs;

use crate::dump::locate;
use crate::interrupt::Interrupt;
use crate::lines::{Event, Lines};
use crate::message::Line;
use crate::opening::Open;
use crate::output::{Output, counted};
use crate::progress::{self, Unit};

const AFTER_HELP: &str = "\
Examples:
  spanlog import --root /data/other all.jsonl
  spanlog read --root /data/log --json | spanlog import --root /data/other -
  spanlog import --root /data/log 00000000000000004096-0.records

Move a file out of .spanlog/saved before you import it: it counts in the capacity of that store.

Each line is one message in the format of `spanlog read --json`. The fields topic and queue are
required. Body, tags, keys, properties, flags, born time and born host are imported. Queue offset,
position, store time and store host are assigned by the store, as for any appended message.

The command also imports the intact records of files in .spanlog/saved. These files contain data
that was truncated by a recovery or overwritten by a repair.";

/// Maximum line length in bytes: enough for the largest body in base64 and the other fields.
const MAX_LINE_BYTES: u64 = 3 << 30;

/// The arguments of `spanlog import`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct ImportArgs {
    /// File to import, or - for standard input
    pub file: PathBuf,
    #[command(flatten)]
    pub store: StoreArgs<Creating>,
}

/// Runs `spanlog import`. Stops at the first invalid line; messages imported before it stay in the
/// store.
pub fn run(args: &ImportArgs, output: &mut Output) -> Outcome<()> {
    let interrupt = Interrupt::listen()?;
    let lines =
        if is_saved(&args.file) { None } else { Some(Lines::open(&args.file, MAX_LINE_BYTES)?) };
    let store = args.store.target()?.open_or_create(output)?;
    let len = lines.as_ref().and_then(Lines::len_bytes);
    let bar = progress::bar(output.shows_progress(), Unit::Bytes, len, "importing");
    let mut count = 0;
    let mut done = |bytes| {
        count += 1;
        bar.inc(bytes);
    };
    let outcome = match lines {
        Some(mut lines) => import_lines(&store, &mut lines, &interrupt, &mut done),
        None => visit_saved(&args.file, &mut |view| {
            check_interrupt(&interrupt)?;
            append(&store, &Line::new(view, view.stored_body(), view.sys_flag()))?;
            done(view.size().into());
            Ok(())
        }),
    };
    bar.finish_and_clear();
    store.close()?;
    outcome.map_err(|failure| failure.during(format!("after {}", counted(count, "message"))))?;
    if output.is_json() {
        output.object(&json!({"messages": count}))
    } else {
        output.line(format_args!("imported {}", counted(count, "message")))
    }
}

fn import_lines(
    store: &Store,
    lines: &mut Lines,
    interrupt: &Interrupt,
    done: &mut dyn FnMut(u64),
) -> Outcome<()> {
    loop {
        check_interrupt(interrupt)?;
        match lines.next()? {
            Event::Line(line) if line.iter().all(u8::is_ascii_whitespace) => {}
            Event::Line(line) => {
                let appended = parse(&line).and_then(|message| append(store, &message));
                appended.map_err(|failure| failure.during(lines.location()))?;
                done(line.len() as u64 + 1);
            }
            Event::Idle => {}
            Event::End => return Ok(()),
        }
    }
}

fn check_interrupt(interrupt: &Interrupt) -> Outcome<()> {
    if interrupt.is_set() { Err(Failure::interrupted("stopped")) } else { Ok(()) }
}

fn parse(line: &[u8]) -> Outcome<Line<'_>> {
    serde_json::from_slice(line).map_err(|error| invalid(format!("invalid message: {error}")))
}

fn append(store: &Store, line: &Line<'_>) -> Outcome<()> {
    let body = body(line)?;
    let born_host = match &*line.born_host {
        "" => SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
        host => host.parse().map_err(|error| invalid(format!("born_host: {error}")))?,
    };
    let keys: Vec<_> = line.keys.iter().map(String::as_str).collect();
    let properties: Vec<_> =
        line.properties.iter().map(|(name, value)| (&**name, &**value)).collect();
    let mut message = Message::new(&line.topic, line.queue, &body)
        .keys(&keys)
        .properties(&properties)
        .flag(line.flag)
        .sys_flag(line.sys_flag)
        .born_host(born_host)
        .reconsume_times(line.reconsume_times);
    message.tags = line.tags.as_deref();
    message.born_ms = Some(line.born_ms).filter(|&ms| ms != 0);
    message.prepared_position = line.prepared_position;
    store.append(&message)?;
    Ok(())
}

fn invalid(what: String) -> Failure {
    spanlog::Error::new(spanlog::ErrorKind::Invalid, what).into()
}

fn body(line: &Line<'_>) -> Outcome<Vec<u8>> {
    match (&line.body, &line.body_base64) {
        (Some(text), None) => Ok(text.as_bytes().to_vec()),
        (None, Some(text)) => {
            STANDARD.decode(text).map_err(|error| invalid(format!("body_base64: {error}")))
        }
        (None, None) => Ok(Vec::new()),
        _ => Err(invalid("the message has both body and body_base64".into())),
    }
}

/// Returns true if the name is that of a file in `.spanlog/saved`: records that recovery truncated
/// or a repair overwrote.
fn is_saved(path: &Path) -> bool {
    path.extension().is_some_and(|kind| kind == "records" || kind == "bytes")
}

/// Calls `visit` for each valid record of a saved file, in order.
///
/// `POSITION-N.records` contains consecutive records, and ends at an invalid one.
/// `POSITION-N.bytes` is an unmodified range of the log, which may contain corrupt bytes.
fn visit_saved(path: &Path, visit: &mut dyn FnMut(&MessageView<'_>) -> Outcome<()>) -> Outcome<()> {
    let is_range = path.extension().is_some_and(|kind| kind == "bytes");
    let (disk, path) = locate(path)?;
    for element in describe_file(&disk, &path, FileKind::Saved, Default::default())? {
        let element = element?;
        match element.record.as_deref().map(MessageView::parse) {
            Some(Ok(view)) if element.damage.is_none() => visit(&view)?,
            _ if is_range => {}
            _ => break,
        }
    }
    Ok(())
}
