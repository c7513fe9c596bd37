//! Batches: the messages found by one read.

use spanlog_core::read::{ReadStatus, Slice};
use spanlog_core::record::MessageView;
use spanlog_core::{Batch, Result};

use crate::error::spanlog_error;
use crate::guard::call;
use crate::handle::Table;
use crate::input::versioned;
use crate::output::{Out, OutSized, Rows};
use crate::panics::call_or;
use crate::status::spanlog_status;
use crate::view::{Bodies, spanlog_message_view};

/// The messages found by one read. They stay in memory until the batch is freed with
/// spanlog_batch_free(), even after the store is closed or retention deletes them. With the option
/// `zero_copy`, their disk space is not freed before that.
pub struct spanlog_batch {
    _opaque: [u8; 0],
}

/// The object of a batch handle. The views point into `_source` and `_bodies`.
struct Content {
    views: Rows<spanlog_message_view>,
    info: spanlog_batch_info,
    _bodies: Bodies,
    _source: Source,
}

/// What keeps the records in memory.
enum Source {
    Batch(#[allow(dead_code, reason = "the views point into it")] Box<Batch>),
    Slice(#[allow(dead_code, reason = "the views point into it")] Slice),
}

static BATCHES: Table<Box<Content>> = Table::new(3, "batch");

/// Returns the messages of a batch as an array of pointers, and writes its length to `count`, which
/// can be NULL. They are valid until the batch is freed. Returns NULL and 0 for NULL or a freed
/// batch.
///
/// The messages are in queue order, or newest first after a lookup by key or id.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_batch_messages(
    batch: *const spanlog_batch,
    count: Out<'_, usize>,
) -> *const *const spanlog_message_view {
    let (views, len) =
        call_or((std::ptr::null(), 0), || Some(BATCHES.get(batch).ok()?.views.array()));
    count.write(len);
    views
}

/// Frees a batch and its messages. Does nothing if it is NULL or already freed.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_batch_free(batch: *mut spanlog_batch) {
    call_or((), || BATCHES.take(batch).ok().map(drop));
}

/// Result of a read, with RocketMQ's name for it. `next` in spanlog_batch_info is the offset to
/// continue at.
#[derive(Clone, Copy)]
#[repr(i32)]
pub enum spanlog_read_status {
    /// Messages were found (FOUND).
    Found = 1,
    /// The queue never had a message (NO_MATCHED_LOGIC_QUEUE). Continue at 0.
    NoQueue = 2,
    /// No message in the queue has become readable yet (NO_MESSAGE_IN_QUEUE). Continue at 0.
    Empty = 3,
    /// Retention deleted the message (OFFSET_TOO_SMALL). Continue at the first offset kept.
    TooSmall = 4,
    /// The offset is the end of the queue (OFFSET_OVERFLOW_ONE). Try again later.
    AtEnd = 5,
    /// The offset is past the end of the queue (OFFSET_OVERFLOW_BADLY). Continue at the end, never
    /// at the start.
    TooLarge = 6,
    /// The messages were deleted or lost (MESSAGE_WAS_REMOVING). Continue after them.
    Removed = 7,
    /// No message matches the filter or query (NO_MATCHED_MESSAGE). Continue after those checked.
    NoMatch = 8,
}

impl From<ReadStatus> for spanlog_read_status {
    fn from(status: ReadStatus) -> Self {
        match status {
            ReadStatus::Found => Self::Found,
            ReadStatus::NoQueue => Self::NoQueue,
            ReadStatus::Empty => Self::Empty,
            ReadStatus::TooSmall => Self::TooSmall,
            ReadStatus::AtEnd => Self::AtEnd,
            ReadStatus::TooLarge => Self::TooLarge,
            ReadStatus::Removed => Self::Removed,
            ReadStatus::NoMatch => Self::NoMatch,
        }
    }
}

/// The result of a read, without the messages.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct spanlog_batch_info {
    /// sizeof(spanlog_batch_info).
    pub struct_size: usize,
    /// Number of messages.
    pub count: u64,
    /// The offset at which to continue reading, or 0 after a lookup by key or id.
    pub next: u64,
    /// First offset kept in the queue, as of this read, or 0 after a lookup by key or id.
    pub min: u64,
    /// End of the queue, as of this read, or 0 after a lookup by key or id.
    pub max: u64,
    /// A spanlog_read_status.
    pub status: i32,
    /// 0.
    pub reserved: i32,
}

versioned!(spanlog_batch_info);

impl spanlog_batch_info {
    fn new(batch: &Batch) -> Self {
        Self {
            struct_size: size_of::<Self>(),
            count: batch.len() as u64,
            next: batch.next().get(),
            min: batch.bounds().min.get(),
            max: batch.bounds().max.get(),
            status: spanlog_read_status::from(batch.status()) as i32,
            reserved: 0,
        }
    }
}

/// Returns the result of the read that created a batch.
#[unsafe(no_mangle)]
pub extern "C" fn spanlog_batch_get_info(
    batch: *const spanlog_batch,
    info: OutSized<'_, spanlog_batch_info>,
    error: Out<'_, *mut spanlog_error>,
) -> spanlog_status {
    call(error, || {
        let out = info.required()?;
        out.write(BATCHES.get(batch)?.info);
        Ok(())
    })
}

/// Writes the handle of a batch to `out`. Returns `End` if it contains no messages. The batch ends
/// before the first corrupt message.
///
/// # Errors
/// `Corrupt` if the first message is corrupt.
pub fn write(
    out: Out<'_, *mut spanlog_batch>,
    batch: Batch,
    verify: bool,
) -> Result<spanlog_status> {
    let info = write_described(out, batch, verify)?;
    Ok(if info.count == 0 { spanlog_status::End } else { spanlog_status::Ok })
}

/// Like [`write()`], but returns the result of the read.
pub fn write_described(
    out: Out<'_, *mut spanlog_batch>,
    batch: Batch,
    verify: bool,
) -> Result<spanlog_batch_info> {
    let batch = Box::new(batch);
    let mut info = spanlog_batch_info::new(&batch);
    let mut views = Vec::with_capacity(batch.len());
    let mut bodies = Bodies::default();
    for stored in &*batch {
        let offset = stored.queue_offset().get();
        let decoded = if verify { stored.decode_verified() } else { stored.decode() };
        let message = match decoded {
            Ok(view) => bodies.view(&view, offset),
            Err(error) if views.is_empty() => return Err(error),
            Err(_) => {
                info.next = offset;
                break;
            }
        };
        // End the batch before a message whose body would exceed the limit: the next read starts
        // there. After a lookup, `next` is 0, and the message is returned without its body.
        if message.body_status == spanlog_status::TooLarge as i32 && offset < info.next {
            info.next = offset;
            break;
        }
        views.push(message);
    }
    info.count = views.len() as u64;
    let views = Rows::new(views);
    let content = Content { views, info, _bodies: bodies, _source: Source::Batch(batch) };
    out.write(BATCHES.put(Box::new(content))?);
    Ok(info)
}

/// Writes the handle of a batch with one record to `out`.
///
/// # Errors
/// `Corrupt` if the record is corrupt.
pub fn write_record(
    out: Out<'_, *mut spanlog_batch>,
    record: Slice,
    position: u64,
) -> Result<spanlog_status> {
    let corrupt = |damage: spanlog_core::record::Damage| {
        let text = format!("the record is corrupt: {damage}");
        spanlog_core::Error::new(spanlog_core::ErrorKind::Corrupt, text).with_offset(position)
    };
    let view = MessageView::parse(&record).map_err(corrupt)?;
    view.verify().map_err(corrupt)?;
    let offset = view.queue_offset().get();
    let mut bodies = Bodies::default();
    let views = Rows::new(vec![bodies.view(&view, offset)]);
    let info = spanlog_batch_info {
        struct_size: size_of::<spanlog_batch_info>(),
        count: 1,
        next: offset.saturating_add(1),
        min: offset,
        max: offset.saturating_add(1),
        status: spanlog_read_status::Found as i32,
        reserved: 0,
    };
    let content = Content { views, info, _bodies: bodies, _source: Source::Slice(record) };
    out.write(BATCHES.put(Box::new(content))?);
    Ok(spanlog_status::Ok)
}
