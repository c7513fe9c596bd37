//! The file with the group of a store and the epochs of its log (`FORMAT.md`, section 8).

use std::path::Path;

use serde::{Deserialize, Serialize};
use spanlog_engine::base::offsets::Position;
use spanlog_engine::directory::with_reserve;
use spanlog_engine::disk::Disk;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::envelope::{self, Kind};
use spanlog_engine::files::{LOCK, REPLICATION, private_dir};

use crate::options::Options;

/// The highest epoch number and id. All languages and JSON represent it exactly.
pub const MAX_NUMBER: u64 = (1 << 53) - 1;

/// A part of the log that one leader has written without a restart or another leader in between.
/// Two logs that have the same epoch are equal up to where it ends in the shorter one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Epoch {
    /// Counts the changes of the leader. A leader without a group keeps it when it restarts.
    pub number: u64,
    /// A random number, which distinguishes epochs with the same number.
    pub id: u64,
    /// Its first position.
    pub start: Position,
}

/// What a node keeps across restarts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The id of the group whose log this is, or 0.
    pub group_id: u64,
    /// With `group_id`: the name of that group.
    pub group: Option<String>,
    /// The node leads without a group, also after a restart.
    pub is_leader: bool,
    /// With `is_leader`: its option `min_followers`.
    pub min_followers: u32,
    /// With `is_leader`: the address that it followed before its promotion.
    pub former_leader: Option<String>,
    /// The last epochs of the leader's log, oldest first. A follower may not have reached them all.
    pub epochs: Vec<Epoch>,
    /// The node has given up records that it may have acknowledged, and has not caught up with a
    /// leader since. Saved only if set, so that other files keep their format.
    #[serde(skip)]
    pub lacks_end: bool,
}

impl Membership {
    /// Returns the content of the file.
    pub fn encode(&self) -> Vec<u8> {
        if self.lacks_end {
            return envelope::encode(Kind::Replication, &(self, true));
        }
        envelope::encode(Kind::Replication, self)
    }

    fn decode(bytes: &[u8]) -> Result<Self> {
        match envelope::decode::<(Self, bool)>(Kind::Replication, bytes) {
            Ok((member, lacks_end)) => Ok(Self { lacks_end, ..member }),
            Err(_) => envelope::decode(Kind::Replication, bytes),
        }
    }
}

/// Returns true if the epochs are in order, and calculations with them cannot overflow.
pub fn are_valid(epochs: &[Epoch]) -> bool {
    let is_small =
        |epoch: &Epoch| epoch.number <= MAX_NUMBER && epoch.start <= Position::MAX_STORED;
    epochs.iter().all(is_small) && epochs.is_sorted_by_key(|epoch| epoch.start)
}

/// Reads the file. Returns `None` for a store that was never replicated.
pub fn read_membership(disk: &dyn Disk, path: &Path) -> Result<Option<Membership>> {
    let Some(bytes) = disk.read(path)? else { return Ok(None) };
    match Membership::decode(&bytes) {
        Ok(member) if are_valid(&member.epochs) => Ok(Some(member)),
        Err(error) if error.kind() == ErrorKind::Version => Err(error.at(path)),
        _ => {
            let error = Error::new(ErrorKind::Corrupt, "the replication state is corrupt");
            Err(error.at(path).with_offset(0))
        }
    }
}

/// Returns the id of the group whose log the store at `root` has, if any, and its last epoch.
pub fn saved_group(disk: &dyn Disk, root: &Path) -> Result<Option<(u64, u64)>> {
    match read_membership(disk, &private_dir(root).join(REPLICATION))? {
        Some(member) if member.group_id != 0 => {
            let number = member.epochs.last().map_or(0, |last| last.number);
            Ok(Some((member.group_id, number)))
        }
        _ => Ok(None),
    }
}

/// Saves [`Membership::lacks_end`] in the closed store at `root`, if it is a member of a group.
pub fn save_lack_of_end(disk: &dyn Disk, root: &Path) -> Result<()> {
    if saved_group(disk, root)?.is_none() {
        return Ok(());
    }
    let _lock = disk.lock(&root.join(LOCK))?;
    let path = private_dir(root).join(REPLICATION);
    let member = read_membership(disk, &path)?.unwrap_or_default();
    let bytes = Membership { lacks_end: true, ..member }.encode();
    with_reserve(disk, root, || disk.replace(&path, &bytes))
}

/// Returns true if other nodes have all that the store at `root` has acknowledged, so that it can
/// discard what is corrupt and fetch it again.
pub fn can_refetch(disk: &dyn Disk, root: &Path, options: &Options) -> bool {
    if !options.replicates() {
        return false;
    }
    if options.group.is_some() && options.min_followers > 0 {
        return true;
    }
    if options.leader.is_none() {
        return false;
    }
    // A standby that was promoted may still have the option `leader`.
    match read_membership(disk, &private_dir(root).join(REPLICATION)) {
        Ok(Some(member)) => !member.is_leader,
        Ok(None) => true,
        Err(_) => false,
    }
}

#[cfg(all(test, feature = "replication"))]
mod tests {
    use super::*;

    /// The fields are encoded in the order of their declaration, which must not change.
    #[test]
    fn bytes_of_the_file_are_stable() {
        let member = Membership {
            group_id: 300,
            group: Some("g".into()),
            is_leader: true,
            min_followers: 4,
            former_leader: Some("a:1".into()),
            epochs: vec![Epoch { number: 5, id: 6, start: Position::new(7) }],
            lacks_end: false,
        };
        let bytes = member.encode();
        assert_eq!(
            bytes[..bytes.len() - 4],
            *b"SPAN\x06\x01\0\0\0\x10\xAC\x02\x01\x01g\x01\x04\x01\x03a:1\x01\x05\x06\x07"
        );
        assert_eq!(Membership::decode(&bytes).unwrap(), member);
        let member = Membership { lacks_end: true, ..member };
        assert_eq!(Membership::decode(&member.encode()).unwrap(), member);
    }
}
