//! This module fits the server into a limit on its mappings: `ulimit -v`, `ulimit -d` or strict overcommit. Under such a
//! limit an allocation fails, which ends the process, long before the machine is out of memory. So every setting that
//! lets clients take memory gets a ceiling (`docs/decisions/machine-limits.md`).
//!
//! ```text
//! limit: | in use at the start | threads | lanes | room: maxmemory, scripts, commands and replies under way |
//! ```

use std::fmt;
use std::path::Path;

use ringlane_serve::{PAUSED_SCRIPTS_MAX, SCRIPT_STACK_BYTES};
use ringlane_settings::{Id, Machine, Settings, SourceError, Sources};
use rustix::process::{Resource, getrlimit};

use crate::machine::bytes_in;

const MB: u64 = 1 << 20;

/// What the threads outside the lanes map: their stacks, and the allocator's arenas.
const THREADS_BYTES: u64 = 128 * MB;
/// What a lane maps beyond what it keeps resident: stacks, receive buffers, and the unused ends of the slab's pages.
const LANE_BYTES: u64 = 32 * MB;
/// The Lua interpreters of a lane whose stacks `LANE_BYTES` includes.
const INTERPRETERS_MIN: u64 = 4;
/// The server does not start with less room than this.
const ROOM_BYTES_MIN: u64 = 64 * MB;

/// `maxmemory` may take so many eighths of the room, because not everything that is mapped is resident.
const MAXMEMORY_EIGHTHS: u64 = 5;
/// Parts of the room: for the interpreters of all lanes, for one argument, and for one command, transaction or reply.
const SCRIPTS_PART: u64 = 4;
const ARGUMENT_PART: u64 = 16;
const COMMAND_PART: u64 = 8;

/// Runs before jemalloc reads its options, which it does before `main`.
#[used]
#[unsafe(link_section = ".init_array.00200")]
static BEFORE_MAIN: extern "C" fn() = spare_addresses;

/// Under `ulimit`, keeps the allocators from holding on to addresses that they do not use.
extern "C" fn spare_addresses() {
    if getrlimit(Resource::As).current.or(getrlimit(Resource::Data).current).is_none() {
        return;
    }
    // SAFETY: both texts end in a zero byte, and the process has no other thread yet.
    unsafe { libc::setenv(c"_RJEM_MALLOC_CONF".as_ptr(), c"retain:false,narenas:16".as_ptr(), 0) };
    // Each further arena of glibc reserves 64 MiB.
    #[cfg(target_env = "gnu")]
    // SAFETY: takes integers only.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 1);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Addresses,
    Data,
    Commit,
}

/// A limit on mappings, and how much of it is in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Limit {
    kind: Kind,
    bytes: u64,
    used_bytes: u64,
}

impl Limit {
    /// The limit that leaves least. `root` is `/` except in tests.
    fn tightest(root: &Path, addresses: Option<u64>, data: Option<u64>) -> Option<Self> {
        let used = |field| bytes_in(&root.join("proc/self/status"), field).unwrap_or(0);
        let limits = [
            addresses.map(|bytes| Self {
                kind: Kind::Addresses,
                bytes,
                used_bytes: used("VmSize"),
            }),
            data.map(|bytes| Self { kind: Kind::Data, bytes, used_bytes: used("VmData") }),
            Self::of_overcommit(root),
        ];
        limits.into_iter().flatten().min_by_key(|limit| limit.free_bytes())
    }

    /// See `vm.overcommit_memory` in proc(5).
    fn of_overcommit(root: &Path) -> Option<Self> {
        let mode = std::fs::read_to_string(root.join("proc/sys/vm/overcommit_memory")).ok()?;
        let figure = |field| bytes_in(&root.join("proc/meminfo"), field);
        let (bytes, used_bytes) = (figure("CommitLimit")?, figure("Committed_AS")?);
        (mode.trim() == "2").then_some(Self { kind: Kind::Commit, bytes, used_bytes })
    }

    fn free_bytes(self) -> u64 {
        self.bytes.saturating_sub(self.used_bytes)
    }

    /// How many lanes leave this much room.
    fn lanes_beside(self, room_bytes: u64) -> usize {
        (self.free_bytes().saturating_sub(THREADS_BYTES + room_bytes) / LANE_BYTES) as usize
    }

    /// How to raise the limit so that so many lanes have this much room.
    fn remedy(self, lanes: usize, room_bytes: u64) -> String {
        let bytes = self.used_bytes + THREADS_BYTES + lanes as u64 * LANE_BYTES;
        // Some more, because the next start may have mapped a little more.
        let megabytes = bytes.saturating_add(room_bytes) / MB + 32;
        let kilobytes = megabytes * 1024;
        match self.kind {
            Kind::Addresses => format!("`ulimit -v {kilobytes}` (systemd: LimitAS={megabytes}M)"),
            Kind::Data => format!("`ulimit -d {kilobytes}` (systemd: LimitDATA={megabytes}M)"),
            Kind::Commit => {
                format!(
                    "`sysctl vm.overcommit_kbytes={kilobytes}` or `sysctl vm.overcommit_memory=0`"
                )
            }
        }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (all, free) = (self.bytes / MB, self.free_bytes() / MB);
        match self.kind {
            Kind::Addresses => write!(formatter, "the address space is limited to {all} MiB"),
            Kind::Data => write!(formatter, "the data segment is limited to {all} MiB"),
            Kind::Commit => write!(formatter, "strict overcommit leaves {free} MiB"),
        }
    }
}

/// How the server divides a limit on its mappings.
#[derive(Debug)]
pub struct AddressSpace {
    limit: Limit,
    /// `ulimit -v` is set, whether or not it is the tightest limit.
    counts_reservations: bool,
    lanes: usize,
    room_bytes: u64,
}

impl AddressSpace {
    /// Finds the limit, if there is one, and lowers the machine's CPUs and memory so that the defaults fit.
    ///
    /// # Errors
    /// The settings are invalid, or their lanes do not fit: one line that says what to change.
    pub fn probe(machine: &mut Machine, sources: &Sources) -> Result<Option<Self>, String> {
        let addresses = getrlimit(Resource::As).current;
        let limit = Limit::tightest(Path::new("/"), addresses, getrlimit(Resource::Data).current);
        limit.map(|limit| Self::divide(limit, addresses.is_some(), machine, sources)).transpose()
    }

    fn divide(
        limit: Limit,
        counts_reservations: bool,
        machine: &mut Machine,
        sources: &Sources,
    ) -> Result<Self, String> {
        let cpus = limit.lanes_beside(limit.free_bytes() / 3).clamp(1, machine.cpus);
        let settings = Settings::load_for_client(Machine { cpus, ..machine.clone() }, sources);
        let lanes = settings.map_err(|error: SourceError| error.to_string())?.start().lanes;
        let lanes_max = limit.lanes_beside(ROOM_BYTES_MIN);
        if lanes > lanes_max {
            let remedy = limit.remedy(lanes, ROOM_BYTES_MIN);
            let fewer =
                if lanes_max > 0 { format!(", or use --lanes {lanes_max}") } else { String::new() };
            return Err(format!(
                "{limit}, which is too little for --lanes {lanes}: raise the limit with {remedy}{fewer}"
            ));
        }
        let room_bytes = limit.free_bytes() - THREADS_BYTES - lanes as u64 * LANE_BYTES;
        let space = Self { limit, counts_reservations, lanes, room_bytes };
        machine.cpus = machine.cpus.min(cpus.max(lanes));
        machine.memory_bytes = machine.memory_bytes.min(space.maxmemory_max());
        Ok(space)
    }

    fn maxmemory_max(&self) -> u64 {
        self.room_bytes / 8 * MAXMEMORY_EIGHTHS / MB * MB
    }

    /// Makes the stores, the replies, the scripts and the settings keep to the limit. Call it before the server starts.
    pub fn apply(&self, settings: &Settings) {
        let free_bytes = self.limit.free_bytes() as usize;
        ringlane_store::Arena::limit_mappings(free_bytes, self.counts_reservations);
        ringlane_serve::limit_replies((self.room_bytes / COMMAND_PART) as usize);
        ringlane_serve::limit_paused_scripts(self.limit_settings(settings));
    }

    /// Gives the settings their ceilings, and returns how many scripts of a lane may be paused.
    fn limit_settings(&self, settings: &Settings) -> usize {
        let (limit, reason) = (self.limit, self.limit.to_string());
        let wanted = settings.live().maxmemory.unwrap_or(settings.machine().memory_bytes);
        if settings.set_ceiling(Id::Maxmemory, self.maxmemory_max(), &reason).is_some() {
            tracing::warn!(
                "{limit}, so maxmemory was lowered to {}mb; raise the limit with {}",
                self.maxmemory_max() / MB,
                limit.remedy(self.lanes, (wanted / MAXMEMORY_EIGHTHS).saturating_mul(8))
            );
        }
        let scripts_bytes = self.room_bytes / SCRIPTS_PART / self.lanes as u64;
        let each_bytes = settings.live().script_memory_bytes.saturating_add(SCRIPT_STACK_BYTES);
        let interpreters =
            (scripts_bytes / each_bytes as u64).clamp(INTERPRETERS_MIN, PAUSED_SCRIPTS_MAX as u64);
        let ceilings = [
            (Id::ScriptMemoryLimit, scripts_bytes / interpreters),
            (Id::ProtoMaxBulkLen, self.room_bytes / ARGUMENT_PART),
            (Id::ClientQueryBufferLimit, self.room_bytes / COMMAND_PART),
            (Id::TransactionBytesMax, self.room_bytes / COMMAND_PART),
            (Id::ClientOutputBufferLimit, self.room_bytes / COMMAND_PART),
            (Id::HttpMemoryMax, self.room_bytes / COMMAND_PART),
        ];
        let lower = |(id, bytes): (Id, u64)| {
            let megabytes = (bytes / MB).max(1);
            let name = settings.set_ceiling(id, megabytes * MB, &reason)?;
            Some(format!("{name} {megabytes}mb"))
        };
        let lowered: Vec<String> = ceilings.into_iter().filter_map(lower).collect();
        if !lowered.is_empty() {
            tracing::warn!("{limit}, so these settings were lowered: {}", lowered.join(", "));
        }
        // Scripts do not borrow beyond a limit that has been set.
        let current = settings.live().script_memory_bytes.to_string();
        settings.set(&[("script-memory-limit", &current)]).expect("the setting has this value");
        interpreters as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::tests::Host;

    /// A host on which 8 GiB may be committed, of which 2 GiB are.
    fn host(overcommit: &str) -> Host {
        Host::new(&[
            ("proc/sys/vm/overcommit_memory", overcommit),
            ("proc/meminfo", "CommitLimit:  8388608 kB\nCommitted_AS:  2097152 kB\n"),
            ("proc/self/status", "VmSize:\t  102400 kB\nVmData:\t   51200 kB\n"),
        ])
    }

    fn start(limit: Limit, file: &str) -> Result<(AddressSpace, Settings), String> {
        let mut machine = Machine { cores: (0..256).collect(), cpus: 256, memory_bytes: 16 << 30 };
        let path = Some("ringlane.conf".into());
        let sources = Sources { path, file: file.into(), ..Sources::default() };
        let space = AddressSpace::divide(limit, false, &mut machine, &sources)?;
        let settings = Settings::load(machine, &sources).expect("valid");
        space.limit_settings(&settings);
        Ok((space, settings))
    }

    #[test]
    fn the_limit_that_leaves_least_counts() {
        for (overcommit, addresses, data, expected) in [
            ("0\n", None, None, None),
            ("1\n", Some(1 << 30), None, Some((Kind::Addresses, 924))),
            ("0\n", Some(2 << 30), Some(1 << 30), Some((Kind::Data, 974))),
            ("2\n", None, None, Some((Kind::Commit, 6144))),
            ("2\n", Some(7 << 30), None, Some((Kind::Commit, 6144))),
        ] {
            let limit = Limit::tightest(&host(overcommit).0, addresses, data);
            assert_eq!(limit.map(|it| (it.kind, it.free_bytes() / MB)), expected);
        }
    }

    #[test]
    fn the_settings_follow_strict_overcommit() {
        let limit = Limit::tightest(&host("2\n").0, None, None).expect("it is strict");
        let (space, settings) = start(limit, "").expect("the defaults fit");
        assert_eq!((settings.start().lanes, space.room_bytes), (124, 2048 * MB));
        assert_eq!(settings.live().maxmemory, Some(1024 * MB));
        for maxmemory in ["0", "12gb"] {
            let file = format!("lanes 4\nmaxmemory {maxmemory}\n");
            let (_, settings) = start(limit, &file).expect("it is lowered");
            assert_eq!(settings.live().maxmemory, Some(3680 * MB));
            let refusal = settings.set(&[("maxmemory", maxmemory)]).expect_err("too much");
            assert!(refusal.to_string().contains("strict overcommit leaves 6144 MiB"), "{refusal}");
        }
        let refusal = start(limit, "lanes 200\n").expect_err("too many");
        assert!(refusal.contains("vm.overcommit_kbytes=") && refusal.ends_with("--lanes 186"));
    }
}
