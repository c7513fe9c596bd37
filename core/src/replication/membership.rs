//! The file with the role of a store in its group (`FORMAT.md`, section 8).

use std::path::Path;

use serde::{Deserialize, Serialize};
use spanlog_engine::base::crc::checksum;
use spanlog_engine::base::offsets::Position;
use spanlog_engine::disk::Disk;
use spanlog_engine::error::{Error, ErrorKind, Result};

use crate::encoding::decode;

/// The first bytes of the file.
const MAGIC: &[u8] = b"SPLR\0\0\0\x01";

/// The term of one leader. The upper 32 bits count promotions. The others are random, so that
/// concurrent promotions differ. Records from before the first promotion have epoch 0.
pub type Epoch = u64;

/// What a node keeps across restarts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// Random id of the node; 0 in a store that was never replicated.
    pub node: u64,
    /// Random id of its group; 0 until it has promised an epoch.
    pub group: u64,
    /// The node ignores leaders of earlier epochs.
    pub promised: Epoch,
    /// The node is the leader of that epoch.
    pub is_leader: bool,
    /// False until a new node has caught up once. It may replace a node that had acknowledged more.
    pub is_complete: bool,
    /// The option of the last leader.
    pub min_followers: u32,
    /// The epochs of the last leader's log, each with its first position.
    pub epochs: Vec<(Epoch, Position)>,
}

impl Membership {
    /// Returns false for an epoch that no group reaches, so that counting on cannot overflow.
    pub fn is_valid(&self) -> bool {
        self.promised <= i64::MAX as u64
    }

    /// Returns the content of the file.
    #[cfg(feature = "replication")]
    pub fn encode(&self) -> Result<Vec<u8>> {
        let mut bytes = [MAGIC, &crate::encoding::encode(self)?].concat();
        bytes.extend(checksum(&bytes).to_be_bytes());
        Ok(bytes)
    }
}

/// Reads the saved role. A store without the file has the default one.
pub fn read_membership(disk: &dyn Disk, path: &Path) -> Result<Membership> {
    let Some(bytes) = disk.read(path)? else { return Ok(Membership::default()) };
    let intact = bytes
        .split_last_chunk()
        .filter(|(content, stored)| checksum(content) == u32::from_be_bytes(**stored));
    let text = "the replication state is corrupt";
    let corrupt = || Error::new(ErrorKind::Corrupt, text).at(path).with_offset(0);
    let Some(fields) = intact.ok_or_else(corrupt)?.0.strip_prefix(MAGIC) else {
        let text = "a later release of spanlog has written the replication state";
        return Err(Error::new(ErrorKind::Version, text).at(path));
    };
    decode(fields).ok().filter(Membership::is_valid).ok_or_else(corrupt)
}

#[cfg(all(test, feature = "replication"))]
mod tests {
    use super::*;

    /// The fields are encoded in the order of their declaration, which must not change.
    #[test]
    fn bytes_of_the_file_are_stable() {
        let member = Membership {
            node: 1,
            group: 2,
            promised: 300,
            is_leader: true,
            is_complete: false,
            min_followers: 4,
            epochs: vec![(5, Position::new(6))],
        };
        let bytes = member.encode().unwrap();
        assert_eq!(
            bytes[..bytes.len() - 4],
            *b"SPLR\0\0\0\x01\x01\x02\xAC\x02\x01\0\x04\x01\x05\x06"
        );
    }
}
