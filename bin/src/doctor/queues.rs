//! This module checks that job queues cannot be evicted or lost. It recognises a queue by the commands with which workers
//! wait for jobs, because a queue that keeps up is empty and has no key.

use ringlane_client::{Error, accepted, bytes, elements, number};
use ringlane_resp::Value;
use ringlane_store::Class;

use super::findings::Severity::{Serious, Warning};
use super::findings::{Finding, Findings, Severity, sentence};
use super::survey::{Node, Survey};
use crate::locator::Session;

/// The commands of workers, and the type of the keys that they wait for.
const WORKER_COMMANDS: [(&str, &str); 10] = [
    ("blpop", "list"),
    ("brpop", "list"),
    ("blmove", "list"),
    ("blmpop", "list"),
    ("brpoplpush", "list"),
    ("bzpopmin", "zset"),
    ("bzpopmax", "zset"),
    ("bzmpop", "zset"),
    // BullMQ waits in this way, and its stream of events remains while the queue is empty.
    ("bzpopmin", "stream"),
    ("xreadgroup", "stream"),
];

/// A framework, a key that shows that its worker runs, and the prefixes of its default queue's keys.
const FRAMEWORKS: [(&str, &str, &[&str]); 3] = [
    ("Celery", "_kombu.binding.celery", &["_kombu.", "celery", "unacked"]),
    ("rq", "rq:workers", &["rq:"]),
    ("Sidekiq", "processes", &["queue", "schedule", "retry"]),
];

/// The search for unprotected keys ends after this many steps of SCAN, each over `SCAN_COUNT` keys.
const SCAN_STEPS_MAX: usize = 200;
const SCAN_COUNT: &[u8] = b"1000";
/// It also ends once it has asked for the expiry of this many keys, or has found this many without one.
const CANDIDATES_MAX: usize = 1000;
const EXAMPLES_MAX: usize = 3;

/// What TTL answers for a key that exists and has no expiry.
const NO_EXPIRY: i64 = -1;

const PROTECT: &str = "Set maxmemory-policy noeviction, or give all keys of the queues classes with evict no. If those \
    workers are gone, CONFIG RESETSTAT clears this finding.";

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
        if node.serves_memcached() && node.setting("memcached-class").is_empty() {
            let problem = format!(
                "{evidence}, and a memcached client's flush_all deletes the jobs in database 0."
            );
            let remedy = "Set memcached-class (docs/memcached.md).";
            findings.add(Some(&node.name), finding(Warning, problem, remedy));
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
    let evicting: Vec<&Node> = survey.nodes.iter().filter(|node| evicts(node)).collect();
    if evicting.is_empty() {
        return;
    }
    let mut types: Vec<&str> = called.iter().map(|(_, kind)| *kind).collect();
    types.dedup();
    let exposure = exposure(session, &types, &databases(survey)).unwrap_or_else(|reason| {
        Some((Warning, format!("their keys could not be checked. {}", sentence(&reason))))
    });
    let Some((severity, exposure)) = exposure else { return };
    for node in evicting {
        let found = if node.setting("maxmemory-policy").starts_with("volatile-") {
            finding(
                Warning,
                format!("{evidence}, and a full cache evicts the jobs that have an expiry."),
                PROTECT,
            )
        } else {
            finding(severity, format!("{evidence}, and {exposure}"), PROTECT)
        };
        findings.add(Some(&node.name), found);
    }
}

fn evicts(node: &Node) -> bool {
    node.info.number("maxmemory") > 0.0 && node.setting("maxmemory-policy") != "noeviction"
}

/// Says which jobs no class protects, as the end of a sentence. It is None if only protected queues were found.
fn exposure(
    session: &mut Session<'_>,
    types: &[&str],
    databases: &[&str],
) -> Result<Option<(Severity, String)>, String> {
    let classes = session.classes()?;
    if !classes.iter().any(|class| class.is_kept) {
        return Ok(Some((Serious, "a full cache evicts jobs like any other key.".to_owned())));
    }
    let mut has_framework = false;
    for database in databases {
        session.call("SELECT", &[database.as_bytes()], accepted)?;
        for (framework, key, prefixes) in FRAMEWORKS {
            if ttl(session, key.as_bytes())? != NO_EXPIRY {
                continue;
            }
            has_framework = true;
            let open = prefixes.iter().filter(|prefix| !is_kept(&classes, prefix.as_bytes()));
            let open = open.copied().collect::<Vec<_>>().join(", ");
            if !open.is_empty() {
                let text =
                    format!("no class protects the keys of {framework} that begin with {open}.");
                return Ok(Some((Serious, text)));
            }
        }
    }
    let found = find_queues(session, &classes, types, databases)?;
    let text = if !found.unprotected.is_empty() {
        let keys = found.unprotected.join(", ");
        format!("a full cache can evict these keys, which may be queues: {keys}.")
    } else if found.has_protected || has_framework {
        return Ok(None);
    } else {
        "no queue with jobs was found, so it is unknown whether a class protects them from eviction.".to_owned()
    };
    Ok(Some((Warning, text)))
}

fn is_kept(classes: &[Class], key: &[u8]) -> bool {
    let matching = classes.iter().filter(|class| key.starts_with(class.prefix().as_bytes()));
    matching.max_by_key(|class| class.prefix().len()).is_some_and(|class| class.is_kept)
}

fn ttl(session: &mut Session<'_>, key: &[u8]) -> Result<i64, String> {
    session.call("TTL", &[key], number)
}

/// The numbers of the databases that have keys.
fn databases(survey: &Survey) -> Vec<&str> {
    let all = survey.nodes.iter().flat_map(|node| node.info.of_each("db", "keys").into_keys());
    let mut numbers: Vec<&str> = all.collect();
    numbers.sort_unstable();
    numbers.dedup();
    numbers
}

/// The keys that may be queues.
#[derive(Default)]
struct Queues {
    /// Examples of those that have no expiry and can be evicted.
    unprotected: Vec<String>,
    has_protected: bool,
}

fn find_queues(
    session: &mut Session<'_>,
    classes: &[Class],
    types: &[&str],
    databases: &[&str],
) -> Result<Queues, String> {
    let steps = (SCAN_STEPS_MAX / (databases.len() * types.len()).max(1)).max(1);
    let (mut found, mut asked) = (Queues::default(), 0);
    for database in databases {
        session.call("SELECT", &[database.as_bytes()], accepted)?;
        for kind in types {
            for key in scan(session, kind, steps)? {
                if is_kept(classes, &key) {
                    found.has_protected = true;
                    continue;
                }
                if ttl(session, &key)? == NO_EXPIRY {
                    found.unprotected.push(format!("{:.64}", key.escape_ascii().to_string()));
                }
                asked += 1;
                if found.unprotected.len() == EXAMPLES_MAX || asked == CANDIDATES_MAX {
                    return Ok(found);
                }
            }
        }
    }
    Ok(found)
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
