//! A follower with a disk that is much slower than its peers.

use super::{pair, wait_for, wait_for_followers};
use spanlog::Message;
use spanlog_tests::small_store::TOPIC;

#[test]
fn a_follower_leaves_a_slow_disk() {
    let [first, second] = pair();
    let leader = first.with(&[("min_followers", "1")]).open();
    let machine = spanlog_tests::machine::Machine::default();
    let follower = machine.open(second.options.directory("/d0").directory("/d1"));
    wait_for_followers(&leader, 1);
    let append = || leader.append(&Message::new(TOPIC, 0, b"paid")).unwrap();
    append();
    let path = follower.segments().unwrap().remove(0).path;
    machine.disk.set_latency(&machine.clock, &[path.parent().unwrap().to_str().unwrap()], 500);
    // No more, because a slow flush would move the clock during the trial of the other disk.
    for _ in 0..3 {
        append();
    }
    wait_for(&follower, |_| follower.disks().unwrap().iter().any(|disk| disk.slow.is_some()));
    machine.disk.set_latency(&machine.clock, &[], 0);
    wait_for(&follower, |_| follower.segments().unwrap()[0].path != path);
    append();
}
