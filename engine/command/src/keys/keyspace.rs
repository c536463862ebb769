//! Implements the commands that count, flush, swap and scan whole databases.

use ringlane_base::{Database, glob};
use ringlane_store::types::Item;
use ringlane_store::{ClassUses, Store, TypeName};

use crate::parse::{self, is};
use crate::{Args, CommandError, Context, Merge, Reply};

/// The cap on SCAN's COUNT, so that one call does not block its lane for long. The client continues from the cursor.
pub const SCAN_KEYS_MAX: usize = 2048;
/// The default of COUNT.
const SCAN_KEYS_DEFAULT: usize = 10;
/// The number of keys that KEYS scans in one step. The caller checks its time limit between steps.
pub const KEYS_STEP: usize = 1024;

/// Tells whether a restricted user may learn the name of a key.
pub type Visible<'a> = &'a dyn Fn(&[u8]) -> bool;

/// A variant of a key-listing command's handler that shows only the keys that a restricted user may see.
pub type FilteredHandler = fn(&mut Context<'_>, Visible<'_>) -> Result<(), CommandError>;

/// Returns the `FilteredHandler` of KEYS, SCAN or RANDOMKEY, and None for all other commands.
pub fn filtered_handler(merge: Merge) -> Option<FilteredHandler> {
    match merge {
        Merge::BroadcastJoin => Some(keys_where),
        Merge::Cursor => Some(|context, is_visible| scan_where(context, is_visible)),
        Merge::Pick => Some(random_where),
        Merge::Single
        | Merge::Together
        | Merge::Ordered
        | Merge::Sum
        | Merge::BroadcastSum
        | Merge::BroadcastOk => None,
    }
}

/// Implements RANDOMKEY for a restricted user. It checks at most `SCAN_KEYS_MAX` keys, so it may find none if very few
/// are visible to the user.
#[allow(clippy::unnecessary_wraps, reason = "the shape of all handlers")]
fn random_where(context: &mut Context<'_>, is_visible: Visible<'_>) -> Result<(), CommandError> {
    let key = context.store.random_key_where(context.database, SCAN_KEYS_MAX, is_visible);
    match key.filter(|_| !context.store.is_passive()) {
        Some(key) => context.reply.bulk(&key),
        None => context.reply.null(),
    }
    Ok(())
}

/// Implements `DBSIZE` for this lane's store.
pub fn dbsize(context: &mut Context<'_>) -> Result<(), CommandError> {
    let count =
        if context.store.is_passive() { 0 } else { context.store.visible_len(context.database) };
    context.reply.integer(count as i64);
    Ok(())
}

/// `FLUSHALL [ASYNC | SYNC]`. In both modes, the keys disappear at once and their memory is freed in slices.
pub fn flushall(context: &mut Context<'_>) -> Result<(), CommandError> {
    check_flush_mode(context.args)?;
    flush(context.store, None);
    context.reply.simple("OK");
    Ok(())
}

/// Flushes the store unless it is passive, which means that it is not the primary of any key (for example on a cluster
/// node that is still loading).
fn flush(store: &mut Store, database: Option<Database>) {
    if !store.is_passive() {
        store.flush(database);
    }
}

/// `FLUSHDB [ASYNC | SYNC]`
pub fn flushdb(context: &mut Context<'_>) -> Result<(), CommandError> {
    check_flush_mode(context.args)?;
    flush(context.store, Some(context.database));
    context.reply.simple("OK");
    Ok(())
}

fn check_flush_mode(args: Args<'_>) -> Result<(), CommandError> {
    match args.from(1) {
        [] => Ok(()),
        [mode] if is(mode, "async") || is(mode, "sync") => Ok(()),
        _ => Err(CommandError::Syntax),
    }
}

/// `SWAPDB index1 index2`
pub fn swapdb(context: &mut Context<'_>) -> Result<(), CommandError> {
    let databases = context.limits.databases;
    let a = swap_index(&context.args[1], databases, "ERR invalid first DB index")?;
    let b = swap_index(&context.args[2], databases, "ERR invalid second DB index")?;
    let (a, b) = (a?, b?);
    if a != b {
        if [a, b].contains(&Database(0)) && context.store.classes().uses(ClassUses::ORIGIN_WRITES) {
            return Err(CommandError::Fixed(
                "ERR database 0 cannot be swapped while a class writes to an origin",
            ));
        }
        if context.store.classes().uses(ClassUses::REGIONS) {
            return Err(CommandError::Fixed(
                "ERR databases cannot be swapped while a class is shared with other regions",
            ));
        }
        context.store.swap(a, b);
        if [a, b].contains(&Database(0)) {
            context.store.return_outboxes(if a == Database(0) { b } else { a });
        }
        // Start a background walk over all keys, which finds outboxes that an older version of Ringlane has left in a
        // database other than 0.
        context.store.begin_marking(None);
    }
    context.reply.simple("OK");
    Ok(())
}

/// Parses an index of SWAPDB. The outer error is for an invalid number. The inner error is for an index out of range,
/// and is reported only after both indexes have been parsed.
fn swap_index(
    text: &[u8],
    databases: u8,
    refusal: &'static str,
) -> Result<Result<Database, CommandError>, CommandError> {
    match parse::database(text, databases) {
        Err(error) if error != CommandError::DatabaseOutOfRange => {
            Err(CommandError::Fixed(refusal))
        }
        other => Ok(other),
    }
}

/// Runs `KEYS pattern` on this lane's store without yielding. A lane that must not block calls [`KeySearch::step`]
/// instead.
pub fn keys(context: &mut Context<'_>) -> Result<(), CommandError> {
    keys_where(context, &|_| true)
}

#[allow(clippy::unnecessary_wraps, reason = "the shape of all handlers")]
fn keys_where(context: &mut Context<'_>, is_visible: Visible<'_>) -> Result<(), CommandError> {
    let pattern = context.args.get(1).expect("arity was checked");
    let search = KeySearch { database: context.database, pattern };
    let mut found = KeyList::default();
    let mut cursor = 0;
    loop {
        let mut take = |key: &[u8]| {
            if is_visible(key) {
                found.push(key);
            }
        };
        cursor = search.step(context.store, cursor, KEYS_STEP, &mut take);
        if cursor == 0 {
            break;
        }
    }
    found.write(context);
    Ok(())
}

/// The parameters of a KEYS search.
#[derive(Clone, Copy, Debug)]
pub struct KeySearch<'a> {
    pub database: Database,
    pub pattern: &'a [u8],
}

impl KeySearch<'_> {
    /// Scans about `keys_max` keys from `cursor`, which is 0 at first, and passes the matches to `take`. Returns the
    /// next cursor, or 0 at the end.
    pub fn step(
        self,
        store: &mut Store,
        cursor: u64,
        keys_max: usize,
        take: &mut dyn FnMut(&[u8]),
    ) -> u64 {
        store.scan(self.database, cursor, keys_max, &mut |key, _| {
            if glob::matches(self.pattern, key) {
                take(key);
            }
        })
    }
}

/// The parsed arguments of SCAN, SSCAN, HSCAN or ZSCAN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScanRequest<'a> {
    pub cursor: u64,
    pub count: usize,
    pub pattern: Option<&'a [u8]>,
    pub type_name: Option<&'a [u8]>,
    /// HSCAN's `NOVALUES`, ZSCAN's `NOSCORES`.
    pub names_only: bool,
    /// SCAN's `WITHTYPE`, an extension by Upstash: each key is followed by its type.
    pub with_type: bool,
}

/// The kind of item that a scan iterates over.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scanned {
    Keys,
    /// The members of a set.
    Members,
    /// The fields of a hash, with their values.
    Fields,
    /// The members of a sorted set, with their scores.
    Scored,
}

impl<'a> ScanRequest<'a> {
    /// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type] [WITHTYPE]`
    pub fn parse(args: Args<'a>) -> Result<Self, CommandError> {
        Self::parse_options(scan_cursor(&args[1])?, args.from(2), Scanned::Keys)
    }

    /// Parses the options of SSCAN: `[MATCH pattern] [COUNT count]`. The cursor is parsed separately, because Redis
    /// looks up the key between the two steps.
    pub fn parse_elements(cursor: u64, options: &[&'a [u8]]) -> Result<Self, CommandError> {
        Self::parse_options(cursor, options, Scanned::Members)
    }

    /// Like `parse_elements`, but for HSCAN, which also accepts NOVALUES.
    pub fn parse_fields(cursor: u64, options: &[&'a [u8]]) -> Result<Self, CommandError> {
        Self::parse_options(cursor, options, Scanned::Fields)
    }

    /// Like `parse_elements`, but for ZSCAN, which also accepts NOSCORES.
    pub fn parse_scored(cursor: u64, options: &[&'a [u8]]) -> Result<Self, CommandError> {
        Self::parse_options(cursor, options, Scanned::Scored)
    }

    fn parse_options(
        cursor: u64,
        options: &[&'a [u8]],
        scanned: Scanned,
    ) -> Result<Self, CommandError> {
        let mut request = Self {
            cursor,
            count: SCAN_KEYS_DEFAULT,
            pattern: None,
            type_name: None,
            names_only: false,
            with_type: false,
        };
        let mut rest = options.iter().copied();
        while let Some(option) = rest.next() {
            if is(option, "novalues") {
                if scanned != Scanned::Fields {
                    return Err(CommandError::Fixed(
                        "ERR NOVALUES option can only be used in HSCAN",
                    ));
                }
                request.names_only = true;
                continue;
            }
            if is(option, "noscores") {
                if scanned != Scanned::Scored {
                    return Err(CommandError::Fixed(
                        "ERR NOSCORES option can only be used in ZSCAN",
                    ));
                }
                request.names_only = true;
                continue;
            }
            if is(option, "withtype") && scanned == Scanned::Keys {
                request.with_type = true;
                continue;
            }
            let value = rest.next().ok_or(CommandError::Syntax)?;
            if is(option, "count") {
                let count = parse::integer(value)?;
                if count < 1 {
                    return Err(CommandError::Syntax);
                }
                request.count = usize::try_from(count).unwrap_or(usize::MAX);
            } else if is(option, "match") {
                request.pattern = Some(value);
            } else if is(option, "type") && scanned == Scanned::Keys {
                request.type_name = Some(value);
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(request)
    }

    /// Whether an element passes the MATCH filter.
    pub fn wants_element(&self, element: Item<'_>) -> bool {
        self.pattern
            .is_none_or(|pattern| glob::matches(pattern, element.bytes(&mut itoa::Buffer::new())))
    }

    /// Writes the reply for a scan of a missing key.
    pub fn write_nothing(reply: &mut dyn Reply) {
        reply.array(2);
        reply.bulk(b"0");
        reply.array(0);
    }

    fn wants(&self, key: &[u8], type_name: TypeName) -> bool {
        let name = type_name.name().as_bytes();
        self.type_name.is_none_or(|wanted| wanted.eq_ignore_ascii_case(name))
            && self.pattern.is_none_or(|pattern| glob::matches(pattern, key))
    }
}

/// Parses a 64-bit SCAN cursor. Like C's `strtoull`, it accepts leading whitespace and a sign. A negative number wraps
/// around, but is refused unless whitespace precedes it.
pub fn scan_cursor(text: &[u8]) -> Result<u64, CommandError> {
    const REFUSAL: CommandError = CommandError::Fixed("ERR invalid cursor");
    let unsigned = |digits: &[u8]| {
        let add = |sum: u64, &digit: &u8| sum.checked_mul(10)?.checked_add(u64::from(digit - b'0'));
        let fine = !digits.is_empty() && digits.iter().all(u8::is_ascii_digit);
        fine.then(|| digits.iter().try_fold(0, add)).flatten().ok_or(REFUSAL)
    };
    match text.trim_ascii_start() {
        [b'-', digits @ ..] => match unsigned(digits)? {
            0 => Ok(0),
            _ if text[0] == b'-' => Err(REFUSAL),
            number => Ok(number.wrapping_neg()),
        },
        [b'+', digits @ ..] | digits => unsigned(digits),
    }
}

/// Implements `SCAN` for this lane's store. The returned cursor is 0 once this store has been fully scanned.
pub fn scan(context: &mut Context<'_>) -> Result<(), CommandError> {
    scan_where(context, |_| true)
}

fn scan_where(
    context: &mut Context<'_>,
    is_visible: impl Fn(&[u8]) -> bool,
) -> Result<(), CommandError> {
    let request = ScanRequest::parse(context.args)?;
    let mut found = KeyList::default();
    let mut visit = |key: &[u8], type_name| {
        if request.wants(key, type_name) && is_visible(key) {
            found.push(key);
            if request.with_type {
                found.push(type_name.name().as_bytes());
            }
        }
    };
    let count = request.count.min(SCAN_KEYS_MAX);
    let next = context.store.scan(context.database, request.cursor, count, &mut visit);
    context.reply.array(2);
    context.reply.bulk(itoa::Buffer::new().format(next).as_bytes());
    found.write(context);
    Ok(())
}

/// Keys concatenated in one buffer. They are collected first, because the reply starts with their count.
#[derive(Default)]
struct KeyList {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl KeyList {
    fn push(&mut self, key: &[u8]) {
        self.bytes.extend_from_slice(key);
        self.ends.push(self.bytes.len());
    }

    fn write(&self, context: &mut Context<'_>) {
        context.reply.array(self.ends.len());
        let mut start = 0;
        for &end in &self.ends {
            context.reply.bulk(&self.bytes[start..end]);
            start = end;
        }
    }
}
