//! The options of the engine, and the macros that define tables of options.
//!
//! [`option_table!`](crate::option_table) turns a table with one row per option into a structure
//! with defaults, setters, range checks and descriptions. [`store_options!`](crate::store_options)
//! contains the rows of the engine: [`Options`] has only these, and another crate may add its own.
//! The type of a row is a [`value::Value`].
//!
//! Options are the only configuration: the engine reads no environment variables and has no global
//! settings.

pub mod choices;
mod compression;
mod directory;
mod disks;
mod durability;
mod given;
mod hours;
pub mod quantity;
mod store;
pub mod table;
pub mod value;

pub use compression::Compression;
pub use directory::DirectoryOptions;
pub use disks::{Placement, Quantifier, Redundancy, Role, Thresholds, check_range};
pub use durability::{Durability, OnDamage, millis};
pub use given::{Given, Origin, Setting};
pub(crate) use given::{option_of_key, split_parts};
pub use hours::DeleteHours;
pub use store::{Options, multiple};
pub use table::{OptionInfo, OptionScope, Table};
pub use value::{OptionKind, OptionValue};
