//! Cursors: named consumers of a topic. They track and save which messages of each queue were
//! delivered and which were acknowledged. A delivery is *pending* until it is acknowledged.
//!
//! [`Cursors`] has an `Entry` for each cursor of a store, with a `Progress` for each of its
//! queues. Each open handle of a cursor is a [`Member`]. `poll`, `dead_letter` and `reclaim` add
//! one activity each to it. The journal saves all cursors; `saved` loads them, and `state`, `pages`
//! and `time` have the encoding of their values. `sets` and `reasons` keep those short.
//!
//! `view` counts and lists the jobs of a cursor, with the help of a `tally` of earlier reports.
//! `purge` discards them or sends dead letters back, whose properties are in `letters`.
//! `hold` keeps their segments, `vacate` copies them out of old ones, and `moved` finds the copies.
//! `unwritten` has the dead jobs whose letters wait for space, and `room` reserves the journal's.
//!
//! # Lock order
//!
//! `Cursors::entries`, then `Entry::state` of one cursor, then the locks of the journal and of the
//! engine. `Entry::moving` is taken before `Entry::state`, and held while a dead letter is read and
//! appended. Before it comes `Entry::redriving`, while letters are sent back, and after that one
//! `Entry::tally`.
//! Deleting a topic locks the states of all its cursors, in the order of their names.
//! Cleaning takes `Entry::tally`, so nothing is appended while that is held. `Cursors::last_move`
//! is held without any other lock of a cursor, and precedes those of the journal and the engine.

mod awaited;
mod configure;
mod corrupt;
mod counters;
mod cursors;
mod dead_letter;
mod delivery;
mod entry;
mod expiry;
mod history;
mod hold;
mod jobs;
mod lease;
mod letters;
mod lost;
mod member;
mod moved;
mod name;
mod notes;
mod options;
mod outlook;
mod pages;
mod poll;
mod progress;
mod progress_map;
mod provisional;
mod purge;
mod reasons;
mod reclaim;
mod report;
mod room;
mod saved;
mod seek;
mod sets;
mod settings;
mod state;
mod tally;
#[cfg(test)]
mod tests;
mod time;
mod unfinished;
mod unflushed;
mod unwritten;
mod vacate;
mod view;

pub(crate) use configure::Origin;
pub(crate) use cursors::{AppendDeadLetter, Cursors};
#[cfg(test)]
pub(crate) use dead_letter::Attempts;
pub use delivery::{Delivered, Delivery, DeliveryIter, MissedRange};
pub use entry::Entry;
pub use jobs::{JobCounts, JobReport, JobState};
pub use lease::Lease;
pub use member::{Member, clean_reason};
pub use name::{check_name, is_dead_letter_topic};
pub use options::CursorOptions;
pub use purge::Appender;
pub use report::{CursorOffsets, CursorQueue, CursorReport, Lag};
pub use saved::{SavedCursors, decode_cursors, decode_value};
pub use seek::Seek;
pub use state::CursorState;
pub use unfinished::{CursorsByTopic, Unfinished, UnfinishedJobs};
pub use unflushed::Unflushed;
pub use view::CursorView;
