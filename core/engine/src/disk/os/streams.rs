//! Keeps descriptors away from the numbers of the standard streams.

use std::fs::{File as SystemFile, OpenOptions};
use std::io;
use std::os::fd::{AsRawFd, IntoRawFd};

/// Moves an open file to a descriptor above 2. Descriptors 0 to 2 are free if the host has closed
/// its standard streams. Its later output would then be written into the file.
pub fn above_standard_streams(file: SystemFile) -> io::Result<SystemFile> {
    if file.as_raw_fd() > libc::STDERR_FILENO {
        return Ok(file);
    }
    // `try_clone` uses the lowest free descriptor from 3.
    let moved = file.try_clone();
    drop(file);
    occupy_standard_streams();
    moved
}

/// Opens `/dev/null` at all free descriptors from 0 to 2, so that no later file gets one of them
/// even temporarily.
fn occupy_standard_streams() {
    while let Ok(null) = OpenOptions::new().read(true).write(true).open("/dev/null") {
        if null.as_raw_fd() > libc::STDERR_FILENO {
            return;
        }
        let _ = null.into_raw_fd();
    }
}
