//! This file counts the basic blocks that the process executes, in its own code and in libraries. Valgrind keeps that
//! number for its scheduler even without a tool, and writes it to its log on request.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::process::Command;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// In the process under valgrind, this variable has the path of the log.
const LOG: &str = "RINGLANE_VALGRIND_LOG";

/// Otherwise each copied byte would count as a block, and one allocation would merge all chunks that were freed before.
const GLIBC_TUNABLES: &str = "glibc.cpu.x86_rep_movsb_threshold=0x7fffffff:\
    glibc.cpu.x86_rep_stosb_threshold=0x7fffffff:glibc.malloc.mxfast=0";

pub fn is_counting() -> bool {
    std::env::var_os(LOG).is_some()
}

/// Runs the current test in a process that counts, and fails if that does.
pub fn repeat_test_under_valgrind() {
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).unwrap();
    let test = std::thread::current().name().expect("a test's thread has its name").to_owned();
    let log = std::env::temp_dir().join(format!("ringlane-{}-{test}", std::process::id()));
    let status = Command::new("valgrind")
        .args(["--quiet", "--tool=none", "--vgdb=no"])
        .args(["--vex-guest-chase=no", "--vex-iropt-unroll-thresh=0"])
        .arg(format!("--log-file={}", log.display()))
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", &test, "--nocapture"])
        .env(LOG, &log)
        .envs([("RINGLANE_IO", "epoll"), ("GLIBC_TUNABLES", GLIBC_TUNABLES)])
        .status()
        .expect("valgrind is installed");
    std::fs::remove_file(log).unwrap();
    assert!(status.success(), "the test has failed under valgrind");
}

pub struct Counter {
    log: Option<File>,
}

impl Counter {
    pub fn new() -> Self {
        let mut log = std::env::var_os(LOG).map(|path| File::open(path).unwrap());
        if let Some(log) = &mut log {
            log.seek(SeekFrom::End(0)).unwrap();
        }
        Self { log }
    }

    /// Returns the number of basic blocks that `work` executes, or 0 without valgrind.
    pub fn count(&mut self, work: impl FnOnce()) -> u64 {
        log_statistics();
        work();
        log_statistics();
        let Some(log) = &mut self.log else { return 0 };
        let mut text = String::new();
        log.read_to_string(&mut text).unwrap();
        let mut counts = text.lines().filter_map(|line| {
            let (_, count) = line.strip_suffix(" event checks.")?.rsplit_once(' ')?;
            count.replace(',', "").parse::<u64>().ok()
        });
        let (before, after) = counts.next().zip(counts.next()).expect("valgrind logs its counts");
        after - before
    }
}

/// Sends valgrind a monitor command, by the protocol of client requests in `valgrind.h`.
#[cfg(target_arch = "x86_64")]
fn log_statistics() {
    const MONITOR_COMMAND: usize = 0x1202;
    let request = [MONITOR_COMMAND, c"v.info stats".as_ptr() as usize, 0, 0, 0, 0];
    // SAFETY: the rotations add up to two full ones, so a processor changes only its flags. Valgrind recognises the
    // sequence, reads the request, and writes its result to rdx.
    unsafe {
        std::arch::asm!(
            "rol rdi, 3", "rol rdi, 13", "rol rdi, 61", "rol rdi, 51", "xchg rbx, rbx",
            in("rax") request.as_ptr(), inout("rdx") 0_usize => _, options(nostack),
        );
    }
}

#[cfg(not(target_arch = "x86_64"))]
fn log_statistics() {
    assert!(!is_counting(), "work is counted only on x86-64");
}
