//! Implements BITFIELD, which reads, sets and increments integers of 1 to 64 bits at any bit offset of a string.

use ringlane_store::regions::RegionMode;
use ringlane_store::{Key, NoticeClasses, Store, bytes_to_patch};

use crate::bitmap::field_offset;
use crate::parse::{self, is};
use crate::strings::{length_of, with_bytes};
use crate::{Args, CommandError, Context, Rules};

const BAD_TYPE: CommandError = CommandError::Fixed(
    "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
);

/// The most bytes that a field can span. An unaligned 64-bit field spans nine.
const WINDOW_BYTES: usize = 9;

/// The integer type of a field: `i1` to `i64`, or `u1` to `u63`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Width {
    signed: bool,
    bits: u32,
}

impl Width {
    fn parse(text: &[u8]) -> Result<Self, CommandError> {
        let (signed, most) = match text.first() {
            Some(b'i') => (true, 64),
            Some(b'u') => (false, 63),
            Some(_) | None => return Err(BAD_TYPE),
        };
        match parse::integer(&text[1..]) {
            Ok(bits) if (1..=most).contains(&bits) => Ok(Self { signed, bits: bits as u32 }),
            Ok(_) | Err(_) => Err(BAD_TYPE),
        }
    }

    fn least(self) -> i128 {
        if self.signed { -(1 << (self.bits - 1)) } else { 0 }
    }

    fn most(self) -> i128 {
        (1 << (self.bits - u32::from(self.signed))) - 1
    }

    /// Interprets the low bits of `raw` as an integer of this type.
    fn read(self, raw: i128) -> i128 {
        let shift = 128 - self.bits;
        if self.signed { raw << shift >> shift } else { ((raw as u128) << shift >> shift) as i128 }
    }

    /// Applies the overflow policy to `result`. Returns None if it is out of range and the policy is FAIL.
    fn fit(self, result: i128, overflow: Overflow) -> Option<i128> {
        if (self.least()..=self.most()).contains(&result) {
            return Some(result);
        }
        match overflow {
            Overflow::Wrap => Some(self.read(result)),
            Overflow::Saturate => Some(result.clamp(self.least(), self.most())),
            Overflow::Fail => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Get,
    Set(i64, Overflow),
    Increment(i64, Overflow),
}

#[derive(Clone, Copy, Debug)]
struct Field {
    action: Action,
    width: Width,
    /// The offset of the field's first bit.
    offset: u64,
}

impl Field {
    fn first_byte(self) -> usize {
        (self.offset >> 3) as usize
    }

    fn last_byte(self) -> usize {
        ((self.offset + u64::from(self.width.bits) - 1) >> 3) as usize
    }

    /// Returns the number of bits after the field within the `WINDOW_BYTES` bytes that start at its first byte.
    fn trailing_bits(self) -> u32 {
        WINDOW_BYTES as u32 * 8 - (self.offset & 7) as u32 - self.width.bits
    }
}

/// `BITFIELD key [GET encoding offset | [OVERFLOW …] SET encoding offset value | INCRBY …] …`
pub fn bitfield(context: &mut Context<'_>) -> Result<(), CommandError> {
    let fields = parse_fields(context.args, context.limits.value_bytes_max)?;
    let writes = fields.iter().filter(|field| field.action != Action::Get);
    let Some(last) = writes.map(|field| field.last_byte()).max() else {
        return reply_to_reads(context, &fields);
    };
    let key = context.new_key(1)?;
    let value = context.store.get_to_change(&key);
    let length = length_of(value)?;
    context.limits.claim_stored(bytes_to_patch(value, last, 1))?;
    // With `regions invalidate`, changing a key removes it in other regions, but creating it does not. A new key is
    // written in several steps here, so the later steps must not be reported as changes.
    let is_fill = value.is_none() && context.store.sharing(key.bytes) == RegionMode::Invalidate;
    let mut changed = last >= length;
    if changed {
        context.store.set_range(&key, last, &[0])?;
    }
    let (mut answers, rules) = (Vec::with_capacity(fields.len()), context.rules());
    for field in &fields {
        let step = |store: &mut Store| run(store, &key, *field, rules, &mut changed);
        answers.push(context.store.quietly_if(is_fill, step)?);
    }
    if changed {
        context.notify(NoticeClasses::STRING, "setbit", &key);
    }
    context.reply.array(answers.len());
    for answer in answers {
        match answer {
            Some(value) => context.reply.integer(value),
            None => context.reply.null(),
        }
    }
    Ok(())
}

/// `BITFIELD_RO key [GET encoding offset …]`
pub fn bitfield_ro(context: &mut Context<'_>) -> Result<(), CommandError> {
    let fields = parse_fields(context.args, context.limits.value_bytes_max)?;
    if fields.iter().any(|field| field.action != Action::Get) {
        return Err(CommandError::Fixed("ERR BITFIELD_RO only supports the GET subcommand"));
    }
    reply_to_reads(context, &fields)
}

/// Returns the key flags of BITFIELD, which depend on whether any of its operations writes.
pub fn key_flags(args: Args<'_>) -> &'static str {
    let mut rest = args.from(2);
    loop {
        rest = match rest {
            [] => return "RO access",
            [word, _, _, rest @ ..] if is(word, "get") => rest,
            [word, _, rest @ ..] if is(word, "overflow") => rest,
            _ => return "RW access update",
        };
    }
}

fn reply_to_reads(context: &mut Context<'_>, fields: &[Field]) -> Result<(), CommandError> {
    let key = context.key(1);
    let value = context.store.get(&key);
    let reply = &mut *context.reply;
    reply.array(fields.len());
    let mut answer = |bytes: &[u8]| {
        for field in fields {
            let raw = window(bytes, field.first_byte()) >> field.trailing_bits();
            reply.integer(field.width.read(raw) as i64);
        }
    };
    let Some(value) = value else {
        answer(b"");
        return Ok(());
    };
    with_bytes(value, answer)
}

fn parse_fields(args: Args<'_>, value_bytes_max: usize) -> Result<Vec<Field>, CommandError> {
    let mut fields = Vec::new();
    let mut overflow = Overflow::Wrap;
    let mut rest = args.from(2);
    while let [word, after @ ..] = rest {
        if is(word, "overflow") && !after.is_empty() {
            overflow = parse_overflow(after[0])?;
            rest = &after[1..];
            continue;
        }
        let reads = is(word, "get") && after.len() >= 2;
        let sets = is(word, "set") && after.len() >= 3;
        let adds = is(word, "incrby") && after.len() >= 3;
        if !(reads || sets || adds) {
            return Err(CommandError::Syntax);
        }
        let width = Width::parse(after[0])?;
        let offset = field_offset(after[1], width.bits, value_bytes_max)?;
        let action = if reads {
            Action::Get
        } else if sets {
            Action::Set(parse::integer(after[2])?, overflow)
        } else {
            Action::Increment(parse::integer(after[2])?, overflow)
        };
        fields.push(Field { action, width, offset });
        rest = &after[if reads { 2 } else { 3 }..];
    }
    Ok(fields)
}

fn parse_overflow(word: &[u8]) -> Result<Overflow, CommandError> {
    if is(word, "wrap") {
        Ok(Overflow::Wrap)
    } else if is(word, "sat") {
        Ok(Overflow::Saturate)
    } else if is(word, "fail") {
        Ok(Overflow::Fail)
    } else {
        Err(CommandError::Fixed("ERR Invalid OVERFLOW type specified"))
    }
}

/// Returns `WINDOW_BYTES` bytes from index `first` as a big-endian integer, padded with zeros past the string's end.
fn window(bytes: &[u8], first: usize) -> i128 {
    let there = bytes.get(first..).unwrap_or_default();
    (0..WINDOW_BYTES).fold(0, |sum, at| sum << 8 | i128::from(there.get(at).copied().unwrap_or(0)))
}

/// Runs one operation on a string that is long enough for the field. Returns None if the result overflows and OVERFLOW
/// FAIL leaves the field unchanged.
fn run(
    store: &mut Store,
    key: &Key<'_>,
    field: Field,
    rules: Rules,
    changed: &mut bool,
) -> Result<Option<i64>, CommandError> {
    let Field { action, width, .. } = field;
    let first = field.first_byte();
    let before = match store.peek(key) {
        Some(value) => with_bytes(value, |bytes| window(bytes, first))?,
        None => 0,
    };
    let old = width.read(before >> field.trailing_bits());
    let (wanted, overflow) = match action {
        Action::Get => return Ok(Some(old as i64)),
        // When importing, match the source server: its range check overflows for a very negative value, which it then
        // saturates to the maximum.
        Action::Set(value, Overflow::Saturate)
            if rules == Rules::Importer
                && width.signed
                && width.bits < 64
                && (width.most() as i64).checked_sub(value).is_none() =>
        {
            (width.most(), Overflow::Saturate)
        }
        // As in Redis, a negative value for an unsigned field counts as above the field's range.
        Action::Set(value, overflow) if width.signed => (i128::from(value), overflow),
        Action::Set(value, overflow) => (i128::from(value as u64), overflow),
        Action::Increment(by, overflow) => (old + i128::from(by), overflow),
    };
    let Some(new) = width.fit(wanted, overflow) else { return Ok(None) };
    if new != old {
        let mask = ((1_i128 << width.bits) - 1) << field.trailing_bits();
        let after = before & !mask | (new << field.trailing_bits()) & mask;
        let bytes = after.to_be_bytes();
        let window = &bytes[bytes.len() - WINDOW_BYTES..];
        store.set_range(key, first, &window[..=field.last_byte() - first])?;
        *changed = true;
    }
    Ok(Some(if matches!(action, Action::Set(..)) { old } else { new } as i64))
}
