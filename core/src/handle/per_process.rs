//! Keeps a forked child from using the objects of its parent.
//!
//! A child has the memory and the shared mappings of its parent, but none of its threads. If it
//! used them, both processes would append at the same position, and a lock could be held forever.
//! Every public handle therefore reaches its implementation only through a [`PerProcess`].

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::{fmt, mem};

use spanlog_engine::disk::{process_number, without_forks};
use spanlog_engine::error::{Error, ErrorKind, Result};

type Reopen<T> = Arc<dyn Fn() -> Result<T> + Send + Sync>;

/// A value that only the process that created it uses or drops. A child gets its own, or an error.
pub struct PerProcess<T> {
    first: Instance<T>,
    /// Creates the value of a child. `None` without the option `shared`.
    reopen: Option<Reopen<T>>,
    is_closed: AtomicBool,
}

struct Instance<T> {
    /// `None` only while it is dropped.
    value: Option<T>,
    process: u32,
    /// The instance of the next descendant that has used the handle.
    next: OnceLock<Box<Self>>,
}

impl<T> PerProcess<T> {
    /// Wraps a value that a child cannot replace.
    pub fn new(value: T) -> Self {
        Self { first: Instance::new(value), reopen: None, is_closed: AtomicBool::new(false) }
    }

    /// Wraps a value that a child replaces on first use by calling `reopen`.
    pub fn shared(value: T, reopen: impl Fn() -> Result<T> + Send + Sync + 'static) -> Self {
        Self { reopen: Some(Arc::new(reopen)), ..Self::new(value) }
    }

    /// Returns the value of this process.
    ///
    /// # Errors
    /// In a child, `Closed` if the value is not shared or was closed, and the errors of reopening.
    #[inline]
    pub fn get(&self) -> Result<&T> {
        if self.first.process == process_number() { Ok(self.first()) } else { self.get_in_child() }
    }

    #[cold]
    fn get_in_child(&self) -> Result<&T> {
        if let Some(value) = self.existing() {
            return Ok(value);
        }
        let Some(reopen) = &self.reopen else {
            let text = "the handle was opened before a fork and belongs to the parent process: \
                        open it after the fork, or use a store with the option shared";
            return Err(Error::new(ErrorKind::Closed, text));
        };
        if self.is_closed.load(Ordering::Acquire) {
            return Err(Error::new(ErrorKind::Closed, "the handle was closed"));
        }
        let opened = Box::new(Instance::new(reopen()?));
        // If another thread was faster, this value is dropped, which must not delay forks.
        let unused = without_forks(|| {
            let last = self.last();
            if last.process == opened.process { Err(opened) } else { last.next.set(opened) }
        });
        drop(unused);
        let last = self.last();
        debug_assert_eq!(last.process, process_number(), "the last instance is this process's");
        Ok(last.value())
    }

    /// Returns the value of the process that opened the handle. Only for fields that never change.
    #[inline]
    pub fn first(&self) -> &T {
        self.first.value()
    }

    /// Returns the value of this process, but does not create it.
    pub fn existing(&self) -> Option<&T> {
        let last = self.last();
        if last.process == process_number() { Some(last.value()) } else { None }
    }

    /// Prevents reopening. Returns the value that this process has to close, if there is one.
    pub fn close(&self) -> Option<&T> {
        self.is_closed.store(true, Ordering::Release);
        self.existing()
    }

    fn last(&self) -> &Instance<T> {
        let mut last = &self.first;
        while let Some(next) = last.next.get() {
            last = next;
        }
        last
    }
}

impl<T: Send + Sync + 'static> PerProcess<T> {
    /// Opens a handle that depends on this one, such as a cursor of a store. If this value is
    /// shared, a child calls `open` again with its own.
    pub fn open_dependent<U>(
        self: &Arc<Self>,
        open: impl Fn(&T) -> Result<U> + Send + Sync + 'static,
    ) -> Result<PerProcess<U>> {
        let value = open(self.get()?)?;
        if self.reopen.is_none() {
            return Ok(PerProcess::new(value));
        }
        let parent = Arc::downgrade(self);
        Ok(PerProcess::shared(value, move || {
            let Some(parent) = parent.upgrade() else {
                return Err(Error::new(ErrorKind::Closed, "the handle was closed"));
            };
            open(parent.get()?)
        }))
    }
}

/// Requires: cloning the value takes no lock.
impl<T: Clone> Clone for PerProcess<T> {
    fn clone(&self) -> Self {
        let last = self.last();
        let first =
            Instance { value: last.value.clone(), process: last.process, next: OnceLock::new() };
        let is_closed = AtomicBool::new(self.is_closed.load(Ordering::Acquire));
        Self { first, reopen: self.reopen.clone(), is_closed }
    }
}

impl<T: fmt::Debug> fmt::Debug for PerProcess<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.existing() {
            Some(value) => value.fmt(f),
            None => f.write_str("Inherited"),
        }
    }
}

impl<T> Instance<T> {
    fn new(value: T) -> Self {
        Self { value: Some(value), process: process_number(), next: OnceLock::new() }
    }

    #[inline]
    fn value(&self) -> &T {
        self.value.as_ref().expect("it exists until it is dropped")
    }
}

impl<T> Drop for Instance<T> {
    fn drop(&mut self) {
        if self.process != process_number() {
            // Dropping it would write to the parent's files and wait for the parent's threads.
            mem::forget(self.value.take());
        }
    }
}
