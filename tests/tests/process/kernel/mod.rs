//! The suite `kernel`: what a simulation cannot show, because the kernel decides it.

mod disk_faults;
mod dying_disks;
mod full_root;
mod healing;
mod redundancy;
mod reserve;
#[cfg(target_env = "gnu")]
mod soak;
mod threads;
