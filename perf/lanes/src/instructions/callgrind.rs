//! This module runs this program again under callgrind, and tells callgrind which instructions to count.

use std::{env, path::Path, process::Command};

use anyhow::{Context, Result, ensure};

/// The numbers of client requests in valgrind's `callgrind.h`.
const TOGGLE_COLLECT: u64 = 0x4354_0002;
const START_INSTRUMENTATION: u64 = 0x4354_0004;

/// A new server samples every read for its patterns of keys, but later only one in 2048, so this function is not counted.
const LEFT_OUT: &str = "*patterns::traffic::Traffic*::record";

/// Runs this program with these arguments, and returns the number of instructions in its calls of `count`.
pub fn run(arguments: &[&str], profile: &Path) -> Result<u64> {
    ensure!(cfg!(target_arch = "x86_64"), "instructions can be counted only on x86-64");
    let output = Command::new("valgrind")
        .args(["--tool=callgrind", "--instr-atstart=no", "--collect-atstart=no"])
        .arg(format!("--toggle-collect={LEFT_OUT}"))
        .arg(format!("--callgrind-out-file={}", profile.display()))
        .arg(env::current_exe()?)
        .args(arguments)
        // When jemalloc returns pages depends on the real clock, and decides which reallocations have to copy.
        .env("_RJEM_MALLOC_CONF", "background_thread:false,dirty_decay_ms:-1")
        .output()
        .context("starting valgrind, which must be installed")?;
    let log = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "valgrind ended with {}:\n{log}", output.status);
    let count = log.lines().find_map(|line| line.split_once("Collected :")?.1.trim().parse().ok());
    count.filter(|&count| count > 0).with_context(|| format!("callgrind counted nothing:\n{log}"))
}

/// Valgrind has 128 GiB of addresses, and each store reserves the longest range that it can get. This maps a page after
/// every GiB, so that the first stores leave some for the others.
pub fn divide_addresses() {
    for gibibyte in 1..128 {
        let hint = std::ptr::without_provenance_mut(gibibyte << 30);
        // SAFETY: without `MAP_FIXED`, the call replaces no mapping.
        unsafe {
            libc::mmap(hint, 1, libc::PROT_NONE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS, -1, 0)
        };
    }
}

/// Counts the instructions of `work`. The option `--toggle-collect` would depend on callgrind's view of the call stack,
/// which scripts leave.
pub fn count<R>(work: impl FnOnce() -> R) -> R {
    request(START_INSTRUMENTATION);
    request(TOGGLE_COLLECT);
    let result = work();
    request(TOGGLE_COLLECT);
    result
}

#[cfg(not(target_arch = "x86_64"))]
fn request(_: u64) {}

#[cfg(target_arch = "x86_64")]
fn request(number: u64) {
    // SAFETY: on a processor this changes only the flags, because the rotations add up to 128 bits. Valgrind recognises
    // the sequence, reads the six words at `rax`, and writes its result to `rdx`.
    unsafe {
        let request = [number, 0, 0, 0, 0, 0];
        std::arch::asm!(
            "rol rdi, 3", "rol rdi, 13", "rol rdi, 61", "rol rdi, 51", "xchg rbx, rbx",
            in("rax") request.as_ptr(),
            inout("rdx") 0u64 => _,
            options(nostack),
        );
    }
}
