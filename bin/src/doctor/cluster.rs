//! This module holds the checks of `ringlane doctor` that read the cluster's status or compare its nodes.

use std::collections::BTreeMap;

use ringlane_cluster_control::{Health, StandingStatus, Status};

use super::findings::Severity::{Serious, Warning};
use super::findings::{Finding, Findings, Severity, sentence};
use super::survey::{Node, Survey};
use crate::cluster::report;

/// If these differ between nodes, the cluster behaves differently after a failover, or depending on the node.
const SAME_ON_ALL_NODES: [&str; 21] = [
    "maxmemory-policy",
    "evict-on-shutdown",
    "relieve-slow-nodes",
    "abandon-shards-after",
    "primary-timeout",
    "split-transactions",
    "appendonly",
    "appendfsync",
    "save",
    "databases",
    "cold-size",
    "cluster-close-when-down",
    "cluster-allow-reads-when-down",
    "default-reads",
    "notify-keyspace-events",
    "advertise",
    "node-tls",
    "tls-auth-clients",
    "timeout",
    "memcached-class",
    "memcached-item-max",
];

pub fn check(survey: &Survey, findings: &mut Findings) {
    let differing = compare(&survey.nodes, findings);
    match &survey.status {
        Some(Ok(status)) => check_status(status, &differing, survey, findings),
        Some(Err(reason)) => findings.add(
            None,
            Finding {
                check: "status",
                severity: Warning,
                problem: format!(
                    "Only one node was checked, because the cluster's status could not be read. {}",
                    sentence(reason)
                ),
                remedy: "Run ringlane doctor on one of the nodes.".to_owned(),
            },
        ),
        None => {}
    }
    for node in survey.nodes.iter().filter(|node| node.info.text("readiness") != "ready") {
        let finding = Finding {
            check: "status",
            severity: Serious,
            problem: format!("The server is not ready: {}.", node.info.text("readiness")),
            remedy: "Read its log, and check again once ringlane ping --ready succeeds.".to_owned(),
        };
        findings.add(Some(&node.name), finding);
    }
}

/// `differing` are the settings that `compare` has reported already.
fn check_status(status: &Status, differing: &[&str], survey: &Survey, findings: &mut Findings) {
    let finding = |severity, problem, remedy: &str| Finding {
        check: "status",
        severity,
        problem,
        remedy: remedy.to_owned(),
    };
    let health = status.judge();
    if health != Health::Ok {
        let remedy = if status.nodes.iter().any(|node| node.lives == Some(false)) {
            "Start the nodes that are down, and follow ringlane cluster status (docs/cluster.md#status)."
        } else if status.nodes.iter().any(|node| node.slow_ms.is_some()) {
            "Give the slow node more CPU time, or replace it (docs/cluster.md#slow-nodes)."
        } else {
            "Make sure that all nodes run and reach each other. If they have just started, check again after ringlane \
             cluster status --wait."
        };
        let problem = format!("The status is {}", sentence(&report::summary(status)));
        findings.add(None, finding(Severity::serious_if(health == Health::Down), problem, remedy));
    }
    // The summary has given the only reason.
    if status.cluster.is_none() {
        return;
    }
    let is_reported =
        |warning: &String| differing.iter().any(|name| warning.contains(&format!(" has {name} ")));
    for warning in report::warnings(status).into_iter().filter(|it| !is_reported(it)) {
        let remedy = "Look up this warning of the status in docs/operations.md#warnings.";
        findings.add(None, finding(Warning, sentence(&warning), remedy));
    }
    let members = status.nodes.iter().filter(|node| node.standing != StandingStatus::Removed);
    let members = members.count();
    if status.is_from_leader() && members < 3 {
        let problem =
            "The cluster has fewer than three nodes, so one failure can stop it.".to_owned();
        let remedy =
            "Run at least three nodes on different machines, and wait until all have joined.";
        findings.add(None, finding(Warning, problem, remedy));
    }
    // The status takes a few seconds to show that the majority is lost, but it is settled only while all nodes answer.
    let severity = Severity::serious_if(!status.is_settled && 2 * survey.nodes.len() <= members);
    for (address, reason) in &survey.unreachable {
        let problem = format!("This node was not checked. {}", sentence(reason));
        let remedy = "Check that it responds, that its address can be reached from here, and that it accepts the same login.";
        findings.add(Some(address), finding(severity, problem, remedy));
    }
}

/// Reports what differs between the nodes, and returns the names of those settings.
fn compare(nodes: &[Node], findings: &mut Findings) -> Vec<&'static str> {
    let mut report = |what: &str, remedy: &str, value: &dyn Fn(&Node) -> Option<String>| {
        let mut groups: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for node in nodes {
            if let Some(value) = value(node) {
                groups.entry(value).or_default().push(&node.name);
            }
        }
        if groups.len() < 2 {
            return false;
        }
        let groups =
            groups.iter().map(|(value, nodes)| format!("\"{value}\" on {}", nodes.join(", ")));
        let problem = format!("The {what} is {}.", groups.collect::<Vec<_>>().join(", and "));
        findings.add(
            None,
            Finding { check: "settings", severity: Warning, problem, remedy: remedy.to_owned() },
        );
        true
    };
    report("version", "Finish the upgrade (docs/operations.md#upgrades).", &|node| {
        let version =
            format!("{} {}", node.info.text("ringlane_version"), node.info.text("ringlane_commit"));
        Some(version.trim_end().to_owned())
    });
    let remedy = "Give all nodes the same configuration.";
    let differs = |name: &&str| {
        report(&format!("setting {name}"), remedy, &|node| {
            node.has_setting(name).then(|| node.setting(name).to_owned())
        })
    };
    SAME_ON_ALL_NODES.into_iter().filter(differs).collect()
}
