//! Implements the commands for hash fields with an expiry: HEXPIRE, HTTL and their variants, HGETEX, HSETEX and
//! HGETDEL.

use ringlane_base::{Due, Now};
use ringlane_store::NoticeClasses;
use ringlane_store::types::{Edit, Hash, HashView};

use crate::hash::{claim_values, growth, notify_if_deleted, write_or_null, write_values};
use crate::keys::expiry::ExpireFlags;
use crate::options::{TimeUnit, due};
use crate::parse::{self, is};
use crate::{Args, CommandError, Context, Rules};

/// The latest expiry of a field, which is 46 bits of milliseconds as in Redis. Valkey has no limit.
const EXPIRY_MS_MAX: u64 = (1 << 46) - 1;

/// Parses `FIELDS numfields field …` directly after the key. In an import, any word may stand in place of FIELDS,
/// because Valkey accepts that.
fn fields(args: Args<'_>, rules: Rules) -> Result<&[&[u8]], CommandError> {
    const NOT_POSITIVE: CommandError =
        CommandError::Fixed("ERR Number of fields must be a positive integer");
    let [word, rest @ ..] = args.from(2) else { return Err(CommandError::Syntax) };
    if !is(word, "fields") && rules == Rules::Client {
        return Err(CommandError::Fixed(
            "ERR Mandatory argument FIELDS is missing or not at the right position",
        ));
    }
    let [count, fields @ ..] = rest else { return Err(NOT_POSITIVE) };
    match parse::integer(count) {
        Ok(1..) if parse::integer(count) == Ok(fields.len() as i64) => Ok(fields),
        Ok(1..) => Err(CommandError::Fixed(
            "ERR The `numfields` parameter must match the number of arguments",
        )),
        Ok(_) | Err(_) => Err(NOT_POSITIVE),
    }
}

/// The most bytes of an unknown argument that an error message quotes.
const QUOTED_BYTES_MAX: usize = 128;

/// Parses `FIELDS numfields …` with options before or after it, and returns the fields, each of which takes `width`
/// arguments. `count` parses `numfields`. `option` parses one option, consumes its values, and returns false if the
/// option is unknown.
fn fields_among_options<'a>(
    mut rest: &'a [&'a [u8]],
    width: usize,
    count: impl Fn(&[&[u8]]) -> Result<usize, CommandError>,
    mut option: impl FnMut(&'a [u8], &mut &'a [&'a [u8]]) -> Result<bool, CommandError>,
) -> Result<&'a [&'a [u8]], CommandError> {
    let mut fields = None;
    while let [word, after @ ..] = rest {
        rest = after;
        if is(word, "fields") {
            if fields.is_some() {
                return Err(CommandError::Fixed("ERR FIELDS keyword specified multiple times"));
            }
            let length = count(after)?.saturating_mul(width);
            let (named, after) = after[1..]
                .split_at_checked(length)
                .ok_or(CommandError::Fixed("ERR wrong number of arguments"))?;
            (fields, rest) = (Some(named), after);
        } else if !option(word, &mut rest)? {
            let word = parse::printable(word, QUOTED_BYTES_MAX);
            return Err(CommandError::Text(format!("ERR unknown argument: {word}")));
        }
    }
    fields.ok_or(CommandError::Fixed("ERR missing FIELDS argument"))
}

/// Parses `numfields`, which must be a positive `i32`.
fn field_count(text: &[u8]) -> Option<usize> {
    let count = parse::integer(text).ok().and_then(|count| i32::try_from(count).ok());
    count.and_then(|count| usize::try_from(count).ok()).filter(|count| *count > 0)
}

/// Parses the expiry of fields. A client's value must be neither negative nor later than `EXPIRY_MS_MAX`. `name` is the
/// command's name for the error message.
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

/// `HEXPIRE key seconds [NX | XX | GT | LT] FIELDS numfields field [field …]`. The condition may also follow the
/// fields.
pub fn hexpire(context: &mut Context<'_>) -> Result<(), CommandError> {
    expire(context, TimeUnit::Seconds, "hexpire")
}

/// Like `hexpire`, but takes milliseconds.
pub fn hpexpire(context: &mut Context<'_>) -> Result<(), CommandError> {
    expire(context, TimeUnit::Milliseconds, "hpexpire")
}

/// Like `hexpire`, but takes a Unix time in seconds.
pub fn hexpireat(context: &mut Context<'_>) -> Result<(), CommandError> {
    expire(context, TimeUnit::UnixSeconds, "hexpireat")
}

/// Like `hexpire`, but takes a Unix time in milliseconds.
pub fn hpexpireat(context: &mut Context<'_>) -> Result<(), CommandError> {
    expire(context, TimeUnit::UnixMilliseconds, "hpexpireat")
}

fn expire(
    context: &mut Context<'_>,
    unit: TimeUnit,
    name: &'static str,
) -> Result<(), CommandError> {
    let key = context.key(1);
    context.store.peek_collection::<Hash>(&key)?;
    let (now, rules) = (context.store.now(), context.rules());
    let at = field_expiry(unit, &context.args[2], now, rules, name)?;
    let count = |after: &[&[u8]]| match after {
        [] | [_] => Err("ERR FIELDS requires at least numfields and one field argument"),
        [count, ..] => {
            field_count(count).ok_or("ERR Parameter `numFields` should be greater than 0")
        }
    };
    let mut conditions = Vec::new();
    let fields = fields_among_options(
        context.args.from(3),
        1,
        |after| count(after).map_err(CommandError::Fixed),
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
        notify_if_deleted(context, &key);
    }
    write_integers(context, &answers);
    Ok(())
}

/// Sets a field's expiry. Returns -2 if the field is missing, 0 if the condition fails, 1 if the expiry was set, and 2
/// if the field was deleted because the time is in the past.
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
    context.store.peek_collection::<Hash>(&key)?;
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
    // Redis rounds the TTL of a field up.
    times(context, |at, now| at.left_ms(now).div_ceil(1000))
}

/// Like `httl`, but replies in milliseconds.
pub fn hpttl(context: &mut Context<'_>) -> Result<(), CommandError> {
    times(context, Due::left_ms)
}

/// Like `httl`, but replies with Unix times in seconds.
pub fn hexpiretime(context: &mut Context<'_>) -> Result<(), CommandError> {
    times(context, |at, now| at.wall(now).0.div_ceil(1000))
}

/// Like `httl`, but replies with Unix times in milliseconds.
pub fn hpexpiretime(context: &mut Context<'_>) -> Result<(), CommandError> {
    times(context, |at, now| at.wall(now).0)
}

fn times(context: &mut Context<'_>, convert: fn(Due, Now) -> u64) -> Result<(), CommandError> {
    let key = context.key(1);
    let (now, rules) = (context.store.now(), context.rules());
    let view = context.store.view::<Hash>(&key)?;
    let fields = fields(context.args, rules)?;
    context.reply.array(fields.len());
    for field in fields {
        context.reply.integer(match view.and_then(|hash: HashView<'_>| hash.expiry(field)) {
            None => -2,
            Some(None) => -1,
            Some(Some(at)) => convert(at, now) as i64,
        });
    }
    Ok(())
}

/// `HGETDEL key FIELDS numfields field [field …]`
pub fn hgetdel(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (key, rules) = (context.key(1), context.rules());
    let view = context.store.peek_collection::<Hash>(&key)?;
    let fields = fields(context.args, rules)?;
    claim_values(context.limits, view, fields)?;
    let reply = &mut *context.reply;
    reply.array(fields.len());
    // The fields are processed in order, so a repeated field is null the second time.
    let removed = context.store.edit::<Hash, _>(&key, 0, |hash| {
        let mut take = |field: &&&[u8]| {
            write_or_null(reply, hash.view().get(field));
            hash.remove(field)
        };
        fields.iter().filter(&mut take).count()
    })?;
    if removed > 0 {
        context.notify(NoticeClasses::HASH, "hdel", &key);
        notify_if_deleted(context, &key);
    }
    Ok(())
}

/// The requested change to the fields' expiry.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ExpiryChange {
    /// No expiry option was given.
    Unspecified,
    Keep,
    Never,
    At(Due),
}

/// The syntax of the expiry options of HGETEX or HSETEX.
struct ExpirySyntax {
    command: &'static str,
    /// The option that takes no time (PERSIST or KEEPTTL), and its meaning.
    untimed: (&'static str, ExpiryChange),
    /// The error message for more than one expiry option.
    conflict_error: &'static str,
}

impl ExpirySyntax {
    /// Parses an expiry option, and consumes its time from `rest`. Returns false for any other argument.
    fn take(
        &self,
        wanted: &mut ExpiryChange,
        word: &[u8],
        rest: &mut &[&[u8]],
        now: Now,
        rules: Rules,
    ) -> Result<bool, CommandError> {
        let unit = TimeUnit::of_word(word);
        if unit.is_none() && !is(word, self.untimed.0) {
            return Ok(false);
        }
        if *wanted != ExpiryChange::Unspecified && rules == Rules::Client {
            return Err(CommandError::Fixed(self.conflict_error));
        }
        *wanted = self.untimed.1;
        if let Some(unit) = unit {
            let (amount, after) =
                rest.split_first().ok_or(CommandError::Fixed("ERR missing expire time"))?;
            *rest = after;
            *wanted = ExpiryChange::At(field_expiry(unit, amount, now, rules, self.command)?);
        }
        Ok(true)
    }

    /// Reads the number of fields.
    fn count(&self, after: &[&[u8]]) -> Result<usize, CommandError> {
        let count = after.first().ok_or(CommandError::WrongArity(self.command))?;
        field_count(count).ok_or(CommandError::Fixed("ERR invalid number of fields"))
    }
}

const HGETEX: ExpirySyntax = ExpirySyntax {
    command: "hgetex",
    untimed: ("persist", ExpiryChange::Never),
    conflict_error: "ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified",
};

const HSETEX: ExpirySyntax = ExpirySyntax {
    command: "hsetex",
    untimed: ("keepttl", ExpiryChange::Keep),
    conflict_error: "ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified",
};

/// `HGETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST] FIELDS numfields field [field …]`. The options may also
/// follow the fields.
pub fn hgetex(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    context.store.peek_collection::<Hash>(&key)?;
    let (now, rules) = (context.store.now(), context.rules());
    let mut wanted = ExpiryChange::Unspecified;
    let fields = fields_among_options(
        context.args.from(2),
        1,
        |after| HGETEX.count(after),
        |word, rest| HGETEX.take(&mut wanted, word, rest, now, rules),
    )?;
    let expiry = match wanted {
        ExpiryChange::Unspecified | ExpiryChange::Keep => {
            return write_values(context, &key, fields);
        }
        ExpiryChange::Never => None,
        ExpiryChange::At(at) => Some(at),
    };
    let past = expiry.is_some_and(|at| at.is_due(context.store.expiry_now()));
    claim_values(context.limits, context.store.peek_collection::<Hash>(&key)?, fields)?;
    let reply = &mut *context.reply;
    // The reply starts only after the memory check has passed. The fields are processed in order, so with an expiry in
    // the past, a repeated field is null the second time.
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
        notify_if_deleted(context, &key);
    }
    Ok(())
}

/// The condition that `HSETEX` places on the existence of its fields.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    Any,
    /// `FNX`: none of the fields may exist.
    Absent,
    /// `FXX`: all of the fields must exist.
    Present,
}

/// The parsed arguments of `HSETEX`.
struct SetRequest<'a> {
    /// Whether the key must exist (Valkey's `XX`) or must not exist (`NX`).
    key: Option<bool>,
    presence: Presence,
    wanted: ExpiryChange,
    /// Fields, each followed by its value.
    pairs: &'a [&'a [u8]],
}

impl<'a> SetRequest<'a> {
    /// Parses the arguments after the key.
    fn parse(args: Args<'a>, now: Now, rules: Rules) -> Result<Self, CommandError> {
        let mut request = Self {
            key: None,
            presence: Presence::Any,
            wanted: ExpiryChange::Unspecified,
            pairs: &[],
        };
        request.pairs = fields_among_options(
            args.from(2),
            2,
            |after| HSETEX.count(after),
            |word, rest| {
                Ok(HSETEX.take(&mut request.wanted, word, rest, now, rules)?
                    || request.restrict(word, rules)?)
            },
        )?;
        Ok(request)
    }

    /// Parses NX, XX, FNX or FXX. Returns false for any other argument.
    fn restrict(&mut self, word: &[u8], rules: Rules) -> Result<bool, CommandError> {
        let absent = is(word, "fnx");
        if is(word, "nx") || is(word, "xx") {
            let exists = is(word, "xx");
            if self.key.is_some_and(|given| given != exists) {
                return Err(CommandError::Syntax);
            }
            self.key = Some(exists);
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

/// `HSETEX key [NX | XX] [FNX | FXX] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL] FIELDS numfields field value …`. The
/// options may also follow the fields.
pub fn hsetex(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (now, rules) = (context.store.now(), context.rules());
    let SetRequest { key: key_wanted, presence, wanted, pairs } =
        SetRequest::parse(context.args, now, rules)?;
    let key = context.new_key(1)?;
    let exists = context.store.view_to_change::<Hash>(&key)?.is_some();
    if key_wanted.is_some_and(|wanted| wanted != exists) {
        context.reply.integer(0);
        return Ok(());
    }
    let past = matches!(wanted, ExpiryChange::At(at) if at.is_due(context.store.expiry_now()));
    let set = context.store.edit::<Hash, _>(&key, growth(pairs), |hash| {
        let exists = |[field, _]: &[&[u8]; 2]| hash.view().contains(field);
        let allowed = match presence {
            Presence::Any => true,
            Presence::Absent => !pairs.as_chunks::<2>().0.iter().any(exists),
            Presence::Present => pairs.as_chunks::<2>().0.iter().all(exists),
        };
        for &[field, value] in pairs.as_chunks().0.iter().filter(|_| allowed) {
            match wanted {
                ExpiryChange::Keep => {
                    hash.set_keeping_expiry(field, value);
                }
                ExpiryChange::Unspecified | ExpiryChange::Never => {
                    hash.set(field, value);
                }
                ExpiryChange::At(_) if past => {
                    hash.remove(field);
                }
                ExpiryChange::At(at) => {
                    hash.set(field, value);
                    hash.expire(field, Some(at));
                }
            }
        }
        allowed
    })?;
    if set {
        context.notify(NoticeClasses::HASH, "hset", &key);
        if let ExpiryChange::At(_) = wanted {
            context.notify(NoticeClasses::HASH, if past { "hdel" } else { "hexpire" }, &key);
        }
        notify_if_deleted(context, &key);
    }
    context.reply.integer(i64::from(set));
    Ok(())
}
