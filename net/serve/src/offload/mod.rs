//! This module runs work that must not hold a lane. Heavy commands and long scripts lock their slots instead, and run
//! on helper threads or in slices (`commands`, `scripts`, `helpers`). KEYS walks over the store in slices (`jobs`).
//! Separate threads wait for disks (`disk_jobs`) and back pages with memory ahead of need (`prefaulter`).
//!
//! A handler asks for the time that it needs before it changes or answers anything. If the lane cannot spare that time,
//! the command runs again on a helper thread (`docs/decisions/offload.md`).

mod cold;
pub mod commands;
pub mod disk;
pub mod disk_jobs;
pub mod helpers;
pub mod job;
pub mod jobs;
pub mod offloads;
pub mod prefaulter;
pub mod script_queue;
pub mod scripts;
