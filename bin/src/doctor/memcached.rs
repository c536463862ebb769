//! This module checks that the class of the memcached ports exists.

use super::findings::Severity::{Serious, Warning};
use super::findings::{Finding, Findings, sentence};
use super::survey::Survey;
use crate::locator::Session;

pub fn check(survey: &Survey, session: &mut Session<'_>, findings: &mut Findings) {
    let mut classes = None;
    for node in survey.nodes.iter().filter(|node| node.serves_memcached()) {
        let name = node.setting("memcached-class");
        if name.is_empty() {
            continue;
        }
        let shown = name.escape_debug();
        let finding = match classes.get_or_insert_with(|| session.classes()) {
            Ok(classes) if classes.iter().any(|class| class.name() == name) => continue,
            Ok(_) => Finding {
                check: "memcached",
                severity: Serious,
                problem: format!(
                    "The memcached-class {shown} does not exist, so the commands of memcached clients fail."
                ),
                remedy: format!("Create it with CLASS SET {shown} PREFIX, or correct the setting."),
            },
            Err(reason) => Finding {
                check: "access",
                severity: Warning,
                problem: format!(
                    "The memcached-class {shown} was not checked. {}",
                    sentence(reason)
                ),
                remedy: "Use a login that may run CLASS LIST.".to_owned(),
            },
        };
        findings.add(Some(&node.name), finding);
    }
}
