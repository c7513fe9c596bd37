//! Tests of what depends on the operating system: real processes and file systems, `fork`, and
//! resource limits. The suite `fallbacks` runs most of them again with the code for macOS.
//!
//! A test that changes its whole process is wrapped in `rusty_fork_test!`, which runs it in a new
//! one. Otherwise it would disturb the other tests under a plain `cargo test`.

mod bad_files;
mod bus_errors;
mod closed_files;
mod closed_streams;
mod cold_reads;
mod consumer_process;
mod crash_process;
mod descriptor_limit;
mod device_writes;
mod file_size_limit;
mod file_systems;
mod fork;
mod heap;
mod hosting;
mod idle;
#[cfg(target_os = "linux")]
mod kernel;
mod known_faults;
mod memory_limit;
mod mishaps;
mod mount_points;
mod multiprocess;
mod new_stores;
mod portability;
mod power_loss;
mod record_queue;
mod scenarios;
mod shared;
mod sick_disks;
mod thread_limit;
mod untrusted;
#[cfg(target_os = "linux")]
mod users;
