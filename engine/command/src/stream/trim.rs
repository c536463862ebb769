//! Implements XTRIM, XDELEX, XACKDEL and the trimming options of XADD. They remove entries, with control over the
//! references that consumer groups have to them.

use ringlane_store::types::{Stream, StreamId, StreamView, Trim, TrimTo};
use ringlane_store::{Edit, NoticeClasses, PackLimits};

use crate::parse::{self, is};
use crate::stream::{id, ids};
use crate::{Args, CommandError, Context, HandlerLimits, Rules};

/// The default LIMIT of an approximate trim is this many of the stream's blocks of entries, but at most
/// `TRIM_ENTRIES_MAX` entries. It is `TRIM_ENTRIES` if the number of entries in a block is not limited.
const TRIM_BLOCKS: u64 = 100;
const TRIM_ENTRIES: u64 = 10_000;
const TRIM_ENTRIES_MAX: u64 = 1_000_000;

/// How a deletion treats an entry's references in the groups' pending entries lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum References {
    /// `KEEPREF`: the references are kept.
    Keep,
    /// `DELREF`: the references are deleted with the entry.
    Delete,
    /// `ACKED`: the entry is deleted only if every group has read and acknowledged it.
    Acknowledged,
}

impl References {
    fn parse(word: &[u8]) -> Option<Self> {
        [("keepref", Self::Keep), ("delref", Self::Delete), ("acked", Self::Acknowledged)]
            .into_iter()
            .find_map(|(name, references)| is(word, name).then_some(references))
    }
}

/// The options of XTRIM, or those before the id of XADD.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Options {
    pub no_stream: bool,
    /// Whether an imported XADD has the option IDMP or IDMPAUTO. The source server has already checked for a duplicate.
    pub is_idempotent: bool,
    pub references: References,
    to: Option<TrimTo>,
    is_approximate: bool,
    limit: Option<u64>,
    /// The index of the first argument after the options.
    pub end: usize,
}

impl Options {
    pub fn parse(args: Args<'_>, adds: bool, rules: Rules) -> Result<Self, CommandError> {
        let mut options = Self {
            no_stream: false,
            is_idempotent: false,
            references: References::Keep,
            to: None,
            is_approximate: false,
            limit: None,
            end: 2,
        };
        let mut referenced = false;
        while let [word, after @ ..] = args.from(options.end) {
            if let Some(references) = References::parse(word) {
                match (referenced, adds) {
                    (false, _) => (options.references, referenced) = (references, true),
                    // As in Redis, XADD treats a second such option as the id.
                    (true, true) => break,
                    (true, false) => return Err(CommandError::Syntax),
                }
            } else if (is(word, "maxlen") || is(word, "minid")) && !after.is_empty() {
                options.end += options.threshold(is(word, "maxlen"), after)?;
            } else if is(word, "limit") && !after.is_empty() {
                let negative = CommandError::Fixed("ERR The LIMIT argument must be >= 0.");
                let limit = parse::integer(after[0])?;
                options.limit = Some(u64::try_from(limit).map_err(|_| negative)?);
                options.end += 1;
            } else if adds && is(word, "nomkstream") {
                options.no_stream = true;
            } else if adds && rules == Rules::Importer && (is(word, "idmp") || is(word, "idmpauto"))
            {
                options.is_idempotent = true;
                options.end += if is(word, "idmp") { 2 } else { 1 };
            } else if adds {
                break;
            } else {
                return Err(CommandError::Syntax);
            }
            options.end += 1;
        }
        // When a source server replicates a trim, it replaces `~` with the exact threshold that it has reached, but
        // leaves LIMIT in the command. An import ignores that LIMIT, which would be an error without `~`.
        if rules == Rules::Importer && !options.is_approximate {
            options.limit = None;
        }
        Ok(options)
    }

    /// Parses the arguments of MAXLEN or MINID, and returns how many it consumed.
    fn threshold(&mut self, by_length: bool, after: &[&[u8]]) -> Result<usize, CommandError> {
        if self.to.is_some() {
            return Err(CommandError::Fixed(
                "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
            ));
        }
        let marked = after.len() >= 2 && matches!(after[0], b"~" | b"=");
        self.is_approximate = marked && after[0] == b"~";
        let value = after[usize::from(marked)];
        self.to = Some(if by_length {
            let negative = CommandError::Fixed("ERR The MAXLEN argument must be >= 0.");
            TrimTo::Length(u64::try_from(parse::integer(value)?).map_err(|_| negative)?)
        } else {
            TrimTo::Id(id(value)?)
        });
        Ok(1 + usize::from(marked))
    }

    /// Validates the options, and returns the requested trim, if any.
    pub fn trim(&self, limits: &PackLimits) -> Result<Option<Trim>, CommandError> {
        let Some(to) = self.to else {
            return match self.limit {
                Some(limit) if limit > 0 => Err(CommandError::Fixed(
                    "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy",
                )),
                Some(_) | None => Ok(None),
            };
        };
        let entries_max = match self.limit {
            Some(_) if !self.is_approximate => {
                return Err(CommandError::Fixed(
                    "ERR syntax error, LIMIT cannot be used without the special ~ option",
                ));
            }
            Some(limit) => limit,
            None if self.is_approximate => match limits.stream_node_max_entries as u64 {
                0 => TRIM_ENTRIES,
                entries => entries.saturating_mul(TRIM_BLOCKS).min(TRIM_ENTRIES_MAX),
            },
            None => 0,
        };
        Ok(Some(Trim { to, whole_blocks: self.is_approximate, entries_max }))
    }
}

/// Dropping this many stream entries as part of whole blocks costs as much as returning one element.
const ENTRIES_PER_VISIT: usize = 8;

/// Returns `CommandError::Offload` if the trim is too much work for one turn. It stops counting entries once the limit
/// is exceeded.
pub(crate) fn claim(
    limits: HandlerLimits,
    stream: StreamView<'_>,
    trim: Trim,
    references: References,
) -> Result<(), CommandError> {
    let entries_per_visit = if references == References::Keep { ENTRIES_PER_VISIT } else { 1 };
    let most = limits.elements_at_once_max.saturating_add(1).saturating_mul(entries_per_visit);
    let to_remove = match trim.to {
        TrimTo::Length(length) => stream.len().saturating_sub(length as usize),
        TrimTo::Id(id) if limits.elements_at_once_max < usize::MAX => {
            id.previous().map_or(0, |last| stream.range(StreamId::MIN, last).take(most).count())
        }
        TrimTo::Id(_) => 0,
    };
    let to_remove = match usize::try_from(trim.entries_max) {
        Ok(bound @ 1..) => to_remove.min(bound),
        Ok(0) | Err(_) => to_remove,
    };
    // With ACKED, a trim may have to skip every pending entry.
    let passed = if references == References::Acknowledged {
        stream.groups().map(|(_, group)| group.pending_len()).sum()
    } else {
        0
    };
    limits.claim(to_remove / entries_per_visit + passed / ENTRIES_PER_VISIT)
}

/// Trims the stream, and returns the number of removed entries.
pub(crate) fn run(stream: &mut Edit<'_, Stream>, trim: Trim, references: References) -> u64 {
    if references == References::Keep {
        return stream.trim(trim);
    }
    let Some(last) = stream.view().last_trimmed(trim) else { return 0 };
    let view = stream.view();
    let up_to = |last| view.range(StreamId::MIN, last).map(|entry| entry.id);
    let due: Vec<StreamId> = match trim.to {
        // Entries that a group still references are skipped, and later ones are removed instead to reach MAXLEN.
        TrimTo::Length(length) if references == References::Acknowledged && !trim.whole_blocks => {
            let read = view.groups().map(|(_, group)| group.last).min().unwrap_or(StreamId::MAX);
            let surplus = view.len() - length as usize;
            up_to(read).filter(|id| !is_referenced(view, *id)).take(surplus).collect()
        }
        TrimTo::Length(_) | TrimTo::Id(_) => up_to(last).collect(),
    };
    let known = stream.view().max_deleted_id();
    let gone = due.into_iter().filter(|id| delete(stream, *id, references) == Outcome::Deleted);
    let gone = gone.count() as u64;
    // Unlike XDEL, trimming does not advance the maximum deleted id, so its old value is restored.
    let (last, added) = (stream.view().last_id(), stream.view().entries_added());
    stream.quietly_if(gone == 0, |stream| stream.set_state(last, added, known));
    gone
}

/// The result of deleting one entry. The discriminant is the code in the reply of XDELEX.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Missing = -1,
    Deleted = 1,
    Referenced = 2,
}

/// Whether a group has yet to read or to acknowledge the entry.
fn is_referenced(stream: StreamView<'_>, id: StreamId) -> bool {
    stream.groups().any(|(_, group)| group.last < id || group.pending_of(id).is_some())
}

fn delete(stream: &mut Edit<'_, Stream>, id: StreamId, references: References) -> Outcome {
    let view = stream.view();
    // A deleted entry may still be pending in groups, so DELREF goes on to remove those references.
    if view.get(id).is_none() && references != References::Delete {
        return Outcome::Missing;
    }
    match references {
        References::Keep => {}
        References::Delete => {
            let holders: Vec<Box<[u8]>> = view
                .groups()
                .filter(|(_, group)| group.pending_of(id).is_some())
                .map(|(name, _)| name.into())
                .collect();
            for group in holders {
                stream.settle(&group, id);
            }
        }
        References::Acknowledged => {
            if is_referenced(view, id) {
                return Outcome::Referenced;
            }
        }
    }
    if stream.delete(id) { Outcome::Deleted } else { Outcome::Missing }
}

/// `XTRIM key MAXLEN | MINID [= | ~] threshold [LIMIT n] [KEEPREF | DELREF | ACKED]`
pub fn xtrim(context: &mut Context<'_>) -> Result<(), CommandError> {
    let options = Options::parse(context.args, false, context.rules())?;
    let trim = options.trim(context.store.pack_limits())?.ok_or(CommandError::Fixed(
        "ERR syntax error, XTRIM must be called with a trimming strategy",
    ))?;
    let key = context.key(1);
    let gone = if let Some(stream) = context.store.view_to_change::<Stream>(&key)? {
        let references = options.references;
        claim(context.limits, stream, trim, references)?;
        context.store.edit::<Stream, _>(&key, 0, |stream| run(stream, trim, references))?
    } else {
        0
    };
    if gone > 0 {
        context.notify(NoticeClasses::STREAM, "xtrim", &key);
    }
    context.reply.integer(gone as i64);
    Ok(())
}

/// Parses `[KEEPREF | DELREF | ACKED]` and `IDS numids id [id …]`, in either order. The ids are returned unparsed.
fn references_and_ids<'s, 'a>(
    arguments: &'s [&'a [u8]],
) -> Result<(References, &'s [&'a [u8]]), CommandError> {
    let (mut references, mut listed, mut rest) = (None, None, arguments);
    while let [word, after @ ..] = rest {
        rest = after;
        let parsed = References::parse(word);
        if references.is_none() && parsed.is_some() {
            references = parsed;
        } else if let ([count, after @ ..], true, None) = (after, is(word, "ids"), listed) {
            let positive = CommandError::Fixed("ERR Number of IDs must be a positive integer");
            let count = parse::integer(count).ok().filter(|count| *count > 0);
            let count = usize::try_from(count.ok_or(positive)?).unwrap_or(usize::MAX);
            let mismatch = "ERR The `numids` parameter must match the number of arguments";
            let (these, after) =
                after.split_at_checked(count).ok_or(CommandError::Fixed(mismatch))?;
            (listed, rest) = (Some(these), after);
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let listed = listed.ok_or(CommandError::Syntax)?;
    Ok((references.unwrap_or(References::Keep), listed))
}

/// `XDELEX key [KEEPREF | DELREF | ACKED] IDS numids id [id …]`
pub fn xdelex(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    // The key's type is checked before the options. The ids are parsed only if the stream exists.
    let known = context.store.view_to_change::<Stream>(&key)?.is_some();
    let (references, listed) = references_and_ids(context.args.from(2))?;
    let outcomes: Vec<Outcome> = if known {
        let ids = ids(listed)?;
        context.store.edit::<Stream, _>(&key, 0, |stream| {
            ids.iter().map(|id| delete(stream, *id, references)).collect()
        })?
    } else {
        vec![Outcome::Missing; listed.len()]
    };
    if outcomes.contains(&Outcome::Deleted) {
        context.notify(NoticeClasses::STREAM, "xdel", &key);
    }
    context.reply.array(outcomes.len());
    for outcome in outcomes {
        context.reply.integer(outcome as i64);
    }
    Ok(())
}

/// `XACKDEL key group [KEEPREF | DELREF | ACKED] IDS numids id [id …]`
pub fn xackdel(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let group = context.args.get(2).expect("arity was checked");
    let stream = context.store.view::<Stream>(&key)?;
    let known = stream.is_some_and(|stream| stream.group(group).is_some());
    let (references, listed) = references_and_ids(context.args.from(3))?;
    let mut deleted = false;
    let outcomes: Vec<Outcome> = if known {
        let ids = ids(listed)?;
        context.store.edit::<Stream, _>(&key, 0, |stream| {
            let mut outcome = |id: StreamId| {
                if !stream.settle(group, id) {
                    return Outcome::Missing;
                }
                let outcome = delete(stream, id, references);
                deleted |= outcome == Outcome::Deleted;
                // A pending entry that is no longer in the stream is reported as deleted.
                if outcome == Outcome::Missing { Outcome::Deleted } else { outcome }
            };
            ids.iter().map(|id| outcome(*id)).collect()
        })?
    } else {
        vec![Outcome::Missing; listed.len()]
    };
    if deleted {
        context.notify(NoticeClasses::STREAM, "xdel", &key);
    }
    context.reply.array(outcomes.len());
    for outcome in outcomes {
        context.reply.integer(outcome as i64);
    }
    Ok(())
}
