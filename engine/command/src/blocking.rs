//! Describes what a blocked command waits for, so that a lane can tell whether a key has something for it without
//! running it.

use std::sync::Arc;

use ringlane_base::Millis;
use ringlane_store::types::StreamId;
use ringlane_store::{Key, Store, TypeName};

use crate::spec::Categories;
use crate::stream::read;
use crate::{Args, CommandSpec, Keys};

/// What a blocked command needs of one key. A key satisfies all commands with equal conditions, or none of them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// Any change may help, as with locks and leases, so the command has to try.
    Change,
    List,
    SortedSet,
    EntryAfter(StreamId),
    /// An entry for a consumer group, or the end of that group.
    Group(Arc<GroupRead>),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupRead {
    pub name: Box<[u8]>,
    /// The idle time after which pending entries are delivered too.
    pub claim_ms: Option<u64>,
}

/// When a condition is met, unless its key changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Met {
    Now,
    /// At this time of the steady clock.
    At(Millis),
    Never,
}

impl Condition {
    /// Checks the condition. The key is removed if it has expired.
    pub fn check(&self, store: &mut Store, key: &Key<'_>) -> Met {
        let type_name = store.peek_shape(key).map(|shape| shape.type_name);
        let is_stream = type_name == Some(TypeName::Stream);
        let is_met = match self {
            Self::List => type_name == Some(TypeName::List),
            Self::SortedSet => type_name == Some(TypeName::SortedSet),
            Self::EntryAfter(id) => is_stream && read::has_entry_after(store, key, *id),
            Self::Group(group) if is_stream => return read::next_delivery(store, key, group),
            Self::Change | Self::Group(_) => true,
        };
        if is_met { Met::Now } else { Met::Never }
    }

    /// Whether the removal of the key wakes the command.
    pub fn needs_key(&self) -> bool {
        matches!(self, Self::Change | Self::Group(_))
    }
}

/// Returns the conditions of a command that has blocked, each with the position of its key, in the order of the keys.
/// The destination of a move has none.
pub fn conditions(spec: &CommandSpec, args: Args<'_>) -> Vec<(usize, Condition)> {
    let condition = if spec.keys == Keys::Streams {
        return read::conditions(args, spec.may_change_keys());
    } else if spec.categories.contains(Categories::LIST) {
        Condition::List
    } else if spec.categories.contains(Categories::SORTEDSET) {
        Condition::SortedSet
    } else {
        Condition::Change
    };
    let sources = if spec.keys == Keys::FirstTwo { 1 } else { usize::MAX };
    spec.keys_of(args).take(sources).map(|position| (position, condition.clone())).collect()
}

/// Returns the arguments with which a pop or a read of streams ignores the keys at the ascending positions `ignored`.
/// `first` is the position of the first remaining key that has something for it.
pub fn without_keys<'a>(
    spec: &CommandSpec,
    args: Args<'a>,
    ignored: &[usize],
    first: usize,
) -> Vec<&'a [u8]> {
    let is_ignored = |position: usize| ignored.binary_search(&position).is_ok();
    let (words, positions) = (args.from(0), 0..args.len());
    if spec.keys == Keys::Streams {
        let streams = spec.keys_of(args).count();
        let is_kept = |at: &usize| !is_ignored(*at) && !is_ignored(at.saturating_sub(streams));
        positions.filter(is_kept).map(|at| words[at]).collect()
    } else {
        // Repeating a key leaves the count of BLMPOP and BZMPOP right.
        positions.map(|at| words[if is_ignored(at) { first } else { at }]).collect()
    }
}
