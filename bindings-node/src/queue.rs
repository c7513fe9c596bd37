//! Record queues and their readers.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use napi::bindgen_prelude::*;
use napi_derive::napi;
use serde_json::{Value, json};
use spanlog::{Position, Queue, QueueReader, QueueRecord};

use crate::arguments::{self, Arguments};
use crate::batch::pair;
use crate::block;
use crate::calls::Calls;
use crate::errors::{error_to_json, guarded, invalid};
use crate::handle::{Handle, Shared};
use crate::names::respell_changes;
use crate::notifier::{NativeNotifier, duplicate};
use crate::requests::{next, unknown};
use crate::scratch::Scratch;
use crate::work::{Outcome, Work};

/// Number of 64-bit values per record: its number, its end position, the offset and length of its
/// body in the block as two 32-bit values, and its start position. `lib/queue.js` has the same
/// constant.
const COLUMNS: usize = 4;

/// A handle of an open queue.
#[napi]
pub struct NativeQueue {
    handle: Rc<Handle<Queue>>,
}

/// A reader of a queue, and the records that it popped last until JavaScript takes them.
#[napi]
pub struct NativeReader {
    handle: Rc<Handle<Queue>>,
    reader: QueueReader,
    popped: RefCell<Vec<QueueRecord>>,
}

/// Number and total length of popped records.
#[napi(object, object_from_js = false)]
pub struct Popped {
    pub count: u32,
    pub bytes: f64,
}

impl Outcome for Arc<Shared<Queue>> {
    type JsValue = NativeQueue;

    fn into_js(self) -> NativeQueue {
        NativeQueue { handle: Rc::new(Handle::new(self)) }
    }
}

fn opening(root: String, options: String) -> impl FnOnce() -> spanlog::Result<Arc<Shared<Queue>>> {
    move || {
        let options = arguments::queue_options(&Arguments::parse(&options)?)?;
        Queue::open(root, options).map(Shared::new)
    }
}

/// Opens a queue in the calling thread.
#[napi(catch_unwind)]
pub fn open_queue(root: String, options: String) -> Result<NativeQueue> {
    guarded(opening(root, options)).map(Outcome::into_js)
}

/// Opens a queue in a thread of Node's pool.
#[napi(catch_unwind)]
pub fn open_queue_async(root: String, options: String) -> AsyncTask<Work<Arc<Shared<Queue>>>> {
    Work::start(opening(root, options))
}

/// Returns another handle of a queue that is open in this process.
#[napi(catch_unwind)]
pub fn attach_queue(token: u32) -> Result<NativeQueue> {
    guarded(|| Shared::<Queue>::attach(token)).map(Outcome::into_js)
}

#[napi]
impl NativeQueue {
    /// Creates the function `push(count)` for the records in a scratch block, given as bytes and as
    /// 32-bit words. It returns a position in `numbers`.
    #[napi(catch_unwind)]
    pub fn pusher<'env>(
        &self,
        env: &'env Env,
        bytes: Uint8Array,
        words: Uint32Array,
        numbers: BigUint64Array,
    ) -> Result<Function<'env, u32, ()>> {
        Calls::new(&self.handle, Scratch::new(bytes, words), numbers).push(env)
    }

    /// Pushes packed records in a thread of Node's pool: atomically, or one by one with a result
    /// for each.
    #[napi(catch_unwind)]
    pub fn push_async(
        &self,
        bytes: Uint8Array,
        words: Uint32Array,
        count: u32,
        atomic: bool,
    ) -> AsyncTask<Work> {
        let packed = Scratch::new(bytes, words).to_owned();
        let shared = self.handle.shared();
        let pushed = |end: Position| json!({ "end": end });
        Work::json(move || {
            let queue = &shared?.opened;
            packed.with_records(count as usize, |all| {
                if atomic {
                    return queue.push_many(all).map(pushed);
                }
                let push = |record: &&[u8]| match queue.push(record) {
                    Ok(end) => pushed(end),
                    Err(error) => json!({ "error": error_to_json(&error) }),
                };
                Ok(all.iter().map(push).collect())
            })
        })
    }

    #[napi(catch_unwind)]
    pub fn reader(&self, name: String) -> Result<NativeReader> {
        let reader = guarded(|| self.handle.with(|queue| queue.reader(&name)))?;
        let handle = Rc::clone(&self.handle);
        Ok(NativeReader { handle, reader, popped: RefCell::default() })
    }

    /// Calls a method by name. Arguments and result are JSON.
    #[napi(catch_unwind)]
    pub fn call(&self, method: String, args: String) -> Result<String> {
        let call = |queue: &Queue| {
            Ok(match &*method {
                "stat" => json!(queue.stat()?),
                "options" => arguments::options_to_json(queue.options().values()),
                "metricsText" => json!(queue.stat()?.metrics_text()),
                "hasSpace" => json!(queue.wait_space(Duration::ZERO)?),
                "recovery" => json!(queue.recovery()),
                "root" => json!(queue.root().to_string_lossy()),
                "removeReader" => {
                    queue.remove_reader(Arguments::parse(&args)?.text("name")?)?;
                    Value::Null
                }
                "run" => next(queue.run()?),
                _ => return Err(unknown(&method)),
            })
        };
        guarded(|| self.handle.with(call).map(|result| result.to_string()))
    }

    /// Like `call`, for methods that may wait for a disk.
    #[napi(catch_unwind)]
    pub fn call_async(&self, method: String, args: String) -> AsyncTask<Work> {
        let shared = self.handle.shared();
        Work::json(move || match (&*method, &shared?.opened) {
            ("flush", queue) => queue.flush().map(|()| Value::Null),
            ("configure", queue) => {
                let changes = arguments::queue_options(&Arguments::parse(&args)?)?;
                Ok(json!(respell_changes(queue.configure(&changes)?)))
            }
            ("verify", queue) => Ok(json!(queue.verify()?)),
            _ => Err(unknown(&method)),
        })
    }

    /// Requests one notification with `id` once there is space.
    #[napi(catch_unwind)]
    pub fn watch_space(&self, notifier: &NativeNotifier, id: u32) -> Result<()> {
        notifier.add(id, || self.handle.with(|queue| duplicate(queue.space_fd()?)))
    }

    /// Returns the token for `attachQueue`.
    #[napi(catch_unwind)]
    pub fn token(&self) -> Result<u32> {
        guarded(|| Ok(self.handle.shared()?.token))
    }

    /// Closes this handle. Closing the last one closes the queue.
    #[napi(catch_unwind)]
    pub fn close(&self) -> AsyncTask<Work> {
        let close = self.handle.detach();
        Work::json(|| close().map(|()| Value::Null))
    }

    /// Like `close`, but blocks until that is done.
    #[napi(catch_unwind)]
    pub fn close_now(&self) -> Result<()> {
        guarded(self.handle.detach())
    }
}

impl NativeReader {
    /// Calls `work` with the reader. Fails if the handle was closed.
    fn with<T>(&self, work: impl FnOnce(&QueueReader) -> spanlog::Result<T>) -> Result<T> {
        guarded(|| self.handle.with(|_| work(&self.reader)))
    }

    /// Keeps the records that `pop` returns for `fill`.
    fn keep(
        &self,
        pop: impl FnOnce(&QueueReader) -> spanlog::Result<Vec<QueueRecord>>,
    ) -> Result<Popped> {
        let records = self.with(pop)?;
        let bytes = records.iter().map(|record| record.body.len()).sum::<usize>() as f64;
        let count = records.len() as u32;
        *self.popped.borrow_mut() = records;
        Ok(Popped { count, bytes })
    }
}

#[napi]
impl NativeReader {
    /// Pops records without waiting and keeps them for `fill`.
    #[napi(catch_unwind)]
    pub fn pop(&self, max_records: u32, max_bytes: f64) -> Result<Popped> {
        self.keep(|reader| {
            let batch = reader.pop_many(max_records as usize, max_bytes as u64, Duration::ZERO)?;
            Ok((0..batch.len()).filter_map(|at| batch.get(at)).collect())
        })
    }

    /// Keeps the next record for `fill` without popping it.
    #[napi(catch_unwind)]
    pub fn peek(&self) -> Result<Popped> {
        self.keep(|reader| Ok(reader.peek()?.into_iter().collect()))
    }

    /// Writes the records to a block.
    #[napi(catch_unwind)]
    pub fn fill(&self, rows: BigUint64Array, bytes: Uint8Array) -> Result<()> {
        let popped = self.popped.take();
        guarded(|| block::fill(rows, bytes, |rows, bytes| write_records(&popped, rows, bytes)))
    }

    /// Acknowledges all records before the position `end`.
    #[napi(catch_unwind)]
    pub fn ack_up_to(&self, end: BigInt) -> Result<()> {
        self.with(|reader| reader.ack_up_to(Position::new(end.get_u64().1)))
    }

    /// Calls a method by name. The result is JSON.
    #[napi(catch_unwind)]
    pub fn call(&self, method: String) -> Result<String> {
        self.with(|reader| {
            let result = match &*method {
                "rewind" => json!(reader.rewind()?),
                "skipDamaged" => json!(reader.skip_damaged()?),
                "stat" => json!(reader.stat()?),
                _ => return Err(unknown(&method)),
            };
            Ok(result.to_string())
        })
    }

    /// Requests one notification with `id` once there is a record to pop.
    #[napi(catch_unwind)]
    pub fn watch(&self, notifier: &NativeNotifier, id: u32) -> Result<()> {
        notifier.add(id, || {
            self.reader.event_fd()?;
            self.reader.clear_event()?;
            Ok(Arc::new(self.reader.clone()))
        })
    }
}

/// Writes a row for each record, and the bodies.
fn write_records(
    popped: &[QueueRecord],
    rows: &mut [u64],
    bytes: &mut [u8],
) -> spanlog::Result<()> {
    let too_small = || invalid("the block is too small for the records");
    let rows =
        rows.get_mut(..COLUMNS * popped.len()).ok_or_else(too_small)?.chunks_exact_mut(COLUMNS);
    let mut at = 0;
    for (record, row) in popped.iter().zip(rows) {
        let len = record.body.len();
        bytes.get_mut(at..at + len).ok_or_else(too_small)?.copy_from_slice(&record.body);
        let location = pair(at as u32, len as u32);
        row.copy_from_slice(&[record.number, record.end.get(), location, record.position.get()]);
        at += len;
    }
    Ok(())
}
