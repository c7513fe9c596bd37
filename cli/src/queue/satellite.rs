//! Reads the queue files of SkyWalking Satellite's mmap-queue.
//!
//! `meta.dat` consists of ten 64-bit words: the version (1), four positions, and the capacity in
//! segments. Each position is a segment number and an offset in the segment. They are, in this
//! order: the next write, the end of the flushed data (the watermark), the end of the committed
//! data, and the next read. Segment N is stored in the file `M_segment.dat`, where M is N modulo
//! the capacity.
//!
//! Words are little-endian. A record consists of a word with its length, followed by the payload,
//! which can continue in the next segment. The length word never spans two segments: if it does not
//! fit, the record starts in the next segment. There are no checksums, and old data is never
//! erased. Data past the watermark is therefore read only if it consists of records that end
//! exactly at the next write.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use spanlog::internal::bytes::array;
use spanlog::internal::disk::{Access, Disk, File};
use spanlog::{Error, ErrorKind, Result};

/// Number of bytes in use in the meta page.
const META_BYTES: usize = 80;

/// Size of the length word of a record.
const WORD_BYTES: u64 = 8;

/// Upper limit for the length of a record. Satellite's default limit is 20 KiB.
const MAX_RECORD_BYTES: u64 = 1 << 30;

/// A queue directory of SkyWalking Satellite, opened read-only. Returns the records that were not
/// committed, for import into a [`Queue`](spanlog::Queue).
#[derive(Debug)]
pub struct SatelliteQueue {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    capacity: u64,
    segment_len: u64,
    at: u64,
    end: u64,
    /// Number of bytes past the watermark that are read, and that are skipped because they are
    /// invalid.
    past_watermark: (u64, u64),
    open: Option<(u64, Arc<dyn File>)>,
}

impl SatelliteQueue {
    /// Opens the queue in `dir`. Satellite must not be running.
    ///
    /// # Errors
    /// * [`ErrorKind::Invalid`]: `dir` contains no Satellite queue.
    /// * [`ErrorKind::Version`]: a newer version of Satellite wrote the queue.
    /// * [`ErrorKind::Corrupt`]: the meta page is inconsistent, or does not match the segments.
    /// * [`ErrorKind::Io`]: a disk operation failed.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path) -> Result<Self> {
        let path = dir.join("meta.dat");
        let missing = || {
            Error::new(
                ErrorKind::Invalid,
                "not a queue directory of SkyWalking Satellite: meta.dat is missing",
            )
            .at(dir)
        };
        let meta = disk.read(&path)?.ok_or_else(missing)?;
        let words = words(&meta, &path)?;
        let [version, capacity] = [words[0], words[9]];
        if version > 1 {
            let error =
                Error::new(ErrorKind::Version, "unsupported version of the Satellite queue format")
                    .at(&path);
            return Err(error.with_offset(version).with_limit(1));
        }
        let past_watermark = (0, 0);
        let segment_len = segment_len(disk.as_ref(), dir)?;
        let mut queue = Self {
            disk,
            dir: dir.to_owned(),
            capacity,
            segment_len,
            at: 0,
            end: 0,
            past_watermark,
            open: None,
        };
        queue.locate_records(&words, &path)?;
        Ok(queue)
    }

    /// Validates the positions of the meta page and determines the range to read.
    fn locate_records(&mut self, words: &[u64; 10], path: &Path) -> Result<()> {
        let corrupt = |text| Error::new(ErrorKind::Corrupt, text).at(path);
        let position = |at: usize| {
            let segment = words[at];
            let offset = words[at + 1];
            let base = segment.checked_mul(self.segment_len.max(1))?;
            (offset <= self.segment_len).then(|| base.checked_add(offset)).flatten()
        };
        let [Some(writing), Some(watermark), Some(committed)] =
            [position(1), position(3), position(5)]
        else {
            return Err(corrupt("a position in the Satellite meta page is outside its segment"));
        };
        let max = self.capacity.saturating_mul(self.segment_len);
        let oldest = committed.min(watermark);
        if writing < watermark || writing < committed || writing - oldest > max {
            let error = corrupt("inconsistent positions in the Satellite meta page");
            return Err(error.with_offset(writing).with_limit(oldest.saturating_add(max)));
        }
        // If more was committed than flushed, everything up to the commit is done, even if it is
        // invalid.
        self.at = committed;
        self.end = watermark.max(committed);
        let unflushed = writing - self.end;
        if self.parses(self.end, writing)? {
            self.past_watermark = (unflushed, 0);
            self.end = writing;
        } else {
            self.past_watermark = (0, unflushed);
        }
        Ok(())
    }

    /// Returns true if the range consists of complete records.
    fn parses(&mut self, mut at: u64, end: u64) -> Result<bool> {
        while at < end {
            match self.payload_at(at)? {
                Some((first, len)) if len <= end.saturating_sub(first) => at = first + len,
                _ => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Returns the position and length of the payload of the record at `at`, or `None` if there is
    /// no valid length. Satellite never writes empty records.
    fn payload_at(&mut self, at: u64) -> Result<Option<(u64, u64)>> {
        let left = self.segment_len - at % self.segment_len;
        let at = if left < WORD_BYTES { at + left } else { at };
        let mut word = [0; WORD_BYTES as usize];
        if !self.read(at, &mut word)? {
            return Ok(None);
        }
        let len = u64::from_be_bytes(word).swap_bytes();
        Ok((1..=MAX_RECORD_BYTES).contains(&len).then_some((at + WORD_BYTES, len)))
    }

    /// Reads `bytes` from position `at` on, across segments. Returns false if a segment file is
    /// missing.
    fn read(&mut self, mut at: u64, mut bytes: &mut [u8]) -> Result<bool> {
        while !bytes.is_empty() {
            let number = at / self.segment_len;
            let offset = at % self.segment_len;
            let Some(file) = self.file(number)? else { return Ok(false) };
            let now = bytes.len().min((self.segment_len - offset) as usize);
            let (head, rest) = bytes.split_at_mut(now);
            file.read_at(offset, head)?;
            at += now as u64;
            bytes = rest;
        }
        Ok(true)
    }

    fn file(&mut self, number: u64) -> Result<Option<Arc<dyn File>>> {
        if let Some((_, file)) = self.open.as_ref().filter(|(open, _)| *open == number) {
            return Ok(Some(Arc::clone(file)));
        }
        let path = segment_path(&self.dir, number % self.capacity.max(1));
        if self.disk.stat(&path)?.is_none() {
            return Ok(None);
        }
        let file = self.disk.open(&path, Access::Read)?;
        if file.len_bytes() != self.segment_len {
            return Err(Error::new(
                ErrorKind::Corrupt,
                "the Satellite segment files differ in length",
            )
            .at(&path)
            .with_offset(file.len_bytes())
            .with_limit(self.segment_len));
        }
        self.open = Some((number, Arc::clone(&file)));
        Ok(Some(file))
    }

    /// Returns the payload of the next unacknowledged record, or `None` at the end.
    ///
    /// # Errors
    /// * [`ErrorKind::Corrupt`]: there is no valid record, although data was flushed.
    /// * [`ErrorKind::Io`]: a disk operation failed.
    pub fn next_record(&mut self) -> Result<Option<Vec<u8>>> {
        if self.at >= self.end {
            return Ok(None);
        }
        let found = self.payload_at(self.at)?.filter(|(first, len)| first + len <= self.end);
        let (first, len) = found.ok_or_else(|| self.corrupt())?;
        let mut payload = vec![0; len as usize];
        if !self.read(first, &mut payload)? {
            return Err(self.corrupt());
        }
        self.at = first + len;
        Ok(Some(payload))
    }

    fn corrupt(&self) -> Error {
        let number = self.at / self.segment_len % self.capacity.max(1);
        Error::new(ErrorKind::Corrupt, "no valid Satellite record at this offset")
            .at(&segment_path(&self.dir, number))
            .with_offset(self.at % self.segment_len)
            .with_limit(self.segment_len)
    }

    /// Returns the number of bytes past the watermark that are valid records and are read.
    pub fn taken_beyond_watermark_bytes(&self) -> u64 {
        self.past_watermark.0
    }

    /// Returns the number of bytes past the watermark that are skipped because they are not valid
    /// records.
    pub fn left_beyond_watermark_bytes(&self) -> u64 {
        self.past_watermark.1
    }
}

fn words(meta: &[u8], path: &Path) -> Result<[u64; 10]> {
    let short = || {
        let error = Error::new(ErrorKind::Corrupt, "the Satellite meta page is too short");
        error.at(path).with_offset(meta.len() as u64).with_limit(META_BYTES as u64)
    };
    let mut words = [0; 10];
    for (at, word) in words.iter_mut().enumerate() {
        let bytes = array(meta, 8 * at).ok_or_else(short)?;
        *word = u64::from_be_bytes(bytes).swap_bytes();
    }
    Ok(words)
}

fn segment_path(dir: &Path, index: u64) -> PathBuf {
    dir.join(format!("{index}_segment.dat"))
}

/// Returns the segment length, which is the length of the first segment file.
fn segment_len(disk: &dyn Disk, dir: &Path) -> Result<u64> {
    let entries = disk.list(dir)?;
    let segments = entries.iter().filter(|entry| entry.name.ends_with("_segment.dat"));
    let Some(first) = segments.min_by_key(|entry| &entry.name) else { return Ok(1) };
    match first.len {
        0 => Err(Error::new(ErrorKind::Corrupt, "the Satellite segment file is empty")
            .at(&dir.join(&first.name))
            .with_offset(0)),
        len => Ok(len),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use spanlog::internal::disk::MemDisk;

    const SEGMENT: u64 = 4096;
    const CAPACITY: u64 = 5;

    /// A queue directory in Satellite's format, built from the description of the format.
    struct SatelliteDir {
        disk: Arc<MemDisk>,
        writing: u64,
        watermark: u64,
        committed: u64,
        segments: Vec<Vec<u8>>,
    }

    impl SatelliteDir {
        fn new() -> Self {
            // Old data of reused segments, in which every word is a plausible length.
            let stale: Vec<u8> = [17_u64.swap_bytes().to_be_bytes(); 512].concat();
            let segments = vec![stale; CAPACITY as usize];
            Self {
                disk: Arc::new(MemDisk::new()),
                writing: 0,
                watermark: 0,
                committed: 0,
                segments,
            }
        }

        fn put(&mut self, bytes: &[u8]) {
            for &byte in bytes {
                let segment = (self.writing / SEGMENT % CAPACITY) as usize;
                self.segments[segment][(self.writing % SEGMENT) as usize] = byte;
                self.writing += 1;
            }
        }

        fn push(&mut self, payload: &[u8]) {
            let left = SEGMENT - self.writing % SEGMENT;
            self.writing += if left < 8 { left } else { 0 };
            self.put(&(payload.len() as u64).swap_bytes().to_be_bytes());
            self.put(payload);
        }

        fn meta(&self) -> Vec<u8> {
            let pair = |at: u64| [at / SEGMENT, at % SEGMENT];
            let pairs = [self.writing, self.watermark, self.committed, self.committed].map(pair);
            let words = [&[1][..], &pairs.concat(), &[CAPACITY]].concat();
            words.iter().flat_map(|word| word.swap_bytes().to_be_bytes()).collect()
        }

        fn open(&self) -> Result<SatelliteQueue> {
            let dir = Path::new("/pipe");
            self.disk.make_dir(dir).unwrap();
            self.disk.write(&dir.join("meta.dat"), &self.meta());
            for (index, bytes) in self.segments.iter().enumerate() {
                self.disk.write(&segment_path(dir, index as u64), bytes);
            }
            SatelliteQueue::open(Arc::clone(&self.disk) as Arc<dyn Disk>, dir)
        }
    }

    fn all(queue: &mut SatelliteQueue) -> Vec<Vec<u8>> {
        std::iter::from_fn(|| queue.next_record().expect("read a record")).collect()
    }

    fn payload(number: usize) -> Vec<u8> {
        vec![number as u8; 500 + number * 97]
    }

    #[test]
    fn unacknowledged_records_are_read_across_segments() {
        let mut source = SatelliteDir::new();
        (0..10).for_each(|number| source.push(&payload(number)));
        source.committed = source.writing;
        (10..16).for_each(|number| source.push(&payload(number)));
        source.watermark = source.writing;
        let mut queue = source.open().unwrap();
        assert_eq!(all(&mut queue), (10..16).map(payload).collect::<Vec<_>>());
        assert_eq!(queue.taken_beyond_watermark_bytes(), 0);
    }

    #[test]
    fn bytes_past_watermark_are_read_only_if_they_parse() {
        let mut source = SatelliteDir::new();
        source.push(b"flushed");
        source.watermark = source.writing;
        source.push(b"not flushed");
        source.push(&payload(20));
        let mut queue = source.open().unwrap();
        assert_eq!(all(&mut queue).len(), 3);
        assert_eq!(queue.taken_beyond_watermark_bytes(), source.writing - source.watermark);
        // A length that was lost in a power loss.
        source.segments[0][source.watermark as usize..][..8].copy_from_slice(&[0; 8]);
        let mut queue = source.open().unwrap();
        assert_eq!(all(&mut queue), [b"flushed"]);
        assert_eq!(queue.left_beyond_watermark_bytes(), source.writing - source.watermark);
        // A length that does not lead to the next write.
        source.segments[0][source.watermark as usize..][..8]
            .copy_from_slice(&[9, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(all(&mut source.open().unwrap()), [b"flushed"]);
    }

    /// Satellite itself reads old data as records in this case.
    #[test]
    fn records_committed_past_watermark_are_skipped() {
        let mut source = SatelliteDir::new();
        source.push(b"flushed");
        source.watermark = source.writing;
        source.push(b"acknowledged");
        source.committed = source.writing;
        source.push(b"waiting");
        assert_eq!(all(&mut source.open().unwrap()), [b"waiting"]);
        source.writing = source.watermark;
        assert_eq!(source.open().unwrap_err().kind(), ErrorKind::Corrupt);
    }

    #[test]
    fn reused_segment_files_are_read() {
        let mut source = SatelliteDir::new();
        for number in 0..60 {
            source.committed = source.writing;
            source.push(&payload(number % 20));
        }
        source.watermark = source.writing;
        assert_eq!(all(&mut source.open().unwrap()), [payload(59 % 20)]);
    }

    /// With any bit flipped, the result is a list of records or an error, never a panic or an
    /// endless loop.
    #[test]
    fn corrupt_meta_page_never_panics() {
        let mut source = SatelliteDir::new();
        (0..8).for_each(|number| source.push(&payload(number)));
        source.watermark = source.writing;
        source.open().unwrap();
        let dir = Path::new("/pipe");
        let meta = source.meta();
        for bit in 0..meta.len() * 8 {
            let mut flipped = meta.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            source.disk.write(&dir.join("meta.dat"), &flipped);
            let disk = Arc::clone(&source.disk) as Arc<dyn Disk>;
            let read = SatelliteQueue::open(disk, dir).and_then(|mut queue| {
                let mut count = 0;
                while queue.next_record()?.is_some() {
                    count += 1;
                }
                Ok(count)
            });
            match read {
                Ok(count) => assert!(count <= CAPACITY * SEGMENT / 9, "bit {bit}: {count} records"),
                Err(error) => assert!(error.path().is_some(), "bit {bit}: {error}"),
            }
        }
        for len in 0..meta.len() {
            source.disk.write(&dir.join("meta.dat"), &meta[..len]);
            let disk = Arc::clone(&source.disk) as Arc<dyn Disk>;
            let error = SatelliteQueue::open(disk, dir).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Corrupt, "{len} bytes");
        }
    }
}
