//! Implements the commands that add, remove, test, sample and scan the members of a set. Intersections, unions and
//! differences are in `algebra`.

pub mod algebra;
pub mod rows;

use ringlane_store::types::{Item, Set, SetView};
use ringlane_store::{Key, NoticeClasses, Removal};

use crate::hash::{notify_if_deleted, write_item};
use crate::keys::keyspace::{ScanRequest, scan_cursor};
use crate::list::positive;
use crate::{CommandError, Context, parse};

/// An approximate upper bound on the bytes that a member needs besides its data.
const MEMBER_OVERHEAD: usize = 32;

/// Estimates the most bytes by which a set grows when these members are added.
pub(crate) fn growth(members: &[&[u8]]) -> usize {
    members.iter().map(|member| member.len() + MEMBER_OVERHEAD).sum()
}

/// `SADD key member [member …]`
pub fn sadd(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.new_key(1)?;
    let members = context.args.from(2);
    let added = context.store.edit::<Set, _>(&key, growth(members), |set| {
        members.iter().filter(|member| set.insert(member)).count()
    })?;
    if added > 0 {
        context.notify(NoticeClasses::SET, "sadd", &key);
    }
    context.reply.integer(added as i64);
    Ok(())
}

/// `SREM key member [member …]`
pub fn srem(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let members = context.args.from(2);
    let removed = context.store.edit::<Set, _>(&key, 0, |set| {
        members.iter().filter(|member| set.remove(member)).count()
    })?;
    if removed > 0 {
        context.notify(NoticeClasses::SET, "srem", &key);
        notify_if_deleted(context, &key);
    }
    context.reply.integer(removed as i64);
    Ok(())
}

/// `SCARD key`
pub fn scard(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let count = context.store.view::<Set>(&key)?.map_or(0, SetView::len);
    context.reply.integer(count as i64);
    Ok(())
}

/// `SISMEMBER key member`
pub fn sismember(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let view = context.store.view::<Set>(&key)?;
    let is_member = view.is_some_and(|set| set.contains(&context.args[2]));
    context.reply.integer(i64::from(is_member));
    Ok(())
}

/// `SMISMEMBER key member [member …]`
pub fn smismember(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let view = context.store.view::<Set>(&key)?;
    let members = context.args.from(2);
    context.reply.array(members.len());
    for member in members {
        context.reply.integer(i64::from(view.is_some_and(|set| set.contains(member))));
    }
    Ok(())
}

/// `SMEMBERS key`
pub fn smembers(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let view = context.store.view::<Set>(&key)?;
    if let Some(set) = view {
        context.limits.claim_of(set.len(), set.len(), set.bytes())?;
    }
    context.reply.set(view.map_or(0, SetView::len));
    for member in view.into_iter().flat_map(SetView::iter) {
        write_item(context.reply, member);
    }
    Ok(())
}

/// `SMOVE source destination member`
pub fn smove(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (from, to) = (context.key(1), context.new_key(2)?);
    let member: &[u8] = &context.args[3];
    let Some(source) = context.store.view_to_change::<Set>(&from)? else {
        context.reply.integer(0);
        return Ok(());
    };
    let there = source.contains(member);
    context.store.peek_collection::<Set>(&to)?;
    if !there || from.bytes == to.bytes {
        context.reply.integer(i64::from(there));
        return Ok(());
    }
    // The insertion comes first, so that an out-of-memory error leaves both sets unchanged.
    let growth = growth(&[member]);
    let added = context.store.edit::<Set, _>(&to, growth, |set| set.insert(member))?;
    // The insertion may have evicted the source set to make room, in which case this removes nothing.
    context.store.edit::<Set, _>(&from, 0, |set| set.remove(member))?;
    context.notify(NoticeClasses::SET, "srem", &from);
    notify_if_deleted(context, &from);
    if added {
        context.notify(NoticeClasses::SET, "sadd", &to);
    }
    context.reply.integer(1);
    Ok(())
}

/// `SPOP key [count]`
pub fn spop(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let count = match context.args.from(2) {
        [] => return pop_one(context, &key),
        [count] => positive(count, "ERR value is out of range, must be positive")?,
        [..] => return Err(CommandError::Syntax),
    };
    let mut rng = context.store.fork_rng();
    let limits = context.limits;
    let Some(set) = context.store.view_to_change::<Set>(&key)? else {
        context.reply.set(0);
        return Ok(());
    };
    let (length, bytes) = (set.len(), set.bytes());
    if count >= length {
        limits.claim_of(length, length, bytes)?;
        return pop_all(context, &key, length);
    }
    // Each member counts twice, because removing it costs more than only returning it.
    limits.claim(count.saturating_mul(2))?;
    let chosen = choose(set, count, &mut rng);
    limits.claim_each(0, bytes, chosen.iter().map(Item::len))?;
    let chosen: Vec<Vec<u8>> = chosen.iter().map(Item::to_vec).collect();
    context.reply.set(chosen.len());
    if chosen.is_empty() {
        return Ok(());
    }
    context.store.edit::<Set, _>(&key, 0, |set| {
        for member in &chosen {
            set.remove(member);
        }
    })?;
    for member in &chosen {
        context.reply.bulk(member);
    }
    context.notify(NoticeClasses::SET, "spop", &key);
    Ok(())
}

fn pop_one(context: &mut Context<'_>, key: &Key<'_>) -> Result<(), CommandError> {
    let mut rng = context.store.fork_rng();
    let limits = context.limits;
    let set = context.store.view_to_change::<Set>(key)?;
    let Some(member) = set.and_then(|set| set.random(&mut rng)) else {
        context.reply.null();
        return Ok(());
    };
    limits.claim_bytes(member.len())?;
    let member = member.to_vec();
    context.store.edit::<Set, _>(key, 0, |set| set.remove(&member))?;
    context.reply.bulk(&member);
    context.notify(NoticeClasses::SET, "spop", key);
    notify_if_deleted(context, key);
    Ok(())
}

/// Replies with all members and removes the key. Its memory is freed in slices.
fn pop_all(context: &mut Context<'_>, key: &Key<'_>, length: usize) -> Result<(), CommandError> {
    context.reply.set(length);
    let Some(set) = context.store.peek_collection::<Set>(key)? else { return Ok(()) };
    for member in set.iter() {
        write_item(context.reply, member);
    }
    context.store.remove(key, Removal::Deleted);
    context.notify(NoticeClasses::SET, "spop", key);
    context.notify(NoticeClasses::GENERIC, "del", key);
    Ok(())
}

/// `SRANDMEMBER key [count]`
pub fn srandmember(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let count = match context.args.from(2) {
        [] => None,
        [count] => Some(Count::of(parse::negatable(count)?, context.limits.picks_max)?),
        [..] => return Err(CommandError::Syntax),
    };
    let mut rng = context.store.fork_rng();
    let view = context.store.view::<Set>(&key)?;
    if let (Some(set), Some(count)) = (view, count) {
        context.limits.claim(count.visits(set.len()))?;
    }
    let reply = &mut *context.reply;
    let Some(set) = view else {
        match count {
            None => reply.null(),
            Some(_) => reply.array(0),
        }
        return Ok(());
    };
    let mut pick = || set.random(&mut rng).expect("a stored set is not empty");
    let chosen = match count {
        None => {
            let member = pick();
            context.limits.claim_bytes(member.len())?;
            write_item(reply, member);
            return Ok(());
        }
        Some(Count::WithRepeats(count)) => (0..count).map(|_| pick()).collect(),
        Some(Count::Distinct(count)) => choose(set, count, &mut rng),
    };
    context.limits.claim_picks(chosen.len(), set.bytes(), chosen.iter().map(Item::len))?;
    reply.array(chosen.len());
    for member in chosen {
        write_item(reply, member);
    }
    Ok(())
}

/// The count argument of SRANDMEMBER or HRANDFIELD.
#[derive(Clone, Copy)]
pub(crate) enum Count {
    /// Up to this number of distinct elements.
    Distinct(usize),
    /// Exactly this number of elements, which may repeat.
    WithRepeats(usize),
}

impl Count {
    /// Returns the number of elements that sampling visits. A large distinct sample shuffles all `length` elements.
    pub(crate) fn visits(self, length: usize) -> usize {
        match self {
            Self::WithRepeats(picks) => picks,
            Self::Distinct(count) if is_small_sample(count, length) => count,
            Self::Distinct(_) => length,
        }
    }

    /// Converts a count argument. A negative count allows repeats.
    ///
    /// # Errors
    /// Fails if a negative count requests more than `picks_max` elements.
    pub(crate) fn of(count: i64, picks_max: u32) -> Result<Self, CommandError> {
        if count >= 0 {
            return Ok(Self::Distinct(usize::try_from(count).unwrap_or(usize::MAX)));
        }
        match count.unsigned_abs() {
            picks if picks <= u64::from(picks_max) => Ok(Self::WithRepeats(picks as usize)),
            _ => Err(CommandError::Fixed("ERR value is out of range")),
        }
    }
}

/// Whether rejection sampling is faster than a full shuffle for choosing `count` of `length` elements. That holds for
/// small samples of large collections.
pub(crate) fn is_small_sample(count: usize, length: usize) -> bool {
    length > 128 && count < length / 3
}

/// Identifies an element within one collection. Strings are compared by address, so the cost does not depend on their
/// length.
#[derive(PartialEq, Eq, Hash)]
pub(crate) enum Identity {
    Text(*const u8),
    Integer(i64),
}

impl Identity {
    pub(crate) fn of(item: Item<'_>) -> Self {
        match item {
            Item::Text(text) => Self::Text(text.as_ptr()),
            Item::Integer(integer) => Self::Integer(integer),
        }
    }
}

/// Returns up to `count` distinct random members.
fn choose<'a>(set: SetView<'a>, count: usize, rng: &mut fastrand::Rng) -> Vec<Item<'a>> {
    if is_small_sample(count, set.len()) {
        let mut seen = std::collections::HashSet::with_capacity(count);
        let mut chosen = Vec::with_capacity(count);
        while chosen.len() < count {
            let member = set.random(rng).expect("the collection is not empty");
            if seen.insert(Identity::of(member)) {
                chosen.push(member);
            }
        }
        return chosen;
    }
    let mut all: Vec<_> = set.iter().collect();
    if count < all.len() {
        rng.shuffle(&mut all);
        all.truncate(count);
    }
    all
}

/// `SSCAN key cursor [MATCH pattern] [COUNT count]`
pub fn sscan(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let cursor = scan_cursor(&context.args[2])?;
    let Some(set) = context.store.view::<Set>(&key)? else {
        ScanRequest::write_nothing(context.reply);
        return Ok(());
    };
    let request = ScanRequest::parse_elements(cursor, context.args.from(3))?;
    // A scan hashes every member that it visits, so even those that are not returned count towards its cost.
    context.limits.claim_of(request.count.min(set.len()), set.len(), set.bytes())?;
    let mut found = Vec::new();
    let next = set.scan(request.cursor, request.count, &mut |member| {
        if request.wants_element(member) {
            found.push(member);
        }
    });
    context.limits.claim_each(0, set.bytes(), found.iter().map(Item::len))?;
    let reply = &mut *context.reply;
    reply.array(2);
    reply.bulk(itoa::Buffer::new().format(next).as_bytes());
    reply.array(found.len());
    for member in found {
        write_item(reply, member);
    }
    Ok(())
}
