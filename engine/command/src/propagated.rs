//! When Ringlane imports another server's AOF or replication stream, this module translates the commands that Ringlane
//! does not implement. Other commands reach their handlers unchanged, under `Rules::Importer`.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use ringlane_base::Slot;

use crate::parse::{self, is};
use crate::stream::release;

/// What to do with one command of the AOF or replication stream that is being imported.
#[derive(Debug)]
pub enum Step<'a> {
    Send(Cow<'a, [&'a [u8]]>),
    /// The command changes nothing that Ringlane keeps.
    Skip,
    /// The keys of these slots are removed.
    RemoveSlots(Slots),
}

#[derive(Debug)]
pub struct Slots(Vec<RangeInclusive<i64>>);

impl Slots {
    pub fn has_key(&self, key: &[u8]) -> bool {
        let slot = i64::from(Slot::of(key).number());
        self.0.iter().any(|range| range.contains(&slot))
    }
}

/// The ignored commands. They concern the replication link, a stream's idempotency records, or the encoding of a
/// `HyperLogLog`.
const SKIPPED: [&str; 5] = ["ping", "replconf", "xcfgset", "xidmprecord", "pfdebug"];

/// Translates one command of the source. A malformed command is sent unchanged, so that the target's error names it.
pub fn translate<'a>(words: &'a [&'a [u8]]) -> Step<'a> {
    let translated = match words {
        [name, ..] if SKIPPED.iter().any(|skipped| is(name, skipped)) => Some(Step::Skip),
        [name, rest @ ..] if is(name, "restore-asking") => {
            Some(Step::Send([&[&b"RESTORE"[..]], rest].concat().into()))
        }
        [name, key, group, rest @ ..] if is(name, "xnack") => {
            Some(Step::Send(release::command(key, group, rest).into()))
        }
        // This only reports the state of a slot migration to replicas. The keys arrive in other commands.
        [name, action, ..] if is(name, "cluster") && is(action, "syncslots") => Some(Step::Skip),
        [name, action, slot, ..] if is(name, "cluster") && is(action, "flushslot") => {
            remove_slots(&[slot, slot])
        }
        [name, _, _, bounds @ ..] if is(name, "trimslots") => remove_slots(bounds),
        _ => None,
    };
    translated.unwrap_or(Step::Send(words.into()))
}

/// Parses `bounds`, which are pairs of a first and a last slot. Returns `None` if they are malformed.
fn remove_slots<'a>(bounds: &[&[u8]]) -> Option<Step<'a>> {
    let range =
        |pair: &[&[u8]]| Some(parse::integer(pair[0]).ok()?..=parse::integer(pair.get(1)?).ok()?);
    Some(Step::RemoveSlots(Slots(bounds.chunks(2).map(range).collect::<Option<_>>()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_about_slots_are_translated() {
        for (line, expected) in [
            ("TRIMSLOTS RANGES 2 0 5 9 9", "RemoveSlots(Slots([0..=5, 9..=9]))"),
            ("cluster flushslot 7 ASYNC", "RemoveSlots(Slots([7..=7]))"),
            ("CLUSTER SYNCSLOTS FINISH", "Skip"),
            ("TRIMSLOTS RANGES 1 0", "unchanged"),
            ("CLUSTER FLUSHSLOT x", "unchanged"),
        ] {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let step = translate(&words);
            let is_unchanged = matches!(&step, Step::Send(sent) if sent[..] == words[..]);
            let shown = if is_unchanged { "unchanged".to_owned() } else { format!("{step:?}") };
            assert_eq!(shown, expected, "{line}");
        }
    }
}
