//! The mirrors of an open log (`docs/design/redundancy.md`).
//!
//! One promise is enforced here: **a valid mirror has every durable byte of its segment, and no
//! byte of another history.** A mirror that cannot keep it is removed, or else made void, before
//! the change of the log counts as durable.
//!
//! | File | Contents |
//! |---|---|
//! | `state.rs` | what is known about the mirrors, behind one lock |
//! | `guard.rs` | the holder of that lock: removes and voids mirrors |
//! | `transfer.rs` | copies bytes of a segment to a mirror |
//! | `write.rs` | the part of each flush that writes and names them |
//! | `parity.rs` | writes the parity of a group, which yields a mirror of each member |
//! | `folders.rs` | lists the folders: when the log is opened, and when a disk returns |
//! | `outdated.rs` | compares the segments of a disk from a snapshot with their mirrors |

mod folders;
mod guard;
mod outdated;
mod parity;
mod state;
mod transfer;
mod write;

pub(crate) use folders::{has_unmirrored_records, open_mirrors, review_folders};
pub(crate) use guard::{MirrorGuard, discard_mirrors};
pub(crate) use outdated::{outdated_files, set_outdated_aside, undo_rollback};
pub(crate) use parity::{NewParity, ParityFlush};
pub(crate) use state::{Mirrors, OpenMirror};
pub(crate) use write::{
    Room, adopt_mirror, best_target, create_mirror, no_room_for_copy, update_mirrors,
};
pub(super) use write::{finish_mirrors, start_mirrors};
