//! Combines the results of a command on several keys or lanes into one reply, as the `Merge` of its row specifies.
//! `run` runs a command whose keys are in one store. `Merging` combines the replies of several lanes, one at a
//! time. This module knows nothing of lanes, and reads only the start of an encoded reply.

use bytes::Bytes;

use crate::spec::Handler;
use crate::{Args, CommandError, Context, Reply, Waiting};

/// How the replies of several lanes are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Merge {
    /// The command runs on one lane, so there is nothing to combine.
    Single,
    /// The handler is called once per key, with the arguments `name key`. The replies form an array in key order.
    Ordered,
    /// The handler is called once per key, with the arguments `name key`. The integer replies are summed.
    Sum,
    /// The handler needs all keys in one store. It runs inline if one lane owns them all. Otherwise the entries are
    /// locked and sent to one lane, the handler runs there on a scratch store, and its effects are sent back.
    Together,
    /// Every lane runs the command, and the integer replies are summed (DBSIZE).
    BroadcastSum,
    /// Every lane runs the command and replies OK (FLUSHALL, SWAPDB).
    BroadcastOk,
    /// Every lane runs the command, and the arrays are concatenated (KEYS).
    BroadcastJoin,
    /// The lanes are visited one after another (SCAN: the cursor's slot says which is next).
    Cursor,
    /// The reply comes from one lane that has a key. Lanes are tried in random order, weighted by size (RANDOMKEY).
    Pick,
}

impl Merge {
    /// Whether the handler is called once per key.
    #[inline]
    pub fn is_by_key(self) -> bool {
        matches!(self, Self::Ordered | Self::Sum)
    }

    /// Returns the number of elements that a partial reply contributes to an array reply.
    pub fn elements_of(self, part: Option<Head>) -> usize {
        match (self, part) {
            (Self::BroadcastJoin, Some(Head::Array(length))) => length,
            (Self::BroadcastJoin, _) => 0,
            (
                Self::Single
                | Self::Ordered
                | Self::Sum
                | Self::Together
                | Self::BroadcastSum
                | Self::BroadcastOk
                | Self::Cursor
                | Self::Pick,
                _,
            ) => 1,
        }
    }
}

/// Runs a command whose keys are all in the context's store.
///
/// # Errors
/// Returns the handler's error, which must replace any partial reply that has been written.
#[inline]
pub fn run(merge: Merge, handler: Handler, context: &mut Context<'_>) -> Result<(), CommandError> {
    if merge.is_by_key() { run_by_key(merge, handler, context) } else { handler(context) }
}

fn run_by_key(
    merge: Merge,
    handler: Handler,
    context: &mut Context<'_>,
) -> Result<(), CommandError> {
    let (all, keys) = (context.args.from(0), context.args.from(1));
    let is_array = merge == Merge::Ordered;
    if is_array {
        context.reply.array(keys.len());
    }
    let mut sum = Sum(0);
    for key in keys {
        let one = [all[0], *key];
        handler(&mut Context {
            store: &mut *context.store,
            args: Args::new(&one, &[]),
            // `routed` has the slot and hash of the first key, so only the first call gets it. That key is also
            // argument 1 of `one`.
            routed: context.routed.take(),
            database: context.database,
            // The work for one key is small and must not be repeated, so it is never offloaded.
            limits: context.limits.unbounded(),
            waiting: Waiting::Never,
            client: context.client,
            scripts: None,
            lookups: None,
            reply: if is_array { &mut *context.reply } else { &mut sum },
        })?;
    }
    if !is_array {
        context.reply.integer(sum.0);
    }
    Ok(())
}

/// The header of an encoded reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Head {
    Error,
    Null,
    Integer(i64),
    /// An array of this length.
    Array(usize),
    /// Any other type, such as a string or a map.
    Other,
}

/// What the caller must do with a partial reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// Discard the part.
    Drop,
    /// Append the part to the merged reply.
    Append,
    /// Append the part's elements without its array header.
    AppendElements,
    /// Replace the merged reply with the part.
    Replace,
    /// Replace the merged reply with the error `MISFIT`, because the part is invalid.
    Refuse,
}

/// The error for partial replies that cannot be combined.
pub const MISFIT: CommandError =
    CommandError::Fixed("ERR the answers of several lanes do not fit together");

/// The content of the merged reply so far. A later variant takes precedence over an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Content {
    Nothing,
    Null,
    Answer,
    /// The first error: no later part changes it.
    Refusal,
}

/// The state of a reply that is merged from partial replies. The parts must be added in order.
#[derive(Clone, Copy, Debug)]
pub struct Merging {
    merge: Merge,
    has: Content,
    sum: i64,
}

impl Merging {
    /// Starts the reply, and writes its header if it is an array. `elements` is the sum of `Merge::elements_of` over
    /// all parts.
    pub fn begin(merge: Merge, elements: usize, reply: &mut dyn Reply) -> Self {
        if matches!(merge, Merge::Ordered | Merge::BroadcastJoin) {
            reply.array(elements);
        }
        Self { merge, has: Content::Nothing, sum: 0 }
    }

    /// Adds the next part, given its header, or `None` if it is malformed. Returns what to do with the part.
    pub fn add(&mut self, part: Option<Head>) -> Use {
        if self.is_refused() {
            return Use::Drop;
        }
        let used = self.use_of(part);
        if used == Use::Refuse || (used == Use::Replace && part == Some(Head::Error)) {
            self.has = Content::Refusal;
        }
        used
    }

    fn use_of(&mut self, part: Option<Head>) -> Use {
        let Some(head) = part else { return Use::Refuse };
        match (self.merge, head) {
            (Merge::Ordered, _) => Use::Append,
            (_, Head::Error) => Use::Replace,
            (Merge::Sum | Merge::BroadcastSum, Head::Integer(value)) => {
                let Some(sum) = self.sum.checked_add(value) else { return Use::Refuse };
                self.sum = sum;
                Use::Drop
            }
            (Merge::BroadcastJoin, Head::Array(_)) => Use::AppendElements,
            (Merge::Sum | Merge::BroadcastSum | Merge::BroadcastJoin, _) => Use::Refuse,
            (
                Merge::Single | Merge::Together | Merge::BroadcastOk | Merge::Cursor | Merge::Pick,
                head,
            ) => {
                let has = if head == Head::Null { Content::Null } else { Content::Answer };
                if has <= self.has {
                    return Use::Drop;
                }
                self.has = has;
                Use::Replace
            }
        }
    }

    /// Like `add`, for an error that must replace the whole reply, even with `Merge::Ordered`.
    pub fn refuse(&mut self) -> Use {
        self.has = Content::Refusal;
        Use::Replace
    }

    /// Whether the reply is an error, regardless of later parts.
    pub fn is_refused(&self) -> bool {
        self.has == Content::Refusal
    }

    /// Completes the reply after the last part has been added.
    pub fn finish(&self, reply: &mut dyn Reply) {
        if matches!(self.merge, Merge::Sum | Merge::BroadcastSum) && !self.is_refused() {
            reply.integer(self.sum);
        }
    }
}

/// Sums the integer replies of a handler over its keys.
struct Sum(i64);

/// Panics, because the handler of a row with `Merge::Sum` must reply with an integer.
fn not_an_integer() -> ! {
    panic!("a command whose answers are summed answered with something else");
}

impl Reply for Sum {
    fn integer(&mut self, value: i64) {
        self.0 += value;
    }

    fn simple(&mut self, _: &'static str) {
        not_an_integer();
    }

    fn error(&mut self, _: &CommandError) {
        not_an_integer();
    }

    fn bulk(&mut self, _: &[u8]) {
        not_an_integer();
    }

    fn blob(&mut self, _: &Bytes) {
        not_an_integer();
    }

    fn null(&mut self) {
        not_an_integer();
    }

    fn null_array(&mut self) {
        not_an_integer();
    }

    fn array(&mut self, _: usize) {
        not_an_integer();
    }

    fn map(&mut self, _: usize) {
        not_an_integer();
    }

    fn set(&mut self, _: usize) {
        not_an_integer();
    }

    fn double(&mut self, _: f64) {
        not_an_integer();
    }

    fn boolean(&mut self, _: bool) {
        not_an_integer();
    }

    fn verbatim(&mut self, _: &str) {
        not_an_integer();
    }

    fn status(&mut self, _: &[u8]) {
        not_an_integer();
    }

    fn big_number(&mut self, _: &[u8]) {
        not_an_integer();
    }

    fn verbatim_as(&mut self, _: [u8; 3], _: &[u8]) {
        not_an_integer();
    }
}

#[cfg(test)]
mod tests {
    use super::Use::{Append, AppendElements, Drop, Refuse, Replace};
    use super::*;

    const ERROR: Option<Head> = Some(Head::Error);
    const NULL: Option<Head> = Some(Head::Null);
    const TEXT: Option<Head> = Some(Head::Other);
    const ONE: Option<Head> = Some(Head::Integer(1));
    const LAST: Option<Head> = Some(Head::Integer(i64::MAX));
    const TWO: Option<Head> = Some(Head::Array(2));

    /// The merge mode, the headers of the parts, and the expected action for each part.
    type Case<'a> = (Merge, &'a [Option<Head>], &'a [Use]);

    #[test]
    fn parts_are_merged_and_invalid_ones_are_refused() {
        let cases: &[Case<'_>] = &[
            (Merge::Ordered, &[TEXT, ERROR, NULL], &[Append, Append, Append]),
            (Merge::Ordered, &[TEXT, None, NULL], &[Append, Refuse, Drop]),
            (Merge::Sum, &[ONE, ONE, ERROR, ERROR, ONE], &[Drop, Drop, Replace, Drop, Drop]),
            (Merge::Sum, &[ONE, TEXT, ERROR], &[Drop, Refuse, Drop]),
            (Merge::BroadcastSum, &[ONE, LAST], &[Drop, Refuse]),
            (Merge::BroadcastJoin, &[TWO, TWO], &[AppendElements, AppendElements]),
            (Merge::BroadcastJoin, &[TWO, NULL, TWO], &[AppendElements, Refuse, Drop]),
            (Merge::BroadcastJoin, &[TWO, ERROR], &[AppendElements, Replace]),
            (Merge::BroadcastOk, &[TEXT, TEXT, ERROR, TEXT], &[Replace, Drop, Replace, Drop]),
            (Merge::Together, &[TEXT, None], &[Replace, Refuse]),
            (Merge::Pick, &[NULL, NULL, TEXT, TEXT, NULL], &[Replace, Drop, Replace, Drop, Drop]),
        ];
        for (merge, parts, uses) in cases {
            let mut merging = Merging { merge: *merge, has: Content::Nothing, sum: 0 };
            let used: Vec<Use> = parts.iter().map(|part| merging.add(*part)).collect();
            assert_eq!(used, *uses, "{merge:?} of {parts:?}");
        }
    }

    #[test]
    fn array_lengths_count_the_elements_of_each_part() {
        let elements = |merge: Merge| [TWO, ERROR, None, TWO].map(|part| merge.elements_of(part));
        assert_eq!(elements(Merge::BroadcastJoin), [2, 0, 0, 2]);
        assert_eq!(elements(Merge::Ordered), [1, 1, 1, 1]);
    }
}
