//! Implements the commands for hash fields with an expiry: HEXPIRE, HTTL and their variants, HGETEX, HSETEX and
//! HGETDEL.

use ringlane_base::{Due, Now};
use ringlane_store::types::{Edit, Hash, HashView};
use ringlane_store::{Key, NoticeClasses};

use crate::hash::{claim_values, growth, notify_gone, write_or_null};
use crate::keys::expiry::ExpireFlags;
use crate::options::{TimeUnit, due};
use crate::parse::{self, is};
use crate::{Args, CommandError, Context, Rules};

/// The latest time at which a field may be due, as in Redis: 46 bits of milliseconds. Valkey has no limit.
const EXPIRY_MS_MAX: u64 = (1 << 46) - 1;

/// The fields after `FIELDS numfields`, which stands behind the key. Valkey accepts any word for FIELDS.
fn fields(args: Args<'_>, rules: Rules) -> Result<&[&[u8]], CommandError> {
    const NO_POSITIVE: CommandError =
        CommandError::Fixed("ERR Number of fields must be a positive integer");
    let [word, rest @ ..] = args.from(2) else { return Err(CommandError::Syntax) };
    if !is(word, "fields") && rules == Rules::Client {
        return Err(CommandError::Fixed(
            "ERR Mandatory argument FIELDS is missing or not at the right position",
        ));
    }
    let [count, fields @ ..] = rest else { return Err(NO_POSITIVE) };
    match parse::integer(count) {
        Ok(1..) if parse::integer(count) == Ok(fields.len() as i64) => Ok(fields),
        Ok(1..) => Err(CommandError::Fixed(
            "ERR The `numfields` parameter must match the number of arguments",
        )),
        Ok(_) | Err(_) => Err(NO_POSITIVE),
    }
}

/// How much of an unknown argument an error tells.
const WORD_BYTES_MAX: usize = 128;

/// The fields that `FIELDS numfields` names among options, before it or behind the fields. Each takes `width`
/// arguments. `count` reads their number; `option` an option, with what belongs to it from the rest, and says
/// whether it knows it.
fn fields_among_options<'a>(
    mut rest: &'a [&'a [u8]],
    width: usize,
    count: impl Fn(&[&[u8]]) -> Result<usize, CommandError>,
    mut option: impl FnMut(&'a [u8], &mut &'a [&'a [u8]]) -> Result<bool, CommandError>,
) -> Result<&'a [&'a [u8]], CommandError> {
    let mut fields = None;
    while let [word, behind @ ..] = rest {
        rest = behind;
        if is(word, "fields") {
            if fields.is_some() {
                return Err(CommandError::Fixed("ERR FIELDS keyword specified multiple times"));
            }
            let length = count(behind)?.saturating_mul(width);
            let (named, behind) = behind[1..]
                .split_at_checked(length)
                .ok_or(CommandError::Fixed("ERR wrong number of arguments"))?;
            (fields, rest) = (Some(named), behind);
        } else if !option(word, &mut rest)? {
            let word = parse::printable(word, WORD_BYTES_MAX);
            return Err(CommandError::Text(format!("ERR unknown argument: {word}")));
        }
    }
    fields.ok_or(CommandError::Fixed("ERR missing FIELDS argument"))
}

/// A number of fields, which is positive and has 31 bits.
fn field_count(text: &[u8]) -> Option<usize> {
    let count = parse::integer(text).ok().and_then(|count| i32::try_from(count).ok());
    count.and_then(|count| usize::try_from(count).ok()).filter(|count| *count > 0)
}

/// When fields are due by this argument: for a client not negative, and not later than `EXPIRY_MS_MAX`. `name` is
/// the command's, for the error.
fn field_expiry(
    unit: TimeUnit,
    text: &[u8],
    now: Now,
    rules: Rules,
    name: &'static str,
) -> Result<Due, CommandError> {
    let amount = parse::integer(text)?;
    if amount < 0 && rules == Rules::Client {
        return Err(CommandError::Fixed("ERR invalid expire time, must be >= 0"));
    }
    let at = due(unit, amount, now)
        .filter(|at| at.wall(now).0 <= EXPIRY_MS_MAX || rules == Rules::Importer);
    at.ok_or(CommandError::InvalidExpire(name))
}

/// `HEXPIRE key seconds [NX | XX | GT | LT] FIELDS numfields field [field …]`, the condition also at the end
pub fn hexpire(context: &mut Context<'_>) -> Result<(), CommandError> {
    expire(context, TimeUnit::Seconds, "hexpire")
}

/// `HPEXPIRE`, in milliseconds.
pub fn hpexpire(context: &mut Context<'_>) -> Result<(), CommandError> {
    expire(context, TimeUnit::Milliseconds, "hpexpire")
}

/// `HEXPIREAT`, in seconds since the Unix epoch.
pub fn hexpireat(context: &mut Context<'_>) -> Result<(), CommandError> {
    expire(context, TimeUnit::UnixSeconds, "hexpireat")
}

/// `HPEXPIREAT`, in milliseconds since the Unix epoch.
pub fn hpexpireat(context: &mut Context<'_>) -> Result<(), CommandError> {
    expire(context, TimeUnit::UnixMilliseconds, "hpexpireat")
}

fn expire(
    context: &mut Context<'_>,
    unit: TimeUnit,
    name: &'static str,
) -> Result<(), CommandError> {
    let key = context.key(1);
    context.store.glance::<Hash>(&key)?;
    let (now, rules) = (context.store.now(), context.rules());
    let at = field_expiry(unit, &context.args[2], now, rules, name)?;
    let count = |behind: &[&[u8]]| match behind {
        [] | [_] => Err("ERR FIELDS requires at least numfields and one field argument"),
        [count, ..] => {
            field_count(count).ok_or("ERR Parameter `numFields` should be greater than 0")
        }
    };
    let mut conditions = Vec::new();
    let fields = fields_among_options(
        context.args.from(3),
        1,
        |behind| count(behind).map_err(CommandError::Fixed),
        |word, _| {
            let known = ["nx", "xx", "gt", "lt"].iter().any(|condition| is(word, condition));
            if known {
                conditions.push(word);
            }
            Ok(known)
        },
    )?;
    if rules == Rules::Client && conditions.iter().any(|it| !it.eq_ignore_ascii_case(conditions[0]))
    {
        return Err(CommandError::Fixed("ERR Multiple condition flags specified"));
    }
    let flags = ExpireFlags::parse_options(&conditions)?;
    let answers = context.store.edit::<Hash, _>(&key, fields.len() * 8, |hash| {
        let answer = |field: &&[u8]| expire_field(hash, field, flags, at);
        fields.iter().map(answer).collect::<Vec<i64>>()
    })?;
    if answers.contains(&1) {
        context.notify(NoticeClasses::HASH, "hexpire", &key);
    }
    if answers.contains(&2) {
        context.notify(NoticeClasses::HASH, "hdel", &key);
        notify_gone(context, &key);
    }
    write_integers(context, &answers);
    Ok(())
}

/// -2: no such field; 0: a condition forbids it; 1: it is set; 2: the time is past, the field gone.
fn expire_field(hash: &mut Edit<'_, Hash>, field: &[u8], flags: ExpireFlags, at: Due) -> i64 {
    match hash.view().expiry(field) {
        None => -2,
        Some(current) if !flags.allow(current, at, hash.now) => 0,
        Some(_) if at.is_due(hash.now) => {
            hash.remove(field);
            2
        }
        Some(_) => {
            hash.expire(field, Some(at));
            1
        }
    }
}

fn write_integers(context: &mut Context<'_>, integers: &[i64]) {
    context.reply.array(integers.len());
    for integer in integers {
        context.reply.integer(*integer);
    }
}

/// `HPERSIST key FIELDS numfields field [field …]`
pub fn hpersist(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (key, rules) = (context.key(1), context.rules());
    context.store.glance::<Hash>(&key)?;
    let fields = fields(context.args, rules)?;
    let answers = context.store.edit::<Hash, _>(&key, 0, |hash| {
        let mut persist = |field: &&[u8]| match hash.view().expiry(field) {
            None => -2,
            Some(None) => -1,
            Some(Some(_)) => {
                hash.expire(field, None);
                1
            }
        };
        fields.iter().map(&mut persist).collect::<Vec<i64>>()
    })?;
    if answers.contains(&1) {
        context.notify(NoticeClasses::HASH, "hpersist", &key);
    }
    write_integers(context, &answers);
    Ok(())
}

/// `HTTL key FIELDS numfields field [field …]`
pub fn httl(context: &mut Context<'_>) -> Result<(), CommandError> {
    // Rounded up, as Redis rounds the time of fields.
    times(context, |at, now| at.left_ms(now).div_ceil(1000))
}

/// `HPTTL`, in milliseconds.
pub fn hpttl(context: &mut Context<'_>) -> Result<(), CommandError> {
    times(context, Due::left_ms)
}

/// `HEXPIRETIME`, in seconds since the Unix epoch.
pub fn hexpiretime(context: &mut Context<'_>) -> Result<(), CommandError> {
    times(context, |at, now| at.wall(now).0.div_ceil(1000))
}

/// `HPEXPIRETIME`, in milliseconds since the Unix epoch.
pub fn hpexpiretime(context: &mut Context<'_>) -> Result<(), CommandError> {
    times(context, |at, now| at.wall(now).0)
}

fn times(context: &mut Context<'_>, tell: fn(Due, Now) -> u64) -> Result<(), CommandError> {
    let key = context.key(1);
    let (now, rules) = (context.store.now(), context.rules());
    let view = context.store.view::<Hash>(&key)?;
    let fields = fields(context.args, rules)?;
    context.reply.array(fields.len());
    for field in fields {
        context.reply.integer(match view.and_then(|hash: HashView<'_>| hash.expiry(field)) {
            None => -2,
            Some(None) => -1,
            Some(Some(at)) => tell(at, now) as i64,
        });
    }
    Ok(())
}

/// `HGETDEL key FIELDS numfields field [field …]`
pub fn hgetdel(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (key, rules) = (context.key(1), context.rules());
    let view = context.store.glance::<Hash>(&key)?;
    let fields = fields(context.args, rules)?;
    claim_values(context.limits, view, fields)?;
    let reply = &mut *context.reply;
    reply.array(fields.len());
    // One after another: a field that is named twice is gone the second time.
    let removed = context.store.edit::<Hash, _>(&key, 0, |hash| {
        let mut take = |field: &&&[u8]| {
            write_or_null(reply, hash.view().get(field));
            hash.remove(field)
        };
        fields.iter().filter(&mut take).count()
    })?;
    if removed > 0 {
        context.notify(NoticeClasses::HASH, "hdel", &key);
        notify_gone(context, &key);
    }
    Ok(())
}

fn write_values(
    context: &mut Context<'_>,
    key: &Key<'_>,
    fields: &[&[u8]],
) -> Result<(), CommandError> {
    let view = context.store.view::<Hash>(key)?;
    claim_values(context.limits, view, fields)?;
    context.reply.array(fields.len());
    for field in fields {
        write_or_null(context.reply, view.and_then(|hash| hash.get(field)));
    }
    Ok(())
}

/// What becomes of the fields' expiry.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wanted {
    /// Nothing was said.
    Unsaid,
    Keep,
    Never,
    At(Due),
}

/// How HGETEX and HSETEX say what becomes of the expiry.
struct ExpiryWords {
    command: &'static str,
    /// The word that goes without a time, and what it means.
    untimed: (&'static str, Wanted),
    /// The refusal of more than one.
    several: &'static str,
}

impl ExpiryWords {
    /// Reads an option, and its time from the rest; whether it was one.
    fn take(
        &self,
        wanted: &mut Wanted,
        word: &[u8],
        rest: &mut &[&[u8]],
        now: Now,
        rules: Rules,
    ) -> Result<bool, CommandError> {
        let unit = TimeUnit::of_word(word);
        if unit.is_none() && !is(word, self.untimed.0) {
            return Ok(false);
        }
        if *wanted != Wanted::Unsaid && rules == Rules::Client {
            return Err(CommandError::Fixed(self.several));
        }
        *wanted = self.untimed.1;
        if let Some(unit) = unit {
            let (amount, behind) =
                rest.split_first().ok_or(CommandError::Fixed("ERR missing expire time"))?;
            *rest = behind;
            *wanted = Wanted::At(field_expiry(unit, amount, now, rules, self.command)?);
        }
        Ok(true)
    }

    /// Reads the number of fields.
    fn count(&self, behind: &[&[u8]]) -> Result<usize, CommandError> {
        let count = behind.first().ok_or(CommandError::WrongArity(self.command))?;
        field_count(count).ok_or(CommandError::Fixed("ERR invalid number of fields"))
    }
}

const HGETEX: ExpiryWords = ExpiryWords {
    command: "hgetex",
    untimed: ("persist", Wanted::Never),
    several: "ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified",
};

const HSETEX: ExpiryWords = ExpiryWords {
    command: "hsetex",
    untimed: ("keepttl", Wanted::Keep),
    several: "ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified",
};

/// `HGETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST] FIELDS numfields field [field …]`, the options also at the
/// end
pub fn hgetex(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    context.store.glance::<Hash>(&key)?;
    let (now, rules) = (context.store.now(), context.rules());
    let mut wanted = Wanted::Unsaid;
    let fields = fields_among_options(
        context.args.from(2),
        1,
        |behind| HGETEX.count(behind),
        |word, rest| HGETEX.take(&mut wanted, word, rest, now, rules),
    )?;
    let expiry = match wanted {
        Wanted::Unsaid | Wanted::Keep => return write_values(context, &key, fields),
        Wanted::Never => None,
        Wanted::At(at) => Some(at),
    };
    let past = expiry.is_some_and(|at| at.is_due(context.store.expiry_now()));
    claim_values(context.limits, context.store.glance::<Hash>(&key)?, fields)?;
    let reply = &mut *context.reply;
    // Nothing is answered before there is room, and one after another: a field that is named twice is
    // gone the second time if its time is past.
    let changed = context.store.edit::<Hash, _>(&key, fields.len() * 8, |hash| {
        reply.array(fields.len());
        let mut change = |field: &&&[u8]| {
            write_or_null(reply, hash.view().get(field));
            match hash.view().expiry(field) {
                None => false,
                Some(current) if expiry.is_none() && current.is_none() => false,
                Some(_) if past => hash.remove(field),
                Some(_) => hash.expire(field, expiry),
            }
        };
        fields.iter().filter(&mut change).count()
    })?;
    if changed > 0 {
        let event = match expiry {
            None => "hpersist",
            Some(_) if past => "hdel",
            Some(_) => "hexpire",
        };
        context.notify(NoticeClasses::HASH, event, &key);
        notify_gone(context, &key);
    }
    Ok(())
}

/// Which fields `HSETEX` may set.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    Any,
    /// `FNX`: none of them may be there.
    Absent,
    /// `FXX`: all of them must be there.
    Present,
}

/// What `HSETEX` is asked for.
struct SetRequest<'a> {
    /// `NX`, `XX` of Valkey: whether the key must be there.
    key: Option<bool>,
    presence: Presence,
    wanted: Wanted,
    /// Fields, each followed by its value.
    pairs: &'a [&'a [u8]],
}

impl<'a> SetRequest<'a> {
    /// Reads the arguments from the second on.
    fn parse(args: Args<'a>, now: Now, rules: Rules) -> Result<Self, CommandError> {
        let mut request =
            Self { key: None, presence: Presence::Any, wanted: Wanted::Unsaid, pairs: &[] };
        request.pairs = fields_among_options(
            args.from(2),
            2,
            |behind| HSETEX.count(behind),
            |word, rest| {
                Ok(HSETEX.take(&mut request.wanted, word, rest, now, rules)?
                    || request.restrict(word, rules)?)
            },
        )?;
        Ok(request)
    }

    /// Reads a condition; whether it was one.
    fn restrict(&mut self, word: &[u8], rules: Rules) -> Result<bool, CommandError> {
        let absent = is(word, "fnx");
        if is(word, "nx") || is(word, "xx") {
            let there = is(word, "xx");
            if self.key.is_some_and(|said| said != there) {
                return Err(CommandError::Syntax);
            }
            self.key = Some(there);
        } else if absent || is(word, "fxx") {
            if self.presence != Presence::Any && rules == Rules::Client {
                return Err(CommandError::Fixed(
                    "ERR Only one of FXX or FNX arguments can be specified",
                ));
            }
            self.presence = if absent { Presence::Absent } else { Presence::Present };
        } else {
            return Ok(false);
        }
        Ok(true)
    }
}

/// `HSETEX key [NX | XX] [FNX | FXX] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL] FIELDS numfields field
/// value …`, the options also at the end
pub fn hsetex(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (now, rules) = (context.store.now(), context.rules());
    let SetRequest { key: key_wanted, presence, wanted, pairs } =
        SetRequest::parse(context.args, now, rules)?;
    let key = context.new_key(1)?;
    let there = context.store.view_to_change::<Hash>(&key)?.is_some();
    if key_wanted.is_some_and(|wanted| wanted != there) {
        context.reply.integer(0);
        return Ok(());
    }
    let past = matches!(wanted, Wanted::At(at) if at.is_due(context.store.expiry_now()));
    let set = context.store.edit::<Hash, _>(&key, growth(pairs), |hash| {
        let there = |pair: &[&[u8]]| hash.view().contains(pair[0]);
        let allowed = match presence {
            Presence::Any => true,
            Presence::Absent => !pairs.chunks_exact(2).any(there),
            Presence::Present => pairs.chunks_exact(2).all(there),
        };
        for pair in pairs.chunks_exact(2).filter(|_| allowed) {
            let (field, value) = (pair[0], pair[1]);
            match wanted {
                Wanted::Keep => {
                    hash.set_keeping_expiry(field, value);
                }
                Wanted::Unsaid | Wanted::Never => {
                    hash.set(field, value);
                }
                Wanted::At(_) if past => {
                    hash.remove(field);
                }
                Wanted::At(at) => {
                    hash.set(field, value);
                    hash.expire(field, Some(at));
                }
            }
        }
        allowed
    })?;
    if set {
        context.notify(NoticeClasses::HASH, "hset", &key);
        if let Wanted::At(_) = wanted {
            context.notify(NoticeClasses::HASH, if past { "hdel" } else { "hexpire" }, &key);
        }
        notify_gone(context, &key);
    }
    context.reply.integer(i64::from(set));
    Ok(())
}
