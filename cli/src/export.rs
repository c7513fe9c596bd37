//! `spanlog export`: writes messages as JSON lines, which `spanlog import` can append to a store.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde::{Deserialize, Serialize};
use spanlog::record::{property, sys_flag};
use spanlog::{MessageView, QueueReport, TagFilter};

use crate::failure::{Failure, Outcome};
use crate::interrupt::Interrupt;
use crate::opening::StoreArgs;
use crate::output::{Output, counted};
use crate::progress::{self, Unit};
use crate::read::merge::{Begin, Merge, Step};

const AFTER_HELP: &str = "\
Examples:
  spanlog export --root /data/log > all.jsonl
  spanlog export --root /data/log --topic orders --output orders.jsonl
  spanlog export --conf broker.conf | spanlog import --root /data/other -

Each message is one object on a line: topic, queue, offset, position, stored_ms, store_host,
born_ms, born_host, flag, sys_flag, reconsume_times, prepared_position, tags (null if none),
keys (array), properties (object, without tags, keys and the record's checksum), and body (text)
or body_base64.

Compressed message bodies are decompressed, and the compression bits of sys_flag are cleared. A body
that cannot be decompressed is exported in its compressed form, with its flags.

All checksums are verified. The export contains the messages of all consume queues, in the order in
which they were appended. Prepared and rolled-back transactional messages are not included.";

/// The arguments of `spanlog export`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct ExportArgs {
    /// Topic to export [default: all topics]
    #[arg(long)]
    pub topic: Option<String>,
    /// File to create; it must not exist [default: standard output]
    #[arg(long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    #[command(flatten)]
    pub store: StoreArgs,
}

/// The JSON form of an exported message. Scripts rely on the field names and their order.
#[derive(Debug, Serialize, Deserialize)]
pub struct Line<'a> {
    /// Topic.
    pub topic: String,
    /// Queue ID.
    pub queue: u32,
    /// Queue offset.
    #[serde(default)]
    pub offset: u64,
    /// Position in the commit log.
    #[serde(default)]
    pub position: u64,
    /// Store time, in milliseconds since 1970.
    #[serde(default)]
    pub stored_ms: i64,
    /// Address of the broker that stored the message.
    #[serde(default)]
    pub store_host: String,
    /// Born time, in milliseconds since 1970.
    #[serde(default)]
    pub born_ms: i64,
    /// Address of the producer.
    #[serde(default)]
    pub born_host: String,
    /// User-defined flag.
    #[serde(default)]
    pub flag: i32,
    /// System flags.
    #[serde(default)]
    pub sys_flag: i32,
    /// Number of retries.
    #[serde(default)]
    pub reconsume_times: i32,
    /// Position of the prepared message of the transaction.
    #[serde(default)]
    pub prepared_position: u64,
    /// Tags.
    #[serde(default)]
    pub tags: Option<String>,
    /// Keys.
    #[serde(default)]
    pub keys: Vec<String>,
    /// Other properties.
    #[serde(default)]
    pub properties: BTreeMap<String, String>,
    /// Body, if it is valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<Cow<'a, str>>,
    /// Body in base64, otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body_base64: Option<String>,
}

/// Properties that have their own field or are computed.
const OWN: [&str; 3] = [property::TAGS, property::KEYS, property::RECORD_CHECKSUM];

impl<'a> Line<'a> {
    /// Creates the JSON form of a message, with the given body and system flags.
    pub fn new(view: &MessageView<'_>, bytes: &'a [u8], sys_flag: i32) -> Self {
        let body = std::str::from_utf8(bytes).ok();
        let others = view.properties().filter(|(name, _)| !OWN.contains(name));
        Self {
            topic: view.topic().to_owned(),
            queue: view.queue(),
            offset: view.queue_offset(),
            position: view.position(),
            stored_ms: view.store_ms(),
            store_host: view.store_host().to_string(),
            born_ms: view.born_ms(),
            born_host: view.born_host().to_string(),
            flag: view.flag(),
            sys_flag,
            reconsume_times: view.reconsume_times(),
            prepared_position: view.prepared_position(),
            tags: view.tags().map(str::to_owned),
            keys: view.keys().map(str::to_owned).collect(),
            properties: others.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            body: body.map(Into::into),
            body_base64: body.is_none().then(|| STANDARD.encode(bytes)),
        }
    }
}

/// Returns the decompressed body and the matching system flags. If the body cannot be decompressed,
/// returns it as stored.
fn decompressed<'a>(view: &MessageView<'a>) -> (Cow<'a, [u8]>, i32) {
    match view.body() {
        Ok(body) if view.is_compressed() => {
            (body, view.sys_flag() & !(sys_flag::COMPRESSED | sys_flag::COMPRESSION_MASK))
        }
        _ => (Cow::Borrowed(view.stored_body()), view.sys_flag()),
    }
}

/// Runs `spanlog export`. Fails at the first message that cannot be read.
pub fn run(args: &ExportArgs, output: &mut Output) -> Outcome<()> {
    let interrupt = Interrupt::listen()?;
    let store = args.store.target()?.open_read_only(output)?;
    let is_selected =
        |row: &QueueReport| args.topic.as_ref().is_none_or(|topic| row.topic == *topic);
    let queues: Vec<_> = store.queues()?.into_iter().filter(is_selected).collect();
    let total = queues.iter().map(|row| row.bounds.max.since(row.bounds.min)).sum();
    let shown = output.shows_progress() && args.output.is_some();
    let bar = progress::bar(shown, Unit::Count, Some(total), "exporting");
    let mut sink = Sink::open(args.output.as_deref())?;
    let all = TagFilter::parse("*")?;
    let mut merge = Merge::new(&store, &all, true);
    merge.begin(&queues, Begin::First)?;
    let mut count = 0_u64;
    loop {
        if interrupt.is_set() {
            return Err(Failure::interrupted(format!(
                "stopped after {}",
                counted(count, "message")
            )));
        }
        let written = merge.next(|view| {
            let (body, sys_flag) = decompressed(view);
            sink.write(&Line::new(view, &body, sys_flag), output)
        });
        match written? {
            Step::Message(written) => written?,
            Step::Failed(error) => return Err(error.into()),
            Step::End => break,
        }
        count += 1;
        bar.inc(1);
    }
    bar.finish_and_clear();
    sink.finish(count, output)
}

/// The destination of the export.
enum Sink {
    Output,
    File(PathBuf, BufWriter<File>),
}

impl Sink {
    fn open(path: Option<&Path>) -> Outcome<Self> {
        let Some(path) = path else { return Ok(Self::Output) };
        let file = File::create_new(path);
        let file = file.map_err(|error| Failure::file("create the file", path, &error))?;
        Ok(Self::File(path.to_owned(), BufWriter::new(file)))
    }

    fn write(&mut self, line: &Line<'_>, output: &mut Output) -> Outcome<()> {
        match self {
            Self::Output => output.object(line),
            Self::File(path, file) => serde_json::to_writer(&mut *file, line)
                .map_err(std::io::Error::from)
                .and_then(|()| file.write_all(b"\n"))
                .map_err(|error| Failure::file("write the file", path, &error)),
        }
    }

    fn finish(self, count: u64, output: &mut Output) -> Outcome<()> {
        let Self::File(path, mut file) = self else { return Ok(()) };
        let flushed = file.flush().and_then(|()| file.get_ref().sync_all());
        flushed.map_err(|error| Failure::file("write the file", &path, &error))?;
        if output.is_json() {
            output.object(&serde_json::json!({"messages": count}))
        } else {
            output.line(format_args!(
                "exported {} to {}",
                counted(count, "message"),
                path.display()
            ))
        }
    }
}
