//! This module holds the checks of `ringlane doctor` that need only one node.

use std::net::IpAddr;

use super::findings::Severity::{Serious, Warning};
use super::findings::{Finding, Findings, Severity, problem_and_remedy, sentence};
use super::survey::Node;
use crate::cluster::report::size;

/// The oldest version of Linux whose `io_uring` the lanes can use.
const URING_KERNEL_MIN: [u32; 2] = [6, 1];

/// The share of the machine's memory that `maxmemory` should have at most, and the share from which the usual excess of a
/// few percent is enough to get the process killed (`docs/limits.md`).
const MEMORY_SHARE_ADVISED: f64 = 0.8;
const MEMORY_SHARE_MAX: f64 = 0.9;

/// These alerts mean that requests fail or data is at risk. The others are warnings.
const SERIOUS_ALERTS: [&str; 7] = [
    "memory",
    "refused-writes",
    "rejected-connections",
    "hangs",
    "shards",
    "persistence",
    "dropped-writes",
];

pub fn check(node: &Node, findings: &mut Findings) {
    let mut all: Vec<Finding> = io(node).into_iter().chain(memory(node)).collect();
    if node.config_error.is_none() {
        all.extend([snapshots(node), disk(node), node_password(node)].into_iter().flatten());
    }
    for finding in all.into_iter().chain(passwords(node)).chain(alerts(node)).chain(unchecked(node))
    {
        findings.add(Some(&node.name), finding);
    }
}

fn unchecked(node: &Node) -> impl Iterator<Item = Finding> {
    let commands = [
        (&node.config_error, "The snapshots, the disk and most settings", "CONFIG GET"),
        (&node.users_error, "The passwords of users", "ACL LIST"),
    ];
    commands.into_iter().filter_map(|(error, what, command)| {
        Some(Finding {
            check: "access",
            severity: Warning,
            problem: format!("{what} were not checked. {}", sentence(error.as_ref()?)),
            remedy: format!("Use a login that may run {command}."),
        })
    })
}

fn io(node: &Node) -> Option<Finding> {
    let release = node.info.text("os").split(' ').nth(1).unwrap_or_default();
    let version: Vec<u32> = release.split(['.', '-']).map_while(|it| it.parse().ok()).collect();
    if node.info.text("multiplexing_api") != "epoll" || version[..] < URING_KERNEL_MIN[..] {
        return None;
    }
    let (cause, remedy) = match node.info.text("io_uring_error") {
        "" if node.setting("io") == "epoll" => {
            ("The setting io is epoll.".to_owned(), "Set io to auto, and restart.".to_owned())
        }
        "" => problem_and_remedy("io_uring could not be used", "the log gives the cause"),
        error => problem_and_remedy(error, "remove the cause, and restart"),
    };
    let problem = format!(
        "The server uses epoll, which is slower, although its kernel has io_uring. {cause}"
    );
    Some(Finding { check: "io", severity: Warning, problem, remedy })
}

fn memory(node: &Node) -> Option<Finding> {
    let (limit, machine) = (node.info.number("maxmemory"), node.info.number("total_system_memory"));
    let share = limit / machine;
    let problem = if limit == 0.0 {
        "There is no memory limit, so the cache grows until the kernel kills it.".to_owned()
    } else if (share * 100.0).round() > MEMORY_SHARE_ADVISED * 100.0 {
        format!(
            "The setting maxmemory is {:.0}% of the {} that the machine or container has, so the kernel may kill a full cache.",
            share * 100.0,
            size(machine as u64)
        )
    } else {
        return None;
    };
    let advised = size((machine * MEMORY_SHARE_ADVISED) as u64);
    Some(Finding {
        check: "memory",
        severity: Severity::serious_if(limit == 0.0 || share > MEMORY_SHARE_MAX),
        problem,
        remedy: format!(
            "Set maxmemory to {advised} or less. Without the setting, the server takes 80% of the memory."
        ),
    })
}

fn snapshots(node: &Node) -> Option<Finding> {
    let has_loaded = node.info.number("rdb_last_load_keys_loaded") > 0.0;
    let (severity, problem, remedy) = match (node.is_in_cluster(), node.saves()) {
        _ if node.has_journal() => return None,
        (true, true) => (
            Serious,
            "A cluster node never loads the snapshots that it saves, so all keys are lost if all nodes stop.".to_owned(),
            "Set appendonly yes. If the keys need not survive that, set save \"\".",
        ),
        (false, false) if has_loaded => (
            Warning,
            format!(
                "The server loaded keys from {} but does not save by itself, so a restart brings back outdated values.",
                node.setting("dir")
            ),
            "Delete the snapshot there and restart, or set save 3600 1 300 100 60 10000.",
        ),
        _ => return None,
    };
    Some(Finding { check: "snapshots", severity, problem, remedy: remedy.to_owned() })
}

/// `docs/persistence.md` explains the factors.
fn disk(node: &Node) -> Option<Finding> {
    let free = node.info.text("disk_free_bytes").parse::<u64>().ok()? as f64;
    // Cold values are saved too.
    let data = node.info.number("used_memory_dataset") + node.info.number("cold_bytes");
    let cold_size = node.setting("cold-size").parse::<f64>().unwrap_or(0.0);
    let full = (node.info.number("maxmemory") + cold_size).max(data);
    let advised = full * if node.saves() && node.has_journal() { 6.0 } else { 4.0 };
    // A save writes the new file and a temporary copy, and a rewrite only the new file.
    let needed_now = data * if node.saves() { 2.0 } else { 1.0 };
    let in_files = node.info.number("aof_current_size") + if node.saves() { data } else { 0.0 };
    let (severity, consequence) = if free < needed_now {
        (Serious, "the next save or rewrite")
    } else if free + in_files < advised {
        (Warning, "the saves and rewrites of a full cache")
    } else {
        return None;
    };
    Some(Finding {
        check: "disk",
        severity,
        problem: format!(
            "The directory {} has {} free, which is too little for {consequence}.",
            node.setting("dir"),
            size(free as u64)
        ),
        remedy: format!("Give it a disk of {} or more, or lower maxmemory.", size(advised as u64)),
    })
}

/// Whether other hosts can reach this address of `bind`.
pub fn is_remote(address: &str) -> bool {
    let parsed = address.trim_start_matches('-').parse::<IpAddr>();
    parsed.map_or(address != "localhost", |it| !it.is_loopback())
}

/// The users that can log in without a password.
pub fn open_users(node: &Node) -> Vec<&str> {
    let open = node.users.iter().filter_map(|line| {
        let mut words = line.split(' ').skip(1);
        let (name, rules): (_, Vec<_>) = (words.next()?, words.collect());
        (rules.contains(&"on") && rules.contains(&"nopass")).then_some(name)
    });
    open.collect()
}

fn passwords(node: &Node) -> impl Iterator<Item = Finding> {
    let has_http = node.setting("http-port") != "0";
    let mut addresses = node
        .setting("bind")
        .split_whitespace()
        .chain(node.setting("http-bind").split_whitespace().filter(|_| has_http));
    let listens_widely = addresses.any(is_remote);
    let open = open_users(node);
    // Protected mode refuses other hosts as long as `default` has no password.
    let is_protected = node.setting("protected-mode") == "yes" && open.contains(&"default");
    let wants_certificates = node.setting("port") == "0"
        && !node.has_port("memcached-port")
        && node.setting("tls-port") != "0"
        && node.setting("tls-auth-clients") == "yes";
    let is_exposed = listens_widely && !is_protected && !wants_certificates;
    let who = match (is_exposed || node.config_error.is_some(), wants_certificates) {
        (true, _) => "anyone who can reach the server",
        (false, true) => "anyone with a client certificate",
        (false, false) => "any process on this machine",
    };
    open.into_iter().map(move |name| Finding {
        check: "password",
        severity: Severity::serious_if(is_exposed),
        problem: format!("The user {} has no password, so {who} can log in.", name.escape_debug()),
        remedy: if name == "default" {
            "Set requirepass, or define users and turn default off (docs/security.md).".to_owned()
        } else {
            format!(
                "Give it one with ACL SETUSER {} >PASSWORD, and in the configuration.",
                name.escape_debug()
            )
        },
    })
}

fn node_password(node: &Node) -> Option<Finding> {
    (node.is_in_cluster() && node.setting("cluster-password").is_empty()).then(|| Finding {
        check: "password",
        severity: Warning,
        problem: "The nodes have no password of their own, so any client with access can also act as a node.".to_owned(),
        remedy: "Give all nodes the same random cluster-password (docs/security.md#between-nodes).".to_owned(),
    })
}

fn alerts(node: &Node) -> impl Iterator<Item = Finding> {
    // The server evaluates its alerts once a second, so right after a start this one can lag behind its cause.
    let threshold = node.info.of_each("alert_", "threshold").get("persistence").copied();
    let problems = node.info.number("persistence_problems");
    let persistence_is_due = threshold.is_some_and(|it| it > 0.0 && problems >= it);
    let is_firing = move |(name, firing): &(&str, f64)| {
        *firing > 0.0 || (*name == "persistence" && persistence_is_due)
    };
    node.info.of_each("alert_", "firing").into_iter().filter(is_firing).map(|(name, _)| {
        let summary = ringlane_http::alert_summary(name).unwrap_or_default();
        let cause = match (name, node.info.text("persistence_error")) {
            ("persistence", error) if !error.is_empty() => format!(" {}", sentence(error)),
            _ => String::new(),
        };
        Finding {
            check: "alert",
            severity: Severity::serious_if(SERIOUS_ALERTS.contains(&name)),
            problem: format!("The alert {name} is firing. {summary}{cause}"),
            remedy: format!("Follow the row {name} in docs/operations.md#alerts."),
        }
    })
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use crate::info::Info;

    #[test]
    fn epoll_is_a_finding_only_where_the_kernel_has_io_uring() {
        let forbidden = "io_uring_error:io_uring is forbidden here; allow it";
        for (os, error, expected) in [
            ("Linux 6.1.0-18-amd64 x86_64", forbidden, Some("Allow it.")),
            ("Linux 10.0 x86_64", "", Some("Set io to auto, and restart.")),
            ("Linux 5.15.0-91-generic x86_64", forbidden, None),
            ("Linux 6.0.19 x86_64", "", None),
        ] {
            let node =
                Node::with(&format!("os:{os},multiplexing_api:epoll,{error}"), &[("io", "epoll")]);
            assert_eq!(io(&node).map(|it| it.remedy).as_deref(), expected, "{os}");
        }
    }

    #[test]
    fn the_disk_must_hold_the_next_save_and_should_hold_those_of_a_full_cache() {
        let (snapshots, journal) = (("save", "300 1"), ("appendonly", "yes"));
        for (free, settings, expected) in [
            (-1, &[snapshots][..], None),
            (199, &[snapshots], Some(Serious)),
            (199, &[journal], Some(Warning)),
            (99, &[journal], Some(Serious)),
            (3900, &[snapshots], None),
            (3900, &[snapshots, journal], Some(Warning)),
            (3900, &[snapshots, ("cold-size", "1000")], Some(Warning)),
        ] {
            let info = format!("disk_free_bytes:{free},used_memory_dataset:100,maxmemory:1000");
            let found = disk(&Node::with(&info, settings)).map(|it| it.severity);
            assert_eq!(found, expected, "{free} {settings:?}");
        }
    }

    #[test]
    fn a_problem_of_persistence_is_serious_before_its_alert_has_been_evaluated() {
        for (problems, threshold, expected) in
            [(1, 1, &[Serious][..]), (0, 1, &[]), (1, 2, &[]), (1, 0, &[])]
        {
            let text = format!(
                "persistence_problems:{problems}\nalert_persistence:firing=0,threshold={threshold}"
            );
            let mut node = Node::with("", &[]);
            node.info = Info::read(&text, Instant::now());
            let found: Vec<_> = alerts(&node).map(|it| it.severity).collect();
            assert_eq!(found, expected, "{text}");
        }
    }

    #[test]
    fn the_serious_alerts_exist() {
        for name in SERIOUS_ALERTS {
            assert!(ringlane_http::alert_summary(name).is_some(), "{name}");
        }
    }
}
