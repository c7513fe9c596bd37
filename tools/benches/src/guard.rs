//! The ways in which a record can get to and from cached pages.

use std::fs::File;
use std::hint::black_box;
use std::os::unix::fs::FileExt;
use std::path::Path;

use memmap2::MmapMut;
use spanlog::internal::disk::{Access, Disk, OsDisk};

use crate::harness::{alternate, publish, rate, size};
use crate::protocol::Outcome;

const RECORD_BYTES: usize = 1024;

enum Way {
    Plain,
    Guarded,
    SystemCall,
}

/// Measures each way in the same file.
pub fn measure(dir: &Path) -> Outcome<()> {
    let len = size(256 << 20, 1 << 20);
    let path = dir.join("file");
    let file = File::create_new(&path)?;
    file.write_all_at(&vec![1; len], 0)?;
    // SAFETY: only this thread uses the file, and it keeps no slice between two records.
    let mut plain = unsafe { MmapMut::map_mut(&file) }?;
    let map = OsDisk::default().open(&path, Access::Write)?.map(Access::Write)?;
    let mut writer = map.writer().ok_or("the mapping has no writer")?;
    let mut record = vec![2; black_box(RECORD_BYTES)];
    let medians = alternate(&mut [Way::Plain, Way::Guarded, Way::SystemCall], |way| {
        let write = nanoseconds(len, |at| {
            match way {
                Way::Plain => plain[at..][..record.len()].copy_from_slice(&record),
                Way::Guarded => writer.put(at as u64, &record)?,
                Way::SystemCall => file.write_all_at(&record, at as u64)?,
            }
            Ok(())
        })?;
        let read = nanoseconds(len, |at| {
            let record = black_box(&mut record[..]);
            match way {
                Way::Plain => record.copy_from_slice(&plain[at..][..record.len()]),
                Way::Guarded => map.read(at as u64, record)?,
                Way::SystemCall => file.read_exact_at(record, at as u64)?,
            }
            Ok(())
        })?;
        Ok([write, read])
    })?;
    for (row, [write, read]) in ["plain copy", "guarded copy", "system call"].iter().zip(medians) {
        publish(row, "write", write);
        publish(row, "read", read);
    }
    Ok(())
}

/// Returns the time that `access` takes for a record of a file of `len` bytes.
fn nanoseconds(len: usize, mut access: impl FnMut(usize) -> Outcome<()>) -> Outcome<f64> {
    let per_second = rate(|| {
        (0..len).step_by(RECORD_BYTES).try_for_each(&mut access)?;
        Ok((len / RECORD_BYTES) as u64)
    })?;
    Ok(1e9 / per_second)
}
