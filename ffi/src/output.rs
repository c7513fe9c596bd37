//! Results that are written to memory of the C caller.
//!
//! As with [`In`](crate::input::In), only C code can create an [`Out`] or [`OutSized`] that is not
//! NULL, and it has to follow the rules for arguments in `spanlog.h`. This makes it safe to write
//! through them.

use std::ffi::{c_char, c_void};
use std::marker::PhantomData;
use std::mem;

use spanlog_core::Result;

use crate::input::{In, Versioned, invalid, size_of_given};

/// Bytes or text in memory that belongs to another object, which determines how long they are
/// valid. Text does not end with NUL. `data` can be NULL if `len` is 0.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct spanlog_bytes {
    /// First byte.
    pub data: *const c_char,
    /// Number of bytes.
    pub len: usize,
}

impl spanlog_bytes {
    pub const NONE: Self = Self { data: std::ptr::null(), len: 0 };

    /// Empty bytes get a real address, because NULL means that they are absent.
    pub fn new(bytes: &[u8]) -> Self {
        Self { data: address(bytes).map_or(c"".as_ptr(), <*const u8>::cast), len: bytes.len() }
    }

    /// Returns bytes that C code passed.
    ///
    /// # Safety
    /// They follow the rules for arguments for `'a`.
    #[inline]
    pub unsafe fn get<'a>(self, name: &str) -> Result<&'a [u8]> {
        // SAFETY: the caller guarantees it.
        let data = unsafe { In::new(self.data.cast::<u8>()) };
        // SAFETY: `len` is the length of `data`.
        unsafe { data.array(self.len, name) }
    }
}

/// Returns the address of an array for C code, unless it is empty. Rust gives an empty slice a
/// dangling address such as 8, and Go ends a process that holds one.
fn address<T>(array: &[T]) -> Option<*const T> {
    if array.is_empty() { None } else { Some(array.as_ptr()) }
}

/// A `T *` from C for a result: NULL, or memory that can be written for `'a`.
///
/// cbindgen:ignore
#[repr(transparent)]
pub struct Out<'a, T>(*mut T, PhantomData<&'a mut T>);

impl<T> Clone for Out<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Out<'_, T> {}

impl<'a, T> Out<'a, T> {
    pub fn is_null(self) -> bool {
        self.0.is_null()
    }

    /// Returns an error if the pointer is NULL or not aligned.
    pub fn required(self, name: &str) -> Result<Self> {
        if self.is_null() || !self.0.is_aligned() {
            Err(invalid(format!("{name} is NULL, expected a pointer for the result")))
        } else {
            Ok(self)
        }
    }

    pub fn as_ptr(self) -> *const T {
        self.0
    }

    /// Returns a later element of an array, or a later byte of a buffer.
    ///
    /// # Safety
    /// The pointer is not NULL, and the array has more than `count` elements.
    pub unsafe fn add(self, count: usize) -> Self {
        // SAFETY: the caller guarantees the length.
        Self(unsafe { self.0.add(count) }, PhantomData)
    }

    /// Writes a result, unless the pointer is NULL.
    #[inline]
    pub fn write(self, value: T) {
        if !self.is_null() {
            // SAFETY: a pointer from C that is not NULL can be written.
            unsafe { self.0.write(value) };
        }
    }
}

impl Out<'_, u64> {
    /// Returns a number that the caller has set, and that the call updates.
    pub fn read(self, name: &str) -> Result<u64> {
        let from = self.required(name)?.0;
        // SAFETY: the pointer is aligned and not NULL, and C code has set the number.
        Ok(unsafe { from.read() })
    }
}

impl Out<'_, c_void> {
    /// Copies bytes to a buffer, which can be NULL if there are none.
    ///
    /// # Safety
    /// The buffer is at least as long as `bytes`.
    pub unsafe fn write_bytes(self, bytes: &[u8], name: &str) -> Result<()> {
        if !bytes.is_empty() {
            let to = self.required(name)?.0.cast::<u8>();
            // SAFETY: the caller guarantees the length.
            unsafe { to.copy_from(bytes.as_ptr(), bytes.len()) };
        }
        Ok(())
    }
}

/// Like [`Out`], for a structure in which the caller has set `struct_size`. It can be shorter or
/// longer than that of this release.
///
/// cbindgen:ignore
#[repr(transparent)]
pub struct OutSized<'a, T>(*mut T, PhantomData<&'a mut T>);

impl<T> Clone for OutSized<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for OutSized<'_, T> {}

impl<'a, T: Versioned> OutSized<'a, T> {
    /// Returns an error if the pointer is NULL or the caller has not set the size.
    #[inline]
    pub fn required(self) -> Result<Place<'a, T>> {
        // SAFETY: C code passes NULL or a structure.
        let size = unsafe { size_of_given(self.0.cast_const()) }?;
        Ok(Place { out: self, size })
    }

    /// Like [`OutSized::required`], but accepts NULL.
    #[inline]
    pub fn optional(self) -> Result<Place<'a, T>> {
        if self.0.is_null() { Ok(Place { out: self, size: 0 }) } else { self.required() }
    }
}

/// An [`OutSized`] that was checked, so that a call cannot fail after it has had its effect.
#[derive(Clone, Copy)]
pub struct Place<'a, T> {
    out: OutSized<'a, T>,
    /// The size of the caller's structure, or 0 for NULL.
    size: usize,
}

impl<T: Versioned> Place<'_, T> {
    /// Returns a later element of an array.
    ///
    /// # Safety
    /// The array has more than `count` elements.
    pub unsafe fn add(self, count: usize) -> Self {
        // SAFETY: the caller guarantees the length, and all elements have the same size.
        let element = unsafe { self.out.0.byte_add(count * self.size) };
        Self { out: OutSized(element, PhantomData), ..self }
    }

    /// Writes the fields that the caller's structure has, and its size. Sets fields to 0 that this
    /// release does not have.
    #[inline]
    pub fn write(self, value: T) {
        if self.size == mem::size_of::<T>() {
            // SAFETY: the pointer is aligned, not NULL, and the structure has all fields.
            unsafe { self.out.0.write(value) };
        } else if self.size > 0 {
            self.write_converted(value);
        }
    }

    #[cold]
    fn write_converted(self, value: T) {
        let to = self.out.0.cast::<u8>();
        let known = self.size.min(mem::size_of::<T>());
        // SAFETY: the structure has the size that it states.
        unsafe { to.write_bytes(0, self.size) };
        // SAFETY: both have at least `known` bytes and do not overlap.
        unsafe { to.copy_from_nonoverlapping((&raw const value).cast(), known) };
        // SAFETY: the structure is aligned and starts with its size.
        unsafe { self.out.0.cast::<usize>().write(self.size) };
    }
}

/// Structures that C code reads in the library's memory. It gets an array of their addresses,
/// because the distance between the structures changes when they grow.
pub struct Rows<T> {
    addresses: Vec<*const T>,
    _rows: Vec<T>,
}

// SAFETY: the addresses are those of the rows, which do not change.
unsafe impl<T: Send> Send for Rows<T> {}
// SAFETY: as for `Send`.
unsafe impl<T: Sync> Sync for Rows<T> {}

impl<T> Rows<T> {
    pub fn new(rows: Vec<T>) -> Self {
        Self { addresses: rows.iter().map(std::ptr::from_ref).collect(), _rows: rows }
    }

    /// Returns the array, which is NULL if it is empty, and its length.
    pub fn array(&self) -> (*const *const T, usize) {
        (address(&self.addresses).unwrap_or(std::ptr::null()), self.addresses.len())
    }
}

/// Returns 1 for true: the C interface has no `bool` fields.
pub fn flag(flag: bool) -> i32 {
    i32::from(flag)
}

/// For tests, which call exported functions from Rust. `None` is NULL.
#[cfg(test)]
impl<'a, T> From<Option<&'a mut T>> for Out<'a, T> {
    fn from(place: Option<&'a mut T>) -> Self {
        Self(place.map_or(std::ptr::null_mut(), std::ptr::from_mut), PhantomData)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Copy)]
    #[repr(C)]
    struct Report {
        struct_size: usize,
        old: u64,
        new: u64,
    }

    // SAFETY: the fields are three numbers of 8 bytes.
    unsafe impl Versioned for Report {
        const NAME: &'static str = "report";
    }

    #[test]
    fn empty_results_have_no_dangling_address() {
        assert_eq!(Rows::<u64>::new(Vec::new()).array(), (std::ptr::null(), 0));
        assert!(spanlog_bytes::new(&Vec::new()).data.addr() >= 4096);
    }

    #[test]
    fn structures_of_other_releases_are_written_within_their_size() {
        let ours = Report { struct_size: 24, old: 1, new: 2 };
        let written = |mut place: [u64; 5]| {
            let out = OutSized(place.as_mut_ptr().cast::<Report>(), PhantomData);
            out.required().map(|out| out.write(ours)).map(|()| place)
        };
        assert_eq!(written([16, 9, 9, 9, 9]).unwrap(), [16, 1, 9, 9, 9]);
        assert_eq!(written([24, 9, 9, 9, 9]).unwrap(), [24, 1, 2, 9, 9]);
        assert_eq!(written([32, 9, 9, 9, 9]).unwrap(), [32, 1, 2, 0, 9]);
        assert!(written([0, 9, 9, 9, 9]).is_err());
    }
}
