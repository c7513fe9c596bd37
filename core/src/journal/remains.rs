//! [`Remains`]: the valid frames that follow corrupt ones in a half.

use spanlog_engine::base::offsets::Position;
use spanlog_engine::error::Result;

use crate::journal::format::{Change, Moment};
use crate::journal::seal::Seal;
use crate::journal::short::Previous;
use crate::journal::source::{Area, LaterFrame, Source};

/// Any bytes may look like the start of a long frame. After checking so many in vain, the search
/// only continues at seals.
const MAX_CHECKED_BYTES: u64 = 256 << 20;

#[derive(Debug, Default)]
pub(super) struct Remains {
    pub frames: Vec<(Moment, Vec<Change>)>,
    /// The log got the last of the missing changes in the first group that ends after this offset.
    pub next: u64,
}

impl Remains {
    /// Adds the frames after the invalid one at `at`, up to the position `limit`. `seals` are the
    /// later ones of the half.
    pub fn read(
        &mut self,
        source: &mut Source<'_>,
        (area, mut at): (&Area, u64),
        seals: &[Seal],
        limit: Position,
    ) -> Result<()> {
        let Some(last) = seals.iter().max_by_key(|seal| seal.durable) else { return Ok(()) };
        self.next = last.moment.next;
        let durable = last.durable_end(area.start);
        // `None` after a frame that is missing: short ones refer to it.
        let mut previous: Option<Previous> = None;
        let mut checked = 0;
        loop {
            let Some((frame, end)) = source.later_frame(area, at)? else {
                if at >= durable {
                    return Ok(());
                }
                previous = None;
                self.next = last.moment.next;
                let seal = seals[seals.partition_point(|seal| seal.at <= at)];
                at = next_candidate(source, area, at, seal.at.min(durable), &mut checked)?;
                continue;
            };
            at = end;
            let follows_gap = previous.is_none();
            let mut changes = Vec::new();
            let moment = match frame {
                LaterFrame::Seal(seal) => {
                    previous = None;
                    seal.moment
                }
                LaterFrame::Long(frame) => {
                    source.visit_changes(&frame, |change| changes.push(change))?;
                    frame.moment
                }
                LaterFrame::Short(bytes) => {
                    let decoded = previous.as_ref().and_then(|previous| previous.decode(&bytes));
                    let Some((moment, change)) = decoded else {
                        previous = None;
                        self.next = last.moment.next;
                        continue;
                    };
                    changes.push(change);
                    moment
                }
            };
            if follows_gap {
                self.next = moment.next;
            }
            if limit < moment.position {
                return Ok(());
            }
            let key = changes.last().map(|(key, _)| key.as_str());
            previous.get_or_insert_default().set(moment, key);
            self.frames.push((moment, changes));
        }
    }
}

/// Returns the first offset after `at` where a frame that does not pass `end` may begin, or `end`.
fn next_candidate(
    source: &mut Source<'_>,
    area: &Area,
    at: u64,
    end: u64,
    checked: &mut u64,
) -> Result<u64> {
    if *checked < MAX_CHECKED_BYTES {
        for at in at + 1..end {
            if let Some(frame_end) = source.frame_end(area, at)?.filter(|found| *found <= end) {
                *checked += frame_end - at;
                return Ok(at);
            }
        }
    }
    Ok(end)
}
