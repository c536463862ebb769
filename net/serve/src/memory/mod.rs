//! This module enforces `maxmemory` as a limit on resident memory. A thread measures the process and gives each lane a
//! budget (`controller`), and each lane keeps to its budget (`budget`). Input waits while memory is short (`credit`,
//! `intake`), and client buffers are bounded (`client_memory`). Another thread trains the dictionaries for compression
//! (`trainer`).

pub mod account;
pub mod accounts;
pub mod budget;
pub mod client_memory;
pub mod controller;
pub mod credit;
pub mod intake;
pub mod trainer;
