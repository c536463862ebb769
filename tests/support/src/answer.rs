//! This module parses replies into values and defines how those of two servers may differ. Every allowed difference has
//! its reason here.

use std::cmp::Ordering;

use ringlane_command::forks::{Differs, Origin, differences};
use ringlane_command::table;

use super::grammar::has_word;
use super::words::DURATION_STEP;

/// A RESP value of either version.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Value {
    /// `+`, `:`, `#`, `_`, `(`, and the nulls of RESP2: the line as it is.
    Line(String),
    Error(String),
    Integer(i64),
    /// The text of a RESP3 double.
    Double(String),
    Bulk(Vec<u8>),
    /// An array, a set, a map or a push: the mark, then the elements, a map's keys and values in turn.
    Many(u8, Vec<Value>),
}

impl std::fmt::Debug for Value {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Line(line) => write!(out, "{line}"),
            Self::Error(text) => write!(out, "-{text}"),
            Self::Integer(value) => write!(out, ":{value}"),
            Self::Double(text) => write!(out, ",{text}"),
            Self::Bulk(text) => write!(out, "\"{}\"", text.escape_ascii()),
            Self::Many(mark, elements) => {
                write!(out, "{}", char::from(*mark))?;
                out.debug_list().entries(elements).finish()
            }
        }
    }
}

impl Value {
    /// A whole reply.
    pub fn parse(bytes: &[u8]) -> Self {
        Self::take(&mut &bytes[..])
    }

    fn take(bytes: &mut &[u8]) -> Self {
        let end = bytes.windows(2).position(|pair| pair == b"\r\n").expect("a whole line");
        let (line, rest) = (&bytes[..end], &bytes[end + 2..]);
        *bytes = rest;
        let text = String::from_utf8_lossy(&line[1..]).into_owned();
        let number = || text.parse::<i64>().expect("a number");
        match line[0] {
            b'-' => Self::Error(text),
            b':' => Self::Integer(number()),
            b',' => Self::Double(text),
            b'$' | b'=' if number() >= 0 => {
                let (value, after) = rest.split_at(usize::try_from(number()).expect("a length"));
                *bytes = &after[2..];
                Self::Bulk(value.to_vec())
            }
            mark @ (b'*' | b'~' | b'>' | b'%') if number() >= 0 => {
                let count = number() * if mark == b'%' { 2 } else { 1 };
                Self::Many(mark, (0..count).map(|_| Self::take(bytes)).collect())
            }
            _ => Self::Line(String::from_utf8_lossy(line).into_owned()),
        }
    }

    /// The elements; none of what has none.
    pub fn elements(&self) -> &[Self] {
        match self {
            Self::Many(_, elements) => elements,
            Self::Line(_) | Self::Error(_) | Self::Integer(_) | Self::Double(_) | Self::Bulk(_) => {
                &[]
            }
        }
    }

    /// Every string within.
    pub fn strings(&self) -> Vec<Vec<u8>> {
        match self {
            Self::Bulk(text) => vec![text.clone()],
            Self::Many(_, elements) => elements.iter().flat_map(Self::strings).collect(),
            Self::Line(_) | Self::Error(_) | Self::Integer(_) | Self::Double(_) => Vec::new(),
        }
    }

    fn sorted(&self) -> Self {
        match self {
            Self::Many(mark, elements) => {
                let mut elements = elements.clone();
                elements.sort();
                Self::Many(*mark, elements)
            }
            other => other.clone(),
        }
    }

    /// With its fields in order, each before its value.
    fn sorted_pairs(&self) -> Self {
        match self {
            Self::Many(mark, elements) if elements.len() % 2 == 0 => {
                let mut pairs: Vec<&[Value]> = elements.chunks(2).collect();
                pairs.sort();
                Self::Many(*mark, pairs.concat())
            }
            other => other.clone(),
        }
    }

    /// The number that a text or a double spells.
    fn number(&self) -> Option<f64> {
        match self {
            Self::Double(text) => text.parse().ok(),
            Self::Bulk(text) => std::str::from_utf8(text).ok()?.parse().ok(),
            Self::Line(_) | Self::Error(_) | Self::Integer(_) | Self::Many(..) => None,
        }
    }
}

/// Replies whose elements have no order.
const UNORDERED: [&str; 7] = ["keys", "smembers", "sinter", "sunion", "sdiff", "hkeys", "hvals"];
/// Replies of times that run on between the one server's answer and the other's.
const TIMES: [&str; 4] = ["ttl", "pttl", "expiretime", "pexpiretime"];
/// Encodings that are a matter of how a value was made there: theirs beside ours.
const ENCODINGS: [(&str, &str); 6] = [
    ("raw", "embstr"),
    ("embstr", "raw"),
    ("embstr", "int"),
    ("raw", "int"),
    // SORT makes a sorted set large there.
    ("skiplist", "listpack"),
    // RESTORE makes a set of more than `set-max-intset-entries` large there, of whatever members.
    ("hashtable", "listpack"),
];

/// Whether the two replies to the command, in lower case its name first, say the same, as far as that of
/// this origin is to.
pub fn same(origin: Origin, words: &[Vec<u8>], ours: &Value, theirs: &Value) -> bool {
    if ours == theirs {
        return true;
    }
    let name = String::from_utf8_lossy(&words[0]).to_ascii_lowercase();
    let differences = differences_of(origin, words);
    if let (Value::Error(ours), Value::Error(theirs)) = (ours, theirs) {
        // Valkey announces the arguments of an unknown command also where there are none.
        let theirs = theirs.strip_suffix(", with args beginning with: ").unwrap_or(theirs);
        // A command that has travelled to another lane or to a helper is named as its row names it.
        if ours.eq_ignore_ascii_case(theirs) {
            return true;
        }
    }
    if differences.contains(&Differs::Refusal) && same_but_refusals(ours, theirs) {
        return true;
    }
    match &name[..] {
        name if UNORDERED.contains(&name) => ours.sorted() == theirs.sorted(),
        "hgetall" => ours.sorted_pairs() == theirs.sorted_pairs(),
        name if TIMES.contains(&name) => near(name, ours, theirs),
        "object" => match (ours, theirs) {
            // Only Redis has a packed encoding for hashes whose fields expire.
            (Value::Bulk(ours), Value::Bulk(theirs)) if ours == b"listpackex" => {
                origin == Origin::Valkey && theirs == b"hashtable"
            }
            (Value::Bulk(ours), Value::Bulk(theirs)) => ENCODINGS
                .iter()
                .any(|(old, new)| old.as_bytes() == theirs && new.as_bytes() == ours),
            (Value::Integer(_), Value::Integer(_)) => true,
            _ => false,
        },
        "scan" | "sscan" | "hscan" | "zscan" => {
            ours.elements().len() == 2 && theirs.elements().len() == 2
        }
        "geosearch"
        | "georadius"
        | "georadius_ro"
        | "georadiusbymember"
        | "georadiusbymember_ro"
            if has_word(words, &["asc", "desc", "count"]) =>
        {
            // The sort of Redis leaves the order of equal elements open.
            same_numbers(&ours.sorted(), &theirs.sorted())
        }
        "sort" | "sort_ro" if has_word(words, &["nosort"]) => {
            // A set's elements have no order, and LIMIT takes any of them.
            let (ours, theirs) = (ours.sorted(), theirs.sorted());
            ours == theirs
                || has_word(words, &["limit"]) && ours.elements().len() == theirs.elements().len()
        }
        "xinfo" | "xpending" => {
            let fields = |difference: &Differs| match difference {
                Differs::Fields(fields) => *fields,
                Differs::Refusal
                | Differs::Answer
                | Differs::Lacks(_)
                | Differs::Digits
                | Differs::Notice => &[],
            };
            let left_out: Vec<&str> = differences.iter().flat_map(fields).copied().collect();
            same_but_times(ours, &without_lacking(theirs, &differences), &left_out)
        }
        name if name.starts_with('z') || name.starts_with("bz") || name.starts_with("geo") => {
            same_numbers(ours, theirs)
        }
        _ => false,
    }
}

/// How this origin is known to answer the command otherwise than ours does.
pub fn differences_of(origin: Origin, words: &[Vec<u8>]) -> Vec<Differs> {
    let args: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    let Some(row) = table::lookup(args[0]) else { return Vec::new() };
    let row = args.get(1).and_then(|name| row.subcommand(name)).unwrap_or(row);
    differences(origin, row.name, &args).collect()
}

/// Equal but for the texts of errors.
fn same_but_refusals(ours: &Value, theirs: &Value) -> bool {
    match (ours, theirs) {
        (Value::Error(_), Value::Error(_)) => true,
        // A script may give a refusal's text as its answer.
        (Value::Bulk(ours), Value::Bulk(theirs)) => {
            ours == theirs || ours.starts_with(b"ERR ") && theirs.starts_with(b"ERR ")
        }
        (Value::Many(mark, ours), Value::Many(other, theirs)) => {
            (mark, ours.len()) == (other, theirs.len())
                && ours.iter().zip(theirs).all(|(ours, theirs)| same_but_refusals(ours, theirs))
        }
        _ => ours == theirs,
    }
}

/// What listeners were told, without what this origin calls otherwise.
pub fn told(origin: Origin, mut pushed: Vec<Value>) -> Vec<Value> {
    let expiry: [&[u8]; 3] = [b"EXPIRE", b"key", b"0"];
    if differences(origin, "expire", &expiry).any(|difference| difference == Differs::Notice) {
        pushed.iter_mut().for_each(call_expired_deleted);
    }
    pushed
}

fn call_expired_deleted(value: &mut Value) {
    match value {
        Value::Bulk(text) => {
            if let Some(before) = text.strip_suffix(b"expired") {
                *text = [before, b"del"].concat();
            }
        }
        Value::Many(_, elements) => elements.iter_mut().for_each(call_expired_deleted),
        Value::Line(_) | Value::Error(_) | Value::Integer(_) | Value::Double(_) => {}
    }
}

/// Times that are the same but for what passed between the questions.
fn near(name: &str, ours: &Value, theirs: &Value) -> bool {
    let unit = if name.starts_with('p') { 1_000 } else { 1 };
    match (ours, theirs) {
        (Value::Integer(ours), Value::Integer(theirs)) => {
            *ours >= 0 && *theirs >= 0 && ours.abs_diff(*theirs) < DURATION_STEP * unit / 2
        }
        _ => false,
    }
}

/// Equal but for the spelling of numbers.
fn same_numbers(ours: &Value, theirs: &Value) -> bool {
    match (ours, theirs) {
        (Value::Many(mark, ours), Value::Many(other, theirs)) => {
            mark == other
                && ours.len() == theirs.len()
                && ours.iter().zip(theirs).all(|(ours, theirs)| same_numbers(ours, theirs))
        }
        _ if ours == theirs => true,
        _ => {
            matches!((ours.number(), theirs.number()), (Some(ours), Some(theirs)) if ours.partial_cmp(&theirs) == Some(Ordering::Equal))
        }
    }
}

/// Without the fields that ours has not.
fn without_lacking(value: &Value, differences: &[Differs]) -> Value {
    let Value::Many(mark, elements) = value else { return value.clone() };
    let lacks = |name: &Value| {
        differences.iter().any(|difference| match (difference, name) {
            (Differs::Lacks(fields), Value::Bulk(name)) => {
                fields.iter().any(|field| field.as_bytes() == name)
            }
            _ => false,
        })
    };
    let is_kept = |at: &usize| !lacks(&elements[*at]) && (*at == 0 || !lacks(&elements[at - 1]));
    let kept = (0..elements.len()).filter(is_kept);
    Value::Many(*mark, kept.map(|at| without_lacking(&elements[at], differences)).collect())
}

/// Fields of XINFO whose numbers are of another kind or depend on the clock.
const NOT_COMPARED: [&str; 6] =
    ["radix-tree-nodes", "radix-tree-keys", "idle", "inactive", "seen-time", "active-time"];

/// Equal but for times, and for these fields. A time is a number behind a name of `NOT_COMPARED`, or the last
/// but one in a pending entry: of a group (id, consumer, time, count) or of a consumer (id, time, count).
fn same_but_times(ours: &Value, theirs: &Value, left_out: &[&str]) -> bool {
    let (Value::Many(_, ours), Value::Many(_, theirs)) = (ours, theirs) else {
        return ours == theirs;
    };
    let mut skips = false;
    let length = theirs.len();
    let entry = (3..=4).contains(&length) && matches!(theirs.last(), Some(Value::Integer(_)));
    ours.len() == length
        && ours.iter().zip(theirs).enumerate().all(|(index, (ours, theirs))| {
            let pending = entry && index + 2 == length && matches!(ours, Value::Integer(_));
            let skipped = pending || skips;
            skips = matches!(theirs, Value::Bulk(name)
                if NOT_COMPARED.iter().chain(left_out).any(|field| field.as_bytes() == name));
            skipped || same_but_times(ours, theirs, left_out)
        })
}
