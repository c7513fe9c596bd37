//! The macro of the table of operations, and the way that a call takes to its implementation.

use std::time::Duration;

use serde::de::DeserializeOwned;
use spanlog_engine::engine::backfill::with_backfill;
use spanlog_engine::error::Result;

use crate::encoding::Bytes;
use crate::handle::{Backend, Store};
use crate::sharing::{Request, ask_owner, with_long_call};
use crate::store::LocalStore;

/// Defines a method of `Store` for each row, and `LocalStore::dispatch`. A row is:
///
/// ```text
/// /// Documentation.
/// #[sharing(long, asks_owner)]
/// #[bindings(blocking, result = count)]
/// fn name(topic: &str, path: impl AsRef<Path> as &Path, #[named] limit: usize = 256) -> usize;
/// ```
///
/// The attributes are optional, but have this order. The markers of `sharing` are methods of
/// [`Operation`]. The types of arguments implement [`Argument`](super::argument::Argument), or are
/// borrowed `as` one that does.
///
/// The rest is for `cargo xtask gen`, and has no effect in Rust:
///
/// | syntax | effect |
/// |---|---|
/// | `= 256` | the default of an argument in C++, Python and Node.js |
/// | `#[named]` | a keyword in Python; in Node.js, the arguments with defaults become options |
/// | `blocking` | waits for a disk or for other nodes: returns a promise in Node.js |
/// | `brief` | takes less time than releasing Python's interpreter lock |
/// | `must_use` | C compilers warn if the status is ignored |
/// | `result = count` | the name of the result in C and in scenarios; default: `result` |
/// | `by_hand(c, python, node)` | these languages have a hand-written version; `c` includes C++ |
/// | `in_c_report` | C has it as a case of `spanlog_store_report` |
/// | `rust_only` | the other languages do not have it |
/// | `// Title` | begins a section of `docs/reference/languages.md` |
///
/// In the other languages, arguments can be numbers, booleans, texts, paths, durations, positions
/// and offsets. Results can also be reports, and lists or options of them.
/// `tools/xtask/codegen/src/operations/types.rs` has the exact lists.
///
/// The documentation has paragraphs, and then these sections: `# Arguments`, with an item for each;
/// `# Returns`, unless the result is a report or `()`; `# Errors`, a list whose items begin with
/// their kinds if they have any; and `# Examples`, which only rustdoc shows.
macro_rules! operations {
    ($(
        $(#[doc = $doc:literal])+
        $(#[sharing($($marker:ident),+)])?
        $(#[bindings $bindings:tt])?
        fn $name:ident(
            $($(#[named])? $argument:ident: $type:ty $(as $borrowed:ty)? $(= $default:expr)?),*
            $(,)?
        ) -> $response:ty;
    )*) => {
        use spanlog_engine::error::{Error, ErrorKind, Result};
        use $crate::encoding::{decode, encode};
        use $crate::operations::argument::Argument;
        use $crate::operations::table::Operation;
        use $crate::store::LocalStore;

        impl Store {$(
            $(#[doc = $doc])+
            pub fn $name(&self, $($argument: $type),*) -> Result<$response> {
                $($(let $argument: $borrowed = $argument.as_ref();)?)*
                Operation::new(stringify!($name))$($(.$marker())+)?.call(
                    self,
                    || encode(&($($argument.to_sent()?,)*)),
                    |store| store.$name($($argument),*),
                )
            }
        )*}

        impl LocalStore {
            /// Executes an operation for a client, and returns the encoded response.
            pub(crate) fn dispatch(&self, name: &str, arguments: &[u8]) -> Result<Vec<u8>> {
                match name {
                    $(
                        stringify!($name) => {
                            let ($($argument,)*) = decode(arguments)?;
                            let response: $response =
                                spanlog_engine::engine::backfill::with_backfill(&self.engine, || {
                                    self.$name($(Argument::from_sent(&$argument)),*)
                                })?;
                            encode(&response)
                        }
                    )*
                    _ => {
                        let text = format!("the owner does not support the operation {name:?}");
                        Err(Error::new(ErrorKind::Version, text))
                    }
                }
            }
        }
    };
}
pub(super) use operations;

/// How an operation reaches the owner of a shared store.
pub struct Operation {
    name: &'static str,
    is_long: bool,
    is_once: bool,
    asks_owner: bool,
    affects_thresholds: bool,
}

impl Operation {
    pub fn new(name: &'static str) -> Self {
        Self { name, is_long: false, is_once: false, asks_owner: false, affects_thresholds: false }
    }

    /// The owner may work on it for longer than `owner_timeout`.
    pub fn long(self) -> Self {
        Self { is_long: true, ..self }
    }

    /// A second execution would have another result or effect, so a client does not repeat it if
    /// the owner dies.
    pub fn once(self) -> Self {
        Self { is_once: true, ..self }
    }

    /// A store opened with `read_only` and `shared` sends it to the owner, if there is one.
    pub fn asks_owner(self) -> Self {
        Self { asks_owner: true, ..self }
    }

    /// It can change the thresholds that apply to a disk, so a client repeats the owner's warning.
    pub fn affects_thresholds(self) -> Self {
        Self { affects_thresholds: true, ..self }
    }

    /// Calls the implementation, or sends the encoded arguments to the owner. Both have to result
    /// in the same type.
    #[inline]
    pub fn call<T: DeserializeOwned>(
        self,
        store: &Store,
        arguments: impl FnOnce() -> Result<Vec<u8>>,
        implementation: impl Fn(&LocalStore) -> Result<T>,
    ) -> Result<T> {
        match store.backend()? {
            Backend::Remote(remote) => {
                let response = self.send(&arguments()?, |request| {
                    if self.is_once { remote.call_once(request) } else { remote.call(request) }
                })?;
                if self.affects_thresholds {
                    remote.log_threshold_warning();
                }
                Ok(response)
            }
            Backend::Local(local) => {
                let options = &local.options;
                if self.asks_owner && options.read_only && options.shared {
                    local.engine.check_open()?;
                    let timeout = options.owner_timeout;
                    let ask = |request| ask_owner(store.root(), timeout, &request);
                    if let Some(response) = self.send(&arguments()?, ask)? {
                        return Ok(response);
                    }
                }
                with_backfill(&local.engine, || implementation(local))
            }
        }
    }

    fn send<'a, T>(&self, arguments: &'a [u8], send: impl FnOnce(Request<'a>) -> T) -> T {
        let request = Request::Operation(self.name, Bytes(arguments));
        if self.is_long { with_long_call(Duration::MAX, || send(request)) } else { send(request) }
    }
}
