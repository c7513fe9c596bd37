//! Named consumers of a topic.

use std::cell::RefCell;
use std::sync::Arc;

use napi::bindgen_prelude::*;
use napi_derive::napi;
use serde_json::{Value, json};
use spanlog::Cursor;

use crate::arguments::{Arguments, Field};
use crate::batch::{self, Messages, Unfetched};
use crate::errors::{guarded, invalid};
use crate::handle::closed;
use crate::notifier::NativeNotifier;
use crate::requests::unknown;
use crate::work::{Outcome, Work};

/// An open cursor, and the messages of its last poll until JavaScript takes them.
#[napi]
pub struct NativeCursor {
    cursor: RefCell<Option<Arc<Cursor>>>,
    unfetched: RefCell<Option<Unfetched>>,
}

impl Outcome for Cursor {
    type JsValue = NativeCursor;

    fn into_js(self) -> NativeCursor {
        let cursor = RefCell::new(Some(Arc::new(self)));
        NativeCursor { cursor, unfetched: RefCell::default() }
    }
}

impl NativeCursor {
    /// Returns the cursor. Fails if it was closed.
    pub fn opened(&self) -> spanlog::Result<Arc<Cursor>> {
        self.cursor.borrow().clone().ok_or_else(|| closed("cursor"))
    }

    /// Detaches the cursor from this object. Returns a function that flushes and closes it.
    fn detach(&self) -> impl FnOnce() -> spanlog::Result<()> + Send + use<> {
        let cursor = self.cursor.take();
        move || match cursor.map(Arc::try_unwrap) {
            None => Ok(()),
            Some(Ok(cursor)) => cursor.close(),
            // A concurrent flush still uses the cursor. Dropping the last reference closes it.
            Some(Err(cursor)) => cursor.flush(),
        }
    }
}

#[napi]
impl NativeCursor {
    /// Polls without waiting and keeps the messages for `fill`. Returns their number and size.
    #[napi(catch_unwind)]
    pub fn poll(&self, args: String) -> Result<String> {
        guarded(|| {
            let cursor = self.opened()?;
            let args = Arguments::parse(&args)?;
            let verify = args.verify()?;
            let delivery = cursor.poll(args.limits()?, std::time::Duration::ZERO)?;
            let description = batch::describe(&delivery).to_string();
            let unfetched = Unfetched::new(Messages::Delivery(delivery), verify);
            *self.unfetched.borrow_mut() = Some(unfetched);
            Ok(description)
        })
    }

    /// Writes the messages to a block. Returns the errors of corrupt messages.
    #[napi(catch_unwind)]
    pub fn fill(&self, rows: BigUint64Array, bytes: Uint8Array) -> Result<Option<String>> {
        let unfetched = self.unfetched.take();
        guarded(|| unfetched.ok_or_else(|| invalid("there are no messages"))?.fill(rows, bytes))
    }

    /// Acknowledges the message of a lease.
    #[napi(catch_unwind)]
    pub fn ack(&self, lease: String) -> Result<()> {
        guarded(|| self.opened()?.ack(lease.parse()?))
    }

    /// Calls a method by name. Arguments and result are JSON.
    #[napi(catch_unwind)]
    pub fn call(&self, method: String, args: String) -> Result<String> {
        guarded(|| {
            let cursor = self.opened()?;
            let args = Arguments::parse(&args)?;
            let result = match &*method {
                "ackUpTo" => json!(cursor.ack_up_to(args.queue()?, args.offset("end")?)?),
                "nack" => {
                    json!(cursor.nack(args.lease()?, args.duration("delayMs")?, args.reason()?)?)
                }
                "release" => json!(cursor.release(args.lease()?)?),
                "extend" => json!(cursor.extend(args.lease()?, args.duration("timeMs")?)?),
                "seek" => json!(cursor.seek(args.seek()?)?),
                "lag" => json!(cursor.lag()?),
                "counts" => json!(cursor.counts()?),
                "jobs" => {
                    let state = args.required("state")?.parsed()?;
                    json!(
                        cursor
                            .jobs(state, args.get("maxMessages").map_or(Ok(256), Field::count)?)?
                    )
                }
                "report" => json!(cursor.report()?),
                "nextDueMs" => json!(cursor.next_due_ms()?),
                _ => return Err(unknown(&method)),
            };
            Ok(result.to_string())
        })
    }

    #[napi(catch_unwind)]
    pub fn flush(&self) -> AsyncTask<Work> {
        let cursor = self.opened();
        Work::json(move || cursor?.flush().map(|()| Value::Null))
    }

    /// Moves a message to the dead-letter topic. The arguments are JSON.
    #[napi(catch_unwind)]
    pub fn dead_letter(&self, args: String) -> AsyncTask<Work> {
        let cursor = self.opened();
        Work::json(move || {
            let args = Arguments::parse(&args)?;
            cursor?.dead_letter(args.lease()?, args.reason()?).map(|()| Value::Null)
        })
    }

    /// Discards the jobs in a state. The arguments are JSON.
    #[napi(catch_unwind)]
    pub fn purge(&self, args: String) -> AsyncTask<Work> {
        let cursor = self.opened();
        Work::json(move || {
            let state = Arguments::parse(&args)?.required("state")?.parsed()?;
            Ok(json!(cursor?.purge(state)?))
        })
    }

    /// Sends dead letters back. The arguments are JSON.
    #[napi(catch_unwind)]
    pub fn redrive(&self, args: String) -> AsyncTask<Work> {
        let cursor = self.opened();
        Work::json(move || {
            let args = Arguments::parse(&args)?;
            let max_messages = args.get("maxMessages").map(Field::integer32).transpose()?;
            Ok(json!(cursor?.redrive(max_messages)?))
        })
    }

    /// Requests one notification with `id` once there may be new messages to poll.
    #[napi(catch_unwind)]
    pub fn watch(&self, notifier: &NativeNotifier, id: u32) -> Result<()> {
        notifier.add(id, || {
            let watch = self.opened()?.watch()?;
            watch.clear_event()?;
            Ok(Arc::new(watch))
        })
    }

    /// Flushes and closes the cursor.
    #[napi(catch_unwind)]
    pub fn close(&self) -> AsyncTask<Work> {
        let close = self.detach();
        Work::json(|| close().map(|()| Value::Null))
    }

    /// Like `close`, but blocks until that is done.
    #[napi(catch_unwind)]
    pub fn close_now(&self) -> Result<()> {
        guarded(self.detach())
    }
}
