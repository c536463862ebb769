//! This module implements `ringlane doctor`, which checks a running server or cluster against `docs/production.md`. It
//! changes nothing.
//!
//! | file | job |
//! |---|---|
//! | `survey.rs` | asks the server, the status of its cluster and the other nodes |
//! | `node.rs` | checks one node |
//! | `cluster.rs` | checks the status, and compares the nodes |
//! | `queues.rs` | finds job queues, and checks that they are safe |
//! | `memcached.rs` | checks the class of the memcached ports |
//! | `container.rs` | checks that a server in a container can be reached |
//! | `findings.rs` | collects the findings, and formats them |

mod cluster;
mod container;
mod findings;
mod memcached;
mod node;
mod queues;
mod survey;

use std::time::Duration;

use clap::{Arg, ArgAction, Command};
use ringlane_settings::Settings;

use self::findings::{Finding, Findings, Severity, sentence};
use self::survey::Survey;
use crate::locator::{Access, Locator};

/// The timeout for connecting and for each reply.
const REPLY_MAX: Duration = Duration::from_secs(5);

const AFTER_HELP: &str = "\
Each finding is a warning or is serious, and comes with its remedy. The exit code is 1 if one is serious, or if the \
server cannot be asked. Any node of a cluster leads to the others. The login needs the right to run INFO, and for all checks also \
CONFIG GET, ACL LIST, CLASS LIST, SELECT, SCAN and TTL. docs/production.md lists the checks.";

#[derive(Clone, Copy, Debug, Default)]
pub struct Doctor {
    json: bool,
}

impl Doctor {
    pub fn command(name: &'static str) -> Command {
        let json = Arg::new("json").long("json").action(ArgAction::SetTrue);
        let command = Command::new(name)
            .about("Check whether a running server or cluster is fit for production")
            .arg(json.help("Print the findings as one line of JSON"));
        Locator::complete(command, "doctor", AFTER_HELP)
    }

    /// Takes a flag of this subcommand. Returns false for any other word.
    pub fn flag(&mut self, word: &str) -> bool {
        self.json |= word == "--json";
        word == "--json"
    }

    /// Prints the findings.
    ///
    /// # Errors
    /// A finding is serious, or the server cannot be asked.
    pub fn run(self, locator: &Locator, settings: &Settings) -> Result<(), String> {
        let findings = match examine(locator, settings) {
            Ok(findings) => findings,
            Err(reason) if self.json => {
                return crate::print(&unasked(&reason).json()).and(Err(reason));
            }
            Err(reason) => return Err(reason),
        };
        crate::print(&if self.json { findings.json() } else { findings.text() })?;
        if findings.any_is_serious() {
            return Err("this set-up is not fit for production".to_owned());
        }
        Ok(())
    }
}

fn examine(locator: &Locator, settings: &Settings) -> Result<Findings, String> {
    let access = Access::new(locator, settings, REPLY_MAX)?;
    let mut session = access.open()?;
    let survey = Survey::take(&access, &mut session)?;
    let mut findings = Findings::new(survey.nodes.iter().map(|it| it.name.clone()).collect());
    cluster::check(&survey, &mut findings);
    for node in &survey.nodes {
        node::check(node, &mut findings);
    }
    if let Some(node) =
        survey.first().filter(|_| crate::container::is_inside() && locator.is_local())
    {
        container::check(node, &mut findings);
    }
    queues::check(&survey, &mut session, &mut findings);
    memcached::check(&survey, &mut session, &mut findings);
    Ok(findings)
}

/// The findings about a server that could not be asked.
fn unasked(reason: &str) -> Findings {
    let mut findings = Findings::new(Vec::new());
    let (problem, remedy) =
        (sentence(reason), "Check that the server runs, and its address and login.".to_owned());
    findings.add(None, Finding { check: "access", severity: Severity::Serious, problem, remedy });
    findings
}
