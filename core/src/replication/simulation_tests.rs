//! Simulates a replication group.
