//! Tests of whole stores and record queues inside one process: simulations, corrupt and missing
//! files, failing disks, RocketMQ's stores, and replication. They need neither root nor Java.

mod adversarial;
mod clocks;
mod corruption;
mod delay_levels;
mod descriptor_failures;
mod failing_disks;
mod full_disks;
mod golden;
mod looking;
mod lookup;
mod losses;
mod many_queues;
mod missing_segments;
mod moments;
mod moves;
mod new_queues;
mod offsets;
mod parked;
mod policy;
mod queue_corruption;
mod queue_simulation;
mod races;
mod recovery;
mod refused_reads;
mod regressions;
mod reopening;
mod repair;
mod replication;
mod reserved_offsets;
mod sick_disks;
mod simulation;
mod slow_disks;
mod space;
mod unexpected_files;
mod verify;
