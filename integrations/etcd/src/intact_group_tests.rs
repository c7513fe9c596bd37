//! Simulates groups that lose machines, names or etcd's data (`docs/design/replication.md`).

use super::*;

#[test]
fn any_machine_may_be_replaced_after_an_orderly_shutdown() {
    let orders: [&[&[usize]]; 8] = [
        &[&[0], &[1], &[2]],
        &[&[0], &[2], &[1]],
        &[&[1], &[0], &[2]],
        &[&[1], &[2], &[0]],
        &[&[2], &[0], &[1]],
        &[&[2], &[1], &[0]],
        &[&[0], &[1, 2]],
        &[&[0, 1, 2]],
    ];
    for order in orders {
        for lost in 0..3 {
            let mut world = World::new(0, 3, 1);
            for machines in order {
                world.stop(machines);
                world.run(1000);
            }
            world.run(LEASE_MS);
            (0..3).filter(|&at| at != lost).for_each(|at| world.start(at));
            world.add(Machine { name: "new".to_owned(), ..Machine::default() });
            assert!(world.acknowledges_within(LEASE_MS), "{order:?} without {lost}");
            assert!(!world.has_lost, "{order:?} without {lost}");
        }
    }
}

#[test]
fn all_nodes_may_return_at_other_addresses() {
    let mut world = World::new(0, 3, 1);
    (0..3).for_each(|at| world.kill(at));
    for at in 0..3 {
        world.machines[at].name = format!("new-{at}");
        world.start(at);
    }
    assert!(world.acknowledges_within(LEASE_MS + 1000) && !world.has_lost);
}

#[test]
fn a_new_node_may_begin_with_a_copy_of_any_disk() {
    for at in 0..3 {
        let mut world = World::new(0, 3, 1);
        let disk = world.machines[at].disk.clone();
        world.add(Machine { name: "new".to_owned(), disk, ..Machine::default() });
        assert!(world.acknowledges_within(1000));
        let stores: BTreeSet<_> = world.group().stores.values().collect();
        assert_eq!((world.group().in_sync.len(), stores.len()), (4, 4));
    }
}

#[test]
fn a_second_deployment_does_not_take_the_names_of_the_first() {
    for is_clone in [false, true] {
        let mut world = World::new(0, 3, 1);
        let before = world.group().clone();
        for at in 0..3 {
            let Machine { name, disk, .. } = &world.machines[at];
            let disk = if is_clone { disk.clone() } else { Disk::default() };
            world.add(Machine { name: name.clone(), disk, is_twin: true, ..Machine::default() });
        }
        world.run(3 * LEASE_MS);
        assert!(world.acknowledges_within(500));
        assert_eq!(*world.group(), before);

        // Nor once those are free, and a clone not even after its own restart.
        (0..3).for_each(|at| world.kill(at));
        (3..6).filter(|_| is_clone).for_each(|at| world.start(at));
        world.run(3 * LEASE_MS);
        assert_eq!(world.etcd.nodes.len(), if is_clone { 3 } else { 0 });
        assert_eq!(*world.group(), before);
    }
}

#[test]
fn empty_twins_neither_elect_a_stale_node_nor_keep_the_names() {
    let mut world = World::new(0, 3, 1);
    let stale = world.followers()[0];
    world.kill(stale);
    assert!(world.acknowledges_within(LEASE_MS));
    world.run(LEASE_MS);
    // The floor is then no obstacle.
    world.etcd.group.as_mut().unwrap().floor.position = 0;
    for at in (0..3).filter(|&at| at != stale) {
        world.kill(at);
        let name = world.machines[at].name.clone();
        world.add(Machine { name, is_twin: true, ..Machine::default() });
    }
    world.start(stale);
    let epoch = world.group().epoch;
    world.run(3 * LEASE_MS);
    assert_eq!(world.group().epoch, epoch);
    (0..3).for_each(|at| world.start(at));
    assert!(world.acknowledges_within(LEASE_MS) && !world.has_lost);
}

#[test]
fn appends_continue_while_the_nodes_refill_an_empty_etcd() {
    let mut world = World::new(0, 3, 1);
    let before = world.group().clone();
    let usual = world.throughput(1000);
    world.restore_etcd(View::default());
    assert!(world.throughput(1000) > usual * 3 / 4);
    assert_eq!(world.group().epoch, before.epoch);
    world.kill(world.leader());
    assert!(world.acknowledges_within(LEASE_MS + 1000) && !world.has_lost);
}

#[test]
fn a_restored_etcd_does_not_let_a_stale_member_lead() {
    for has_restarted in [false, true] {
        let mut world = World::new(0, 3, 1);
        let backup = world.etcd.clone();
        let leader = world.leader();
        let [stale, other] = world.followers()[..] else { panic!() };
        world.machines[stale].paused_ms = u64::MAX;
        assert!(world.acknowledges_within(2 * LEASE_MS));
        world.kill(leader);
        world.kill(other);
        world.restore_etcd(backup);
        world.machines[leader].disk = Disk::default();
        world.start(leader);
        world.machines[stale].paused_ms = 0;
        if has_restarted {
            world.start(stale);
        }
        assert!(!world.acknowledges_within(5 * LEASE_MS) && !world.has_lost);
        world.start(other);
        assert!(world.acknowledges_within(LEASE_MS) && !world.has_lost);
    }
}

/// Its followers still seem to be connected, although they have elected another leader.
#[test]
fn a_leader_that_was_paused_doubts_a_restored_etcd() {
    let mut world = World::new(0, 3, 1);
    let backup = world.etcd.clone();
    let epoch = world.group().epoch;
    let leader = world.leader();
    world.machines[leader].paused_ms = u64::MAX;
    assert!(world.acknowledges_within(LEASE_MS + 1000));
    world.machines.iter_mut().for_each(|machine| machine.paused_ms = u64::MAX);
    world.restore_etcd(backup);
    world.machines[leader].paused_ms = 0;
    world.machines[leader].decider.as_mut().unwrap().advance(Stage::Yielding);
    world.run(500);
    assert_eq!(world.group().epoch, epoch);
}

#[test]
fn an_abandoned_state_does_not_replace_a_later_one() {
    let mut world = World::new(0, 3, 1);
    let backup = world.etcd.clone();
    let lone = world.leader();
    let others = [(lone + 1) % 3, (lone + 2) % 3];
    // The leader hands over to a dead node, and takes over again when the first key expires.
    world.machines[others[0]].without_etcd_ms = u64::MAX;
    world.run(500);
    others.iter().for_each(|&at| world.kill(at));
    world.run(2 * LEASE_MS);
    world.kill(lone);
    world.restore_etcd(backup);
    others.iter().for_each(|&at| world.start(at));
    assert!(world.acknowledges_within(2 * LEASE_MS));
    world.start(lone);
    world.run(2 * LEASE_MS);
    assert!(world.acknowledges_within(LEASE_MS) && !world.has_lost);
    assert_eq!(world.group().in_sync.len(), 3);
}

/// Lets three of five nodes hang, one after the other, and resumes only those.
fn check_stale_majority(has_backup: bool) {
    let mut world = World::new(0, 5, 1);
    let mut backup = View::default();
    let stale = world.followers()[1..].to_vec();
    let others = [world.leader(), world.followers()[0]];
    for &at in &stale {
        if has_backup {
            backup = world.etcd.clone();
        }
        world.machines[at].paused_ms = u64::MAX;
        assert!(world.acknowledges_within(2 * LEASE_MS));
        world.run(FORGET_MS + LEASE_MS);
    }
    others.iter().for_each(|&at| world.kill(at));
    world.restore_etcd(backup);
    stale.iter().for_each(|&at| world.machines[at].paused_ms = 0);
    assert!(!world.acknowledges_within(3 * LEASE_MS) && !world.has_lost);
    others.iter().for_each(|&at| world.start(at));
    assert!(world.acknowledges_within(LEASE_MS) && !world.has_lost);
}

#[test]
fn a_stale_majority_waits_after_etcd_has_lost_its_data() {
    check_stale_majority(false);
}

#[test]
fn a_stale_majority_waits_after_etcd_was_restored() {
    check_stale_majority(true);
}

/// Nothing would tell the majority that it has missed records.
#[test]
fn a_minority_does_not_continue_if_all_others_fail_at_once() {
    for (first, has_backup) in (0..5).flat_map(|first| [(first, false), (first, true)]) {
        let mut world = World::new(0, 5, 1);
        let backup = if has_backup { world.etcd.clone() } else { View::default() };
        let majority = [first, (first + 1) % 5, (first + 2) % 5];
        majority.iter().for_each(|&at| world.kill(at));
        assert!(!world.acknowledges_within(2 * FORGET_MS));
        (0..5).for_each(|at| world.kill(at));
        world.restore_etcd(backup);
        majority.iter().for_each(|&at| world.start(at));
        assert!(world.acknowledges_within(LEASE_MS + 1000) && !world.has_lost);
    }
}

#[test]
fn a_minority_continues_when_one_more_node_returns() {
    for first in 0..5 {
        let mut world = World::new(0, 5, 1);
        (first..first + 3).for_each(|at| world.kill(at % 5));
        world.run(3 * LEASE_MS);
        world.start(first);
        assert!(world.acknowledges_within(LEASE_MS) && !world.has_lost);
    }
}

#[test]
fn a_minority_continues_by_force() {
    let mut world = World::new(0, 5, 1);
    let [member, ref lost @ ..] = world.followers()[..] else { panic!() };
    lost.iter().for_each(|&at| world.kill(at));
    world.run(3 * LEASE_MS);
    world.machines[member].forced_ms = world.now_ms + 2 * TICK_MS;
    assert!(world.acknowledges_within(LEASE_MS) && !world.has_lost);
}

#[test]
fn a_minority_continues_while_the_others_reach_etcd() {
    let mut world = World::new(0, 5, 1);
    for &at in &world.followers()[1..] {
        world.machines[at].isolated_ms = u64::MAX;
    }
    world.run(LEASE_MS + 1000);
    assert!(world.acknowledges_within(500));
}

#[test]
fn appends_continue_while_only_a_minority_reaches_etcd() {
    for first in 0..5 {
        let mut world = World::new(0, 5, 1);
        (first..first + 3).for_each(|at| world.machines[at % 5].without_etcd_ms = u64::MAX);
        world.run(3 * LEASE_MS);
        assert!(world.acknowledges_within(500));
    }
}

#[test]
fn new_nodes_do_not_outvote_the_old_ones() {
    let mut world = World::new(0, 3, 1);
    let backup = world.etcd.clone();
    let old = world.followers();
    old.iter().for_each(|&at| world.kill(at));
    for name in ["new-0", "new-1"] {
        world.add(Machine { name: name.to_owned(), ..Machine::default() });
    }
    world.run(2 * FORGET_MS);
    (0..5).for_each(|at| world.kill(at));
    world.restore_etcd(backup);
    old.iter().for_each(|&at| world.start(at));
    assert!(world.acknowledges_within(LEASE_MS + 1000) && !world.has_lost);
}

#[test]
fn empty_nodes_count_as_the_voters_whose_addresses_they_have() {
    for first in 0..3 {
        let mut world = World::new(0, 3, 1);
        for at in [first, (first + 1) % 3] {
            world.kill(at);
            world.machines[at].disk = Disk::default();
        }
        assert!(!world.acknowledges_within(3 * LEASE_MS));
        world.start(first);
        assert!(world.acknowledges_within(LEASE_MS) && !world.has_lost);
    }
}

#[test]
fn all_machines_may_be_replaced_one_after_the_other() {
    for (nodes, min_followers) in SHAPES {
        let mut world = World::new(0, nodes, min_followers);
        for at in 0..nodes {
            world.kill(at);
            world.run(LEASE_MS);
            world.add(Machine { name: format!("new-{at}"), ..Machine::default() });
            world.run(LEASE_MS);
            assert!(world.acknowledges_within(500) && !world.has_lost, "{at} of {nodes}");
        }
    }
}

#[test]
fn one_machine_may_be_missing_if_etcd_was_shut_down_before_the_last_nodes() {
    let mut world = World::new(0, 3, 1);
    let leader = world.leader();
    let [first, lost] = world.followers()[..] else { panic!() };
    world.stop(&[first]);
    world.run(1000);
    world.machines.iter_mut().for_each(|machine| machine.without_etcd_ms = u64::MAX);
    world.stop(&[lost, leader]);
    world.start(leader);
    world.start(first);
    assert!(world.acknowledges_within(LEASE_MS) && !world.has_lost);
}

#[test]
fn nodes_that_were_removed_need_not_confirm_anything() {
    for nodes in 4..=6 {
        let mut world = World::new(0, nodes, 1);
        let removed = world.followers()[2..].to_vec();
        world.stop(&removed);
        world.run(FORGET_MS + LEASE_MS);
        world.kill(world.leader());
        world.restore_etcd(world.etcd.clone());
        assert!(world.acknowledges_within(LEASE_MS + 1000), "{nodes} nodes");
    }
}

#[test]
fn most_nodes_of_a_large_group_suffice_after_an_orderly_shutdown() {
    let mut world = World::new(0, 5, 1);
    let mut order = world.followers();
    order.push(world.leader());
    for &at in &order {
        world.stop(&[at]);
        world.run(1000);
    }
    order[1..4].iter().for_each(|&at| world.start(at));
    assert!(world.acknowledges_within(LEASE_MS) && !world.has_lost);
}

#[test]
fn former_members_do_not_confirm_a_stale_state_after_etcd_has_lost_its_data() {
    let mut world = World::new(0, 5, 1);
    let leader = world.leader();
    let [first, second, former, member] = world.followers()[..] else { panic!() };
    for at in [first, second, former, member, leader] {
        world.stop(&[at]);
        world.run(1000);
    }
    [leader, first, second].into_iter().for_each(|at| world.start(at));
    assert!(world.acknowledges_within(LEASE_MS));
    (0..5).for_each(|at| world.kill(at));
    world.restore_etcd(View::default());
    world.start(former);
    world.start(member);
    assert!(!world.acknowledges_within(3 * LEASE_MS) && !world.has_lost);
}

#[test]
fn removed_nodes_are_not_needed_after_etcd_has_lost_its_data() {
    let mut world = World::new(0, 6, 1);
    let removed = world.followers()[2..].to_vec();
    world.stop(&removed);
    world.run(FORGET_MS + LEASE_MS);
    world.restore_etcd(View::default());
    world.run(1000);
    world.kill(world.leader());
    assert!(world.acknowledges_within(LEASE_MS + 1000));
}

#[test]
fn a_node_that_cannot_save_a_state_does_not_count_as_remembering_it() {
    let mut world = World::new(0, 5, 1);
    let backup = world.etcd.clone();
    let stale = world.followers()[1..].to_vec();
    let others = [world.leader(), world.followers()[0]];
    world.machines[stale[0]].read_only_ms = u64::MAX;
    world.machines[stale[0]].isolated_ms = u64::MAX;
    stale[1..].iter().for_each(|&at| world.kill(at));
    world.run(3 * LEASE_MS);
    (0..5).for_each(|at| world.kill(at));
    world.restore_etcd(backup);
    stale.iter().for_each(|&at| world.start(at));
    assert!(world.acknowledges_within(3 * LEASE_MS) && !world.has_lost);
    others.iter().for_each(|&at| world.start(at));
    assert!(world.acknowledges_within(3 * LEASE_MS) && !world.has_lost);
}

#[test]
fn a_node_that_registers_late_in_an_empty_etcd_costs_no_epoch() {
    let mut world = World::new(0, 3, 1);
    let epoch = world.group().epoch;
    let late = world.followers()[0];
    world.machines[late].without_etcd_ms = world.now_ms + 750;
    world.restore_etcd(View::default());
    world.run(LEASE_MS);
    assert_eq!((world.group().epoch, world.group().in_sync.len()), (epoch, 3));
}

#[test]
fn a_leader_that_cannot_hand_over_stops_at_once() {
    let mut world = World::new(0, 5, 1);
    let leader = world.leader();
    let followers = world.followers();
    world.stop(&followers[1..]);
    world.machines[leader].decider.as_mut().unwrap().advance(Stage::Stopping);
    world.run(3 * TICK_MS);
    assert_eq!(world.machines[leader].in_sync(), None);
}

#[test]
fn force_ends_a_skipped_epoch_that_too_few_nodes_remember() {
    let mut world = World::new(0, 3, 1);
    let leader = world.leader();
    let forgetful = world.followers()[0];
    world.machines[forgetful].read_only_ms = u64::MAX;
    world.kill(leader);
    world.restore_etcd(world.etcd.clone());
    world.run(2 * LEASE_MS);
    let group = world.group();
    assert!(group.epoch < group.safe_epoch, "{group:?}");
    let skipping = world.find(&group.leader).unwrap();
    world.machines[skipping].forced_ms = world.now_ms + 2 * TICK_MS;
    world.machines[forgetful].read_only_ms = world.now_ms + LEASE_MS;
    world.run(4 * TICK_MS);
    assert!(world.group().safe_epoch <= world.group().epoch);
    assert!(world.acknowledges_within(2 * LEASE_MS) && !world.has_lost);
}
