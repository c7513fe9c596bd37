//! Whatever has a valid copy in the backup is healed while the store runs, despite crashes.

use std::path::Path;

use spanlog::internal::disk::Disk;
use spanlog::report::Restoration;
use spanlog::{QueueOffset, ReadLimits};

use super::Guarantee::{Backup, Damage};
use super::guarantees::{Checked, ensure};
use super::maintenance::BACKUP_ROOT;
use super::model::{Kind, Place};
use super::redundancy::is_redundant;
use super::world::{World, describe};
use crate::fault_disk::{Conditions, SECTOR_BYTES};

/// Runs restores that end in a crash, perhaps none. Calls `prepare` before each.
pub fn crash_in_restores(world: &mut World, prepare: &dyn Fn(&World)) -> Checked {
    while world.rng.bool() {
        prepare(world);
        let nth = world.rng.u64(1..250);
        world.processes[0].disk.fail_from(nth);
        let outcome = world.owner().restore(BACKUP_ROOT).map(drop);
        world.note(format!("  a restore ends at call {nth}: {}", describe(&outcome)));
        let loses_power = world.rng.bool();
        world.crash(loses_power);
        world.spawn(world.options.clone().allow_offline(true))?;
    }
    Ok(())
}

/// Flips bits and spoils a sector, lets a reader meet them, and heals them.
pub fn damage_and_heal(world: &mut World) -> Checked {
    let plain = world.model.messages.iter().filter(|sent| sent.kind == Kind::Plain);
    let mut victims: Vec<_> =
        plain.filter_map(|sent| Some((sent.queue, sent.place(world.model.start)?))).collect();
    victims.retain(|victim| can_read(world, victim));
    // After a crash, a corrupt last record passes for a torn one.
    victims.sort_by_key(|(_, place)| place.position);
    victims.pop();
    world.rng.shuffle(&mut victims);
    victims.truncate(3);
    let segments = world.owner().segments()?;
    // A segment that is computed has no file, and a stand-in no second copy yet.
    let stand_ins = Vec::from_iter(segments.iter().filter(|one| is_redundant(&one.path)));
    victims.retain(|(_, place)| {
        stand_ins
            .iter()
            .all(|one| !(one.base.get()..one.base.get() + one.len_bytes).contains(&place.position))
    });
    let mut bad_sector = None;
    for (_, place) in &victims {
        let segment = segments.iter().rfind(|segment| segment.base.get() <= place.position);
        let segment = segment.expect("a readable message is in a segment");
        let at = world.rng.u64(place.position..place.end) - segment.base.get();
        // A file without any readable sector is only healed as a whole.
        if bad_sector.is_none() && segment.len_bytes >= 2 * SECTOR_BYTES && world.rng.bool() {
            world.note(format!("  byte {at} of {} is unreadable", segment.path.display()));
            bad_sector = Some((segment.path.clone(), at / SECTOR_BYTES * SECTOR_BYTES));
        } else {
            world.note(format!("  byte {at} of {} changes", segment.path.display()));
            world.mem.flip(&segment.path, at, 0x10)?;
        }
    }
    let unreadable = |world: &World| victims.iter().filter(|one| !can_read(world, one)).count();
    let meet_damage = |world: &World| {
        let conditions = Conditions { bad_sector: bad_sector.clone(), ..Conditions::default() };
        world.processes[0].disk.set_conditions(conditions);
        unreadable(world);
    };
    crash_in_restores(world, &meet_damage)?;
    meet_damage(world);
    let restored = world.owner().restore(BACKUP_ROOT)?;
    let is_healed = restored.damaged.is_empty() && unreadable(world) == 0;
    ensure!(Damage, is_healed, "a complete backup leaves damage: {restored:?}");
    world.end_faults();
    // The backup has all of a segment only if that had ended before.
    let last_base = segments.last().map_or(0, |last| last.base.get());
    match victims.iter().find(|(_, place)| place.position < last_base) {
        Some((_, place)) => delete_and_heal(world, place.position),
        None => Ok(()),
    }
}

/// Deletes the file that has `position` while the store runs, and restores it.
fn delete_and_heal(world: &mut World, position: u64) -> Checked {
    let find = |world: &World| -> Checked<_> {
        let mut segments = world.owner().segments()?.into_iter();
        Ok(segments.rfind(|one| one.base.get() <= position).expect("the message was read").path)
    };
    let path = find(world)?;
    world.note(format!("  {} vanishes", path.display()));
    world.mem.lose(&path);
    let restored = world.owner().restore(BACKUP_ROOT)?;
    let is_healed = restored.damaged.is_empty() && world.mem.stat(&find(world)?)?.is_some();
    ensure!(Damage, is_healed, "a complete backup leaves a segment without a file: {restored:?}");
    Ok(())
}

fn can_read(world: &World, (queue, place): &(usize, Place)) -> bool {
    let (topic, id) = world.model.queues[*queue];
    let offset = QueueOffset::new(place.offset);
    let read = world.owner().read(topic, id, offset, ReadLimits::new().max_messages(1));
    read.is_ok_and(|batch| {
        batch
            .get(0)
            .is_some_and(|one| one.queue_offset() == offset && one.decode_verified().is_ok())
    })
}

/// Heals the segments of a directory that is offline. The backup has the log up to `end`.
pub fn heal_offline(world: &mut World, dir: &Path, end: u64) -> Checked {
    world.note(format!("  {} is healed before its removal", dir.display()));
    let segment_len = world.owner().segments()?.first().map_or(u64::MAX, |first| first.len_bytes);
    let Restoration { missing, .. } = world.owner().restore(BACKUP_ROOT)?;
    // The last segment has no end yet that a backup could have.
    let last_base = end / segment_len * segment_len;
    let is_healed = missing.iter().all(|loss| loss.positions.start.get() >= last_base);
    ensure!(Backup, is_healed, "a backup up to {end} leaves {missing:?}");
    Ok(())
}
