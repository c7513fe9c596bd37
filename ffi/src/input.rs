//! Arguments that C code passes by pointer.
//!
//! Only C code can create an [`In`] that is not NULL, and it has to follow the rules for arguments
//! in `spanlog.h`. This makes it safe to read through one, so exported functions need no unsafe
//! code for strings and structures. The length of an array is a separate argument, which the
//! compiler cannot check: [`In::array`] is unsafe.

use std::borrow::Cow;
use std::ffi::{CStr, OsStr, c_char, c_void};
use std::marker::PhantomData;
use std::mem;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::slice;
use std::str::Utf8Error;
use std::time::Duration;

use spanlog_core::internal::bytes::{REPEAT_BYTE, all_words};
use spanlog_core::{Error, Result};

/// Returns an error about an argument.
#[cold]
pub fn invalid(text: impl Into<String>) -> Error {
    Error::new(spanlog_core::ErrorKind::Invalid, text)
}

/// A `const T *` from C: NULL, or a pointer to a string that ends with NUL, to a structure or to an
/// array. The memory is valid and does not change for `'a`, until the exported function returns.
///
/// cbindgen:ignore
#[repr(transparent)]
pub struct In<'a, T>(*const T, PhantomData<&'a T>);

impl<T> Clone for In<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for In<'_, T> {}

/// A structure whose first field is its size in bytes, so that later releases can add fields.
///
/// # Safety
/// The structure is `repr(C)`, starts with a `usize`, has no padding, and all its fields may be
/// zero.
pub unsafe trait Versioned: Copy {
    /// Name in C.
    const NAME: &'static str;
}

/// Implements [`Versioned`] for structures of the C interface.
macro_rules! versioned {
    ($($name:ident $(<$lifetime:lifetime>)?),* $(,)?) => {
        $(
            // SAFETY: the fields are numbers and pointers, and `layout_tests.rs` checks that there
            // is no padding.
            unsafe impl $crate::input::Versioned for $name $(<$lifetime>)? {
                const NAME: &'static str = stringify!($name);
            }
        )*
    };
}
pub(crate) use versioned;

impl<'a, T> In<'a, T> {
    /// Wraps a pointer that C code passed in another structure.
    ///
    /// # Safety
    /// The pointer follows the rules for arguments for `'a`.
    pub unsafe fn new(pointer: *const T) -> Self {
        Self(pointer, PhantomData)
    }

    pub fn is_null(self) -> bool {
        self.0.is_null()
    }

    /// Returns an array of plain elements.
    ///
    /// # Safety
    /// `len` is the length that C code passed for this array, and `T` is not [`Versioned`].
    #[inline]
    pub unsafe fn array(self, len: usize, name: &str) -> Result<&'a [T]> {
        if len == 0 {
            return Ok(&[]);
        }
        if self.0.is_null() || !self.0.is_aligned() {
            return Err(bad_array(name, len, self.0.is_null()));
        }
        if len > isize::MAX.unsigned_abs() / mem::size_of::<T>().max(1) {
            return Err(too_long(name, len));
        }
        // SAFETY: the pointer is aligned and not NULL, and the caller guarantees the length.
        Ok(unsafe { slice::from_raw_parts(self.0, len) })
    }
}

impl<'a> In<'a, c_void> {
    /// Returns bytes.
    ///
    /// # Safety
    /// `len` is the length that C code passed for these bytes.
    #[inline]
    pub unsafe fn bytes(self, len: usize, name: &str) -> Result<&'a [u8]> {
        // SAFETY: the caller guarantees the length.
        unsafe { In(self.0.cast::<u8>(), PhantomData).array(len, name) }
    }
}

impl<'a> In<'a, c_char> {
    /// Returns the bytes of a string, or `None` for NULL.
    #[inline(always)]
    fn string(self) -> Option<&'a [u8]> {
        if self.0.is_null() {
            return None;
        }
        // SAFETY: a string from C that is not NULL ends with NUL.
        Some(unsafe { CStr::from_ptr(self.0) }.to_bytes())
    }

    /// Returns a string, or `None` for NULL.
    #[inline(always)]
    pub fn text_or_none(self, name: &str) -> Result<Option<&'a str>> {
        let Some(bytes) = self.string() else { return Ok(None) };
        utf8(bytes).map(Some).map_err(|error| not_utf8(name, error.valid_up_to()))
    }

    /// Returns a string that must not be NULL.
    // Inlined, because a message has several strings of a few bytes each: calls would take as long
    // as reading them.
    #[inline(always)]
    pub fn text(self, name: &str) -> Result<&'a str> {
        self.text_or_none(name)?.ok_or_else(|| null(name))
    }

    /// Returns a path, which need not be UTF-8.
    pub fn path(self, name: &str) -> Result<&'a Path> {
        match self.string() {
            None => Err(null(name)),
            Some([]) => Err(invalid(format!("{name} is empty"))),
            Some(bytes) => Ok(Path::new(OsStr::from_bytes(bytes))),
        }
    }
}

impl<'a> In<'a, In<'a, c_char>> {
    /// Returns the strings of an array that ends with NULL. The array itself can be NULL.
    pub fn strings(self) -> impl Iterator<Item = &'a OsStr> {
        let next = move |at| {
            // SAFETY: the array is not NULL, and the iterator stops at its end.
            let element = unsafe { self.0.add(at) };
            // SAFETY: the element is in the array.
            unsafe { *element }.string().map(OsStr::from_bytes)
        };
        (0..).take_while(move |_| !self.0.is_null()).map_while(next)
    }
}

/// Most strings are short and ASCII, which is faster to check than UTF-8.
#[inline(always)]
fn utf8(bytes: &[u8]) -> std::result::Result<&str, Utf8Error> {
    if all_words(bytes, |word| word & (REPEAT_BYTE * 0x80) == 0) {
        // SAFETY: ASCII is UTF-8.
        Ok(unsafe { str::from_utf8_unchecked(bytes) })
    } else {
        str::from_utf8(bytes)
    }
}

// Formatting in place would make each successful call store the arguments first.
#[cold]
fn null(name: &str) -> Error {
    invalid(format!("{name} is NULL"))
}

#[cold]
fn bad_array(name: &str, len: usize, is_null: bool) -> Error {
    let fault = if is_null { "NULL" } else { "not aligned" };
    invalid(format!("{name} is {fault}, but has {len} elements"))
}

#[cold]
fn too_long(name: &str, len: usize) -> Error {
    invalid(format!("{name} has {len} elements, more than memory can hold"))
}

#[cold]
fn not_utf8(name: &str, offset: usize) -> Error {
    invalid(format!("{name} is not UTF-8")).with_offset(offset as u64)
}

/// Returns the size that a structure of the caller states.
///
/// # Safety
/// `given` is NULL or readable.
#[inline]
pub(crate) unsafe fn size_of_given<T: Versioned>(given: *const T) -> Result<usize> {
    let name = T::NAME;
    if given.is_null() || !given.is_aligned() {
        let fault = if given.is_null() { "NULL" } else { "not aligned" };
        return Err(invalid(format!("the {name} is {fault}")));
    }
    // SAFETY: the pointer is not NULL, and the structure starts with its size.
    let size = unsafe { given.cast::<usize>().read() };
    // Any release has the size and another field, and is made of whole words. A much larger size
    // means that the structure was not initialized.
    let is_possible = size.is_multiple_of(8) && (16..=mem::size_of::<T>() + 4096).contains(&size);
    if size != mem::size_of::<T>() && !is_possible {
        let text = format!("{name}.struct_size is {size}, expected sizeof({name})");
        return Err(invalid(text).with_limit(mem::size_of::<T>() as u64));
    }
    Ok(size)
}

impl<'a, T: Versioned> In<'a, T> {
    /// Returns a structure. If it is of another release, fields that the caller does not have are
    /// zero.
    #[inline]
    pub fn read(self) -> Result<Cow<'a, T>> {
        // SAFETY: C code passes NULL or a structure.
        let size = unsafe { size_of_given(self.0) }?;
        if size == mem::size_of::<T>() {
            // SAFETY: the pointer is aligned, not NULL, and the structure has all fields.
            return Ok(Cow::Borrowed(unsafe { &*self.0 }));
        }
        // SAFETY: the structure has the size that it states.
        let bytes = unsafe { slice::from_raw_parts(self.0.cast::<u8>(), size) };
        converted(bytes).map(Cow::Owned)
    }

    /// Like [`In::read`], but returns `None` for NULL.
    pub fn read_or_none(self) -> Result<Option<Cow<'a, T>>> {
        if self.is_null() { Ok(None) } else { self.read().map(Some) }
    }

    /// Returns an array of structures, all of which have the size that the first one states.
    ///
    /// # Safety
    /// `len` is the length that C code passed for this array.
    pub unsafe fn elements(
        self,
        len: usize,
    ) -> Result<impl Iterator<Item = Result<Cow<'a, T>>> + Clone> {
        // SAFETY: the array is NULL or has a first element.
        let size = if len > 0 { unsafe { size_of_given(self.0) }? } else { mem::size_of::<T>() };
        if len > isize::MAX.unsigned_abs() / size {
            return Err(too_long(&format!("the array of {}", T::NAME), len));
        }
        let element = move |index| {
            // SAFETY: `index` is less than the length, which the caller guarantees.
            In(unsafe { self.0.byte_add(size * index) }, PhantomData).read()
        };
        Ok((0..len).map(element))
    }
}

/// Converts a structure of another release.
#[cold]
fn converted<T: Versioned>(bytes: &[u8]) -> Result<T> {
    let known = bytes.len().min(mem::size_of::<T>());
    if bytes[known..].iter().any(|byte| *byte != 0) {
        let text = format!("{} has fields that this release of spanlog does not support", T::NAME);
        return Err(invalid(text).with_limit(mem::size_of::<T>() as u64));
    }
    let mut ours = mem::MaybeUninit::<T>::zeroed();
    // SAFETY: both have at least `known` bytes and do not overlap.
    unsafe { ours.as_mut_ptr().cast::<u8>().copy_from_nonoverlapping(bytes.as_ptr(), known) };
    // SAFETY: each field is zero or was set by the caller.
    Ok(unsafe { ours.assume_init() })
}

/// Returns the choice with the given number, or `None` for 0, which selects the default.
pub fn choice<T: Copy>(number: i32, name: &str, choices: &[(i32, T)]) -> Result<Option<T>> {
    if number == 0 {
        return Ok(None);
    }
    let found = choices.iter().find(|choice| choice.0 == number);
    found.map(|choice| Some(choice.1)).ok_or_else(|| {
        let last = choices.last().map_or(0, |choice| choice.0);
        invalid(format!("{name} is {number}: it must be from 0 to {last}"))
    })
}

/// Returns the choice with the given number, for an argument without a default.
pub fn required_choice<T: Copy>(number: i32, name: &str, choices: &[(i32, T)]) -> Result<T> {
    choice(number, name, choices)?.ok_or_else(|| invalid(format!("{name} is 0")))
}

/// Returns the number, or `None` for -1.
pub fn optional_u32(number: i64, name: &str) -> Result<Option<u32>> {
    if number == -1 {
        return Ok(None);
    }
    let out_of_range = |_| invalid(format!("{name} is {number}, expected -1 to 2^32 - 1"));
    u32::try_from(number).map(Some).map_err(out_of_range)
}

/// Converts a time in milliseconds, where -1 means none.
pub fn optional_duration(ms: i64, name: &str) -> Result<Option<Duration>> {
    match u64::try_from(ms) {
        Ok(ms) => Ok(Some(Duration::from_millis(ms))),
        Err(_) if ms == -1 => Ok(None),
        Err(_) => Err(invalid(format!("{name} is {ms}, expected at least -1"))),
    }
}

/// Refuses values in reserved fields, so that later releases can give them a meaning.
#[inline]
pub fn check_reserved(name: &str, reserved: i32) -> Result<()> {
    match reserved {
        0 => Ok(()),
        _ => Err(invalid(format!("{name}.reserved is {reserved}: it must be 0"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use spanlog_core::ErrorKind;

    #[derive(Clone, Copy, Debug, PartialEq)]
    #[repr(C)]
    struct Extended {
        struct_size: usize,
        old: u64,
        new: u64,
    }

    // SAFETY: the fields are three numbers of 8 bytes.
    unsafe impl Versioned for Extended {
        const NAME: &'static str = "extended";
    }

    fn text(text: &CStr) -> In<'_, c_char> {
        In(text.as_ptr(), PhantomData)
    }

    fn read(given: &[u64]) -> Result<Extended> {
        In(given.as_ptr().cast::<Extended>(), PhantomData).read().map(Cow::into_owned)
    }

    #[test]
    fn structures_of_other_releases_are_converted() {
        let same = Extended { struct_size: 24, old: 1, new: 2 };
        assert_eq!(read(&[24, 1, 2]).unwrap(), same);
        assert_eq!(read(&[16, 1, 77]).unwrap(), Extended { struct_size: 16, new: 0, ..same });
        assert_eq!(read(&[32, 1, 2, 0]).unwrap(), Extended { struct_size: 32, ..same });
        for wrong in [&[32, 1, 2, 3][..], &[0, 1, 2], &[8, 1, 2], &[20, 1, 2], &[u64::MAX, 1, 2]] {
            assert_eq!(read(wrong).unwrap_err().kind(), ErrorKind::Invalid, "{wrong:?}");
        }
    }

    #[test]
    fn arrays_of_other_releases_are_converted() {
        let given = [16u64, 1, 16, 2, 16, 3];
        let rows = In(given.as_ptr().cast::<Extended>(), PhantomData);
        // SAFETY: there are three elements of 16 bytes.
        let rows = unsafe { rows.elements(3) }.unwrap();
        assert_eq!(rows.map(|row| row.unwrap().old).collect::<Vec<_>>(), [1, 2, 3]);
    }

    #[test]
    fn impossible_lengths_are_refused() {
        let some = [1u64];
        for (data, len) in [(some.as_ptr(), usize::MAX), (std::ptr::null(), 1)] {
            // SAFETY: the array is refused before it is read.
            let refused = unsafe { In(data, PhantomData).array(len, "it") }.unwrap_err();
            assert_eq!(refused.kind(), ErrorKind::Invalid);
        }
        let null = In::<u64>(std::ptr::null(), PhantomData);
        // SAFETY: an empty array is not read.
        assert_eq!(unsafe { null.array(0, "it") }.unwrap(), [0; 0]);
    }

    /// ASCII is checked in words of 8 bytes, and the last word can overlap others.
    #[test]
    fn utf8_is_checked_to_the_last_byte() {
        for len in 0..40 {
            let plain = "x".repeat(len);
            assert_eq!(utf8(plain.as_bytes()), Ok(plain.as_str()));
            for at in 0..len {
                let mut bytes = plain.clone().into_bytes();
                bytes[at] = 0x80;
                assert_eq!(utf8(&bytes).unwrap_err().valid_up_to(), at, "{len}");
                let accented = format!("{}\u{e9}{}", &plain[..at], &plain[at..]);
                assert_eq!(utf8(accented.as_bytes()), Ok(accented.as_str()));
            }
        }
    }

    #[test]
    fn invalid_utf8_is_refused_with_its_offset() {
        let refused = text(c"ab\xff").text("topic").unwrap_err();
        assert_eq!((refused.kind(), refused.offset()), (ErrorKind::Invalid, Some(2)));
        assert!(In(std::ptr::null(), PhantomData).text("topic").is_err());
    }
}
