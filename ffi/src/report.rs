//! Reports: the watermarks, and everything else as JSON text.

use std::ffi::{CString, c_char};

use serde::Serialize;
use spanlog_core::report::Watermarks;
use spanlog_core::{Options, QueueOptions, Result};

use crate::cursor::{cursor, spanlog_cursor};
use crate::error::{c_text, spanlog_error};
use crate::guard::call;
use crate::handle::Table;
use crate::input::{In, invalid, versioned};
use crate::output::{Out, OutSized};
use crate::panics::call_or;
use crate::queue::{queue, spanlog_queue};
use crate::status::spanlog_status;
use crate::store::{spanlog_store, store};
use crate::verify::{spanlog_verification, verification};

/// The positions that describe the progress of a store.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct spanlog_watermarks {
    /// sizeof(spanlog_watermarks).
    pub struct_size: usize,
    /// First position that retention has kept.
    pub start: u64,
    /// Everything before this position is durable.
    pub flushed: u64,
    /// Everything before this position is in the consume queues.
    pub indexed: u64,
    /// End of the log.
    pub appended: u64,
}

versioned!(spanlog_watermarks);

/// Returns the current watermarks.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_watermarks(
    store: *mut spanlog_store,
    watermarks: OutSized<'_, spanlog_watermarks>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = watermarks.required()?;
        let Watermarks { start, flushed, indexed, appended, .. } =
            self::store(store)?.store().watermarks()?;
        let [start, flushed, indexed, appended] =
            [start, flushed, indexed, appended].map(|position| position.get());
        let struct_size = size_of::<spanlog_watermarks>();
        out.write(spanlog_watermarks { struct_size, start, flushed, indexed, appended });
        Ok(())
    })
}

/// A report on a store or a queue, as JSON text. docs/reference/reports.md describes the fields.
/// Free it with spanlog_report_free().
pub struct spanlog_report {
    _opaque: [u8; 0],
}

static REPORTS: Table<Box<CString>> = Table::new(4, "report");

/// Converts a report to JSON and writes its handle to `out`.
pub fn write(out: Out<'_, *mut spanlog_report>, report: &impl Serialize) -> Result<()> {
    let text = serde_json::to_vec(report).expect("the fields of reports have names");
    write_text(out, text)
}

fn write_text(out: Out<'_, *mut spanlog_report>, text: impl AsRef<[u8]>) -> Result<()> {
    out.write(REPORTS.put(Box::new(c_text(text.as_ref())))?);
    Ok(())
}

/// Returns a report on a store. `name` selects it, and is that of the method in other languages:
/// - "inspect": the state of the store with its directories, segments and consume queues. This
///   measures the disks.
/// - "disks", "segments", "queues": one of these parts.
/// - "metrics": counters, flush times, lag and disk usage. It has the errors of "cursors".
/// - "metrics_text": the same as OpenMetrics text for Prometheus, instead of JSON.
/// - "options": the values of the options in force, by name.
/// - "recovery": what opening the store found and repaired.
/// - "plan_clean": what a round of cleaning would do with each segment now, and why.
/// - "deleted_segments": the last 1000 segments that cleaning deleted.
/// - "losses": the messages that were lost with their disks, or are offline.
/// - "replication": the role of the store in its group, and the progress of its followers.
/// - "cursors": the state of all cursors, with their progress and lag in each queue.
///
/// Errors: with "cursors", SPANLOG_STATUS_IO if the cursors or the consume queues cannot be read,
/// and SPANLOG_STATUS_FULL if batches hold all `max_maps` mappings.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_report(
    store: *mut spanlog_store,
    name: In<'_, c_char>,
    report: Out<'_, *mut spanlog_report>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = report.required("report")?;
        let open = self::store(store)?;
        let store = open.store();
        match name.text("name")? {
            "inspect" => write(out, &store.inspect()?),
            "disks" => write(out, &store.disks()?),
            "segments" => write(out, &store.segments()?),
            "queues" => write(out, &store.queues()?),
            "metrics" => write(out, &store.metrics()?),
            "metrics_text" => write_text(out, store.metrics()?.metrics_text()),
            "options" => write(out, &store.options().values()),
            "recovery" => write(out, store.recovery()),
            "plan_clean" => write(out, &store.plan_clean(false)?),
            "deleted_segments" => write(out, &store.deleted_segments()?),
            "losses" => write(out, &store.losses()?),
            "replication" => write(out, &store.replication()?),
            "cursors" => write(out, &store.cursors()?),
            name => Err(unknown(name)),
        }
    })
}

/// Returns a report on a record queue. `name` selects it:
/// - "stat": statistics of the queue and its readers.
/// - "metrics_text": the same as OpenMetrics text for Prometheus, instead of JSON.
/// - "options": the values of the options in force, by name.
/// - "recovery": what opening the queue found and recovered.
/// - "verify": reads and checks all records kept. This changes nothing, but can take long.
///   Corrupt records are not an error.
///
/// Errors: with "verify", SPANLOG_STATUS_FULL if records in use hold all mappings, and
/// SPANLOG_STATUS_IO if a disk operation failed.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_queue_report(
    queue: *mut spanlog_queue,
    name: In<'_, c_char>,
    report: Out<'_, *mut spanlog_report>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = report.required("report")?;
        let queue = self::queue(queue)?;
        match name.text("name")? {
            "stat" => write(out, &queue.stat()?),
            "metrics_text" => write_text(out, queue.stat()?.metrics_text()),
            "options" => write(out, &queue.options().values()),
            "recovery" => write(out, queue.recovery()),
            "verify" => write(out, &queue.verify()?),
            name => Err(unknown(name)),
        }
    })
}

/// Changes saved options of a store, durably and for all processes. `options` are strings such as
/// "retention=30d": see OPTIONS. The others stay as they are. The options change together or not at
/// all. Then the given directories get their roles and thresholds, or are added. This works on a
/// full disk. The report is an array of OptionChange.
///
/// Errors:
/// - SPANLOG_STATUS_INVALID: a value is invalid, an option is not one that is saved, or the store
///   was opened read-only.
/// - SPANLOG_STATUS_IO, SPANLOG_STATUS_FULL: the change cannot be saved.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_store_configure(
    store: *mut spanlog_store,
    options: In<'_, In<'_, c_char>>,
    report: Out<'_, *mut spanlog_report>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let open = self::store(store)?;
        let out = report.required("report")?;
        let changes = Options::parse(options.strings())?;
        write(out, &open.change(|store| store.configure(&changes))?)
    })
}

/// Like spanlog_store_configure(), for a record queue. It cannot get a new directory.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_queue_configure(
    queue: *mut spanlog_queue,
    options: In<'_, In<'_, c_char>>,
    report: Out<'_, *mut spanlog_report>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let queue = self::queue(queue)?;
        let out = report.required("report")?;
        write(out, &queue.configure(&QueueOptions::parse(options.strings())?)?)
    })
}

fn unknown(name: &str) -> spanlog_core::Error {
    invalid(format!("there is no report {name:?}"))
}

/// Returns the state of a cursor, with its progress and lag in each queue.
///
/// Errors: as spanlog_store_report() with "cursors".
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_cursor_report(
    cursor: *const spanlog_cursor,
    report: Out<'_, *mut spanlog_report>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || write(report.required("report")?, &self::cursor(cursor)?.report()?))
}

/// Returns the result of a verification so far.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_verification_report(
    verification: *const spanlog_verification,
    report: Out<'_, *mut spanlog_report>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = report.required("report")?;
        self::verification(verification, |verification| write(out, verification.report()))
    })
}

/// Returns the JSON text, or NULL for NULL or a freed report. It is valid until the report is
/// freed.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_report_json(report: *const spanlog_report) -> *const c_char {
    call_or(std::ptr::null(), || Some(REPORTS.get(report).ok()?.as_ptr()))
}

/// Frees a report. Does nothing if it is NULL or already freed.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_report_free(report: *mut spanlog_report) {
    call_or((), || REPORTS.take(report).ok().map(drop));
}
