//! This module checks that clients outside a container can reach the server in it.

use super::findings::Severity::Warning;
use super::findings::{Finding, Findings};
use super::node::{is_remote, open_users};
use super::survey::Node;
use crate::container::Reach;

/// `node` runs in the same container as this program.
pub fn check(node: &Node, findings: &mut Findings) {
    let has_only_sockets =
        !node.has_port("port") && !node.has_port("tls-port") && node.info.number("tcp_port") == 0.0;
    if node.config_error.is_some() || has_only_sockets {
        return;
    }
    let reach = Reach {
        is_loopback_only: !node.setting("bind").split_whitespace().any(is_remote),
        is_open: open_users(node).contains(&"default"),
        has_protected_mode: node.setting("protected-mode") == "yes",
        is_in_cluster: node.is_in_cluster(),
    };
    if let Some((problem, remedy)) = reach.obstacle() {
        let (problem, remedy) = (problem.to_owned(), remedy.to_owned());
        let finding = Finding { check: "container", severity: Warning, problem, remedy };
        findings.add(Some(&node.name), finding);
    }
}
