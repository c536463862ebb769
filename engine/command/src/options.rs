//! Parses the options that SET, MSETEX and GETEX share, and the expiry arguments of commands.

use ringlane_base::{Clock, Due, Millis, Now};
use ringlane_store::{Annotations, Expiry};

use crate::caching::arguments::take_tags;
use crate::parse::{self, is};
use crate::{Args, CommandError, Rules};

/// The unit and origin of an expiry argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeUnit {
    /// `EX`: seconds from now.
    Seconds,
    /// `PX`: milliseconds from now.
    Milliseconds,
    /// `EXAT`: seconds since the Unix epoch.
    UnixSeconds,
    /// `PXAT`: milliseconds since the Unix epoch.
    UnixMilliseconds,
}

impl TimeUnit {
    /// Returns the unit of the option EX, PX, EXAT or PXAT.
    pub fn of_word(word: &[u8]) -> Option<Self> {
        let units = [
            ("ex", Self::Seconds),
            ("px", Self::Milliseconds),
            ("exat", Self::UnixSeconds),
            ("pxat", Self::UnixMilliseconds),
        ];
        units.into_iter().find(|(name, _)| is(word, name)).map(|(_, unit)| unit)
    }
}

/// The condition under which a write is performed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition<'a> {
    Always,
    /// `NX`: only if the key does not exist.
    Absent,
    /// `XX`: only if the key exists.
    Present,
    /// `IFEQ`: only if the key has this value.
    Equals(&'a [u8]),
    /// `IFNE`: unless the key has this value.
    Differs(&'a [u8]),
    /// `IFDEQ`: only if the key's value has this digest.
    DigestEquals(&'a [u8]),
    /// `IFDNE`: unless the key's value has this digest.
    DigestDiffers(&'a [u8]),
    /// `IFVERSION`: only if the key has this version, or is absent if the version is 0.
    Version(&'a [u8]),
}

impl<'a> Condition<'a> {
    /// Parses a comparison option, such as IFEQ, with its operand.
    pub fn of_value(word: &[u8], value: &'a [u8]) -> Option<Self> {
        if is(word, "ifeq") {
            Some(Self::Equals(value))
        } else if is(word, "ifne") {
            Some(Self::Differs(value))
        } else if is(word, "ifdeq") {
            Some(Self::DigestEquals(value))
        } else if is(word, "ifdne") {
            Some(Self::DigestDiffers(value))
        } else if is(word, "ifversion") {
            Some(Self::Version(value))
        } else {
            None
        }
    }

    /// Whether the condition depends on the key's value or version.
    pub fn compares(self) -> bool {
        match self {
            Self::Always | Self::Absent | Self::Present => false,
            Self::Equals(_)
            | Self::Differs(_)
            | Self::DigestEquals(_)
            | Self::DigestDiffers(_)
            | Self::Version(_) => true,
        }
    }
}

/// The option that controls the key's expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpiryOption<'a> {
    /// No expiry option was given.
    Unspecified,
    /// `KEEPTTL`
    Keep,
    /// `PERSIST`
    Persist,
    /// An expiry argument, which is parsed after all options, as in Redis. `SET k v EX x NX XX` is therefore a syntax
    /// error.
    Given(TimeUnit, &'a [u8]),
}

/// The options of SET and MSETEX.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SetOptions<'a> {
    pub condition: Condition<'a>,
    pub expiry: ExpiryOption<'a>,
    /// `GET`: reply with the previous value.
    pub get: bool,
    is_sliding: bool,
    is_versioned: bool,
    tags: Option<&'a [&'a [u8]]>,
}

impl<'a> SetOptions<'a> {
    const NONE: Self = Self {
        condition: Condition::Always,
        expiry: ExpiryOption::Unspecified,
        get: false,
        is_sliding: false,
        is_versioned: false,
        tags: None,
    };

    /// Reads the options of SET. Each may be repeated if it does not
    /// contradict another; the last one counts.
    pub fn parse(words: &'a [&'a [u8]], rules: Rules) -> Result<Self, CommandError> {
        let mut options = Self::NONE;
        let mut rest = words.iter();
        while let Some(option) = rest.next() {
            if let Some(condition) =
                rest.clone().next().and_then(|value| Condition::of_value(option, value))
            {
                rest.next();
                // Redis lets a comparison be repeated, and Valkey does not. Only an importer gets Redis's rule.
                if rules == Rules::Importer && options.condition.compares() {
                    options.condition = Condition::Always;
                }
                options.restrict(condition)?;
            } else if is(option, "get") {
                options.get = true;
            } else if is(option, "sliding") {
                options.is_sliding = true;
            } else if is(option, "versioned") {
                options.is_versioned = true;
            } else if is(option, "tags") && options.tags.is_none() {
                options.tags = Some(take_tags(&mut rest)?);
            } else {
                options.take(option, &mut rest.by_ref().copied())?;
            }
        }
        Ok(options)
    }

    /// Returns the metadata that TAGS, SLIDING, VERSIONED and IFVERSION ask for, if any. The caller must have validated
    /// the expiry.
    #[inline]
    pub fn annotations(&self) -> Result<Option<Annotations<'a>>, CommandError> {
        let is_versioned = self.is_versioned || matches!(self.condition, Condition::Version(_));
        if !is_versioned && !self.is_sliding && self.tags.is_none() {
            return Ok(None);
        }
        if is_versioned && self.get {
            return Err(CommandError::Fixed(
                "ERR syntax error: GET cannot be combined with VERSIONED or IFVERSION",
            ));
        }
        let sliding_ms = self.is_sliding.then(|| self.sliding_ms()).transpose()?;
        Ok(Some(Annotations {
            tags: self.tags.unwrap_or_default(),
            sliding_ms,
            is_versioned,
            flags: None,
        }))
    }

    fn sliding_ms(&self) -> Result<u32, CommandError> {
        let ExpiryOption::Given(unit @ (TimeUnit::Seconds | TimeUnit::Milliseconds), text) =
            self.expiry
        else {
            return Err(CommandError::Fixed("ERR syntax error: SLIDING needs EX or PX"));
        };
        let ms =
            parse::integer(text)?.saturating_mul(if unit == TimeUnit::Seconds { 1000 } else { 1 });
        u32::try_from(ms)
            .map_err(|_| CommandError::Fixed("ERR a SLIDING expiry may be at most 49 days"))
    }

    /// Parses the options of MSETEX from argument `first` on. MSETEX has neither comparisons nor GET.
    pub fn parse_pairs(args: Args<'a>, first: usize) -> Result<Self, CommandError> {
        let mut options = Self::NONE;
        let mut rest = args.from(first).iter().copied();
        while let Some(option) = rest.next() {
            options.take(option, &mut rest)?;
        }
        Ok(options)
    }

    /// Parses an option that SET and MSETEX share, and consumes its value from `rest`.
    fn take(
        &mut self,
        option: &[u8],
        rest: &mut impl Iterator<Item = &'a [u8]>,
    ) -> Result<(), CommandError> {
        if is(option, "nx") {
            return self.restrict(Condition::Absent);
        }
        if is(option, "xx") {
            return self.restrict(Condition::Present);
        }
        let given = if is(option, "keepttl") {
            ExpiryOption::Keep
        } else {
            given_expiry(option, rest.next())?
        };
        self.expiry = merge_expiry(self.expiry, given)?;
        Ok(())
    }

    /// Sets the condition. NX or XX may be repeated, but any other second condition is a syntax error.
    fn restrict(&mut self, requested: Condition<'a>) -> Result<(), CommandError> {
        let again = self.condition == requested && !requested.compares();
        if self.condition != Condition::Always && !again {
            return Err(CommandError::Syntax);
        }
        self.condition = requested;
        Ok(())
    }
}

/// Reads the options of GETEX, from argument 2 on.
pub fn parse_getex(args: Args<'_>) -> Result<ExpiryOption<'_>, CommandError> {
    let mut expiry = ExpiryOption::Unspecified;
    let mut rest = args.from(2).iter().copied();
    while let Some(option) = rest.next() {
        let requested = if is(option, "persist") {
            ExpiryOption::Persist
        } else {
            given_expiry(option, rest.next())?
        };
        expiry = merge_expiry(expiry, requested)?;
    }
    Ok(expiry)
}

pub(crate) fn given_expiry<'a>(
    option: &[u8],
    value: Option<&'a [u8]>,
) -> Result<ExpiryOption<'a>, CommandError> {
    let unit = TimeUnit::of_word(option).ok_or(CommandError::Syntax)?;
    Ok(ExpiryOption::Given(unit, value.ok_or(CommandError::Syntax)?))
}

/// Returns the later of two expiry options, or a syntax error if they are of different kinds.
fn merge_expiry<'a>(
    before: ExpiryOption<'a>,
    requested: ExpiryOption<'a>,
) -> Result<ExpiryOption<'a>, CommandError> {
    let compatible = match (before, requested) {
        (ExpiryOption::Unspecified, _)
        | (ExpiryOption::Keep, ExpiryOption::Keep)
        | (ExpiryOption::Persist, ExpiryOption::Persist) => true,
        (ExpiryOption::Given(before, _), ExpiryOption::Given(requested, _)) => before == requested,
        (ExpiryOption::Keep | ExpiryOption::Persist | ExpiryOption::Given(..), _) => false,
    };
    if compatible { Ok(requested) } else { Err(CommandError::Syntax) }
}

/// Parses the TTL or timestamp of SET, SETEX or GETEX. It must be positive, and the expiry in milliseconds must fit in
/// an `i64`. `name` is the command's name for the error message.
pub fn expiry_time(
    unit: TimeUnit,
    text: &[u8],
    now: Now,
    name: &'static str,
) -> Result<Due, CommandError> {
    let amount = parse::integer(text)?;
    if amount <= 0 {
        return Err(CommandError::InvalidExpire(name));
    }
    due(unit, amount, now).ok_or(CommandError::InvalidExpire(name))
}

/// Converts a TTL or a timestamp to an expiry, which may be in the past. Returns `None` on overflow.
pub fn due(unit: TimeUnit, amount: i64, now: Now) -> Option<Due> {
    match unit {
        TimeUnit::Seconds => span(amount.checked_mul(1000)?, now),
        TimeUnit::Milliseconds => span(amount, now),
        TimeUnit::UnixSeconds => Some(time(amount.checked_mul(1000)?)),
        TimeUnit::UnixMilliseconds => Some(time(amount)),
    }
}

/// Converts a TTL to an expiry on the steady clock. Returns `None` if the corresponding wall-clock time overflows,
/// because Redis, which stores only timestamps, refuses such a TTL.
fn span(milliseconds: i64, now: Now) -> Option<Due> {
    milliseconds.checked_add(now.wall.0 as i64)?;
    let end = now.steady.0.saturating_add_signed(milliseconds);
    Some(Due::on(Clock::Steady, Millis(end)))
}

/// Converts a Unix timestamp to an expiry. A negative timestamp is clamped to the epoch.
fn time(milliseconds: i64) -> Due {
    Due::at(Millis(u64::try_from(milliseconds).unwrap_or(0)))
}

/// Converts an expiry option to the `Expiry` that `Store::set` takes.
pub fn store_expiry(
    option: ExpiryOption<'_>,
    now: Now,
    name: &'static str,
) -> Result<Expiry, CommandError> {
    match option {
        ExpiryOption::Unspecified | ExpiryOption::Persist => Ok(Expiry::Never),
        ExpiryOption::Keep => Ok(Expiry::Keep),
        ExpiryOption::Given(unit, text) => expiry_time(unit, text, now, name).map(Expiry::At),
    }
}
