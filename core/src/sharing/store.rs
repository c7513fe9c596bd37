//! A shared store as its clients see it: the requests, and appends that are safe to repeat.

use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::base::sync::Mutex;
use spanlog_engine::directory::Joined;
use spanlog_engine::disk::{Clock, Deadline, Disk, random_number};
use spanlog_engine::engine::append::Receipt;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::socket_path;
use spanlog_engine::index::consume_queue::TagFilter;
use spanlog_engine::options::OptionScope;
use spanlog_engine::read::{KeyQuery, ReadLimits};
use spanlog_engine::record::{Message, MessageView, UniqueId, UniqueIds, property, sys_flag};
use spanlog_engine::recovery::{Recovery, find_root, unique_ids};

use crate::encoding::{Bytes, encode};
use crate::host::StateUpdate;
use crate::host::table::Call;
use crate::options::{Options, with_saved};
use crate::sharing::changes::{SentOptions, takeover_options};
use crate::sharing::client::{Client, Handle};
use crate::sharing::server::Service;
use crate::sharing::space::space_fd;
use crate::sharing::wire::WaitTime;
use crate::store::LocalStore;
use crate::timer::with_long_call;

/// How long a client uses the last end of the log that it learned. A repeated append makes the
/// owner read the log from there.
const END_LIFETIME: Duration = Duration::from_secs(1);

/// What a client asks of the store. Most are methods of [`Store`](crate::Store) with their
/// arguments; `store_service.rs` calls them.
#[derive(Serialize, Deserialize)]
pub enum Request<'a> {
    /// Returns a [`Description`].
    Describe,
    /// Returns the end of the log.
    End,
    /// `repeated` is set if an earlier owner may have executed the request, after this position.
    Append {
        messages: Vec<SentMessage<'a>>,
        durable: bool,
        repeated: Option<Position>,
    },
    AppendWithIds {
        messages: Vec<SentMessage<'a>>,
        durable: bool,
        is_repeated: bool,
    },
    Prepare {
        message: SentMessage<'a>,
        is_repeated: bool,
    },
    Decide {
        id: &'a str,
        commits: bool,
        repeated: Option<Position>,
    },
    /// Sent when a client closes the store, and at the end of `append_each_durable`.
    Flush,
    Read(&'a str, u32, QueueOffset, TagFilter, Option<&'a str>, ReadLimits),
    Get(Position),
    Query(&'a str, &'a str, KeyQuery),
    FindById(&'a str, &'a str),
    Wait(&'a str, u32, QueueOffset, WaitTime),
    WaitAppended(Position, WaitTime),
    WaitSpace(WaitTime),
    UpdateState(StateUpdate<'a>, Call),
    ScanState(&'a str, Option<&'a str>, usize),
    Configure(Box<SentOptions>),
    /// Returns the warning about the order of the thresholds, if there is one.
    ThresholdWarning,
    /// A row of the table of operations: its name and its encoded arguments.
    Operation(&'a str, Bytes<'a>),
    /// The options with which a client opens the store. Returns [`Joined`].
    Join(Box<SentOptions>),
}

/// What a client learns about the store when it opens it.
#[derive(Serialize, Deserialize)]
pub struct Description {
    pub recovery: Recovery,
    pub segment_size: u64,
    pub queue_file_size: u64,
    /// How long the owner may wait for followers before it answers an append.
    pub replication_time: Duration,
}

/// A [`Message`] that owns its lists, so that it can be decoded.
#[derive(Serialize, Deserialize)]
pub struct SentMessage<'a> {
    topic: &'a str,
    queue: u32,
    body: Bytes<'a>,
    tags: Option<&'a str>,
    keys: Vec<&'a str>,
    properties: Vec<(&'a str, &'a str)>,
    flag: i32,
    sys_flag: i32,
    born_ms: Option<i64>,
    born_host: SocketAddr,
    reconsume_times: i32,
    prepared_position: u64,
    delay_ms: u64,
    deliver_at_ms: i64,
    id: Option<&'a str>,
    ttl_ms: u64,
}

impl<'a> SentMessage<'a> {
    fn new(message: &Message<'a>) -> Self {
        Self {
            topic: message.topic,
            queue: message.queue,
            body: Bytes(message.body),
            tags: message.tags,
            keys: message.keys.to_vec(),
            properties: message.properties.to_vec(),
            flag: message.flag,
            sys_flag: message.sys_flag,
            born_ms: message.born_ms,
            born_host: message.born_host,
            reconsume_times: message.reconsume_times,
            prepared_position: message.prepared_position,
            delay_ms: message.delay_ms,
            deliver_at_ms: message.deliver_at_ms,
            id: message.id,
            ttl_ms: message.ttl_ms,
        }
    }

    /// Like [`SentMessage::new`], but with `new_id` if the message has no unique id.
    fn with_id(message: &Message<'a>, new_id: &'a UniqueId) -> Self {
        Self { id: Some(message.unique_id().unwrap_or(new_id.as_str())), ..Self::new(message) }
    }

    pub fn message(&self) -> Message<'_> {
        let mut message = Message::new(self.topic, self.queue, self.body.0);
        message.keys = &self.keys;
        message.properties = &self.properties;
        message.tags = self.tags;
        message.flag = self.flag;
        message.sys_flag = self.sys_flag;
        message.born_ms = self.born_ms;
        message.born_host = self.born_host;
        message.reconsume_times = self.reconsume_times;
        message.prepared_position = self.prepared_position;
        message.delay_ms = self.delay_ms;
        message.deliver_at_ms = self.deliver_at_ms;
        message.id = self.id;
        message.ttl_ms = self.ttl_ms;
        message
    }

    /// Returns true if the record has this message's queue and body, and its id if it has one.
    pub fn is_stored_as(&self, view: &MessageView<'_>) -> bool {
        let places = [Some((view.topic(), view.queue())), view.destination()];
        places.contains(&Some((self.topic, self.queue)))
            && self.message().unique_id().is_none_or(|id| view.unique_id() == Some(id))
            && self.has_body_of(view)
    }

    /// The owner may have compressed the body, unless the caller had done that.
    fn has_body_of(&self, view: &MessageView<'_>) -> bool {
        if self.sys_flag & sys_flag::COMPRESSED != 0 {
            return view.stored_body() == self.body.0;
        }
        view.body().is_ok_and(|body| body == self.body.0)
    }
}

/// A handle of a shared store.
#[derive(Debug)]
pub struct RemoteStore {
    pub client: Arc<Client>,
    /// Signals space. Opened on first use.
    space: OnceLock<Arc<Handle>>,
    options: Options,
    pub recovery: Recovery,
    /// How long the owner may wait for followers before it answers an append.
    replication_time: Duration,
    clock: Arc<Clock>,
    ids: UniqueIds,
    /// A recent end of the log, and when it is too old to be used.
    end: Mutex<(Position, Deadline)>,
    /// The last [`Call`] of each caller that is not in use.
    last_calls: Mutex<Vec<Call>>,
}

impl RemoteStore {
    /// Opens a shared store. `is_inherited` is true if the parent process has already opened it
    /// with these options.
    pub fn open(
        disk: &Arc<dyn Disk>,
        clock: &Arc<Clock>,
        root: &Path,
        options: &Options,
        is_inherited: bool,
    ) -> Result<Self> {
        options.validate()?;
        let root = find_root(disk.as_ref(), root, &options.for_engine())?;
        let opener = {
            let disk = Arc::clone(disk);
            let clock = Arc::clone(clock);
            let options = options.clone();
            move |root: &Path, is_takeover: bool| -> Result<Arc<dyn Service>> {
                let was_open = is_takeover || is_inherited;
                Ok(Arc::new(open_as_owner(&disk, &clock, root, options.clone(), was_open)?))
            }
        };
        let client = Client::open(root, options.owner_timeout, Box::new(opener))?;
        let options = options.clone();
        let clock = Arc::clone(clock);
        let ids = unique_ids(&options.for_engine(), &clock);

        let mut store = Self {
            client,
            space: OnceLock::new(),
            options,
            recovery: Recovery::default(),
            replication_time: Duration::ZERO,
            clock,
            ids,
            end: Mutex::new((Position::ZERO, Deadline::after(Duration::ZERO))),
            last_calls: Mutex::default(),
        };
        let owner: Description = store.call(Request::Describe)?;
        store.recovery = owner.recovery;
        store.options.segment_size = owner.segment_size;
        store.options.queue_file_size = owner.queue_file_size;
        store.replication_time = owner.replication_time;
        if !is_inherited {
            store.send_given_options()?;
        }
        Ok(store)
    }

    /// Has the owner change the saved options that were given, as opening the files would.
    fn send_given_options(&self) -> Result<()> {
        let changes = SentOptions::new(&self.options, OptionScope::is_saved)?;
        if !changes.is_empty() && !self.client.is_first_owner() {
            match self.client.call::<Joined>(&Request::Join(Box::new(changes))) {
                // A follower that opens the files also continues with the options of its group.
                Err(error) if error.kind() == ErrorKind::NotLeader => {
                    log::warn!("ignoring the saved options that were given: {error}");
                }
                joined => joined?.log(),
            }
        }
        Ok(())
    }

    /// Returns the options of this client, with the saved ones as they are now.
    pub fn options_in_force(&self) -> Options {
        Options { shared: true, ..with_saved(&self.client.disk, &self.client.root, &self.options) }
    }

    pub fn call<T: DeserializeOwned>(&self, request: Request<'_>) -> Result<T> {
        self.client.call(&request)
    }

    /// Like [`RemoteStore::call`], for a request that a second execution would answer falsely, or
    /// that would do more than was asked. It fails if the owner dies before it answers.
    pub fn call_once<T: DeserializeOwned>(&self, request: Request<'_>) -> Result<T> {
        // An owner that is suspended, and then killed, gets only this request, which is repeated.
        self.call::<Position>(Request::End)?;
        self.client.call_with(&|is_repeated| {
            if is_repeated { Err(unknown_outcome()) } else { encode(&request) }
        })
    }

    /// Logs the owner's warning about the thresholds in this process too, after a call that may
    /// have changed them. That call has succeeded, so an error must not become its result.
    pub fn log_threshold_warning(&self) {
        match self.call::<Option<String>>(Request::ThresholdWarning) {
            Ok(Some(warning)) => log::warn!("{warning}"),
            Ok(None) => {}
            Err(error) => log::debug!("cannot ask the owner about the thresholds: {error}"),
        }
    }

    /// Stores messages once, even if the owner ends before it answers.
    pub fn append(&self, messages: &[Message<'_>], durable: bool) -> Result<Receipt> {
        let receipt = if messages.iter().any(|message| message.id.is_some()) {
            self.append_with_ids(messages, durable)?
        } else {
            self.append_without_ids(messages, durable)?
        };
        self.learn_end(receipt.end);
        Ok(receipt)
    }

    /// The next owner knows the ids, so the messages that have none get one.
    fn append_with_ids(&self, messages: &[Message<'_>], durable: bool) -> Result<Receipt> {
        let new_ids: Vec<_> = messages.iter().map(|_| self.ids.next(self.clock.now_ms())).collect();
        self.write(&|is_repeated| {
            let pairs = messages.iter().zip(&new_ids);
            let messages = pairs.map(|(message, id)| SentMessage::with_id(message, id)).collect();
            encode(&Request::AppendWithIds { messages, durable, is_repeated })
        })
    }

    /// The next owner searches the end of the log for the unique id of the first message. This
    /// keeps the cost of ids away from all other appends.
    fn append_without_ids(&self, messages: &[Message<'_>], durable: bool) -> Result<Receipt> {
        // Earlier messages can have an id that the caller supplies, so they must not be searched.
        let has_id = messages.first().is_some_and(|first| first.unique_id().is_some());
        let before = if has_id { self.call(Request::End)? } else { self.recent_end()? };
        let id = self.ids.next(self.clock.now_ms());
        self.write(&|is_repeated| {
            let mut messages: Vec<_> = messages.iter().map(SentMessage::new).collect();
            if !has_id && let Some(first) = messages.first_mut() {
                first.properties.insert(0, (property::UNIQ_KEY, id.as_str()));
            }
            encode(&Request::Append { messages, durable, repeated: is_repeated.then_some(before) })
        })
    }

    /// With group durability, each message waits separately.
    pub fn append_each_durable(&self, messages: &[Message<'_>]) -> Result<Vec<Result<Receipt>>> {
        let results = messages.chunks(1).map(|one| self.append(one, false)).collect();
        self.call::<()>(Request::Flush)?;
        Ok(results)
    }

    pub fn space_fd(&self) -> Result<BorrowedFd<'_>> {
        space_fd(&self.space, &self.client)
    }

    pub fn prepare(&self, message: &Message<'_>) -> Result<String> {
        let id = self.ids.next(self.clock.now_ms());
        self.write(&|is_repeated| {
            encode(&Request::Prepare { message: SentMessage::with_id(message, &id), is_repeated })
        })
    }

    /// Commits a transaction, or rolls it back.
    pub fn decide(&self, id: &str, commits: bool) -> Result<()> {
        // Not a recent end, after which an earlier call may have decided it.
        let before = self.call(Request::End)?;
        self.write(&|is_repeated| {
            encode(&Request::Decide { id, commits, repeated: is_repeated.then_some(before) })
        })
    }

    /// Makes an update once, even if the owner ends before it answers.
    pub fn update_state(&self, update: &StateUpdate<'_>) -> Result<bool> {
        self.client.check_open()?;
        update.validate()?;
        let last = self.last_calls.lock().pop();
        let (caller, number) = match last {
            Some(last) => (last.caller, last.number + 1),
            None => (random_number(), 0),
        };
        let call = Call { caller, number, sent_ms: self.clock.now_ms(), is_repeated: false };
        let is_applied = self.write(&|is_repeated| {
            encode(&Request::UpdateState(update.clone(), Call { is_repeated, ..call }))
        })?;
        // Not after an error: the owner may still execute the call, after a later one.
        self.last_calls.lock().push(call);
        Ok(is_applied)
    }

    fn write<T: DeserializeOwned>(&self, request: &dyn Fn(bool) -> Result<Vec<u8>>) -> Result<T> {
        with_long_call(self.replication_time, || self.client.call_with(request))
    }

    fn recent_end(&self) -> Result<Position> {
        let (end, deadline) = *self.end.lock();
        if !deadline.remaining().is_zero() {
            return Ok(end);
        }
        let end = self.call(Request::End)?;
        self.learn_end(end);
        Ok(end)
    }

    fn learn_end(&self, end: Position) {
        let mut known = self.end.lock();
        *known = (end.max(known.0), Deadline::after(END_LIFETIME));
    }

    pub fn close(&self) -> Result<()> {
        self.client.close(&Request::Flush)
    }
}

impl Drop for RemoteStore {
    fn drop(&mut self) {
        if let Err(error) = self.close() {
            log::warn!("the store was not closed cleanly: {error}");
        }
    }
}

/// Returns the error for a call whose outcome the next owner cannot determine.
pub(super) fn unknown_outcome() -> Error {
    let text = "the owner ended during the call, which may have been executed";
    Error::new(ErrorKind::Unresponsive, text)
}

fn open_as_owner(
    disk: &Arc<dyn Disk>,
    clock: &Arc<Clock>,
    root: &Path,
    mut options: Options,
    is_takeover: bool,
) -> Result<LocalStore> {
    if is_takeover {
        options = takeover_options(disk.as_ref(), root, &options)?.adopt(false);
    }
    let may_have_clients = is_takeover || disk.stat(&socket_path(root))?.is_some();
    let store = LocalStore::open(disk, clock, root, &options)?;
    if may_have_clients {
        store.cursors.start_grace_period();
    }
    Ok(store)
}
