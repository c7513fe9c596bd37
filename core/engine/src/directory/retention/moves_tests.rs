use super::*;

const LEN: u64 = 10;

/// Returns a directory on a disk of its own, with 1,000 bytes.
fn disk(id: u64, role: Role, used: u64) -> Directory {
    let usage = Usage::new(used, 1000 - used);
    Directory { device: id, usage, ..Directory::new(id, format!("/{id}"), role) }
}

/// `places` has the directory of each segment.
fn planner(directories: &[Directory], places: &[u64]) -> MovePlanner {
    let segments = (0..).zip(places).map(|(number, &id)| (Position::new(number * LEN), id, LEN));
    MovePlanner::new(directories.to_vec(), segments, LEN)
}

/// Returns the number of the segment and the target of each move.
fn targets(moves: &[Move]) -> Vec<(u64, &str)> {
    moves.iter().map(|one| (one.base.get() / LEN, one.to.to_str().unwrap())).collect()
}

/// Above `force`, retention would delete messages only because a disk is drained.
#[test]
fn draining_fills_the_emptiest_disks_up_to_force() {
    let directories =
        [disk(0, Role::Draining, 60), disk(1, Role::ReadWrite, 835), disk(2, Role::ReadWrite, 820)];
    let moves = planner(&directories, &[0; 6]).by_roles(Position::ZERO);
    assert_eq!(targets(&moves), [(0, "/2"), (1, "/2"), (2, "/1"), (3, "/2")]);
}

#[test]
fn offline_and_read_only_directories_receive_nothing() {
    let offline = Directory { offline: Some("gone".into()), ..disk(2, Role::ReadWrite, 0) };
    let directories = [disk(0, Role::Draining, 60), disk(1, Role::ReadOnly, 0), offline];
    assert_eq!(planner(&directories, &[0, 1, 2]).by_roles(Position::ZERO), []);
}

/// A drained directory does not remember that it was cold. Its old segments must not fill the fast
/// disks.
#[test]
fn drained_segments_stay_in_their_tier() {
    let directories =
        [disk(0, Role::Draining, 20), disk(1, Role::Cold, 500), disk(2, Role::ReadWrite, 0)];
    let moves = planner(&directories, &[0, 1, 0]).by_roles(Position::ZERO);
    assert_eq!(targets(&moves), [(0, "/1"), (2, "/2")]);
}

#[test]
fn segments_become_cold_by_age_or_by_usage() {
    let directories =
        [disk(0, Role::ReadWrite, 100), disk(1, Role::ReadWrite, 775), disk(2, Role::Cold, 0)];
    let moves = planner(&directories, &[0, 1, 0, 1, 0, 1, 0, 1]).by_roles(Position::new(2 * LEN));
    assert_eq!(targets(&moves), [(0, "/2"), (1, "/2"), (3, "/2"), (5, "/2")]);
}

#[test]
fn usage_moves_nothing_within_a_disk() {
    let cold = Directory { device: 0, ..disk(1, Role::Cold, 800) };
    let directories = [disk(0, Role::ReadWrite, 800), cold];
    assert_eq!(planner(&directories, &[0, 0]).by_roles(Position::ZERO), []);
}

#[test]
fn rebalancing_evens_out_the_disks_with_segments_of_all_ages() {
    let directories = [
        disk(0, Role::ReadWrite, 300),
        disk(1, Role::ReadWrite, 300),
        disk(2, Role::ReadWrite, 0),
        disk(3, Role::Cold, 0),
    ];
    let moves = planner(&directories, &[0, 1].repeat(30)).rebalance();
    assert_eq!(moves.len(), 20);
    assert!(targets(&moves).iter().all(|(_, to)| *to == "/2"));
    assert_eq!(moves.iter().filter(|one| one.from == directories[0].path).count(), 10);
    let old = targets(&moves).iter().filter(|(number, _)| *number < 30).count();
    assert!((7..=13).contains(&old), "{old} of 20 are from the older half");
}

#[test]
fn balanced_disks_need_no_move() {
    let directories = [disk(0, Role::ReadWrite, 315), disk(1, Role::ReadWrite, 300)];
    assert_eq!(planner(&directories, &[0, 1].repeat(30)).rebalance(), []);
}

#[test]
fn directories_on_one_disk_get_the_same_number_of_segments() {
    let second = Directory { device: 0, ..disk(1, Role::ReadWrite, 300) };
    assert_eq!(planner(&[disk(0, Role::ReadWrite, 300), second], &[0; 9]).rebalance().len(), 4);
}

/// A small capacity ends each segment after a fraction of its length.
#[test]
fn sparse_segments_need_room_only_for_their_bytes() {
    let directories = vec![disk(0, Role::Draining, 100), disk(1, Role::ReadWrite, 500)];
    let segments = (0..3).map(|number| (Position::new(number << 30), 0, 10));
    let moves = MovePlanner::new(directories, segments, 1 << 30).by_roles(Position::ZERO);
    let bytes: Vec<_> = moves.iter().map(|planned| planned.len_bytes).collect();
    assert_eq!(bytes, [10, 10, 10]);
}
