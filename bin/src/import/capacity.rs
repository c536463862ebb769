//! This module refuses `--flush` for data that clearly cannot fit, while the target still has its keys. Whatever is not
//! known counts in favour of the import.

use std::collections::BTreeMap;

use indicatif::HumanBytes;
use ringlane_client::{Connection, bytes, elements};

use super::mode::find_nodes;
use super::restore::Restorer;
use super::topology::Kind;
use super::{QUESTION_MAX, info_number, run_id};
use crate::address::Address;

/// The maximum ratio between the memory that two servers need for the same keys.
const SIZE_RATIO_MAX: u64 = 4;

/// A server may hold this part more than its `maxmemory`.
const EXCESS_PART: u64 = 16;

/// Checks files whose keys take at least so many bytes: those without an expiry, and the others. Keys that the target may
/// evict always fit.
pub fn check_files([lasting, expiring]: [u64; 2], target: &Address) -> Result<(), String> {
    let policy = connect(target).and_then(|mut it| setting(&mut it, "maxmemory-policy"));
    match policy.as_deref() {
        Some("noeviction") => check(lasting + expiring, target),
        Some(policy) if policy.starts_with("volatile-") => check(lasting, target),
        Some(_) | None => Ok(()),
    }
}

/// Checks a running source, of which the target has to keep every key.
pub fn check_source(source: &Address, target: &Address) -> Result<(), String> {
    let nodes = connect(source)
        .and_then(|it| Restorer::new(it, &source.endpoint, source.login.as_ref()).ok());
    let Some(mut nodes) = nodes else { return Ok(()) };
    let dataset = |node: &mut Connection| {
        u64::try_from(info_number(&node.info("memory").ok()?, "used_memory_dataset")?).ok()
    };
    check(nodes.nodes().iter_mut().filter_map(dataset).sum::<u64>() / SIZE_RATIO_MAX, target)
}

fn check(needed: u64, target: &Address) -> Result<(), String> {
    match capacity(target) {
        Some(capacity) if needed > capacity.saturating_add(capacity / EXCESS_PART) => Err(format!(
            "the data needs at least {}, but the target holds at most {}; raise its maxmemory; the target is unchanged",
            HumanBytes(needed),
            HumanBytes(capacity)
        )),
        Some(_) | None => Ok(()),
    }
}

/// The most data that a server or cluster holds, each key counted once. None means that no limit is known.
fn capacity(target: &Address) -> Option<u64> {
    let mut first = connect(target)?;
    let number = |server: &mut Connection, name| setting(server, name)?.parse::<u64>().ok();
    let copies = number(&mut first, "copies").unwrap_or(1);
    if Kind::of(&mut first).ok()?.is_redis_cluster || compresses(&mut first) {
        return None;
    }
    let mut nodes = BTreeMap::new();
    for endpoint in find_nodes(target).ok()? {
        let mut node = Connection::open(&endpoint, target.login.as_ref(), QUESTION_MAX).ok()?;
        let memory = number(&mut node, "maxmemory").filter(|bytes| *bytes > 0)?;
        let cold = number(&mut node, "cold-size").unwrap_or(0);
        nodes.insert(run_id(&mut node)?, memory.checked_add(cold)?);
    }
    let all = nodes.values().copied().try_fold(0, u64::checked_add)?;
    all.checked_div(copies.min(nodes.len() as u64))
}

/// Whether a class of the server compresses its values.
fn compresses(server: &mut Connection) -> bool {
    let classes = match server.call(&[b"CLASS", b"LIST"]).and_then(elements) {
        Ok(classes) => classes,
        Err(error) => return error.code() != Some("ERR"),
    };
    classes.into_iter().flat_map(elements).any(|class| {
        let words: Vec<Vec<u8>> = class.into_iter().flat_map(bytes).collect();
        words.as_chunks().0.iter().any(|[name, value]| name == b"compression" && value == b"yes")
    })
}

fn connect(server: &Address) -> Option<Connection> {
    Connection::open(&server.endpoint, server.login.as_ref(), QUESTION_MAX).ok()
}

fn setting(server: &mut Connection, name: &str) -> Option<String> {
    let reply = server.call(&[b"CONFIG", b"GET", name.as_bytes()]).ok()?;
    String::from_utf8(bytes(elements(reply).ok()?.pop()?).ok()?).ok()
}
