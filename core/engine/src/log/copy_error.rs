//! The error of copying a segment, to another directory or to its mirror.

use crate::error::Error;

/// The side of a copy that has failed.
#[derive(Debug)]
pub(crate) enum CopyError {
    /// The bytes of the segment cannot be read completely. Another target does not help.
    Source(Error),
    /// The directory of the copy has failed. Another one may work.
    Target(Error),
}

impl CopyError {
    pub(crate) fn into_error(self) -> Error {
        let (Self::Source(error) | Self::Target(error)) = self;
        error
    }
}

pub(crate) type CopyResult<T> = std::result::Result<T, CopyError>;
