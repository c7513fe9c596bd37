//! The less common arguments and results of a [`Cursor`](crate::Cursor).

pub use crate::cursor::{CursorOffsets, Delivered, DeliveryIter, JobState, MissedRange, Seek};
