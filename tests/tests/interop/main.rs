//! spanlog and RocketMQ's own store use the same directories: each reads what the other wrote,
//! after a clean close and after a crash, and both append alternately. RocketMQ runs in a child
//! process ([`spanlog_tests::oracle`]). The tests are skipped if it is not built.

mod alternating;
mod contents;
mod copy;
mod dead_disks;
mod lookups;
mod oracle;
mod parked;
mod redundancy;
mod repaired;
mod rocketmq_writes;
mod spanlog_writes;
mod world;
