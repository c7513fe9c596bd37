//! The types that arguments of operations can have, and how they are sent to the owner.

use std::path::{self, Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use spanlog_engine::base::offsets::{Position, QueueOffset};
use spanlog_engine::directory::retention::Usage;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::options::{DirectoryOptions, Role};
use spanlog_engine::read::Boundary;

use crate::cursor::{CursorOffsets, CursorOptions, JobState, Seek};
use crate::encoding::Bytes;
use crate::options::Options;
use crate::replication::Assignment;
use crate::sharing::{SentCursorOptions, SentOptions};

/// An argument of an operation.
pub trait Argument<'a>: Copy {
    /// Its form in a request.
    type Sent: Serialize + Deserialize<'a>;

    /// Converts it in the client.
    fn to_sent(self) -> Result<Self::Sent>;

    /// Converts it back in the owner.
    fn from_sent(sent: &'a Self::Sent) -> Self;
}

/// Implements [`Argument`] for types that are sent as they are.
macro_rules! sent_unchanged {
    ($($type:ty),*) => {$(
        impl<'a> Argument<'a> for $type {
            type Sent = Self;

            fn to_sent(self) -> Result<Self> {
                Ok(self)
            }

            fn from_sent(sent: &Self) -> Self {
                *sent
            }
        }
    )*};
}

sent_unchanged!(bool, u32, u64, usize, i64, &'a str, Duration);
sent_unchanged!(Boundary, JobState, Position, QueueOffset, Role, Seek, Usage);

impl<'a, T: Argument<'a>> Argument<'a> for Option<T> {
    type Sent = Option<T::Sent>;

    fn to_sent(self) -> Result<Self::Sent> {
        self.map(T::to_sent).transpose()
    }

    fn from_sent(sent: &'a Self::Sent) -> Self {
        sent.as_ref().map(T::from_sent)
    }
}

impl<'a> Argument<'a> for &'a [u8] {
    type Sent = Bytes<'a>;

    fn to_sent(self) -> Result<Bytes<'a>> {
        Ok(Bytes(self))
    }

    fn from_sent(sent: &Bytes<'a>) -> Self {
        sent.0
    }
}

impl<'a> Argument<'a> for &'a [CursorOffsets] {
    type Sent = Vec<CursorOffsets>;

    fn to_sent(self) -> Result<Self::Sent> {
        Ok(self.to_vec())
    }

    fn from_sent(sent: &'a Self::Sent) -> Self {
        sent
    }
}

/// A path is made absolute, because the owner has another working directory.
impl<'a> Argument<'a> for &'a Path {
    type Sent = PathBuf;

    fn to_sent(self) -> Result<PathBuf> {
        path::absolute(self).map_err(|error| {
            Error::new(ErrorKind::Invalid, format!("invalid directory path: {error}")).at(self)
        })
    }

    fn from_sent(sent: &'a PathBuf) -> Self {
        sent
    }
}

impl<'a> Argument<'a> for &'a CursorOptions {
    type Sent = SentCursorOptions;

    fn to_sent(self) -> Result<Self::Sent> {
        Ok(SentCursorOptions(self.clone()))
    }

    fn from_sent(sent: &'a Self::Sent) -> Self {
        &sent.0
    }
}

impl<'a> Argument<'a> for &'a Options {
    type Sent = SentOptions;

    fn to_sent(self) -> Result<Self::Sent> {
        SentOptions::new(self, |_| true)
    }

    fn from_sent(sent: &'a Self::Sent) -> Self {
        &sent.0
    }
}

impl<'a> Argument<'a> for &'a Assignment {
    type Sent = Assignment;

    fn to_sent(self) -> Result<Assignment> {
        Ok(self.clone())
    }

    fn from_sent(sent: &'a Assignment) -> Self {
        sent
    }
}

impl<'a> Argument<'a> for &'a DirectoryOptions {
    type Sent = DirectoryOptions;

    fn to_sent(self) -> Result<DirectoryOptions> {
        let mut directory = self.clone();
        directory.path = self.path.as_path().to_sent()?;
        Ok(directory)
    }

    fn from_sent(sent: &'a DirectoryOptions) -> Self {
        sent
    }
}
