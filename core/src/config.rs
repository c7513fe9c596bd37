//! The values of [`Options`](crate::Options) and [`QueueOptions`](crate::QueueOptions), and their
//! descriptions.

pub use spanlog_engine::directory::OptionChange;
pub use spanlog_engine::options::{
    Compression, DeleteHours, DirectoryOptions, OnDamage, OptionInfo, OptionKind, OptionScope,
    OptionValue, Placement, Quantifier, Redundancy, Role, Thresholds,
};

pub use crate::options::AddressSet;
pub use crate::queue::{MAX_READER_NAME_BYTES, MAX_READERS, OnFull, QueueDurability};
