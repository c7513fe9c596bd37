//! Stores, and functions for records that were read.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use napi::bindgen_prelude::*;
use napi_derive::napi;
use serde_json::{Value, json};
use spanlog::record::MessageView;
use spanlog::repair::Verification;
use spanlog::state::StateUpdate;
use spanlog::{Cursor, Receipt, Store};

use crate::arguments::{self, Arguments};
use crate::calls::{Calls, FillArgs, FindArgs, ReadArgs};
use crate::errors::{error_to_json, guarded, invalid};
use crate::handle::{Handle, Shared};
use crate::notifier::{NativeNotifier, duplicate};
use crate::requests;
use crate::scratch::Scratch;
use crate::verification::NativeVerification;
use crate::work::{Outcome, Work};

/// A handle of an open store.
#[napi]
pub struct NativeStore {
    handle: Rc<Handle<Store>>,
}

/// The functions that are called per message or per batch.
#[napi(object, object_from_js = false)]
pub struct NativeCalls<'env> {
    pub append: Function<'env, u32, ()>,
    pub read: Function<'env, ReadArgs, ()>,
    pub find: Function<'env, FindArgs, ()>,
    pub fill: Function<'env, FillArgs, Option<String>>,
}

impl Outcome for Arc<Shared<Store>> {
    type JsValue = NativeStore;

    fn into_js(self) -> NativeStore {
        NativeStore { handle: Rc::new(Handle::new(self)) }
    }
}

fn opening(root: String, options: String) -> impl FnOnce() -> spanlog::Result<Arc<Shared<Store>>> {
    move || Store::open(root, arguments::options(&Arguments::parse(&options)?)?).map(Shared::new)
}

/// Opens a store in the calling thread.
#[napi(catch_unwind)]
pub fn open(root: String, options: String) -> Result<NativeStore> {
    guarded(opening(root, options)).map(Outcome::into_js)
}

/// Opens a store in a thread of Node's pool.
#[napi(catch_unwind)]
pub fn open_async(root: String, options: String) -> AsyncTask<Work<Arc<Shared<Store>>>> {
    Work::start(opening(root, options))
}

/// Returns another handle of a store that is open in this process.
#[napi(catch_unwind)]
pub fn attach(token: u32) -> Result<NativeStore> {
    guarded(|| Shared::<Store>::attach(token)).map(Outcome::into_js)
}

/// Deletes a store.
#[napi(catch_unwind)]
pub fn destroy(root: String, options: String) -> AsyncTask<Work> {
    Work::json(move || {
        Store::destroy(root, &arguments::options(&Arguments::parse(&options)?)?)
            .map(|()| Value::Null)
    })
}

/// Converts any name to a topic.
#[napi(catch_unwind)]
pub fn escape_topic(name: String) -> Result<String> {
    guarded(|| spanlog::record::escape_topic(&name))
}

/// Returns the name that a topic stands for.
#[napi(catch_unwind)]
pub fn unescape_topic(topic: String) -> Result<String> {
    guarded(|| spanlog::record::unescape_topic(&topic))
}

/// Returns the fields of a record that are not in its row, as JSON.
#[napi(catch_unwind)]
pub fn details(record: &[u8]) -> Result<String> {
    guarded(|| {
        let view = MessageView::parse(record).map_err(|damage| invalid(damage.to_string()))?;
        let details = json!({
            "properties": view.properties().collect::<Vec<_>>(),
            "reconsumeTimes": view.reconsume_times(),
            "preparedPosition": view.prepared_position(),
            "bornHost": view.born_host().to_string(),
            "storeHost": view.store_host().to_string(),
        });
        Ok(details.to_string())
    })
}

/// Returns the decompressed body of a record.
#[napi(catch_unwind)]
pub fn body(record: &[u8]) -> Result<Buffer> {
    guarded(|| {
        let view = MessageView::parse(record).map_err(|damage| invalid(damage.to_string()))?;
        Ok(view.body()?.into_owned().into())
    })
}

impl NativeStore {
    /// Calls `job` with the store in a thread of Node's pool.
    fn work(
        &self,
        job: impl FnOnce(&Store) -> spanlog::Result<Value> + Send + 'static,
    ) -> AsyncTask<Work> {
        let shared = self.handle.shared();
        Work::json(move || job(&shared?.opened))
    }
}

#[napi]
impl NativeStore {
    /// Creates the functions that use a scratch block, given as bytes and as 32-bit words, and an
    /// array of numbers.
    #[napi(catch_unwind)]
    pub fn calls<'env>(
        &self,
        env: &'env Env,
        bytes: Uint8Array,
        words: Uint32Array,
        numbers: BigUint64Array,
    ) -> Result<NativeCalls<'env>> {
        let scratch = Scratch::new(bytes, words);
        let calls = Calls::new(&self.handle, scratch, numbers);
        Ok(NativeCalls {
            append: calls.append(env)?,
            read: calls.read(env)?,
            find: calls.find(env)?,
            fill: calls.fill(env)?,
        })
    }

    /// Prepares a packed message, and returns the id of its transaction.
    #[napi(catch_unwind)]
    pub fn prepare(&self, bytes: Uint8Array, words: Uint32Array) -> AsyncTask<Work> {
        let packed = Scratch::new(bytes, words).to_owned();
        self.work(move |store| packed.with_messages(1, |one| Ok(json!(store.prepare(&one[0])?))))
    }

    /// Appends packed messages and flushes once: atomically, or one by one with a result for each.
    #[napi(catch_unwind)]
    pub fn append_durable(
        &self,
        bytes: Uint8Array,
        words: Uint32Array,
        count: u32,
        atomic: bool,
    ) -> AsyncTask<Work> {
        let packed = Scratch::new(bytes, words).to_owned();
        self.work(move |store| {
            packed.with_messages(count as usize, |all| {
                if atomic {
                    return store.append_many_durable(all).map(|receipt| json!(receipt));
                }
                Ok(store.append_each_durable(all)?.into_iter().map(result_to_json).collect())
            })
        })
    }

    /// Calls a method by name. Arguments and result are JSON.
    #[napi(catch_unwind)]
    pub fn call(&self, method: String, args: String) -> Result<String> {
        let call = |store: &Store| requests::call(store, &method, &Arguments::parse(&args)?);
        guarded(|| self.handle.with(call).map(|result| result.to_string()))
    }

    /// Like `call`, for methods that may wait for a disk.
    #[napi(catch_unwind)]
    pub fn call_async(&self, method: String, args: String) -> AsyncTask<Work> {
        self.work(move |store| requests::call(store, &method, &Arguments::parse(&args)?))
    }

    /// Requests one notification with `id` once there is space.
    #[napi(catch_unwind)]
    pub fn watch_space(&self, notifier: &NativeNotifier, id: u32) -> Result<()> {
        notifier.add(id, || self.handle.with(|store| duplicate(store.space_fd()?)))
    }

    /// Returns a value of the state.
    #[napi(catch_unwind)]
    pub fn state(&self, key: String) -> Result<Option<Buffer>> {
        guarded(|| self.handle.with(|store| Ok(store.state(&key)?.map(Buffer::from))))
    }

    /// Returns keys of the state with their values.
    #[napi(catch_unwind)]
    pub fn scan_state(
        &self,
        prefix: String,
        after: Option<String>,
        max_entries: u32,
    ) -> Result<Vec<(String, Buffer)>> {
        let scan =
            |store: &Store| store.scan_state(&prefix, after.as_deref(), max_entries as usize);
        let entries = guarded(|| self.handle.with(scan))?;
        Ok(entries.into_iter().map(|entry| (entry.key, entry.value.into())).collect())
    }

    /// Changes the state if the expectations hold, and returns true if so.
    #[napi(catch_unwind)]
    pub fn update_state(
        &self,
        changes: Vec<(String, Option<Uint8Array>)>,
        expected: Vec<(String, Option<Uint8Array>)>,
        ttl_ms: Option<i64>,
    ) -> Result<bool> {
        let ttl = ttl_ms.map(|ttl_ms| Duration::from_millis(ttl_ms.unsigned_abs()));
        let mut update = StateUpdate::new().ttl(ttl);
        for (key, value) in &changes {
            update = update.set(key, value.as_deref());
        }
        for (key, value) in &expected {
            update = update.expect(key, value.as_deref());
        }
        guarded(|| self.handle.with(|store| store.update_state(&update)))
    }

    /// Returns the token for `attach`.
    #[napi(catch_unwind)]
    pub fn token(&self) -> Result<u32> {
        guarded(|| Ok(self.handle.shared()?.token))
    }

    /// Creates a verification of this store.
    #[napi(catch_unwind)]
    pub fn verification(&self) -> Result<NativeVerification> {
        guarded(|| self.handle.with(Verification::of)).map(NativeVerification::new)
    }

    /// Requests one notification with `id` once there are new messages in a queue, in a topic or in
    /// the whole log.
    #[napi(catch_unwind)]
    pub fn watch(
        &self,
        notifier: &NativeNotifier,
        id: u32,
        topic: Option<String>,
        queue: Option<u32>,
    ) -> Result<()> {
        notifier.add(id, || {
            let watch = self.handle.with(|store| match &topic {
                Some(topic) => store.watch(topic, queue),
                None => store.watch_appended(),
            })?;
            watch.clear_event()?;
            Ok(Arc::new(watch))
        })
    }

    /// Opens a cursor. Creates it if it does not exist.
    #[napi(catch_unwind)]
    pub fn cursor(&self, topic: String, name: String, options: String) -> AsyncTask<Work<Cursor>> {
        let shared = self.handle.shared();
        Work::start(move || {
            shared?.opened.cursor(&topic, &name, Arguments::parse(&options)?.cursor()?)
        })
    }

    /// Closes this handle. Closing the last one closes the store.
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

/// Converts the receipt or the error of an append.
fn result_to_json(result: spanlog::Result<Receipt>) -> Value {
    match result {
        Ok(receipt) => json!(receipt),
        Err(error) => json!({ "error": error_to_json(&error) }),
    }
}
