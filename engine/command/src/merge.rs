//! Combines the results of a command on several keys or lanes into one reply, as the `Merge` of its row specifies.
//! `run` runs a command whose keys are in one store. `Merging` combines the replies of several lanes, one at a
//! time. This module knows nothing of lanes, and reads only the start of an encoded reply.

use bytes::Bytes;

use crate::spec::Handler;
use crate::{Args, CommandError, Context, Reply, Waiting};

/// How the answers of several lanes become one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Merge {
    /// One key, one lane.
    Single,
    /// One handler call a key, with the arguments `name key`; the answers as an array in key order.
    Ordered,
    /// One handler call a key, with the arguments `name key`; the integers added up.
    Sum,
    /// The keys must meet: inline when one lane owns them all, otherwise under the slots' locks the
    /// entries travel to one lane, the handler runs there on a scratch store, and its effects
    /// travel back.
    Together,
    /// Every lane runs it; the integers are added up (DBSIZE).
    SpreadSum,
    /// Every lane runs it; all answer OK (FLUSHALL, SWAPDB).
    SpreadOk,
    /// Every lane runs it; the arrays are joined (KEYS).
    SpreadJoin,
    /// The lanes are visited one after another (SCAN: the cursor's slot says which is next).
    Cursor,
    /// Any one lane that has a key, asked in random order weighted by size (RANDOMKEY).
    Pick,
}

impl Merge {
    /// Whether the handler is called once a key.
    #[inline]
    pub fn is_by_key(self) -> bool {
        matches!(self, Self::Ordered | Self::Sum)
    }

    /// How many elements a part brings, if the answer is an array.
    pub fn elements_of(self, part: Option<Head>) -> usize {
        match (self, part) {
            (Self::SpreadJoin, Some(Head::Array(length))) => length,
            (Self::SpreadJoin, _) => 0,
            (
                Self::Single
                | Self::Ordered
                | Self::Sum
                | Self::Together
                | Self::SpreadSum
                | Self::SpreadOk
                | Self::Cursor
                | Self::Pick,
                _,
            ) => 1,
        }
    }
}

/// Runs a command all of whose keys are in the context's store.
///
/// # Errors
/// The handler's refusal, which is the whole answer then, whatever has been written.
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
            // Of the first key, which is the first argument there too.
            routed: context.routed.take(),
            database: context.database,
            // What one key is about is little, and is done once.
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

/// How an encoded answer begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Head {
    Error,
    Null,
    Integer(i64),
    /// With its length.
    Array(usize),
    /// A text, a map, …
    Other,
}

/// What becomes of a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// Nothing of it stands in the answer.
    Drop,
    /// It comes behind what is there.
    Append,
    /// Its elements come behind what is there, its head does not.
    AppendElements,
    /// It is the answer, instead of what is there.
    Replace,
    /// It is no part of such an answer: `MISFIT` is the answer, instead of what is there.
    Refuse,
}

/// What a client is answered when lanes have sent what cannot be put together.
pub const MISFIT: CommandError =
    CommandError::Fixed("ERR the answers of several lanes do not fit together");

/// What an answer consists of so far. What is greater takes the place of what is less.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Has {
    Nothing,
    Null,
    Answer,
    /// The first error: no later part changes it.
    Refusal,
}

/// An answer that is put together from parts, which come in their order.
#[derive(Clone, Copy, Debug)]
pub struct Merging {
    merge: Merge,
    has: Has,
    sum: i64,
}

impl Merging {
    /// Begins an answer of so many elements (`Merge::elements_of` all its parts), if it is an array.
    pub fn begin(merge: Merge, elements: usize, reply: &mut dyn Reply) -> Self {
        if matches!(merge, Merge::Ordered | Merge::SpreadJoin) {
            reply.array(elements);
        }
        Self { merge, has: Has::Nothing, sum: 0 }
    }

    /// Adds the next part, which begins so; None: it is no answer at all.
    pub fn add(&mut self, part: Option<Head>) -> Use {
        if self.is_refused() {
            return Use::Drop;
        }
        let used = self.use_of(part);
        if used == Use::Refuse || (used == Use::Replace && part == Some(Head::Error)) {
            self.has = Has::Refusal;
        }
        used
    }

    fn use_of(&mut self, part: Option<Head>) -> Use {
        let Some(head) = part else { return Use::Refuse };
        match (self.merge, head) {
            (Merge::Ordered, _) => Use::Append,
            (_, Head::Error) => Use::Replace,
            (Merge::Sum | Merge::SpreadSum, Head::Integer(value)) => {
                let Some(sum) = self.sum.checked_add(value) else { return Use::Refuse };
                self.sum = sum;
                Use::Drop
            }
            (Merge::SpreadJoin, Head::Array(_)) => Use::AppendElements,
            (Merge::Sum | Merge::SpreadSum | Merge::SpreadJoin, _) => Use::Refuse,
            (
                Merge::Single | Merge::Together | Merge::SpreadOk | Merge::Cursor | Merge::Pick,
                head,
            ) => {
                let has = if head == Head::Null { Has::Null } else { Has::Answer };
                if has <= self.has {
                    return Use::Drop;
                }
                self.has = has;
                Use::Replace
            }
        }
    }

    /// Makes the next part, which is an error, the whole answer.
    pub fn refuse(&mut self) -> Use {
        self.has = Has::Refusal;
        Use::Replace
    }

    /// Whether the answer is an error, whatever comes.
    pub fn is_refused(&self) -> bool {
        self.has == Has::Refusal
    }

    /// Ends the answer: no part is missing.
    pub fn finish(&self, reply: &mut dyn Reply) {
        if matches!(self.merge, Merge::Sum | Merge::SpreadSum) && !self.is_refused() {
            reply.integer(self.sum);
        }
    }
}

/// Adds up the integers that a handler answers for its keys.
struct Sum(i64);

/// A row that says `Merge::Sum` promises a handler that answers with an integer.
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

    /// How answers merge, the parts, and what becomes of each.
    type Case<'a> = (Merge, &'a [Option<Head>], &'a [Use]);

    #[test]
    fn each_part_has_its_use_and_none_that_does_not_fit_panics() {
        let cases: &[Case<'_>] = &[
            (Merge::Ordered, &[TEXT, ERROR, NULL], &[Append, Append, Append]),
            (Merge::Ordered, &[TEXT, None, NULL], &[Append, Refuse, Drop]),
            (Merge::Sum, &[ONE, ONE, ERROR, ERROR, ONE], &[Drop, Drop, Replace, Drop, Drop]),
            (Merge::Sum, &[ONE, TEXT, ERROR], &[Drop, Refuse, Drop]),
            (Merge::SpreadSum, &[ONE, LAST], &[Drop, Refuse]),
            (Merge::SpreadJoin, &[TWO, TWO], &[AppendElements, AppendElements]),
            (Merge::SpreadJoin, &[TWO, NULL, TWO], &[AppendElements, Refuse, Drop]),
            (Merge::SpreadJoin, &[TWO, ERROR], &[AppendElements, Replace]),
            (Merge::SpreadOk, &[TEXT, TEXT, ERROR, TEXT], &[Replace, Drop, Replace, Drop]),
            (Merge::Together, &[TEXT, None], &[Replace, Refuse]),
            (Merge::Pick, &[NULL, NULL, TEXT, TEXT, NULL], &[Replace, Drop, Replace, Drop, Drop]),
        ];
        for (merge, parts, uses) in cases {
            let mut merging = Merging { merge: *merge, has: Has::Nothing, sum: 0 };
            let used: Vec<Use> = parts.iter().map(|part| merging.add(*part)).collect();
            assert_eq!(used, *uses, "{merge:?} of {parts:?}");
        }
    }

    #[test]
    fn arrays_are_as_long_as_what_their_parts_bring() {
        let elements = |merge: Merge| [TWO, ERROR, None, TWO].map(|part| merge.elements_of(part));
        assert_eq!(elements(Merge::SpreadJoin), [2, 0, 0, 2]);
        assert_eq!(elements(Merge::Ordered), [1, 1, 1, 1]);
    }
}
