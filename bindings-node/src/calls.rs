//! The functions that are called per message or per batch. Messages are passed in a scratch block,
//! numbers in an array, and arguments of lookups as JSON.

use std::cell::RefCell;
use std::rc::Rc;

use napi::bindgen_prelude::*;
use spanlog::{Queue, QueueOffset, ReadLimits, Receipt, Store};

use crate::arguments::Arguments;
use crate::batch::{MAX_BATCH_BYTES, Messages, Unfetched};
use crate::block::Numbers;
use crate::errors::{guarded, invalid};
use crate::handle::{Handle, Opened};
use crate::requests;
use crate::scratch::Scratch;

/// The arguments of `fill`: rows and bytes of a block that JavaScript allocated.
pub type FillArgs = FnArgs<(BigUint64Array, Uint8Array)>;

/// The arguments of `find`: the method, and its arguments as JSON.
pub type FindArgs = FnArgs<(String, String)>;

/// The arguments of `read`: topic, queue, tags and condition.
pub type ReadArgs = FnArgs<(String, u32, Option<String>, Option<String>)>;

/// A handle and the memory that it shares with JavaScript.
pub struct Calls<T: Opened> {
    handle: Rc<Handle<T>>,
    scratch: Scratch,
    numbers: RefCell<Numbers>,
    unfetched: RefCell<Option<Unfetched>>,
}

impl<T: Opened> Calls<T> {
    pub fn new(handle: &Rc<Handle<T>>, scratch: Scratch, numbers: BigUint64Array) -> Rc<Self> {
        let numbers = RefCell::new(Numbers::new(numbers));
        Rc::new(Self { handle: Rc::clone(handle), scratch, numbers, unfetched: RefCell::default() })
    }

    /// Creates a JavaScript function that calls `work` with its argument.
    fn function<'env, A: FromNapiValue + JsValuesTupleIntoVec, R: ToNapiValue>(
        self: &Rc<Self>,
        env: &'env Env,
        name: &str,
        work: impl Fn(&Self, A) -> spanlog::Result<R> + 'static,
    ) -> Result<Function<'env, A, R>> {
        let calls = Rc::clone(self);
        env.create_function_from_closure(name, move |call| {
            let argument = call.get(0)?;
            guarded(|| work(&calls, argument))
        })
    }
}

impl Calls<Queue> {
    /// Creates `push(count)`, which pushes the records in the scratch block. It returns the
    /// position of their end in the first number.
    pub fn push<'env>(self: &Rc<Self>, env: &'env Env) -> Result<Function<'env, u32, ()>> {
        self.function(env, "push", |calls, count: u32| {
            let end = calls.handle.with(|queue| {
                calls.scratch.with_records(count as usize, |all| match all {
                    [one] => queue.push(one),
                    all => queue.push_many(all),
                })
            })?;
            calls.numbers.borrow_mut().write([end.get()])
        })
    }
}

impl Calls<Store> {
    /// Creates `append(count)`, which appends the messages in the scratch block. It returns the
    /// receipt in the numbers: position, queue offset, end, store time, and 1 for a duplicate.
    pub fn append<'env>(self: &Rc<Self>, env: &'env Env) -> Result<Function<'env, u32, ()>> {
        self.function(env, "append", |calls, count: u32| {
            let receipt = calls.handle.with(|store| {
                calls.scratch.with_messages(count as usize, |all| store.append_many(all))
            })?;
            let Receipt { position, queue_offset, end, store_ms, is_duplicate, .. } = receipt;
            let time = store_ms as u64;
            let numbers =
                [position.get(), queue_offset.get(), end.get(), time, is_duplicate.into()];
            calls.numbers.borrow_mut().write(numbers)
        })
    }

    /// Creates `read(topic, queue, tags, condition)`, which reads messages of a queue and keeps
    /// them for `fill`.
    ///
    /// The numbers contain further arguments: first offset, maximum number of messages, maximum
    /// number of bytes, whether to verify checksums, and whether the offset is given. It returns
    /// [`Messages::numbers`] in them.
    pub fn read<'env>(self: &Rc<Self>, env: &'env Env) -> Result<Function<'env, ReadArgs, ()>> {
        let calls = Rc::clone(self);
        env.create_function_from_closure("read", move |call| {
            let topic: String = call.get(0)?;
            let queue: u32 = call.get(1)?;
            let tags: Option<String> = call.get(2)?;
            let condition: Option<String> = call.get(3)?;
            guarded(|| {
                let [from, max_messages, max_bytes, verify, has_from] =
                    calls.numbers.borrow().read()?;
                let max_bytes = max_bytes.min(MAX_BATCH_BYTES);
                let limits =
                    ReadLimits::new().max_messages(max_messages as usize).max_bytes(max_bytes);
                let start = (&*topic, queue, (has_from != 0).then_some(QueueOffset::new(from)));
                let filters = (tags.as_deref(), condition.as_deref());
                let read = |store: &Store| requests::read(store, start, filters, limits);
                calls.keep(calls.handle.with(read)?, verify != 0)
            })
        })
    }

    /// Creates `find(method, args)`, which looks up messages and keeps them for `fill`. It returns
    /// [`Messages::numbers`] in the numbers.
    pub fn find<'env>(self: &Rc<Self>, env: &'env Env) -> Result<Function<'env, FindArgs, ()>> {
        let calls = Rc::clone(self);
        env.create_function_from_closure("find", move |call| {
            let method: String = call.get(0)?;
            let args: String = call.get(1)?;
            guarded(|| {
                let args = Arguments::parse(&args)?;
                let messages = calls.handle.with(|store| requests::find(store, &method, &args))?;
                calls.keep(messages, args.verify()?)
            })
        })
    }

    fn keep(&self, messages: Messages, verify: bool) -> spanlog::Result<()> {
        self.numbers.borrow_mut().write(messages.numbers())?;
        *self.unfetched.borrow_mut() = Some(Unfetched::new(messages, verify));
        Ok(())
    }

    /// Creates `fill(rows, bytes)`: see [`Unfetched::fill`].
    pub fn fill<'env>(
        self: &Rc<Self>,
        env: &'env Env,
    ) -> Result<Function<'env, FillArgs, Option<String>>> {
        let calls = Rc::clone(self);
        env.create_function_from_closure("fill", move |call| {
            let rows = call.get(0)?;
            let bytes = call.get(1)?;
            let unfetched = calls.unfetched.take();
            guarded(|| unfetched.ok_or_else(|| invalid("there are no messages"))?.fill(rows, bytes))
        })
    }
}
