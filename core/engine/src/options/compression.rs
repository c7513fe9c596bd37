//! The values of the option `compression`.

use crate::choices;

/// How a store compresses the bodies of new messages. Readers get the original body.
///
/// ```
/// use spanlog::config::Compression;
/// assert_eq!("zlib".parse::<Compression>()?, Compression::Zlib);
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Compression {
    /// Bodies are stored as they are.
    #[default]
    None,
    /// LZ4, which takes less time. RocketMQ's Java clients can read it from version 4.9.4 on.
    Lz4,
    /// zlib, which saves more space. It is the default of RocketMQ's producers.
    Zlib,
}

choices!(Compression, "compression": None = "none", Lz4 = "lz4", Zlib = "zlib");
