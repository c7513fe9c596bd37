//! The connection to etcd. It mirrors keys through a watch, renews a lease, and writes.
//!
//! It uses one member at a time, and the next after any error. The client's own balancing would
//! keep sending requests to a member that is paused or cut off. Connecting again also replaces an
//! expired token.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::{Duration, Instant};
use std::{fs, process};

use etcd_client::{
    Certificate, Client, Compare, CompareOp, ConnectOptions, Error as EtcdError, EventType,
    GetOptions, Identity, KeyValue, PutOptions, TlsOptions, Txn, TxnOp, WatchOptions,
};
use serde::Serialize;
use spanlog::internal::without_signals;
use spanlog::{Error, ErrorKind, Result};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::args::{EtcdArgs, invalid};
use crate::keys::{TOPICS, View};

/// The pause before a member is tried grows by this whenever all members have failed.
const ROUND_PAUSE: Duration = Duration::from_millis(250);

/// Pauses and limits stop growing after all members have failed this often.
const MAX_ROUNDS: u32 = 3;

/// By default, etcd refuses a transaction with more operations.
const MAX_OPERATIONS: usize = 128;

/// The number of keys that one request reads.
const PAGE_KEYS: i64 = 1000;

type EtcdResult<T> = std::result::Result<T, EtcdError>;

/// A connection with its own thread. Its methods block, and also work inside another runtime.
pub struct Session {
    runtime: Option<Runtime>,
    shared: Arc<Shared>,
}

struct Shared {
    /// The prefix of the options, with one slash at its end.
    prefix: String,
    /// The start of the keys that are mirrored and written.
    scope: String,
    /// The first key that is not mirrored.
    end: String,
    lease: Duration,
    /// Number of members of etcd.
    members: u32,
    state: Mutex<State>,
    /// Notified when a write has failed.
    failed: Notify,
}

#[derive(Default)]
struct State {
    /// The keys by group. They remain while etcd is down.
    views: BTreeMap<String, View>,
    /// Set while `views` follows etcd.
    client: Option<Client>,
    /// See [`View::connection`].
    connection: u64,
    /// The id of the lease, or 0.
    lease: i64,
    /// When the lease was last asked for.
    kept_at: Option<Instant>,
    /// Rises when a connection fails, and falls when a member answers.
    failures: u32,
}

impl Session {
    /// Starts to mirror the keys of one group, or of all. Does not wait for etcd.
    pub fn start(args: &EtcdArgs, group: Option<&str>) -> Result<Self> {
        let prefix = format!("{}/", args.etcd_prefix.trim_end_matches('/'));
        let scope = group.map_or(prefix.clone(), |group| format!("{prefix}{group}/"));
        let end = match group {
            Some(_) => format!("{scope}{TOPICS}"),
            // This character follows the slash.
            None => format!("{}0", args.etcd_prefix.trim_end_matches('/')),
        };
        let state =
            Mutex::new(State { kept_at: group.map(|_| Instant::now()), ..State::default() });
        let members = args.etcd.len() as u32;
        let failed = Notify::new();
        let shared = Shared { prefix, scope, end, lease: args.lease, members, state, failed };
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).thread_name("spanlog-etcd").enable_all();
        let runtime = without_signals(|| builder.build()).map_err(|error| {
            Error::new(ErrorKind::Io, "cannot start the client of etcd").with_source(error)
        })?;
        let session = Self { runtime: Some(runtime), shared: Arc::new(shared) };

        let mut options = tls_options(args)?.with_require_leader(true);
        // Without a user, this only checks the URLs and certificates.
        let check = Client::connect(args.etcd.clone(), Some(options.clone()));
        session.call(check).map_err(|error| invalid(format!("--etcd: {}", describe(&error))))?;
        if let Some((user, file)) = args.etcd_user.as_ref().zip(args.etcd_password_file.as_ref()) {
            let text = read(file)?;
            let password = text.lines().next().unwrap_or_default();
            options = options.with_user(user, password).with_auto_token_refresh(true);
        }
        session.runtime().spawn(Arc::clone(&session.shared).run(args.etcd.clone(), options));
        Ok(session)
    }

    /// Returns the keys of the session's group, unless etcd is down.
    pub fn view(&self) -> Option<View> {
        let state = self.shared.lock();
        state.client.as_ref()?;
        let view = state.views.values().next().cloned().unwrap_or_default();
        Some(View { connection: state.connection, ..view })
    }

    /// Returns the last known keys of each group.
    pub fn groups(&self) -> BTreeMap<String, View> {
        self.shared.lock().views.clone()
    }

    /// Returns the id of the lease, or 0. The lease is revoked if this is not called for as long as
    /// it lasts: a node whose store hangs must not remain the leader.
    pub fn keep_lease(&self) -> i64 {
        let mut state = self.shared.lock();
        state.kept_at = Some(Instant::now());
        state.lease
    }

    /// Ends the lease at once, if etcd is up.
    pub fn revoke(&self) {
        let mut state = self.shared.lock();
        state.kept_at = None;
        let lease = std::mem::take(&mut state.lease);
        drop(state);
        if lease != 0 {
            self.write(move |mut client| async move { client.lease_revoke(lease).await });
        }
    }

    /// Tries to write a key of the group. It is bound to `lease` unless that is 0.
    pub fn put(&self, key: &str, value: &impl Serialize, lease: i64) {
        self.commit(Txn::new().and_then([self.put_operation(key, value, lease)]));
    }

    /// Like `put`, if the key has this revision. After `false`, it may be written all the same.
    pub fn swap(&self, key: &str, revision: i64, value: &impl Serialize, lease: i64) -> bool {
        let path = format!("{}{key}", self.shared.scope);
        let unchanged = Txn::new().when([Compare::mod_revision(path, CompareOp::Equal, revision)]);
        self.commit(unchanged.and_then([self.put_operation(key, value, lease)]))
    }

    /// Tries to write these keys, and to delete those without a value. Stops at a failure.
    pub fn change_all<T: Serialize>(&self, changes: &[(String, Option<T>)]) {
        let operation = |(key, value): &(String, Option<T>)| match value {
            Some(value) => self.put_operation(key, value, 0),
            None => TxnOp::delete(format!("{}{key}", self.shared.scope), None),
        };
        for part in changes.chunks(MAX_OPERATIONS) {
            let operations: Vec<_> = part.iter().map(operation).collect();
            if !self.commit(Txn::new().and_then(operations)) {
                return;
            }
        }
    }

    /// Returns true if etcd commits a write, which changes nothing.
    pub fn can_commit(&self) -> bool {
        self.commit(Txn::new().and_then([TxnOp::delete(&*self.shared.scope, None)]))
    }

    fn put_operation(&self, key: &str, value: &impl Serialize, lease: i64) -> TxnOp {
        let value = serde_json::to_vec(value).expect("JSON can have numbers as keys");
        let options = PutOptions::new().with_lease(lease);
        TxnOp::put(format!("{}{key}", self.shared.scope), value, Some(options))
    }

    fn commit(&self, txn: Txn) -> bool {
        let response = self.write(move |mut client| async move { client.txn(txn).await });
        response.is_some_and(|response| response.succeeded())
    }

    fn write<T, F>(&self, request: impl FnOnce(Client) -> F) -> Option<T>
    where
        T: Send + 'static,
        F: Future<Output = EtcdResult<T>> + Send + 'static,
    {
        let client = self.shared.lock().client.clone()?;
        let outcome = self.call(within(self.shared.limit() * 2, request(client)));
        let mut state = self.shared.lock();
        // A slow etcd is no sign of a hanging store.
        state.kept_at = state.kept_at.map(|_| Instant::now());
        if let Err(error) = &outcome {
            log::warn!("cannot write to etcd: {}", describe(error));
            state.client = None;
            self.shared.failed.notify_one();
        }
        outcome.ok()
    }

    fn call<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        let (sender, receiver) = mpsc::channel();
        self.runtime().spawn(async move { sender.send(work.await).ok() });
        receiver.recv().expect("the runtime runs until the session is dropped")
    }

    fn runtime(&self) -> &Runtime {
        self.runtime.as_ref().expect("only `drop` takes the runtime")
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // Waiting for the thread would panic inside another runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns how often all members have failed recently, up to [`MAX_ROUNDS`].
    fn rounds(&self) -> u32 {
        self.lock().failures / self.members
    }

    /// Returns the time that a request may take. A busy etcd gets more in each round.
    fn limit(&self) -> Duration {
        self.lease / 4 * (self.rounds() + 1)
    }

    async fn run(self: Arc<Self>, urls: Vec<String>, options: ConnectOptions) {
        // Not all nodes start with the same member.
        for url in urls.iter().cycle().skip(process::id() as usize % urls.len()) {
            let rounds = self.rounds();
            sleep(ROUND_PAUSE * rounds).await;
            let outcome = self.connect(url, &options).await;
            let mut state = self.lock();
            state.client = None;
            state.failures = (state.failures + 1).min(MAX_ROUNDS * self.members);
            if let Err(error) = outcome {
                let level = if rounds == 0 { log::Level::Warn } else { log::Level::Debug };
                log::log!(level, "cannot use etcd at {url}: {}", describe(&error));
            }
        }
    }

    /// Uses one member until a request fails or takes too long.
    async fn connect(&self, url: &str, options: &ConnectOptions) -> EtcdResult<()> {
        let client = within(self.limit(), Client::connect([url], Some(options.clone()))).await?;
        tokio::select! {
            outcome = self.mirror(client.clone()) => outcome,
            outcome = self.heartbeat(client) => outcome,
            () = self.failed.notified() => Ok(()),
        }
    }

    /// Returns all keys at one revision, and that revision.
    async fn read_all(&self, client: &mut Client) -> EtcdResult<(Vec<KeyValue>, i64)> {
        let mut found: Vec<KeyValue> = Vec::new();
        // This stands for the latest one.
        let mut revision = 0;
        loop {
            let after_last = found.last().map(|last| [last.key(), &[0]].concat());
            let start = after_last.unwrap_or_else(|| self.scope.clone().into());
            let options = GetOptions::new().with_range(&*self.end).with_limit(PAGE_KEYS);
            let request = client.get(start, Some(options.with_revision(revision)));
            let mut page = within(self.limit(), request).await?;
            if revision == 0 {
                revision = page.header().map_or(0, |header| header.revision());
            }
            found.append(&mut page.take_kvs());
            if !page.more() {
                return Ok((found, revision));
            }
        }
    }

    async fn mirror(&self, mut client: Client) -> EtcdResult<()> {
        let (found, revision) = self.read_all(&mut client).await?;
        let options = WatchOptions::new().with_range(&*self.end).with_start_revision(revision + 1);
        // A watch that has fallen behind gets many changes at once.
        let mut watcher = client.watch_client().max_decoding_message_size(usize::MAX);
        let mut stream = within(self.limit(), watcher.watch(&*self.scope, Some(options))).await?;
        {
            let mut state = self.lock();
            state.views.clear();
            found.iter().for_each(|pair| self.apply(&mut state, pair, pair.mod_revision()));
            state.client = Some(client);
            state.connection += 1;
        }
        while let Some(response) = stream.message().await? {
            if response.canceled() {
                return Err(EtcdError::WatchError(response.cancel_reason().to_owned()));
            }
            let mut state = self.lock();
            for event in response.events() {
                let Some(pair) = event.kv() else { continue };
                let exists = event.event_type() == EventType::Put;
                self.apply(&mut state, pair, if exists { pair.mod_revision() } else { 0 });
            }
        }
        Err(EtcdError::WatchError("the stream has ended".to_owned()))
    }

    fn apply(&self, state: &mut State, pair: &KeyValue, revision: i64) {
        let key = pair.key_str().ok().and_then(|key| key.strip_prefix(&self.prefix));
        if let Some((group, key)) = key.and_then(|key| key.split_once('/')) {
            let view = state.views.entry(group.to_owned()).or_default();
            view.apply(key, pair.value(), revision, pair.lease());
        }
    }

    /// Sends requests that only a member with a quorum answers. A watch alone would be silent.
    async fn heartbeat(&self, mut client: Client) -> EtcdResult<()> {
        loop {
            let is_kept = self.lock().kept_at.is_some_and(|at| at.elapsed() < self.lease);
            if is_kept {
                self.renew(&mut client).await?;
            } else {
                let lease = std::mem::take(&mut self.lock().lease);
                if lease != 0 {
                    log::warn!("the store does not answer: this node leaves its group for now");
                    // It may have ended already, and otherwise ends soon.
                    let _ = within(self.limit(), client.lease_revoke(lease)).await;
                }
                within(self.limit(), client.get(&*self.scope, None)).await?;
            }
            sleep(self.lease / 3).await;
            let mut state = self.lock();
            state.failures = state.failures.saturating_sub(self.members);
        }
    }

    async fn renew(&self, client: &mut Client) -> EtcdResult<()> {
        let lease = self.lock().lease;
        if lease != 0 {
            match within(self.limit(), client.lease_keep_alive(lease)).await {
                Err(EtcdError::LeaseKeepAliveError(_)) => self.lock().lease = 0,
                outcome => return outcome.map(drop),
            }
        }
        // Unlike a renewal, this waits for the disks of etcd.
        let grant = client.lease_grant(self.lease.as_secs() as i64, None);
        let granted = within(self.lease.max(self.limit() * 2), grant).await?;
        self.lock().lease = granted.id();
        Ok(())
    }
}

async fn within<T>(limit: Duration, request: impl Future<Output = EtcdResult<T>>) -> EtcdResult<T> {
    timeout(limit, request).await.map_err(|elapsed| EtcdError::IoError(elapsed.into()))?
}

fn tls_options(args: &EtcdArgs) -> Result<ConnectOptions> {
    let Some(ca) = &args.etcd_ca else {
        if args.etcd.iter().any(|url| url.starts_with("https:")) {
            return Err(invalid("https URLs need --etcd-ca"));
        }
        return Ok(ConnectOptions::new());
    };
    let mut tls = TlsOptions::new().ca_certificate(Certificate::from_pem(read(ca)?));
    if let Some((cert, key)) = args.etcd_cert.as_ref().zip(args.etcd_key.as_ref()) {
        tls = tls.identity(Identity::from_pem(read(cert)?, read(key)?));
    }
    Ok(ConnectOptions::new().with_tls(tls))
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).map_err(|error| Error::io("read", path, error))
}

/// Returns the innermost cause. The texts around it say only "transport error".
fn describe(error: &EtcdError) -> String {
    let outer: &dyn std::error::Error = match error {
        EtcdError::GRpcStatus(status) => match status.source() {
            Some(cause) => cause,
            None => return status.message().to_owned(),
        },
        EtcdError::TransportError(error) => error,
        EtcdError::IoError(error) => error,
        error => error,
    };
    let causes = std::iter::successors(Some(outer), |&error| error.source());
    causes.last().unwrap_or(outer).to_string()
}
