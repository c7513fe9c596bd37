//! Executes the requests of clients in the owner of a shared store.

use std::sync::Arc;
use std::time::Duration;

use spanlog_engine::Engine;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::engine::append::Receipt;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::log::LogState;
use spanlog_engine::options::Origin;

use crate::delay::record::{END_TOPIC, ROLLS_BACK};
use crate::encoding::{decode, encode};
use crate::filter::PropertyFilter;
use crate::sharing::cursor::OpenRequest;
use crate::sharing::server::Service;
use crate::sharing::space::serve_space;
use crate::sharing::store::{Description, Request, SentMessage, unknown_outcome};
use crate::sharing::trust::Trust;
use crate::sharing::wire::client_limits;
use crate::store::LocalStore;

/// Room in a request for anything but messages, such as an update of the state, in bytes.
const MAX_ARGUMENT_BYTES: u64 = 33 << 20;

impl Service for LocalStore {
    fn call(&self, request: &[u8]) -> Result<Vec<u8>> {
        let options = &self.options;
        match decode(request)? {
            Request::Describe => {
                // An append may wait for followers both before and after it writes.
                let waits = self.engine.log().acks().are_required();
                let time = if waits { 2 * options.replication_timeout } else { Duration::ZERO };
                encode(&Description {
                    recovery: self.recovery.clone(),
                    segment_size: options.segment_size,
                    queue_file_size: options.queue_file_size,
                    replication_time: time,
                })
            }
            Request::End => encode(&self.engine.log().visible().end()),
            Request::Append { messages, durable, repeated } => {
                encode(&self.append_once(&messages, durable, repeated)?)
            }
            Request::AppendWithIds { messages, durable, is_repeated } => {
                let messages: Vec<_> = messages.iter().map(SentMessage::message).collect();
                encode(&self.secured(self.append(&messages, durable), is_repeated)?)
            }
            Request::Prepare { message, is_repeated } => {
                encode(&self.secured(self.prepare(&message.message()), is_repeated)?)
            }
            Request::Decide { id, commits, repeated } => {
                encode(&self.decide_once(id, commits, repeated)?)
            }
            Request::Flush => encode(&self.flush()?),
            Request::Read(topic, queue, from, tags, None, limits) => {
                encode(&self.read_filtered(topic, queue, from, &tags, client_limits(limits))?)
            }
            Request::Read(topic, queue, from, tags, Some(text), limits) => {
                let condition = PropertyFilter::parse(text)?;
                let limits = client_limits(limits);
                encode(&self.read_where(topic, queue, from, &tags, &condition, limits)?)
            }
            Request::Get(position) => encode(&self.get(position)?),
            Request::Query(topic, key, query) => encode(&self.query(topic, key, &query)?),
            Request::FindById(topic, id) => encode(&self.find_by_id(topic, id)?),
            Request::Wait(topic, queue, from, time) => {
                encode(&self.wait(topic, queue, from, time.granted())?)
            }
            Request::WaitAppended(after, time) => {
                encode(&self.wait_appended(after, time.granted())?)
            }
            Request::WaitSpace(timeout) => encode(&self.wait_space(timeout.granted())?),
            Request::UpdateState(update, call) => encode(&self.update_state(&update, Some(call))?),
            Request::ScanState(prefix, after, max_entries) => {
                encode(&self.scan_state(prefix, after, max_entries)?)
            }
            Request::Join(given) => {
                let configure = |new: &_, origin| self.configure(new, origin);
                encode(&self.engine.directories().options().join(&given.0, configure)?)
            }
            Request::Configure(changes) => {
                encode(&self.configure(&changes.0, Origin::Configuration)?)
            }
            Request::ThresholdWarning => {
                encode(&self.engine.directories().drives().threshold_warning())
            }
            Request::Operation(name, arguments) => self.dispatch(name, arguments.0),
        }
    }

    fn needed_trust(&self, request: &[u8]) -> Result<Trust> {
        Ok(match decode(request)? {
            Request::Operation("join_group" | "assign", _) => Trust::Process,
            Request::Operation("add_directory" | "backup" | "restore", _) => Trust::Directories,
            Request::Configure(changes) => Trust::to_configure(&changes.0.directories),
            _ => Trust::Store,
        })
    }

    fn max_request_bytes(&self) -> u64 {
        // The messages of a batch must fit into one segment.
        self.options.segment_size + MAX_ARGUMENT_BYTES
    }

    fn open_handle(&self, request: &[u8]) -> Result<Arc<dyn Service>> {
        let LocalStore { engine, cursors, .. } = self;
        Ok(match decode(request)? {
            OpenRequest::Cursor(topic, name, options, None) => {
                Arc::new(self.cursor(topic, name, options)?)
            }
            OpenRequest::Cursor(topic, name, mut options, Some(text)) => {
                options.condition = Some(PropertyFilter::parse(&text)?);
                Arc::new(self.cursor(topic, name, options)?)
            }
            OpenRequest::WatchCursor(topic, name) => {
                Arc::new(cursors.get(topic, name)?.watch(engine)?)
            }
            OpenRequest::Watch(topic, queue) => Arc::new(self.watch(topic, queue)?),
            OpenRequest::Space => serve_space(engine.directories().space()),
            OpenRequest::WatchAppended => Arc::new(self.watch_appended()?),
        })
    }

    fn create_file(&self, create: &mut dyn FnMut() -> Result<()>) -> Result<()> {
        self.engine.directories().write_with_reserve(create)
    }

    fn shut_down(&self) -> Result<()> {
        self.close()
    }
}

impl LocalStore {
    /// Waits until the records of an earlier owner are as safe as an append would have made them.
    fn secure_earlier_records(&self) -> Result<()> {
        let engine = &self.engine;
        let term = engine.log().acks().term();
        self.flush()?;
        if engine.log().acks().wait_for_followers().is_err()
            || engine.log().status().check_not(LogState::Following).is_err()
        {
            let text = "the owner of the store has changed, and the new one does not lead";
            return Err(Error::new(ErrorKind::Unreplicated, text));
        }
        engine.confirm_appended(term)
    }

    /// Appends messages, unless an earlier owner has stored them after the position `repeated`.
    fn append_once(
        &self,
        sent: &[SentMessage<'_>],
        durable: bool,
        repeated: Option<Position>,
    ) -> Result<Receipt> {
        // Records that are not acknowledged cannot be searched.
        if repeated.is_some() && self.engine.log().acks().are_required() {
            self.secure_earlier_records()?;
        }
        if let Some(from) = repeated
            && let Some(receipt) = find_appended(&self.engine, sent, from)?
        {
            self.secure_earlier_records()?;
            return Ok(receipt);
        }
        let messages: Vec<_> = sent.iter().map(SentMessage::message).collect();
        self.append(&messages, durable)
    }

    /// Returns the outcome of a request with ids. If it was repeated, an earlier owner may have
    /// stored its messages.
    fn secured<T>(&self, outcome: Result<T>, is_repeated: bool) -> Result<T> {
        if !is_repeated {
            return outcome;
        }
        let must_secure = match &outcome {
            Ok(_) => true,
            // These errors would promise that nothing was stored.
            Err(error) => {
                error.kind() == ErrorKind::NotLeader || self.engine.log().acks().lacks_followers()
            }
        };
        if must_secure {
            self.secure_earlier_records()?;
        }
        outcome
    }

    /// Decides a transaction, unless an earlier owner has made the same decision after the position
    /// `repeated`.
    fn decide_once(&self, id: &str, commits: bool, repeated: Option<Position>) -> Result<()> {
        let log = self.engine.log();
        let mut is_certain = true;
        if let Some(from) = repeated {
            // Records that are not acknowledged cannot be searched.
            if log.acks().are_required() {
                self.secure_earlier_records()?;
            }
            let mut is_decided = false;
            let skipped = log.walk(from..log.visible().end(), &mut |view| {
                is_decided |= if commits {
                    view.is_commit() && view.unique_id() == Some(id)
                } else {
                    view.topic() == END_TOPIC && view.property(ROLLS_BACK) == Some(id)
                };
            })?;
            if is_decided {
                return self.secure_earlier_records();
            }
            is_certain = skipped.is_empty();
        }
        match if commits { self.commit(id) } else { self.rollback(id) } {
            // The decision may be among the records that cannot be read.
            Err(error) if error.kind() == ErrorKind::Invalid && !is_certain => {
                Err(unknown_outcome())
            }
            outcome => outcome,
        }
    }
}

/// Searches the log for a batch. A killed process leaves all of its records or none.
fn find_appended(
    engine: &Engine,
    sent: &[SentMessage<'_>],
    from: Position,
) -> Result<Option<Receipt>> {
    let mut found = None;
    let mut count = 0;
    let skipped = engine.log().walk(from..engine.log().visible().end(), &mut |view| {
        let Some(next) = sent.get(count) else { return };
        if !next.is_stored_as(view) {
            // The batch may begin again with this record.
            found = None;
            count = 0;
        }
        if sent[count].is_stored_as(view) {
            let receipt = Receipt::of(view);
            found.get_or_insert(receipt).end = receipt.end;
            count += 1;
        }
    })?;
    debug_assert!(count <= sent.len(), "each record matches at most one message");
    if count == sent.len() {
        return Ok(found);
    }
    // Unlike a deleted or corrupt record, such a one can come back as a duplicate.
    if skipped.iter().any(|error| error.kind() == ErrorKind::Offline) {
        return Err(unknown_outcome());
    }
    Ok(None)
}
