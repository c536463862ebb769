//! This module finds the CPUs and memory that the process may use. It reads the affinity mask, the host's memory, and
//! the quotas and limits of control groups v1 and v2, including nested ones.

use std::fs;
use std::path::{Path, PathBuf};

use ringlane_settings::Machine;
use rustix::thread::{CpuSet, sched_getaffinity};

/// Probes this host. `root` is `/` except in tests.
pub fn probe(root: &Path) -> Machine {
    let cores = allowed_cores(root);
    let groups = Groups::of(root);
    // A lane that has less than a CPU is put to sleep for the rest of each period, so parts of CPUs get no lane.
    let cpus = (usable_cores(root) as usize).max(1);
    let host_bytes = bytes_in(&root.join("proc/meminfo"), "MemTotal");
    let memory_bytes = groups.memory_limit().into_iter().chain(host_bytes).min();
    Machine { cores, cpus, memory_bytes: memory_bytes.unwrap_or(MEMORY_UNKNOWN) }
}

/// The cores that the affinity mask and the CPU quota leave to this process.
pub fn usable_cores(root: &Path) -> f64 {
    Groups::of(root).cpu_quota().unwrap_or(f64::INFINITY).min(allowed_cores(root).len() as f64)
}

/// The memory that is assumed if `/proc` is unreadable. It is small enough to be safe on a small host.
const MEMORY_UNKNOWN: u64 = 1 << 30;

/// The affinity mask; CPU 0 where it cannot be read.
fn allowed_cores(root: &Path) -> Vec<usize> {
    let cores = match sched_getaffinity(None) {
        Ok(mask) => (0..CpuSet::MAX_CPU).filter(|cpu| mask.is_set(*cpu)).collect(),
        // The call fails on a host with more CPUs than a `CpuSet` holds.
        Err(_) => listed_cores(root).unwrap_or_default(),
    };
    if cores.is_empty() { vec![0] } else { cores }
}

/// The affinity mask as `/proc` lists it, such as `0-3,8`.
fn listed_cores(root: &Path) -> Option<Vec<usize>> {
    let status = fs::read_to_string(root.join("proc/self/status")).ok()?;
    let ranges = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"))?;
    let mut cores = Vec::new();
    for range in ranges.trim().split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        cores.extend(first.parse::<usize>().ok()?..=last.parse().ok()?);
    }
    Some(cores)
}

/// A field of a file such as `/proc/meminfo`, in bytes.
pub fn bytes_in(path: &Path, field: &str) -> Option<u64> {
    let text = fs::read_to_string(path).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kibibytes.checked_mul(1024)
}

/// The directories of the control groups that this process is in, the innermost first.
#[derive(Default)]
struct Groups {
    unified: Vec<PathBuf>,
    cpu: Vec<PathBuf>,
    memory: Vec<PathBuf>,
}

impl Groups {
    /// See cgroups(7), `/proc/[pid]/cgroup`, and proc(5), `/proc/[pid]/mountinfo`.
    fn of(root: &Path) -> Self {
        let read = |path: &str| fs::read_to_string(root.join(path)).unwrap_or_default();
        let mounts = read("proc/self/mountinfo");
        let mut groups = Self::default();
        for line in read("proc/self/cgroup").lines() {
            // hierarchy:controllers:path
            let mut fields = line.splitn(3, ':');
            let (Some(_), Some(controllers), Some(path)) =
                (fields.next(), fields.next(), fields.next())
            else {
                continue;
            };
            if controllers.is_empty() {
                groups.unified = directories(root, &mounts, None, path);
            }
            for controller in controllers.split(',') {
                match controller {
                    "cpu" => groups.cpu = directories(root, &mounts, Some("cpu"), path),
                    "memory" => groups.memory = directories(root, &mounts, Some("memory"), path),
                    _ => {}
                }
            }
        }
        groups
    }

    /// The CPUs that the tightest quota gives.
    fn cpu_quota(&self) -> Option<f64> {
        let unified = self.unified.iter().filter_map(|directory| {
            let text = fs::read_to_string(directory.join("cpu.max")).ok()?;
            let (quota, period) = text.trim().split_once(' ')?;
            quota_cpus(quota, period)
        });
        let first = self.cpu.iter().filter_map(|directory| {
            let quota = fs::read_to_string(directory.join("cpu.cfs_quota_us")).ok()?;
            let period = fs::read_to_string(directory.join("cpu.cfs_period_us")).ok()?;
            quota_cpus(&quota, &period)
        });
        unified.chain(first).reduce(f64::min)
    }

    /// The tightest limit in bytes.
    fn memory_limit(&self) -> Option<u64> {
        let limit = |directory: &PathBuf, file: &str| {
            fs::read_to_string(directory.join(file)).ok()?.trim().parse::<u64>().ok()
        };
        // Beyond `memory.high` the kernel slows the group down until it has given pages back, which a
        // process without swap cannot: that is no less an end than `memory.max`.
        let unified = self.unified.iter().flat_map(|directory| {
            ["memory.max", "memory.high"].into_iter().filter_map(|file| limit(directory, file))
        });
        let first =
            self.memory.iter().filter_map(|directory| limit(directory, "memory.limit_in_bytes"));
        unified.chain(first).min()
    }
}

/// None: no quota (`max` in v2, -1 in v1).
fn quota_cpus(quota: &str, period: &str) -> Option<f64> {
    let quota: u64 = quota.trim().parse().ok()?;
    let period: u64 = period.trim().parse().ok().filter(|period| *period > 0)?;
    Some(quota as f64 / period as f64)
}

/// The directory of group `path` and those of its ancestors, as far as this process can see them.
/// `controller`: of hierarchy v1; None: the unified one.
fn directories(root: &Path, mounts: &str, controller: Option<&str>, path: &str) -> Vec<PathBuf> {
    let Some((mounted, shown)) = mount_of(mounts, controller) else { return Vec::new() };
    let mount = root.join(mounted.trim_start_matches('/'));
    // In a container the mount often shows only this container's part of the tree.
    let below = match path.strip_prefix(shown) {
        Some(rest) if shown == "/" || rest.is_empty() || rest.starts_with('/') => rest,
        Some(_) | None => "",
    };
    let mut directory = mount.join(below.trim_start_matches('/'));
    let mut directories = Vec::new();
    while directory.starts_with(&mount) {
        directories.push(directory.clone());
        if !directory.pop() {
            break;
        }
    }
    directories
}

/// Where the hierarchy is mounted, and which part of it is shown there.
fn mount_of<'a>(mounts: &'a str, controller: Option<&str>) -> Option<(&'a str, &'a str)> {
    mounts.lines().find_map(|line| {
        // id parent device root mountpoint options… - type source superoptions
        let (before, after) = line.split_once(" - ")?;
        let mut before = before.split(' ').skip(3);
        let (shown, mounted) = (before.next()?, before.next()?);
        let mut after = after.split(' ');
        let (kind, options) = (after.next()?, after.nth(1)?);
        let fits = match controller {
            None => kind == "cgroup2",
            Some(name) => kind == "cgroup" && options.split(',').any(|option| option == name),
        };
        fits.then_some((mounted, shown))
    })
}

#[cfg(test)]
pub mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    /// A made-up host in a directory of its own.
    pub struct Host(pub PathBuf);

    impl Host {
        pub fn new(files: &[(&str, &str)]) -> Self {
            static COUNT: AtomicU32 = AtomicU32::new(0);
            let number = COUNT.fetch_add(1, Ordering::Relaxed);
            let name = format!("ringlane-machine-{}-{number}", std::process::id());
            let root = std::env::temp_dir().join(name);
            for (path, text) in files {
                let path = root.join(path);
                fs::create_dir_all(path.parent().expect("has a parent")).expect("made");
                fs::write(path, text).expect("written");
            }
            Self(root)
        }

        fn limits(&self) -> (Option<f64>, Option<u64>) {
            let groups = Groups::of(&self.0);
            (groups.cpu_quota(), groups.memory_limit())
        }
    }

    impl Drop for Host {
        fn drop(&mut self) {
            // A leftover directory in the temporary one harms no other test.
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    const UNIFIED: &str = "30 25 0:26 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw,nsdelegate\n";

    #[test]
    fn the_tightest_group_of_the_unified_hierarchy_counts() {
        let host = Host::new(&[
            ("proc/self/cgroup", "0::/shop/cache\n"),
            ("proc/self/mountinfo", UNIFIED),
            ("sys/fs/cgroup/shop/cpu.max", "350000 100000\n"),
            ("sys/fs/cgroup/shop/memory.max", "4294967296\n"),
            ("sys/fs/cgroup/shop/cache/cpu.max", "max 100000\n"),
            ("sys/fs/cgroup/shop/cache/memory.max", "max\n"),
        ]);
        assert_eq!(host.limits(), (Some(3.5), Some(4 << 30)));
    }

    #[test]
    fn memory_beyond_which_a_group_is_slowed_down_counts_as_its_limit() {
        for (high, max) in [("300000000", "max"), ("300000000", "600000000"), ("max", "300000000")]
        {
            let host = Host::new(&[
                ("proc/self/cgroup", "0::/system.slice/ringlane.service\n"),
                ("proc/self/mountinfo", UNIFIED),
                ("proc/meminfo", "MemTotal: 24000000 kB\n"),
                ("sys/fs/cgroup/system.slice/ringlane.service/memory.high", high),
                ("sys/fs/cgroup/system.slice/ringlane.service/memory.max", max),
            ]);
            assert_eq!(probe(&host.0).memory_bytes, 300_000_000, "high {high}, max {max}");
        }
    }

    #[test]
    fn less_than_a_cpu_still_gets_a_lane() {
        let host = Host::new(&[
            ("proc/self/cgroup", "0::/\n"),
            ("proc/self/mountinfo", UNIFIED),
            ("sys/fs/cgroup/cpu.max", "50000 100000\n"),
        ]);
        assert_eq!((usable_cores(&host.0), probe(&host.0).cpus), (0.5, 1));
    }

    #[test]
    fn the_first_hierarchies_are_read_also_from_inside_a_container() {
        let mounts = "31 25 0:27 /docker/abc /sys/fs/cgroup/cpu,cpuacct ro - cgroup cgroup rw,cpu,cpuacct\n\
                      32 25 0:28 / /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n";
        let host = Host::new(&[
            ("proc/self/cgroup", "4:memory:/outer/inner\n3:cpu,cpuacct:/docker/abc\n0::/x\n"),
            ("proc/self/mountinfo", mounts),
            ("sys/fs/cgroup/cpu,cpuacct/cpu.cfs_quota_us", "200000\n"),
            ("sys/fs/cgroup/cpu,cpuacct/cpu.cfs_period_us", "100000\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("sys/fs/cgroup/memory/outer/memory.limit_in_bytes", "1000000\n"),
            ("sys/fs/cgroup/memory/outer/inner/memory.limit_in_bytes", "2000000\n"),
        ]);
        assert_eq!(host.limits(), (Some(2.0), Some(1_000_000)));
    }

    #[test]
    fn the_listed_mask_may_exceed_a_cpu_set() {
        let host = Host::new(&[("proc/self/status", "Pid:\t1\nCpus_allowed_list:\t0,4-1919\n")]);
        assert_eq!(listed_cores(&host.0), Some([0].into_iter().chain(4..1920).collect()));
    }

    #[test]
    fn a_host_without_groups_gives_what_it_has() {
        let host = Host::new(&[("proc/meminfo", "MemTotal:       2048 kB\nMemFree: 1 kB\n")]);
        assert_eq!(host.limits(), (None, None));
        let machine = probe(&host.0);
        assert_eq!(machine.memory_bytes, 2 << 20);
        assert_eq!(machine.cpus, machine.cores.len());
    }
}
