//! Tables of the objects that handles refer to. A handle is a pointer in C, but it contains a
//! number that is looked up in a table. So the use of a freed or invalid handle is an error, not
//! undefined behavior, and freeing a handle waits for running calls that use it.
//!
//! The number consists of the kind of handle, the slot in the table and the slot's generation.
//! Slots are reused, but numbers are not.
//!
//! After a fork, the child process inherits locks whose owners do not exist there. Therefore the
//! list of free slots has no lock, and the child never waits for the lock of an inherited slot.

use std::ops::Deref;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, TryLockError};

use spanlog_core::internal::process_number;
use spanlog_core::{Error, ErrorKind, Result};

/// Number of bits of a handle that contain the slot.
const SLOT_BITS: u32 = 24;
/// Number of bits above the slot that contain its generation. The remaining bits are the kind.
const GENERATION_BITS: u32 = 36;
/// Slots are allocated in blocks, which never move. Each block is twice as long as the last one.
const FIRST_BLOCK_BITS: u32 = 6;
const BLOCKS: usize = (SLOT_BITS - FIRST_BLOCK_BITS + 1) as usize;

const _: () = assert!(usize::BITS == 64, "a handle needs 64 bits");

/// The objects that all handles of one kind refer to.
pub struct Table<T> {
    /// Kind of handle, from 1 to 15.
    kind: usize,
    /// Name of the object in error messages.
    name: &'static str,
    blocks: [OnceLock<Box<[Slot<T>]>>; BLOCKS],
    /// Head of the list of free slots. The lower 32 bits are the slot plus one, or 0; the upper
    /// ones count the changes.
    free: AtomicU64,
    /// First slot that has never been used.
    unused: AtomicUsize,
}

struct Slot<T> {
    value: RwLock<Option<T>>,
    /// Number of handles that the slot has had. Changed while `value` is locked for writing, or
    /// when an inherited slot is abandoned.
    generation: AtomicUsize,
    /// Process that created the value, as returned by [`process_number`].
    process: AtomicU32,
    /// Next slot in the list of free slots, plus one, or 0.
    next_free: AtomicU32,
}

/// An object in use. Freeing its handle waits until this is dropped.
pub struct Held<'a, T>(RwLockReadGuard<'a, Option<T>>);

impl<T> Deref for Held<'_, T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        self.0.as_ref().expect("checked when the guard was created")
    }
}

impl<T> Slot<T> {
    /// Returns true if the value was created before the process forked.
    fn is_inherited(&self) -> bool {
        self.process.load(Ordering::Relaxed) != process_number()
    }

    /// Locks the value for reading. Returns `None` for an inherited value that the parent process
    /// was changing during the fork.
    #[inline]
    fn read(&self) -> Option<RwLockReadGuard<'_, Option<T>>> {
        if self.is_inherited() {
            acquired(self.value.try_read())
        } else {
            Some(self.value.read().unwrap_or_else(PoisonError::into_inner))
        }
    }

    /// Locks the value for writing. Returns `None` for an inherited value that the parent process
    /// was using during the fork.
    fn write(&self) -> Option<RwLockWriteGuard<'_, Option<T>>> {
        if self.is_inherited() {
            acquired(self.value.try_write())
        } else {
            Some(self.value.write().unwrap_or_else(PoisonError::into_inner))
        }
    }
}

fn acquired<G>(result: std::result::Result<G, TryLockError<G>>) -> Option<G> {
    match result {
        Ok(guard) => Some(guard),
        Err(TryLockError::Poisoned(error)) => Some(error.into_inner()),
        Err(TryLockError::WouldBlock) => None,
    }
}

impl<T> Table<T> {
    pub const fn new(kind: usize, name: &'static str) -> Self {
        assert!(kind > 0 && kind < 1 << (usize::BITS - SLOT_BITS - GENERATION_BITS));
        Self {
            kind,
            name,
            blocks: [const { OnceLock::new() }; BLOCKS],
            free: AtomicU64::new(0),
            unused: AtomicUsize::new(0),
        }
    }

    /// Stores `value` and returns a handle of the type `H` that C code sees.
    ///
    /// # Errors
    /// `Invalid` if there are 2^24 handles of this kind.
    pub fn put<H>(&self, value: T) -> Result<*mut H> {
        loop {
            let number = self.take_free().ok_or_else(|| {
                Error::new(ErrorKind::Invalid, format!("too many handles: {}", self.name))
            })?;
            let slot = self.slot(number).expect("free slots are allocated");
            // Skip a slot that a call in the parent process was reading during the fork.
            let Some(mut content) = slot.write() else { continue };
            let generation = slot.generation.fetch_add(1, Ordering::Relaxed) + 1;
            slot.process.store(process_number(), Ordering::Relaxed);
            *content = Some(value);
            let kind = self.kind << (SLOT_BITS + GENERATION_BITS);
            return Ok(std::ptr::without_provenance_mut(kind | generation << SLOT_BITS | number));
        }
    }

    /// Returns the object of a handle.
    ///
    /// # Errors
    /// `Invalid` for NULL or a handle of another kind, `Closed` for a freed handle.
    #[inline]
    pub fn get<H>(&self, handle: *const H) -> Result<Held<'_, T>> {
        let number = handle.addr();
        let Some(slot) = self.slot_of(number) else { return Err(self.invalid(number)) };
        match slot.read() {
            Some(content)
                if slot.generation.load(Ordering::Relaxed) == generation(number)
                    && content.is_some() =>
            {
                Ok(Held(content))
            }
            _ => Err(self.invalid(number)),
        }
    }

    /// Waits until no other call uses the object, invalidates the handle and returns the object.
    /// Returns `None` in a child process if the parent was using the object during the fork.
    ///
    /// # Errors
    /// As [`Table::get`].
    pub fn take<H>(&self, handle: *const H) -> Result<Option<T>> {
        let number = handle.addr();
        let slot = self.slot_of(number).ok_or_else(|| self.invalid(number))?;
        let Some(mut content) = slot.write() else { return self.abandon(slot, number) };
        let is_current = slot.generation.load(Ordering::Relaxed) == generation(number);
        let value = content.take_if(|_| is_current).ok_or_else(|| self.invalid(number))?;
        drop(content);
        if generation(number) < (1 << GENERATION_BITS) - 1 {
            self.add_free(slot, slot_number(number));
        }
        Ok(Some(value))
    }

    /// Invalidates a handle without reusing its slot, whose lock the child process cannot acquire.
    fn abandon(&self, slot: &Slot<T>, number: usize) -> Result<Option<T>> {
        let now = generation(number);
        let next = generation(number) + 1;
        match slot.generation.compare_exchange(now, next, Ordering::Relaxed, Ordering::Relaxed) {
            Ok(_) => Ok(None),
            Err(_) => Err(self.invalid(number)),
        }
    }

    #[inline]
    fn slot_of(&self, number: usize) -> Option<&Slot<T>> {
        let is_own_kind = number >> (SLOT_BITS + GENERATION_BITS) == self.kind;
        if is_own_kind { self.slot(slot_number(number)) } else { None }
    }

    #[inline]
    fn slot(&self, slot: usize) -> Option<&Slot<T>> {
        let (block, at) = location(slot);
        self.blocks.get(block)?.get()?.get(at)
    }

    fn take_free(&self) -> Option<usize> {
        let mut free = self.free.load(Ordering::Acquire);
        while let Some(first) = first_free(free) {
            let slot = self.slot(first).expect("free slots are allocated");
            match self.change_free(free, slot.next_free.load(Ordering::Relaxed)) {
                Ok(_) => return Some(first),
                Err(current) => free = current,
            }
        }
        self.take_unused()
    }

    fn add_free(&self, slot: &Slot<T>, number: usize) {
        let head = u32::try_from(number).expect("slots have 24 bits") + 1;
        let mut free = self.free.load(Ordering::Acquire);
        loop {
            slot.next_free.store(free as u32, Ordering::Relaxed);
            match self.change_free(free, head) {
                Ok(_) => return,
                Err(current) => free = current,
            }
        }
    }

    /// Replaces the head of the list of free slots. Returns the current head as an error if another
    /// thread has changed it.
    fn change_free(&self, seen: u64, head: u32) -> std::result::Result<u64, u64> {
        // The count of changes detects a head that was replaced and restored meanwhile.
        let next = ((seen >> 32) + 1) << 32 | u64::from(head);
        self.free.compare_exchange_weak(seen, next, Ordering::AcqRel, Ordering::Acquire)
    }

    fn take_unused(&self) -> Option<usize> {
        let slot = self.unused.fetch_add(1, Ordering::Relaxed);
        let (block, _) = location(slot);
        let block_cell = self.blocks.get(block)?;
        if block_cell.get().is_none() {
            // Allocated before `set`, so that the cell is locked only briefly: a fork in between
            // would leave it locked in the child.
            let _ = block_cell.set(new_block(block));
        }
        Some(slot)
    }

    #[cold]
    fn invalid(&self, number: usize) -> Error {
        let name = self.name;
        let kind = number >> (SLOT_BITS + GENERATION_BITS);
        match number {
            0 => Error::new(ErrorKind::Invalid, format!("the {name} is NULL")),
            _ if kind == self.kind => {
                Error::new(ErrorKind::Closed, format!("the {name} was closed or freed"))
            }
            _ => Error::new(ErrorKind::Invalid, format!("unknown {name} handle")),
        }
    }
}

fn new_block<T>(block: usize) -> Box<[Slot<T>]> {
    let empty = || Slot {
        value: RwLock::new(None),
        generation: AtomicUsize::new(0),
        process: AtomicU32::new(process_number()),
        next_free: AtomicU32::new(0),
    };
    std::iter::repeat_with(empty).take(1 << (block + FIRST_BLOCK_BITS as usize)).collect()
}

/// Returns the first slot of the list of free slots.
fn first_free(free: u64) -> Option<usize> {
    (free as u32).checked_sub(1).map(|slot| slot as usize)
}

/// Returns the block that contains a slot, and the slot's index in the block.
fn location(slot: usize) -> (usize, usize) {
    let shifted = slot + (1 << FIRST_BLOCK_BITS);
    let bits = shifted.ilog2();
    ((bits - FIRST_BLOCK_BITS) as usize, shifted - (1 << bits))
}

fn slot_number(number: usize) -> usize {
    number & ((1 << SLOT_BITS) - 1)
}

fn generation(number: usize) -> usize {
    (number >> SLOT_BITS) & ((1 << GENERATION_BITS) - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    enum Thing {}

    static THINGS: Table<u32> = Table::new(3, "thing");
    static OTHERS: Table<u32> = Table::new(4, "other");

    fn kind<T>(outcome: Result<T>) -> ErrorKind {
        outcome.map(drop).unwrap_err().kind()
    }

    #[test]
    fn freed_handles_are_closed() {
        let handle = THINGS.put::<Thing>(7).unwrap();
        assert_eq!(*THINGS.get(handle).unwrap(), 7);
        assert_eq!(THINGS.take(handle).unwrap(), Some(7));
        assert_eq!(kind(THINGS.take(handle)), ErrorKind::Closed);
        let next = THINGS.put::<Thing>(8).unwrap();
        assert_ne!(handle, next, "handles are not reused");
        assert_eq!(kind(THINGS.get(handle)), ErrorKind::Closed);
        assert_eq!(*THINGS.get(next).unwrap(), 8);
    }

    #[test]
    fn invalid_handles_are_refused() {
        let other = OTHERS.put::<Thing>(1).unwrap();
        assert_eq!(kind(THINGS.get(other)), ErrorKind::Invalid);
        assert_eq!(kind(THINGS.get::<Thing>(std::ptr::null())), ErrorKind::Invalid);
        for number in [1, 0xFFFF_FFFF, usize::MAX, 3 << 60, (3 << 60) | ((1 << SLOT_BITS) - 1)] {
            let handle = std::ptr::without_provenance::<Thing>(number);
            assert!(THINGS.get(handle).is_err(), "{number:x}");
            assert!(THINGS.take(handle).is_err(), "{number:x}");
        }
    }

    #[test]
    fn each_slot_has_its_own_location() {
        let expected = [(0, (0, 0)), (63, (0, 63)), (64, (1, 0)), (191, (1, 127)), (192, (2, 0))];
        for (slot, expected) in expected {
            assert_eq!(location(slot), expected);
        }
        assert!(location((1 << SLOT_BITS) - 1).0 < BLOCKS);
        let many: Vec<_> = (0..500).map(|value| OTHERS.put::<Thing>(value).unwrap()).collect();
        for (value, handle) in (0..500).zip(many) {
            assert_eq!(OTHERS.take(handle).unwrap(), Some(value));
        }
    }

    #[test]
    fn freeing_waits_for_running_calls() {
        let handle = THINGS.put::<Thing>(9).unwrap().addr();
        let pointer = || std::ptr::without_provenance::<Thing>(handle);
        let held = THINGS.get(pointer()).unwrap();
        std::thread::scope(|scope| {
            let freeing = scope.spawn(|| THINGS.take(pointer()).unwrap());
            std::thread::yield_now();
            assert!(!freeing.is_finished());
            assert_eq!(*held, 9);
            drop(held);
            assert_eq!(freeing.join().unwrap(), Some(9));
        });
    }
}
