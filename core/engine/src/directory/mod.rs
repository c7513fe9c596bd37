//! The directories of a store. [`Directories`] owns them: it finds and identifies them, measures
//! their disks, and creates the segment files in them.

mod allocate;
mod aside;
mod bounded_root;
mod capacity;
mod change;
mod configure;
mod creation;
mod cut;
mod directories;
mod drive;
mod drives;
mod duplicates;
mod following;
mod freeze;
mod given;
mod health;
mod history;
mod identified;
mod inventory;
mod leaving;
mod leftovers;
mod manifest;
mod mirrors;
mod moving;
mod next_segment;
mod ownership;
mod parity;
mod policy;
mod prefixes;
mod probe;
mod queue_calls;
mod queue_files;
mod registry;
mod remove;
mod reserve;
mod resolve;
pub mod retention;
mod root;
mod root_health;
mod saved;
mod segment_reserve;
mod segment_size;
mod space;
mod speed;
mod stale;
#[cfg(test)]
mod tests;
mod trials;
mod validity;
mod watching;
mod watermarks;

pub use crate::disk::PRIVATE_DIR;
pub use allocate::Allocator;
pub use aside::{aside_dirs, set_aside};
pub use bounded_root::BoundedRoot;
pub use configure::{Joined, SavedOptions, check_saved};
pub use creation::undoing_creation;
pub use directories::{Directories, ROCKETMQ_SEGMENT_BYTES, check_present};
pub use drives::Drives;
pub use freeze::FreezeCheck;
pub use given::{create_root, is_given, select_given};
pub use history::{History, MAX_GIVEN_VALUES};
pub use inventory::{Fault, Inventory, remove_unnamed_files};
pub use leftovers::Removal;
pub use mirrors::{check_two_disks, remove_mirrors};
pub use ownership::{check_labels, check_ownership, claim_links, is_labeled_for, lock_directories};
pub use policy::{OptionChange, Policy};
pub use queue_calls::QueueCalls;
pub use queue_files::QueueFiles;
pub use registry::{NO_QUEUE_FILES, Registry};
pub use reserve::{Reserve, with_reserve};
pub use resolve::{follow_labels, resolve, split_lists};
pub use root::{
    default_directory, read_registry, refuse_segment_directory, registry_path, write_registry,
};
pub use segment_reserve::remove_segment_reserve;
pub use space::{Shortage, SpaceSignal};
pub use validity::MirrorValidity;
pub use watermarks::SavedWatermarks;

pub(crate) use allocate::Limit;
pub(crate) use aside::{list_aside, set_aside_as};
pub(crate) use change::ChangeGuard;
pub(crate) use cut::{
    apply_cuts, cut_missing, drop_applied_cuts, drop_outdated_cuts, exempt_from_cut,
};
pub(crate) use directories::{computed_segment, queue_file_len_for};
pub(crate) use drive::{CALL_LIMIT, Drive, Pending, call_limit};
pub(crate) use following::find_next_segment;
pub(crate) use inventory::holds_records;
pub(crate) use leaving::Leaving;
pub(crate) use manifest::{
    Manifest, are_ceilings_void, confirm_ceilings, has_manifests, manifest_watermarks,
    outdate_logged, save_manifests, save_manifests_now, set_manifest_ends, set_manifest_start,
    void_ceilings, with_logged,
};
pub(crate) use mirrors::{FoundMirrors, MirrorFolder, has_shape, list_stand_ins};
pub(crate) use moving::OldFiles;
pub(crate) use moving::keep_old_mirror;
pub(crate) use parity::{Extent, ParityFile, STRIPE_BYTES, has_checksum, read_extents, xor};
pub(crate) use prefixes::read_marker;
pub(crate) use registry::{Abandoned, is_lost, parse_label, without_segments};
pub(crate) use remove::misleading_file;
pub(crate) use root::{holds_segments, refuse_dledger_root};
pub(crate) use saved::SavedFiles;
pub(crate) use segment_reserve::SegmentReserve;
pub(crate) use space::Meter;
pub(crate) use stale::ValidEnds;
pub(crate) use validity::span_of;
