//! Scrubbing: a pass lists all damage to records, and nothing else.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;

use spanlog::config::Redundancy;
use spanlog::embedding::Task;
use spanlog::internal::disk::{Access, Disk};
use spanlog::report::Protection;

use super::Guarantee::Damage;
use super::guarantees::{Checked, ensure};
use super::redundancy::is_redundant;
use super::world::World;

/// A bit of a record that is flipped for the time of a pass.
#[derive(Debug)]
struct Flip {
    record: Range<u64>,
    path: PathBuf,
    offset: u64,
    mask: u8,
}

/// Runs steps of the slow scrub, and a whole pass. Without faults, another one meets flipped bits.
pub fn scrub(world: &mut World) -> Checked {
    for _ in 0..world.rng.usize(..4) {
        world.owner().run(Task::Scrub)?;
    }
    check_pass(world, &[])?;
    if world.may_fail() {
        return Ok(());
    }
    let flips = choose_flips(world)?;
    world.note(format!("  {flips:?}"));
    let records: Vec<_> = flips.iter().map(|flip| flip.record.clone()).collect();
    if world.options.redundancy != Redundancy::None {
        return check_flips_heal(world, &flips);
    }
    for damaged in [records, Vec::new()] {
        for flip in &flips {
            world.mem.flip(&flip.path, flip.offset, flip.mask)?;
        }
        Damage.require("scrub", check_pass(world, &damaged))?;
    }
    Ok(())
}

/// Checks that a pass heals the `flips` of a protected store. In a parity, two can hide each other.
fn check_flips_heal(world: &mut World, flips: &[Flip]) -> Checked {
    let is_protected = world.owner().inspect()?.redundancy.protection == Protection::Protected;
    let flushed = world.owner().watermarks()?.flushed.get();
    let most = if world.options.redundancy == Redundancy::Parity { 1 } else { flips.len() };
    if !is_protected || world.may_be_full() {
        return Ok(());
    }
    for flip in flips.iter().filter(|flip| flip.record.end <= flushed).take(most) {
        world.mem.flip(&flip.path, flip.offset, flip.mask)?;
    }
    Damage.require("scrub and heal", check_pass(world, &[]))
}

fn choose_flips(world: &mut World) -> Checked<Vec<Flip>> {
    let segments = world.owner().segments()?;
    let start = world.owner().watermarks()?.start.get();
    let mut flips = Vec::new();
    for place in world.model.messages.iter().filter_map(|message| message.place(start)) {
        let segment = segments.iter().find(|segment| {
            (segment.base.get()..segment.base.get() + segment.len_bytes).contains(&place.position)
        });
        // A parity that stands in for a segment has no byte of it.
        let Some(segment) = segment.filter(|one| !is_redundant(&one.path)) else { continue };
        // No reader can tell the model that a restored backup has a filler for a hidden message.
        let mut size = [0; 4];
        let file = world.mem.open(&segment.path, Access::Read)?;
        file.read_at(place.position - segment.base.get(), &mut size)?;
        if size == [0; 4] {
            continue;
        }
        let offset = world.rng.u64(place.position..place.end) - segment.base.get();
        let path = segment.path.clone();
        let mask = 1 << world.rng.u8(..8);
        flips.push(Flip { record: place.position..place.end, path, offset, mask });
    }
    world.rng.shuffle(&mut flips);
    flips.truncate(3);
    Ok(flips)
}

/// Checks that a pass lists exactly the `damaged` records. A disk with a fault may have others.
fn check_pass(world: &mut World, damaged: &[Range<u64>]) -> Checked {
    let before = world.owner().scrub_progress()?;
    let report = world.any_store().scrub()?;
    let mut listed = Vec::new();
    for disk in world.owner().disks()? {
        if !world.may_fail() || !world.has_met_fault(&disk.path) {
            listed
                .extend(disk.damaged.iter().map(|one| one.range.start.get()..one.range.end.get()));
        }
    }
    let bytes = |ranges: &[Range<u64>]| ranges.iter().cloned().flatten().collect::<BTreeSet<_>>();
    let is_exact = bytes(&listed) == bytes(damaged);
    ensure!(Damage, is_exact, "a scrub lists {listed:?} instead of {damaged:?}");
    let is_clean = report.skipped_bytes == 0
        && report.index_damage.is_none()
        && report.index_repairs == before.index_repairs;
    ensure!(Damage, is_clean || world.may_fail(), "a scrub of sound disks reports {report:?}");
    Ok(())
}
