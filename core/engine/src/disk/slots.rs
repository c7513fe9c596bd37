//! Two slots for one small value, written alternately: a torn write leaves the other slot intact.
//!
//! The file has two sectors of 4096 bytes, with a slot at the start of each:
//!
//! | bytes | content |
//! |---|---|
//! | 0-3 | magic, `SPLS` |
//! | 4-7 | version of the layout, 2 |
//! | 8-15 | sequence number of the write, from 1 |
//! | 16-19 | length of the payload, 0 to 480 |
//! | 20-23 | checksum of bytes 0 to 511, computed with zeros in this field |
//! | 24-503 | payload, then zeros |
//! | 504-511 | zeros |
//!
//! Integers are big-endian and signed. A slot fits into a sector of 512 bytes, which most disks
//! write atomically. All later versions keep the magic, version and checksum fields in place, so
//! that an older release can distinguish a newer slot from a corrupt one.

use std::path::Path;
use std::sync::Arc;

use super::{Access, Disk, File, open_or_take_over};
use crate::base::bytes::{array, put, read_i32, read_i64};
use crate::base::crc::checksum;
use crate::error::{Error, ErrorKind, Result};

const MAGIC: [u8; 4] = *b"SPLS";
const VERSION: i32 = 2;

/// Size of a slot in bytes: the part of a sector that is read, written and checked.
const SLOT_BYTES: usize = 512;
/// Distance between the two slots in bytes.
const SECTOR_BYTES: u64 = 4096;

const VERSION_AT: usize = 4;
const SEQUENCE_AT: usize = 8;
const LEN_AT: usize = 16;
const CHECKSUM_AT: usize = 20;
const PAYLOAD_AT: usize = 24;

const _: () = assert!(PAYLOAD_AT + Slots::MAX_PAYLOAD <= SLOT_BYTES);
const _: () = assert!(Slots::LEN == 2 * SECTOR_BYTES);

/// The sequence number of a write, and the value. The valid slot with the higher number is current.
pub type WrittenValue = (i64, Vec<u8>);

/// Decodes the two slots in `page`. A slot is `None` if it was never written. Missing bytes count
/// as zeros.
///
/// # Errors
/// `Corrupt` for a corrupt slot, for example after a torn write, or `Version` if another release
/// wrote it.
pub fn decode_slots(page: &[u8]) -> [Result<Option<WrittenValue>>; 2] {
    [0, SECTOR_BYTES as usize].map(|at| {
        let mut slot = [0; SLOT_BYTES];
        let found = page.get(at..).unwrap_or_default();
        let len = found.len().min(SLOT_BYTES);
        slot[..len].copy_from_slice(&found[..len]);
        decode(slot)
    })
}

/// A small value that is replaced atomically, in a file of its own. Only one `Slots` may write the
/// file at a time.
///
/// ```
/// use std::path::Path;
/// use spanlog::internal::disk::MemDisk;
/// use spanlog::internal::slots::Slots;
/// # fn main() -> spanlog::Result<()> {
/// let disk = MemDisk::new();
/// let (mut slots, before) = Slots::open_or_create(&disk, Path::new("/state"))?;
/// assert_eq!(before, None);
/// slots.write(b"state")?;
/// assert_eq!(Slots::read(&disk, Path::new("/state"))?.as_deref(), Some(b"state".as_slice()));
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Slots {
    file: Arc<dyn File>,
    sequence: i64,
    /// Offset of the next write: the slot that does not contain the current value.
    next: u64,
    /// Set if an fsync failed.
    failed: bool,
}

impl Slots {
    /// Length of the file in bytes.
    pub const LEN: u64 = 8192;

    /// Maximum length of the value in bytes.
    pub const MAX_PAYLOAD: usize = 480;

    /// Bytes of records that justify a write that only saves their end: four times its block.
    #[doc(hidden)]
    pub const WORTHWHILE_BYTES: u64 = 4 * SECTOR_BYTES;

    /// Opens a file and returns its newest valid value: `None` if none was ever written or if both
    /// slots are corrupt. Creates the file durably if it does not exist or if a crash left it
    /// incomplete.
    ///
    /// # Errors
    /// [`ErrorKind::Version`] if another release wrote the file, or any error of the disk.
    pub fn open_or_create(disk: &dyn Disk, path: &Path) -> Result<(Self, Option<Vec<u8>>)> {
        let dir = path.parent().expect("the file is in a directory");
        let file = match disk.stat(path)? {
            Some(stat) if stat.len == Self::LEN => open_or_take_over(disk, path)?,
            found => {
                if found.is_some() {
                    disk.remove(path)?;
                }
                let file = disk.create_reserved(dir, Self::LEN)?;
                // Allocates all blocks, even on file systems that cannot reserve them: the value
                // must remain writable when the disk is full.
                file.write_at(0, &[0; Self::LEN as usize])?;
                file.sync()?;
                file.link(path)?;
                file
            }
        };
        // An existing file needs this as well: the process that created it may have been killed
        // before it synced the directory.
        disk.sync_dir(dir)?;
        Self::load(file).map_err(|error| error.at(path))
    }

    /// Returns the newest valid value of a file, or `None` if there is none.
    ///
    /// # Errors
    /// As [`Slots::open_or_create`].
    pub fn read(disk: &dyn Disk, path: &Path) -> Result<Option<Vec<u8>>> {
        match disk.stat(path)? {
            Some(stat) if stat.len == Self::LEN => {
                let file = disk.open(path, Access::Read)?;
                Ok(Self::load(file).map_err(|error| error.at(path))?.1)
            }
            _ => Ok(None),
        }
    }

    fn load(file: Arc<dyn File>) -> Result<(Self, Option<Vec<u8>>)> {
        let mut page = [0; SECTOR_BYTES as usize + SLOT_BYTES];
        file.read_at(0, &mut page)?;
        let mut newest = None;
        for (slot, decoded) in [0, SECTOR_BYTES].into_iter().zip(decode_slots(&page)) {
            match decoded {
                Ok(Some((sequence, value))) => newest = newest.max(Some((sequence, slot, value))),
                Ok(None) => {}
                Err(error) if error.kind() == ErrorKind::Corrupt => {}
                Err(error) => return Err(error.with_offset(slot)),
            }
        }
        let (sequence, slot, value) = match newest {
            Some((sequence, slot, value)) => (sequence, slot, Some(value)),
            None => (0, SECTOR_BYTES, None),
        };
        Ok((Self { file, sequence, next: SECTOR_BYTES - slot, failed: false }, value))
    }

    /// Replaces the value durably. After a failure the previous value is still intact.
    ///
    /// # Errors
    /// As [`Slots::put`], or if the fsync fails. After a failed fsync, all further calls return
    /// [`ErrorKind::Poisoned`].
    pub fn write(&mut self, payload: &[u8]) -> Result<()> {
        self.put(payload)?;
        self.failed = true;
        self.file.sync()?;
        self.failed = false;
        self.sequence += 1;
        self.next = SECTOR_BYTES - self.next;
        Ok(())
    }

    /// Writes a value without flushing it. Until the next [`Slots::write`], all values are written
    /// to the same slot, so that the other one stays valid.
    ///
    /// # Errors
    /// [`ErrorKind::TooLarge`] if `payload` is longer than [`Slots::MAX_PAYLOAD`];
    /// [`ErrorKind::Io`] or [`ErrorKind::Full`] if the write fails. The previous value remains
    /// current then, and the call may be retried.
    pub fn put(&self, payload: &[u8]) -> Result<()> {
        self.check_writable()?;
        if payload.len() > Self::MAX_PAYLOAD {
            let error = Error::new(ErrorKind::TooLarge, "the value is too large for a slot");
            return Err(error.with_limit(Self::MAX_PAYLOAD as u64));
        }
        debug_assert!(matches!(self.next, 0 | SECTOR_BYTES), "a slot begins a sector");
        self.file.write_at(self.next, &encode(self.sequence + 1, payload))
    }

    /// Fails with `Poisoned` after a failed fsync.
    pub(crate) fn check_writable(&self) -> Result<()> {
        if self.failed {
            return Err(Error::new(ErrorKind::Poisoned, "an earlier fsync of the slots failed"));
        }
        Ok(())
    }

    /// Returns the file, for example to sync it.
    #[must_use]
    pub fn file(&self) -> &Arc<dyn File> {
        &self.file
    }
}

fn encode(sequence: i64, payload: &[u8]) -> [u8; SLOT_BYTES] {
    assert!(payload.len() <= Slots::MAX_PAYLOAD, "the value fits into a slot");
    let mut slot = [0; SLOT_BYTES];
    put(&mut slot, 0, &MAGIC);
    put(&mut slot, VERSION_AT, &VERSION.to_be_bytes());
    put(&mut slot, SEQUENCE_AT, &sequence.to_be_bytes());
    put(&mut slot, LEN_AT, &(payload.len() as i32).to_be_bytes());
    put(&mut slot, PAYLOAD_AT, payload);
    let sum = checksum(&slot);
    put(&mut slot, CHECKSUM_AT, &sum.to_be_bytes());
    slot
}

fn decode(mut slot: [u8; SLOT_BYTES]) -> Result<Option<WrittenValue>> {
    if slot == [0; SLOT_BYTES] {
        return Ok(None);
    }
    let corrupt = || Error::new(ErrorKind::Corrupt, "the slot is corrupt");
    let sum = array(&slot, CHECKSUM_AT).map(u32::from_be_bytes);
    put(&mut slot, CHECKSUM_AT, &[0; 4]);
    if array(&slot, 0) != Some(MAGIC) || sum != Some(checksum(&slot)) {
        return Err(corrupt());
    }
    match read_i32(&slot, VERSION_AT) {
        Some(VERSION) => decode_value(&slot).map(Some).ok_or_else(corrupt),
        Some(other) if other > 0 => {
            let message = format!("unsupported slot version: {other}, written by another release");
            Err(Error::new(ErrorKind::Version, message).with_limit(VERSION as u64))
        }
        _ => Err(corrupt()),
    }
}

fn decode_value(slot: &[u8]) -> Option<WrittenValue> {
    let sequence = read_i64(slot, SEQUENCE_AT).filter(|sequence| *sequence > 0)?;
    let len = usize::try_from(read_i32(slot, LEN_AT)?).ok()?;
    if len > Slots::MAX_PAYLOAD {
        return None;
    }
    Some((sequence, slot.get(PAYLOAD_AT..PAYLOAD_AT + len)?.to_vec()))
}

#[cfg(test)]
#[path = "slots_tests.rs"]
mod tests;
