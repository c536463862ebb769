//! This module collects the findings of `ringlane doctor`, and formats them as text or JSON.

use std::fmt::Write;

use serde::Serialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Data or service is being lost or exposed, or will be in ordinary operation.
    Serious,
    Warning,
}

impl Severity {
    pub fn serious_if(condition: bool) -> Self {
        if condition { Self::Serious } else { Self::Warning }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The name of the check in `docs/production.md`. Programs rely on it.
    pub check: &'static str,
    pub severity: Severity,
    /// These two are complete sentences.
    pub problem: String,
    pub remedy: String,
}

#[derive(Serialize)]
struct Located {
    #[serde(flatten)]
    finding: Finding,
    /// It is empty for a finding about the whole cluster.
    nodes: Vec<String>,
}

#[derive(Serialize)]
pub struct Findings {
    /// The nodes that were checked.
    nodes: Vec<String>,
    /// The serious ones come first.
    findings: Vec<Located>,
}

impl Findings {
    pub fn new(nodes: Vec<String>) -> Self {
        Self { nodes, findings: Vec::new() }
    }

    /// Adds a finding about a node, or about the whole cluster. The same finding on several nodes is listed once.
    pub fn add(&mut self, node: Option<&str>, finding: Finding) {
        let node = node.map(str::to_owned);
        if let Some(known) = self.findings.iter_mut().find(|it| it.finding == finding) {
            known.nodes.extend(node);
        } else {
            let at = self.findings.partition_point(|it| it.finding.severity <= finding.severity);
            self.findings.insert(at, Located { finding, nodes: Vec::from_iter(node) });
        }
    }

    pub fn any_is_serious(&self) -> bool {
        self.count(Severity::Serious) > 0
    }

    pub fn json(&self) -> String {
        serde_json::to_string(self).expect("findings can be serialised") + "\n"
    }

    pub fn text(&self) -> String {
        let mut text = String::new();
        for Located { finding: Finding { check, severity, problem, remedy }, nodes } in
            &self.findings
        {
            let severity = match severity {
                Severity::Serious => "SERIOUS",
                Severity::Warning => "warning",
            };
            let place = match nodes.len() {
                0 => String::new(),
                count if count == self.nodes.len() && count > 1 => " on all nodes".to_owned(),
                _ => format!(" on {}", nodes.join(", ")),
            };
            writeln!(text, "{severity}: {check}{place}\n  {problem}\n  Remedy: {remedy}\n")
                .expect("writing to a String cannot fail");
        }
        let counted = |count: usize, what: &str| {
            format!("{count} {what}{}", if count == 1 { "" } else { "s" })
        };
        format!(
            "{text}Checked {}: {} and {}.\n",
            counted(self.nodes.len(), "node"),
            counted(self.count(Severity::Serious), "serious finding"),
            counted(self.count(Severity::Warning), "warning")
        )
    }

    fn count(&self, severity: Severity) -> usize {
        self.findings.iter().filter(|it| it.finding.severity == severity).count()
    }
}

/// Makes a sentence of a message, which may begin in lower case and lack its full stop.
pub fn sentence(message: &str) -> String {
    let message = message.trim_end_matches('.');
    let first = message.split(' ').next().unwrap_or_default();
    // An address, or a name such as io_uring, keeps its spelling.
    if first.is_empty() || !first.bytes().all(|byte| byte.is_ascii_lowercase()) {
        return format!("{message}.");
    }
    format!("{}{}.", message[..1].to_ascii_uppercase(), &message[1..])
}

/// Splits a message in INFO, which has the form `problem; remedy`, into two sentences.
pub fn problem_and_remedy(message: &str, otherwise: &str) -> (String, String) {
    let (problem, remedy) = message.rsplit_once("; ").unwrap_or((message, otherwise));
    (sentence(problem), sentence(remedy))
}
