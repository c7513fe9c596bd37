//! Compares two logs by their epochs (see Kafka's KIP-101).

use spanlog_engine::base::offsets::Position;
use spanlog_engine::disk::random_number;

use crate::replication::membership::{Epoch, MAX_NUMBER};

/// Older epochs are forgotten. A log that has none of the others is compared byte by byte.
const MAX_EPOCHS: usize = 1000;

/// Returns a random number from 1 to [`MAX_NUMBER`].
pub fn random_id() -> u64 {
    (random_number() & MAX_NUMBER).max(1)
}

/// Returns the number of the last epoch, or 0.
pub fn last_number(epochs: &[Epoch]) -> u64 {
    epochs.last().map_or(0, |epoch| epoch.number)
}

/// Adds a new epoch to a log that ends at `end`.
pub fn begin(epochs: &mut Vec<Epoch>, number: u64, end: Position) {
    // A restart leaves no empty epoch behind. A change of the leader stays visible.
    epochs.retain(|epoch| epoch.start <= end);
    if let Some([old, new]) = epochs.last_chunk()
        && old.number == new.number
        && new.start == end
    {
        epochs.pop();
    }
    epochs.push(Epoch { number, id: random_id(), start: end });
    epochs.drain(..epochs.len().saturating_sub(MAX_EPOCHS));
}

/// Returns the epoch that contains `position`, and the position at which the next one begins.
pub fn epoch_at(epochs: &[Epoch], position: Position) -> (Option<Epoch>, Position) {
    let next = epochs.partition_point(|epoch| epoch.start <= position);
    (epochs[..next].last().copied(), end_of(epochs, next))
}

/// Returns the position up to which two logs are equal as far as both reach, or `None` if they have
/// no epoch in common.
pub fn common_end(ours: &[Epoch], theirs: &[Epoch]) -> Option<Position> {
    ours.iter().enumerate().rev().find_map(|(our_index, epoch)| {
        let their_index = theirs.iter().position(|other| other == epoch)?;
        Some(end_of(ours, our_index + 1).min(end_of(theirs, their_index + 1)))
    })
}

/// Returns true if the log has continued at `position` only because its leader restarted.
pub fn is_restart_at(epochs: &[Epoch], position: Position) -> bool {
    let mut changes = epochs.windows(2).filter(|pair| pair[1].start == position).peekable();
    changes.peek().is_some() && changes.all(|pair| pair[0].number == pair[1].number)
}

fn end_of(epochs: &[Epoch], next: usize) -> Position {
    epochs.get(next).map_or(Position::MAX_STORED, |epoch| epoch.start)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs(rows: &[(u64, u64)]) -> Vec<Epoch> {
        let epoch = |&(number, start)| Epoch { number, id: 0, start: Position::new(start) };
        rows.iter().map(epoch).collect()
    }

    #[test]
    fn logs_are_equal_until_one_leaves_their_last_common_epoch() {
        let leader = epochs(&[(1, 0), (3, 150)]);
        let rows = [
            ([(1, 0)].as_slice(), Some(Position::new(150))),
            (&[(1, 0), (2, 100)], Some(Position::new(100))),
            (&[(1, 0), (2, 200)], Some(Position::new(150))),
            (&[(3, 150)], Some(Position::MAX_STORED)),
            (&[(2, 0)], None),
            (&[], None),
        ];
        for (follower, expected) in rows {
            assert_eq!(common_end(&epochs(follower), &leader), expected, "{follower:?}");
        }
    }

    /// Each command that opens a leader is a restart.
    #[test]
    fn restarts_without_appends_keep_the_list_short_and_promotions_visible() {
        let end = Position::new(100);
        let mut list = epochs(&[(1, 0)]);
        for _ in 0..5 {
            begin(&mut list, 1, end);
        }
        assert!(list.len() == 2 && is_restart_at(&list, end));
        for _ in 0..5 {
            begin(&mut list, 2, end);
        }
        assert!(list.len() == 3 && !is_restart_at(&list, end));
    }
}
