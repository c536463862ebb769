//! This module compares a source with its target before an import says that it is safe to switch. It scans both sides, and
//! compares the *outline* of each key: its type and, if it has no expiry, its length and the beginning of a string.
//!
//! The import goes on meanwhile, and the source may still take writes. So a difference counts only if it outlasts several
//! rounds, in each of which the target has caught up and the source's key has stayed the same.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ringlane_client::{Error, Pipeline, accepted};
use ringlane_resp::Value;

use super::dump::{Page, is_internal, scan};
use super::restore::Restorer;
use super::target::shown;

/// The writes have stopped for the switch. So a scan ends after its part of this time, unless the numbers of keys differ.
const SCANS_MAX: Duration = Duration::from_secs(10);

const PAGE_KEYS: usize = 500;
const ROUNDS: usize = 10;
/// So many suspect keys are gathered before the rounds begin.
const SUSPECTS_MAX: usize = 1000;
/// A key that expires within this time may be gone on one side, because their clocks differ.
const EXPIRING_MS: i64 = 5000;
/// The position of the last byte of a string that is compared.
const LAST_BYTE: &[u8] = b"255";

/// The types that all servers have, each with its command for the length. The fields of a hash expire unseen.
const TYPES: [(&str, Option<&str>); 6] = [
    ("string", Some("STRLEN")),
    ("list", Some("LLEN")),
    ("set", Some("SCARD")),
    ("zset", Some("ZCARD")),
    ("stream", Some("XLEN")),
    ("hash", None),
];

pub enum Verdict {
    /// No difference was found. The text says how much was compared.
    Equal(String),
    /// The text names a key.
    Differs(String),
    /// The source refuses to be read.
    Unreadable(String),
    /// The comparison could not be finished, for this reason.
    Unknown(String),
}

/// The running import.
pub trait Follows {
    /// Waits until the target has what the source has accepted so far. The error says why that is not certain.
    fn catch_up(&mut self) -> Result<(), String>;
    fn is_interrupted(&mut self) -> bool;
    /// How many keys it has left out.
    fn skipped_keys(&self) -> u64;
}

#[derive(Clone, Debug, PartialEq)]
struct Outline {
    /// The reply to TYPE.
    kind: String,
    /// The reply to PTTL.
    ttl_ms: i64,
    /// It is empty for a key with an expiry, because reading that could renew it.
    details: Vec<Value>,
}

/// A key with its outline at the source and at the target.
type Suspect = (Vec<u8>, [Outline; 2]);

struct Comparison<'a> {
    source: Restorer,
    target: Restorer,
    import: &'a mut dyn Follows,
    compared: u64,
    is_partial: bool,
}

pub fn run(source: Restorer, target: Restorer, import: &mut dyn Follows) -> Verdict {
    let mut comparison = Comparison { source, target, import, compared: 0, is_partial: false };
    match comparison.compare_all() {
        Ok(()) if comparison.is_partial => Verdict::Equal(format!(
            "compared the numbers of keys, and {} of the keys",
            comparison.compared
        )),
        Ok(()) => Verdict::Equal(format!("compared all {} keys", comparison.compared)),
        Err(verdict) => verdict,
    }
}

impl Comparison<'_> {
    fn compare_all(&mut self) -> Result<(), Verdict> {
        let at_source = self.source.sizes().map_err(of_source)?;
        let at_target = self.target.sizes().map_err(of_target)?;
        let databases: BTreeSet<i64> = at_source.keys().chain(at_target.keys()).copied().collect();
        for database in &databases {
            let [here, there] =
                [&at_source, &at_target].map(|it| it.get(database).copied().unwrap_or(0));
            let is_plausible = (there..=there + self.import.skipped_keys()).contains(&here);
            let time_max = is_plausible.then(|| SCANS_MAX / (2 * databases.len() as u32));
            self.source.select(*database).map_err(of_source)?;
            self.target.select(*database).map_err(of_target)?;
            for scans_source in [true, false] {
                self.compare_scanned(scans_source, *database, time_max)?;
            }
        }
        Ok(())
    }

    fn compare_scanned(
        &mut self,
        scans_source: bool,
        database: i64,
        time_max: Option<Duration>,
    ) -> Result<(), Verdict> {
        let (began_at, mut suspects) = (Instant::now(), Vec::new());
        let (mut node, mut cursor) = (0, 0);
        loop {
            let side = if scans_source { &mut self.source } else { &mut self.target };
            let Some(server) = side.nodes().get_mut(node) else { break };
            if time_max.is_some_and(|it| began_at.elapsed() > it) {
                self.is_partial |= scans_source;
                break;
            }
            if self.import.is_interrupted() {
                return Err(Verdict::Unknown("a second signal has arrived".to_owned()));
            }
            let page = scan(server, Page { cursor, count: PAGE_KEYS, pattern: None });
            let (next, mut keys) =
                page.map_err(if scans_source { of_source } else { of_target })?;
            (node, cursor) = (node + usize::from(next == 0), next);
            keys.retain(|key| !is_internal(key));
            self.compared += if scans_source { keys.len() as u64 } else { 0 };
            suspects.extend(self.differing(keys)?);
            if suspects.len() >= SUSPECTS_MAX {
                self.confirm(std::mem::take(&mut suspects), database)?;
            }
        }
        self.confirm(suspects, database)
    }

    /// The keys that differ now.
    fn differing(&mut self, keys: Vec<Vec<u8>>) -> Result<Vec<Suspect>, Verdict> {
        let at_target = outlines(&mut self.target, &keys).map_err(of_target)?;
        let at_source = outlines(&mut self.source, &keys).map_err(of_source)?;
        let has_skipped = self.import.skipped_keys() > 0;
        let pairs = at_source.into_iter().zip(at_target).map(<[Outline; 2]>::from);
        Ok(keys.into_iter().zip(pairs).filter(|(_, pair)| differ(pair, has_skipped)).collect())
    }

    fn confirm(&mut self, mut suspects: Vec<Suspect>, database: i64) -> Result<(), Verdict> {
        for _ in 0..ROUNDS {
            if suspects.is_empty() {
                break;
            }
            self.import.catch_up().map_err(Verdict::Unknown)?;
            let now = self.differing(suspects.iter().map(|(key, _)| key.clone()).collect())?;
            suspects.retain(|(key, [before, _])| {
                now.iter().any(|(it, [now, _])| it == key && now.is_like(before))
            });
        }
        let Some((key, [source, target])) = suspects.first() else { return Ok(()) };
        let what = match (source.exists(), target.exists()) {
            (true, false) => "is missing at the target",
            (false, _) => "exists only at the target",
            (true, true) => "has another value at the target",
        };
        Err(Verdict::Differs(format!("the key '{}' in database {database} {what}", shown(key))))
    }
}

impl Outline {
    fn exists(&self) -> bool {
        self.kind != "none"
    }

    fn is_like(&self, other: &Self) -> bool {
        self.kind == other.kind
            && (self.details == other.details
                || self.details.is_empty()
                || other.details.is_empty())
    }
}

fn differ([source, target]: &[Outline; 2], has_skipped: bool) -> bool {
    let expires = |it: &Outline| (0..EXPIRING_MS).contains(&it.ttl_ms);
    // Some hashes and streams have forms that only some servers can load.
    let is_plain = ["none", "string", "list", "set", "zset"].contains(&source.kind.as_str());
    let may_be_skipped = has_skipped && !is_plain && !target.exists();
    !(source.is_like(target) || expires(source) || expires(target) || may_be_skipped)
}

fn outlines(side: &mut Restorer, keys: &[Vec<u8>]) -> Result<Vec<Outline>, Error> {
    let mut outlines = vec![None; keys.len()];
    let routes: Vec<usize> = keys.iter().map(|key| side.node_of(key)).collect();
    for (node, server) in side.nodes().iter_mut().enumerate() {
        let own = || (0..keys.len()).filter(|at| routes[*at] == node);
        let (mut first, mut second) = (Pipeline::default(), Pipeline::default());
        for at in own() {
            first.push(&[b"TYPE", &keys[at]]);
            first.push(&[b"PTTL", &keys[at]]);
        }
        let mut replies = server.call_all(&first)?.into_iter().map(accepted);
        let mut counts = Vec::new();
        for at in own() {
            let mut next = || replies.next().unwrap_or(Err(Error::Unexpected));
            let kind = String::from_utf8_lossy(&ringlane_client::bytes(next()?)?).into_owned();
            let ttl_ms = ringlane_client::number(next()?)?;
            let outline = Outline { kind, ttl_ms, details: Vec::new() };
            counts.push((at, ask_for_details(&outline, &keys[at], &mut second), outline));
        }
        let mut replies = server.call_all(&second)?.into_iter();
        for (at, count, mut outline) in counts {
            outline.details.extend(replies.by_ref().take(count));
            if outline.details.iter().any(is_incomparable) {
                outline.details.clear();
            }
            outlines[at] = Some(outline);
        }
    }
    Ok(outlines.into_iter().flatten().collect())
}

/// Returns the number of commands that it has added.
fn ask_for_details(outline: &Outline, key: &[u8], commands: &mut Pipeline) -> usize {
    let known = TYPES.iter().find(|(kind, _)| *kind == outline.kind && outline.ttl_ms == -1);
    let Some((kind, Some(length))) = known else { return 0 };
    commands.push(&[length.as_bytes(), key]);
    if *kind != "string" {
        return 1;
    }
    commands.push(&[b"GETRANGE", key, b"0", LAST_BYTE]);
    2
}

/// The key may have got another type meanwhile, and servers encode the same `HyperLogLog` in different ways.
fn is_incomparable(detail: &Value) -> bool {
    matches!(detail, Value::Error(_))
        || ringlane_client::bytes(detail.clone()).is_ok_and(|text| text.starts_with(b"HYLL"))
}

#[allow(clippy::needless_pass_by_value, reason = "it is given to `map_err`")]
pub fn of_source(error: Error) -> Verdict {
    let reason = format!("the source cannot be read ({error})");
    match error.code() {
        Some("NOPERM" | "ERR") => Verdict::Unreadable(reason),
        Some(_) | None => Verdict::Unknown(reason),
    }
}

#[allow(clippy::needless_pass_by_value, reason = "it is given to `map_err`")]
pub fn of_target(error: Error) -> Verdict {
    Verdict::Unknown(format!("the target cannot be read ({error})"))
}

/// The error of an import whose target is known to differ.
pub fn difference(what: &str) -> String {
    format!(
        "do not switch, because {what}; keep other writers away from the target, and run the import again with --flush"
    )
}

/// The last line of an import whose comparison could not be finished.
pub fn unchecked(reason: &str) -> String {
    format!(
        "the target has been sent every write, but was not compared with the source, because {reason}\n"
    )
}
