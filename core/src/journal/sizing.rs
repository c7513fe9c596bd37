//! [`Sizing`]: the length of the journal's file (`docs/design/jobs.md`). Uses no disk, clock or
//! lock.
//!
//! **The file takes at most three times its image**, which is the start of a half with the whole
//! map, unless it has the minimum length. The rest of a half is *spare room* for changes. The less
//! there is, the more often the image is written. In addition, each half has the room that is
//! *reserved* for entries which may have to be saved on a full disk (`docs/design/jobs.md`).

use spanlog_engine::disk::Limits;

use crate::journal::format::MAX_HALF_BYTES;

/// The length of a half is a multiple of this.
const BLOCK_BYTES: usize = 4096;

/// Spare room that is not known to be needed takes at most this share of a capacity.
const CAPACITY_PER_SPARE_BYTE: u64 = 64;

/// Maximum room for one claim. It is enough for about as many retries as fit into memory.
const MAX_RESERVED_BYTES: u64 = 64 << 20;

/// What room is reserved for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// The retries and failures of the jobs that wait for a worker.
    Jobs,
    /// The ids of the messages that cleaning may delete.
    Ids,
    /// The places of the jobs that cleaning may move.
    Moves,
}

/// Decides about the length of a half. All lengths are in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizing {
    min_half: usize,
    /// The capacity of the store, or 0.
    pub capacity: u64,
    /// Changes have filled a half of the current file. A map that only grows gets a new file first.
    pub is_busy: bool,
    /// The reserved room, by [`Claim`].
    pub claims: [usize; 3],
    /// The part of the room of [`Claim::Jobs`] that was needed at the last count.
    backlog: usize,
}

impl Sizing {
    pub fn new(limits: Limits) -> Self {
        let min_half = limits.journal_half_bytes;
        Self { min_half, capacity: 0, is_busy: false, claims: [0; 3], backlog: 0 }
    }

    /// Reserves at least `needed` bytes, up to a limit. The room changes in large steps, because
    /// each may replace the file.
    pub fn reserve(&mut self, claim: Claim, needed: u64) {
        let mut most = MAX_RESERVED_BYTES;
        if self.capacity != 0 {
            most = most.min(self.capacity / CAPACITY_PER_SPARE_BYTE);
        }
        let needed = needed.min(most) as usize;
        if claim == Claim::Jobs {
            self.backlog = needed;
        }
        let room = &mut self.claims[claim as usize];
        if needed < self.min_half / 16 {
            // The table leaves that much anyway.
            *room = 0;
        } else if needed > *room || needed <= *room / 4 {
            *room = needed.next_power_of_two();
        }
        *room = (*room).min(most as usize);
    }

    #[inline]
    pub fn reserved(self) -> usize {
        self.claims[0] + self.claims[1] + self.claims[2]
    }

    /// Returns the length of the part of a half that changes fill. They do not use the reserved
    /// room before the image needs it, because a longer mapping would be written to the disk twice.
    pub fn used_part(self, half: usize, image: usize) -> usize {
        half.saturating_sub(self.reserved()).max(self.min_half).max(2 * image).min(half)
    }

    /// Returns the length of a half of a new file.
    pub fn half_for(self, image: usize) -> usize {
        let half = (image + self.spare(image) + self.reserved()).next_multiple_of(BLOCK_BYTES);
        half.clamp(self.min_half, MAX_HALF_BYTES)
    }

    /// Returns true if the map should get a shorter file.
    pub fn is_too_long(self, half: usize, image: usize) -> bool {
        half > (image + image / 2 + self.reserved()).max(self.half_for(image))
    }

    /// Returns true if it should get a longer one. It still has room when this becomes true.
    #[inline]
    pub fn is_short(self, half: usize, image: usize) -> bool {
        // The first condition spares most changes the others.
        let least = image + self.reserved();
        half < least + image && half < (least + self.spare(image) / 2).min(MAX_HALF_BYTES)
    }

    /// Returns true if the table may grow to this image. It leaves the rest to the cursors.
    pub fn has_room(self, half: usize, image: usize) -> bool {
        image + self.least_spare(image) / 3 + self.reserved() <= half
    }

    /// Returns true if what cleaning saves may grow to this image. It leaves the workers the room
    /// for their backlog, and at least some for their leases.
    pub fn has_room_for_cleaning(self, half: usize, image: usize) -> bool {
        image + self.backlog.max(self.min_half / 32) <= half
    }

    /// Returns true if the cursors have used up so much of the rest that a change should wait for a
    /// longer file.
    pub fn is_cramped(self, half: usize, image: usize) -> bool {
        half < image + self.least_spare(image) / 6
    }

    fn spare(self, image: usize) -> usize {
        if self.is_busy { ample_spare(image) } else { self.least_spare(image) }
    }

    /// Within a capacity, spare room takes the place of messages.
    fn least_spare(self, image: usize) -> usize {
        if self.capacity == 0 {
            return ample_spare(image);
        }
        let share = usize::try_from(self.capacity / CAPACITY_PER_SPARE_BYTE).unwrap_or(usize::MAX);
        ample_spare(image).min(share.max(image / 16).max(self.min_half))
    }
}

/// With this much, the image can shrink by a twelfth before the file is too long.
fn ample_spare(image: usize) -> usize {
    image / 8 * 3
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Otherwise the file would be replaced again and again.
        #[test]
        fn a_new_file_suits_its_image(
            image in prop_oneof![0..4_usize << 20, 0..512_usize << 20],
            capacity in prop_oneof![Just(0), 0..1_u64 << 32],
            is_busy: bool,
            needed in prop_oneof![Just(0), 0..1_u64 << 30],
        ) {
            let mut sizing = Sizing { capacity, is_busy, ..Sizing::new(Limits::DEFAULT) };
            sizing.reserve(Claim::Jobs, needed);
            let half = sizing.half_for(image);
            assert!(2 * half <= (3 * image).max(2 * sizing.min_half) + 2 * sizing.reserved());
            for sizing in [sizing, Sizing { is_busy: false, ..sizing }] {
                assert!(!sizing.is_too_long(half, image) && !sizing.is_short(half, image));
                assert!(sizing.has_room(half, image) && !sizing.is_cramped(half, image));
            }
        }
    }
}
