//! Applies XNACK commands that are imported from Redis 8.8. XNACK releases pending entries, which in Redis then have no
//! consumer. Here they belong to the consumer with the empty name and have the delivery time 0, so that anyone can
//! claim them at once.
//!
//! Ringlane has no XNACK command, so the import rewrites it as `XCLAIM key group "" XNACK` with its remaining
//! arguments.

use ringlane_base::Millis;
use ringlane_store::types::{Delivery, Stream};

use crate::parse::{self, is};
use crate::stream::ids;
use crate::{CommandError, Context, Rules};

/// The name of the consumer that has the released entries.
pub const NOBODY: &[u8] = b"";
/// The marker that replaces the minimum idle time in an XCLAIM that encodes an XNACK.
const MARK: &[u8] = b"XNACK";

/// Returns the XCLAIM that an import runs in place of `XNACK key group …`.
pub fn command<'a>(key: &'a [u8], group: &'a [u8], rest: &[&'a [u8]]) -> Vec<&'a [u8]> {
    [&[&b"XCLAIM"[..], key, group, NOBODY, MARK], rest].concat()
}

/// Whether this XCLAIM encodes an XNACK.
pub fn is_xnack(context: &Context<'_>) -> bool {
    context.rules() == Rules::Importer && &context.args[4] == MARK
}

/// Applies XNACK to an existing group. Its arguments are `SILENT | FAIL | FATAL IDS numids id [id …] [RETRYCOUNT count]
/// [FORCE]`.
pub fn release(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (key, group, mode) = (context.key(1), context.args.from(2)[0], context.args.from(5)[0]);
    let count = |text: &[u8]| usize::try_from(parse::integer(text)?).or(Err(CommandError::Syntax));
    let (mut listed, mut given, mut is_forced) = (Vec::new(), None, false);
    let mut rest = context.args.from(6);
    while !rest.is_empty() {
        rest = match rest {
            [word, after @ ..] if is(word, "force") => {
                is_forced = true;
                after
            }
            [word, number, after @ ..] if is(word, "retrycount") => {
                given = Some(count(number)? as u64);
                after
            }
            [word, number, after @ ..] if is(word, "ids") => {
                let (these, after) =
                    after.split_at_checked(count(number)?).ok_or(CommandError::Syntax)?;
                listed = ids(these)?;
                after
            }
            _ => return Err(CommandError::Syntax),
        };
    }
    let given = given.or(is(mode, "fatal").then_some(Delivery::COUNT_MAX));
    context.store.edit::<Stream, _>(&key, 0, |stream| {
        for id in listed {
            let pending = stream.view().group(group).and_then(|group| group.pending_of(id));
            let before = match pending {
                Some((_, pending)) => pending.deliveries,
                None if is_forced && stream.view().get(id).is_some() => 0,
                None => continue,
            };
            let count = given.unwrap_or(before.saturating_sub(is(mode, "silent").into()));
            stream.deliver(group, id, Delivery { consumer: NOBODY, at: Millis(0), count });
        }
    })?;
    context.reply.simple("OK");
    Ok(())
}
