//! Access to memory that JavaScript allocated. This is the only file with unsafe code.
//!
//! # Safety
//!
//! Each environment of Node.js has one thread. It calls these functions, so no JavaScript runs and
//! accesses the memory until they return. The typed arrays hold references to their memory, so the
//! garbage collector does not free it. `lib/` allocates the blocks itself. It neither shares them
//! with other threads nor detaches them, and gives them to users only after they are filled.
#![allow(unsafe_code)]

use napi::bindgen_prelude::{BigUint64Array, Uint8Array};
use spanlog::{Error, Result};

use crate::errors::invalid;

/// A few 64-bit numbers for arguments and results. This is faster than creating objects.
pub struct Numbers(BigUint64Array);

impl Numbers {
    pub fn new(view: BigUint64Array) -> Self {
        Self(view)
    }

    /// Returns the first `N` numbers.
    pub fn read<const N: usize>(&self) -> Result<[u64; N]> {
        self.0.first_chunk().copied().ok_or_else(too_short)
    }

    /// Writes the first `N` numbers.
    pub fn write<const N: usize>(&mut self, numbers: [u64; N]) -> Result<()> {
        // SAFETY: JavaScript does not access the memory before this function returns (see above).
        let view = unsafe { self.0.as_mut() };
        *view.first_chunk_mut().ok_or_else(too_short)? = numbers;
        Ok(())
    }
}

/// Calls `write` with the two parts of a block. Fails if they overlap.
pub fn fill<T>(
    mut rows: BigUint64Array,
    mut bytes: Uint8Array,
    write: impl FnOnce(&mut [u64], &mut [u8]) -> Result<T>,
) -> Result<T> {
    let first = rows.as_ptr_range();
    let second = bytes.as_ptr_range();
    let is_disjoint = first.end.addr() <= second.start.addr() || second.end <= first.start.cast();
    if !is_disjoint {
        return Err(invalid("the two parts of a block overlap"));
    }
    // SAFETY: JavaScript does not access the memory before this function returns (see above).
    let rows = unsafe { rows.as_mut() };
    // SAFETY: as above, and the two parts do not overlap.
    let bytes = unsafe { bytes.as_mut() };
    write(rows, bytes)
}

fn too_short() -> Error {
    invalid("the array of numbers is too short")
}
