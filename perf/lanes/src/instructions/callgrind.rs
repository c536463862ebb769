//! This module runs this program again under callgrind, and tells callgrind which instructions to count.

use std::{env, path::Path, process::Command};

use anyhow::{Context, Result, ensure};

/// The number of the client request `CALLGRIND_TOGGLE_COLLECT` in valgrind's `callgrind.h`.
#[cfg(target_arch = "x86_64")]
const TOGGLE_COLLECT: u64 = 0x4354_0002;

/// Runs this program with these arguments, and returns the number of instructions in its calls of `count`.
pub fn run(arguments: &[&str], profile: &Path) -> Result<u64> {
    ensure!(cfg!(target_arch = "x86_64"), "instructions can be counted only on x86-64");
    let output = Command::new("valgrind")
        .args(["--tool=callgrind", "--collect-atstart=no"])
        .arg(format!("--callgrind-out-file={}", profile.display()))
        .arg(env::current_exe()?)
        .args(arguments)
        .output()
        .context("starting valgrind, which must be installed")?;
    let log = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "valgrind ended with {}:\n{log}", output.status);
    let count = log.lines().find_map(|line| line.split_once("Collected :")?.1.trim().parse().ok());
    count.filter(|&count| count > 0).with_context(|| format!("callgrind counted nothing:\n{log}"))
}

/// Counts the instructions of `work`. The option `--toggle-collect` would depend on callgrind's view of the call stack,
/// which scripts leave.
pub fn count<R>(work: impl FnOnce() -> R) -> R {
    toggle_collection();
    let result = work();
    toggle_collection();
    result
}

fn toggle_collection() {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: on a processor this changes only the flags, because the rotations add up to 128 bits. Valgrind recognises
    // the sequence, reads the six words at `rax`, and writes its result to `rdx`.
    unsafe {
        let request = [TOGGLE_COLLECT, 0, 0, 0, 0, 0];
        std::arch::asm!(
            "rol rdi, 3", "rol rdi, 13", "rol rdi, 61", "rol rdi, 51", "xchg rbx, rbx",
            in("rax") request.as_ptr(),
            inout("rdx") 0u64 => _,
            options(nostack),
        );
    }
}
