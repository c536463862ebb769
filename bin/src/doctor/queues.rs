//! This module checks that job queues cannot be evicted or lost. It recognises a queue by the commands with which workers
//! wait for jobs, because a queue that keeps up is empty and has no key.

use ringlane_client::{Error, accepted, bytes, elements, number};
use ringlane_resp::Value;
use ringlane_store::Class;

use super::findings::Severity::{Serious, Warning};
use super::findings::{Finding, Findings, sentence};
use super::survey::{Node, Survey};
use crate::locator::Session;

/// The commands of workers, and the type of the keys that they wait for.
const WORKER_COMMANDS: [(&str, &str); 9] = [
    ("blpop", "list"),
    ("brpop", "list"),
    ("blmove", "list"),
    ("blmpop", "list"),
    ("brpoplpush", "list"),
    ("bzpopmin", "zset"),
    ("bzpopmax", "zset"),
    ("bzmpop", "zset"),
    ("xreadgroup", "stream"),
];

/// The search for unprotected keys ends after this many steps of SCAN, each over `SCAN_COUNT` keys.
const SCAN_STEPS_MAX: usize = 200;
const SCAN_COUNT: &[u8] = b"1000";
/// It also ends once it has asked for the expiry of this many keys, or has found this many without one.
const CANDIDATES_MAX: usize = 1000;
const EXAMPLES_MAX: usize = 3;

const PROTECT: &str = "Set maxmemory-policy noeviction, or give the keys of the queues a class with evict no (docs/production.md).";

pub fn check(survey: &Survey, session: &mut Session<'_>, findings: &mut Findings) {
    let was_called = |(name, _): &(&str, &str)| {
        survey
            .nodes
            .iter()
            .any(|node| node.info.command(name).is_some_and(|(calls, _)| calls > 0.0))
    };
    let called: Vec<_> = WORKER_COMMANDS.into_iter().filter(was_called).collect();
    let Some((command, _)) = called.first() else { return };
    let evidence = format!("Workers wait for jobs with {}", command.to_uppercase());
    let finding = |severity, problem: String, remedy: &str| Finding {
        check: "queues",
        severity,
        problem,
        remedy: remedy.to_owned(),
    };
    for node in &survey.nodes {
        if !node.has_journal() {
            let lost = if node.is_in_cluster() { "all nodes stop" } else { "the server is killed" };
            let problem =
                format!("{evidence}, but there is no journal, so jobs are lost if {lost}.");
            findings.add(Some(&node.name), finding(Warning, problem, "Set appendonly yes."));
        }
        let is_single = node.is_in_cluster() && node.setting("layout") == "single";
        if is_single && node.setting("cluster-close-when-down") == "no" {
            let problem = format!(
                "{evidence}, and some of them exit if they get CLUSTERDOWN in a long outage."
            );
            findings.add(
                Some(&node.name),
                finding(Warning, problem, "Set cluster-close-when-down yes."),
            );
        }
    }
    let evicting: Vec<&Node> = survey.nodes.iter().filter(|node| evicts_any_key(node)).collect();
    if evicting.is_empty() {
        return;
    }
    let mut types: Vec<&str> = called.iter().map(|(_, kind)| *kind).collect();
    types.dedup();
    let found = match session.classes() {
        Ok(classes) if !classes.iter().any(|class| class.is_kept) => Some(finding(
            Serious,
            format!("{evidence}, and a full cache evicts jobs like any other key."),
            PROTECT,
        )),
        classes => {
            match classes.and_then(|it| unprotected(session, &it, &types, &databases(survey))) {
                Ok(keys) if keys.is_empty() => None,
                Ok(keys) => {
                    let problem = format!(
                        "{evidence}. These keys may be queues, and a full cache can evict them: {}.",
                        keys.join(", ")
                    );
                    Some(finding(Warning, problem, PROTECT))
                }
                Err(reason) => {
                    let problem = format!(
                        "{evidence}, but their keys could not be checked. {}",
                        sentence(&reason)
                    );
                    Some(finding(
                        Warning,
                        problem,
                        "Check again with a user that may run CLASS LIST, SELECT, SCAN and TTL.",
                    ))
                }
            }
        }
    };
    for (node, finding) in evicting.iter().filter_map(|node| Some((node, found.clone()?))) {
        findings.add(Some(&node.name), finding);
    }
}

/// Jobs have no expiry, so the volatile policies spare them.
fn evicts_any_key(node: &Node) -> bool {
    let policy = node.setting("maxmemory-policy");
    node.info.number("maxmemory") > 0.0
        && policy != "noeviction"
        && !policy.starts_with("volatile-")
}

/// The numbers of the databases that have keys.
fn databases(survey: &Survey) -> Vec<&str> {
    let all = survey.nodes.iter().flat_map(|node| node.info.of_each("db", "keys").into_keys());
    let mut numbers: Vec<&str> = all.collect();
    numbers.sort_unstable();
    numbers.dedup();
    numbers
}

/// Looks for keys of these types that have no expiry and can be evicted.
fn unprotected(
    session: &mut Session<'_>,
    classes: &[Class],
    types: &[&str],
    databases: &[&str],
) -> Result<Vec<String>, String> {
    let is_kept = |key: &[u8]| {
        let matching = classes.iter().filter(|class| key.starts_with(class.prefix().as_bytes()));
        matching.max_by_key(|class| class.prefix().len()).is_some_and(|class| class.is_kept)
    };
    let steps = (SCAN_STEPS_MAX / (databases.len() * types.len()).max(1)).max(1);
    let (mut examples, mut asked) = (Vec::new(), 0);
    for database in databases {
        session.call("SELECT", &[database.as_bytes()], accepted)?;
        for kind in types {
            for key in scan(session, kind, steps)?.into_iter().filter(|key| !is_kept(key)) {
                if session.call("TTL", &[&key], number::<i64>)? == -1 {
                    examples.push(format!("{:.64}", key.escape_ascii().to_string()));
                }
                asked += 1;
                if examples.len() == EXAMPLES_MAX || asked == CANDIDATES_MAX {
                    return Ok(examples);
                }
            }
        }
    }
    Ok(examples)
}

fn scan(session: &mut Session<'_>, kind: &str, steps: usize) -> Result<Vec<Vec<u8>>, String> {
    let read = |reply: Value| {
        let [cursor, keys] =
            <[Value; 2]>::try_from(elements(reply)?).map_err(|_| Error::Unexpected)?;
        Ok((bytes(cursor)?, elements(keys)?.into_iter().map(bytes).collect::<Result<Vec<_>, _>>()?))
    };
    let (mut cursor, mut all) = (b"0".to_vec(), Vec::new());
    for _ in 0..steps {
        let (next, keys) = session.call(
            "SCAN",
            &[&cursor, b"COUNT", SCAN_COUNT, b"TYPE", kind.as_bytes()],
            read,
        )?;
        all.extend(keys);
        cursor = next;
        if cursor == b"0" {
            break;
        }
    }
    Ok(all)
}
