//! Defines the types of settings. A kind parses text into a value, and a value is formatted as `CONFIG GET` shows
//! it.

use std::fmt;
use std::net::IpAddr;

use ringlane_store::NoticeClasses;

use crate::renames::RenameRules;
use crate::table::Machine;
use crate::units::{format_bytes, parse_bytes};
use crate::users::lines;
use crate::web_address::WebAddress;

/// The type and range of a setting.
#[derive(Clone, Copy)]
pub enum Kind {
    /// `yes` or `no`; files may also say `true` and `false`.
    Flag,
    Integer {
        min: i64,
        max: i64,
    },
    /// Bytes, with the units of Redis (`1k` is 1000, `1kb` 1024).
    Memory {
        min: u64,
        max: u64,
    },
    /// Like `Integer`, for a setting where Redis accepts more than `max`. A larger value at startup is capped.
    CappedInteger {
        min: i64,
        max: i64,
    },
    /// As `Memory`, in the same way.
    CappedMemory {
        min: u64,
        max: u64,
    },
    /// A threshold for which Redis accepts more than is of use here. A larger value is kept, and acts as `max`. If `min` is
    /// negative, a smaller value likewise acts as `min`.
    ClampedInteger {
        min: i64,
        max: i64,
    },
    /// As `Memory` from 0, in the same way.
    ClampedMemory {
        max: u64,
    },
    /// Bytes, or a share of what the machine allows (`80%`).
    MemoryOrPercent,
    /// Bytes, or a share of `maxmemory`, whatever that is at the time.
    MemoryOrShare,
    /// One of these names, case ignored.
    Choice(fn() -> Vec<&'static str>),
    /// Any text without line breaks.
    Text,
    /// Like `Text`, but it may consist of any number of words.
    Words,
    /// At most two words. One with spaces or quotes in it is written in quotes.
    Passwords,
    /// The name or address of a host, or nothing.
    Host,
    /// A host and a port as two words, or nothing, which may be written `no one`.
    Primary,
    /// The address of a page on another server, or nothing.
    WebPage,
    /// A port, 0 for none, or `auto`.
    Port,
    /// Permissions of a file, in octal.
    Permissions,
    /// Pairs of seconds and changes.
    SavePoints,
    /// Numbers from 0 to 100.
    Percentiles,
    /// Addresses apart from each other by spaces or commas; `-` before one: do without it if this host has none.
    Addresses,
    /// CPU numbers as in `taskset`: `0-3,8`.
    Cores,
    /// `class hard soft seconds`, once for each class that is changed.
    BufferLimits,
    /// Letters of classes of keyspace notices.
    Notices,
    /// Pairs of a command and its new name, which are added to the pairs that stand.
    Renames,
    /// The name of a user and its ACL rules.
    User,
    /// A setting that supports only one value, with the error message for any other.
    Only {
        value: &'static str,
        refusal: &'static str,
    },
}

/// A checked value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Flag(bool),
    Integer(i64),
    Bytes(u64),
    /// In percent.
    Share(u64),
    Choice(&'static str),
    Text(String),
    Addresses(Vec<BindAddress>),
    Cores(Vec<usize>),
    BufferLimits(BufferLimits),
    Notices(NoticeClasses),
}

/// An address of `bind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BindAddress {
    pub address: IpAddr,
    /// Written with a `-`: the start goes on without it where the host does not have it.
    pub optional: bool,
}

/// When a connection whose client reads too slowly is closed. 0 bytes: never for this reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct BufferLimit {
    /// At once beyond this many bytes of output.
    pub hard_bytes: u64,
    /// After `soft_seconds` in a row beyond this many bytes.
    pub soft_bytes: u64,
    pub soft_seconds: u64,
}

/// `client-output-buffer-limit` by class of connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct BufferLimits {
    pub normal: BufferLimit,
    pub replica: BufferLimit,
    pub pubsub: BufferLimit,
}

/// Why a text is not a valid value, as `CONFIG SET` reports it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Invalid(pub String);

/// Buffer limits as they stand.
fn limits_of(before: Option<&Value>) -> BufferLimits {
    match before {
        Some(Value::BufferLimits(limits)) => *limits,
        Some(_) | None => BufferLimits::default(),
    }
}

fn invalid<T>(reason: impl Into<String>) -> Result<T, Invalid> {
    Err(Invalid(reason.into()))
}

impl Kind {
    /// Reads `text`. `before` is the value that stands: buffer limits change only the classes named,
    /// and renames add up.
    #[allow(clippy::too_many_lines, reason = "it has one arm for each kind")]
    pub fn parse(
        self,
        text: &str,
        machine: &Machine,
        before: Option<&Value>,
    ) -> Result<Value, Invalid> {
        match self {
            Self::Flag => parse_flag(text),
            Self::Integer { min, max } | Self::CappedInteger { min, max } => {
                match text.parse::<i64>() {
                    Ok(number) if (min..=max).contains(&number) => Ok(Value::Integer(number)),
                    Ok(_) => invalid(format!("argument must be between {min} and {max} inclusive")),
                    Err(_) => invalid("argument couldn't be parsed into an integer"),
                }
            }
            Self::Memory { min, max } | Self::CappedMemory { min, max } => {
                match parse_bytes(text) {
                    Some(bytes) if (min..=max).contains(&bytes) => Ok(Value::Bytes(bytes)),
                    Some(_) => {
                        invalid(format!("argument must be between {min} and {max} inclusive"))
                    }
                    None => invalid("argument must be a memory value"),
                }
            }
            Self::ClampedInteger { min, .. } => {
                let min = if min < 0 { i64::MIN } else { min };
                Self::Integer { min, max: i64::MAX }.parse(text, machine, before)
            }
            Self::ClampedMemory { .. } => {
                Self::Memory { min: 0, max: u64::MAX }.parse(text, machine, before)
            }
            Self::MemoryOrPercent => {
                parse_memory_or_percent(text, |share| Value::Bytes(machine.share(share)))
            }
            Self::MemoryOrShare if text == "0%" => Ok(Value::Bytes(0)),
            Self::MemoryOrShare => parse_memory_or_percent(text, Value::Share),
            Self::Choice(names) => {
                match names().into_iter().find(|name| name.eq_ignore_ascii_case(text)) {
                    Some(name) => Ok(Value::Choice(name)),
                    None => invalid(format!(
                        "argument(s) must be one of the following: {}",
                        names().join(", ")
                    )),
                }
            }
            Self::Text | Self::Words | Self::Passwords if text.contains(['\n', '\r', '\0']) => {
                invalid("argument must not contain line breaks")
            }
            Self::Text => Ok(Value::Text(text.to_owned())),
            Self::Words => Ok(Value::Text(words(text).collect::<Vec<_>>().join(" "))),
            Self::Passwords => parse_passwords(text),
            Self::Host if is_host(text) => Ok(Value::Text(text.to_owned())),
            Self::Host => {
                invalid("argument must be a host's name or address, without brackets and port")
            }
            Self::Primary => crate::persistence::parse_primary(text),
            Self::WebPage => parse_web_page(text),
            Self::Port => parse_port(text),
            Self::Permissions => parse_permissions(text),
            Self::SavePoints => parse_save_points(text),
            Self::Percentiles => parse_percentiles(text),
            Self::Addresses => parse_addresses(text),
            Self::Cores => parse_cores(text),
            Self::BufferLimits => parse_buffer_limits(text, limits_of(before)),
            Self::Notices => match NoticeClasses::parse(text) {
                Some(classes) => Ok(Value::Notices(classes)),
                None => invalid("Invalid event class character. Use 'Ag$lshzxeKEtmdn'."),
            },
            Self::Renames => parse_renames(text, before),
            Self::User => match lines::check(text) {
                Ok(()) => Ok(Value::Text(text.to_owned())),
                Err(refusal) => invalid(refusal),
            },
            Self::Only { value, refusal } => {
                if text == value
                    || matches!(parse_flag(text), Ok(Value::Flag(false)) if value == "no")
                {
                    Ok(Value::Text(value.to_owned()))
                } else {
                    invalid(refusal)
                }
            }
        }
    }

    /// The largest value, where `text` asks for a larger one that Redis would take.
    pub fn capped(self, text: &str) -> Option<String> {
        match self {
            Self::CappedInteger { max, .. } => {
                text.parse::<i64>().is_ok_and(|number| number > max).then(|| max.to_string())
            }
            Self::CappedMemory { max, .. } => {
                parse_bytes(text).is_some_and(|bytes| bytes > max).then(|| format_bytes(max))
            }
            Self::Flag
            | Self::Integer { .. }
            | Self::Memory { .. }
            | Self::ClampedInteger { .. }
            | Self::ClampedMemory { .. }
            | Self::MemoryOrPercent
            | Self::MemoryOrShare
            | Self::Choice(_)
            | Self::Text
            | Self::Words
            | Self::Passwords
            | Self::Host
            | Self::Primary
            | Self::WebPage
            | Self::Port
            | Self::Permissions
            | Self::SavePoints
            | Self::Percentiles
            | Self::Addresses
            | Self::Cores
            | Self::BufferLimits
            | Self::Notices
            | Self::Renames
            | Self::User
            | Self::Only { .. } => None,
        }
    }

    /// Whether several texts add up to one value on the command line.
    pub fn is_list(self) -> bool {
        matches!(self, Self::Addresses | Self::Cores | Self::BufferLimits | Self::SavePoints)
    }

    /// Whether lines of one file add up: everywhere else the last one counts.
    pub fn adds_up_in_files(self) -> bool {
        matches!(self, Self::SavePoints)
    }

    /// Whether a value may be several words, each an argument of its own.
    pub fn takes_words(self) -> bool {
        self.is_list()
            || matches!(
                self,
                Self::Words
                    | Self::Passwords
                    | Self::Primary
                    | Self::Percentiles
                    | Self::Renames
                    | Self::User
                    | Self::Only { .. }
            )
    }

    /// The text of a value that was given as separate words, as arguments or elements of an array.
    pub fn join(self, words: &[String]) -> String {
        if matches!(self, Self::User) {
            return lines::text_of(words);
        }
        if matches!(self, Self::Renames) && words.len() > 1 {
            // An empty word has a meaning here, so it must stay a word.
            return words.iter().map(|word| crate::conf::quote(word)).collect::<Vec<_>>().join(" ");
        }
        words.join(" ")
    }

    /// Whether `text` is a value, as far as that does not depend on the machine.
    pub fn reads(self, text: &str) -> bool {
        let nowhere = Machine { cores: Vec::new(), cpus: 1, memory_bytes: 0 };
        self.parse(text, &nowhere, None).is_ok()
    }

    /// What the help shows in the value's place.
    pub fn placeholder(self) -> &'static str {
        match self {
            Self::Flag => "yes|no",
            Self::Integer { .. } | Self::CappedInteger { .. } | Self::ClampedInteger { .. } => {
                "NUMBER"
            }
            Self::Memory { .. } | Self::CappedMemory { .. } | Self::ClampedMemory { .. } => "SIZE",
            Self::MemoryOrPercent | Self::MemoryOrShare => "SIZE|PERCENT",
            Self::Choice(_) => "NAME",
            Self::Text => "TEXT",
            Self::Words => "WORDS",
            Self::Passwords => "PASSWORDS",
            Self::Host => "HOST",
            Self::Primary => "HOST PORT",
            Self::WebPage => "URL",
            Self::Port => "PORT|auto",
            Self::Permissions => "OCTAL",
            Self::SavePoints => "SECONDS CHANGES",
            Self::Percentiles => "NUMBERS",
            Self::Addresses => "ADDRESSES",
            Self::Cores => "LIST",
            Self::BufferLimits => "LIMITS",
            Self::Notices => "LETTERS",
            Self::Renames => "COMMAND NAME",
            Self::User => "NAME RULES",
            Self::Only { value: "", .. } => "''",
            Self::Only { value, .. } => value,
        }
    }

    /// Example values for an error message, for kinds whose syntax is not obvious.
    pub fn example(self) -> Option<&'static str> {
        match self {
            Self::Memory { .. } | Self::CappedMemory { .. } | Self::ClampedMemory { .. } => {
                Some("64kb, 100mb or 1gb")
            }
            Self::MemoryOrPercent => Some("100mb, 1gb or 80%"),
            Self::MemoryOrShare => Some("100mb, 1gb or 5%"),
            Self::Flag
            | Self::Integer { .. }
            | Self::CappedInteger { .. }
            | Self::ClampedInteger { .. }
            | Self::Choice(_)
            | Self::Text
            | Self::Words
            | Self::Passwords
            | Self::Host
            | Self::Primary
            | Self::WebPage
            | Self::Port
            | Self::Permissions
            | Self::SavePoints
            | Self::Percentiles
            | Self::Addresses
            | Self::Cores
            | Self::BufferLimits
            | Self::Notices
            | Self::Renames
            | Self::User
            | Self::Only { .. } => None,
        }
    }

    /// The range in words, for the help and the reference page.
    pub fn words(self) -> String {
        match self {
            Self::Flag => "yes or no".to_owned(),
            Self::Integer { min, max: i64::MAX } => format!("integer from {min}"),
            Self::Integer { min, max } => format!("integer, {min} to {max}"),
            Self::CappedInteger { min, max } => {
                format!("integer, {min} to {max}; a larger value at startup is capped")
            }
            Self::Memory { min, max: u64::MAX } => format!("size from {}", format_bytes(min)),
            Self::Memory { min, max } => {
                format!("size, {} to {}", format_bytes(min), format_bytes(max))
            }
            Self::CappedMemory { min, max } => {
                let (min, max) = (format_bytes(min), format_bytes(max));
                format!("size, {min} to {max}; a larger value at startup is capped")
            }
            Self::ClampedInteger { min: min @ ..0, max } => {
                format!("integer; a value outside {min} to {max} acts as the nearer of them")
            }
            Self::ClampedInteger { min, max } => {
                format!("integer from {min}; a value above {max} acts as that")
            }
            Self::ClampedMemory { max } => {
                format!("size; a value above {} acts as that", format_bytes(max))
            }
            Self::MemoryOrPercent => "size (100mb, 2gb) or percent (80%)".to_owned(),
            Self::MemoryOrShare => "size (100mb, 2gb) or percent of maxmemory (5%)".to_owned(),
            Self::Choice(names) => names().join(", "),
            Self::Text => "text".to_owned(),
            Self::Words => "words".to_owned(),
            Self::Passwords => {
                "one or two passwords; put inner quotes around a password that contains spaces"
                    .to_owned()
            }
            Self::Host => "name or address of a host".to_owned(),
            Self::WebPage => "URL such as http://host:port/path or https://host/path".to_owned(),
            Self::Port => "port, 0 to 65535, or auto".to_owned(),
            Self::Permissions => "permissions in octal, 0 to 777".to_owned(),
            Self::Primary => "a host and a port".to_owned(),
            Self::SavePoints => "pairs of seconds and changes".to_owned(),
            Self::Percentiles => "numbers, 0 to 100".to_owned(),
            Self::Addresses => "addresses".to_owned(),
            Self::Cores => "CPU list (0-3,8) or auto".to_owned(),
            Self::BufferLimits => "class hard soft seconds …".to_owned(),
            Self::Notices => "letters of Ag$lshzxeKEtmdn".to_owned(),
            Self::Renames => "pairs of a command and its new name".to_owned(),
            Self::User => "a name and ACL rules".to_owned(),
            Self::Only { value, .. } => {
                if value.is_empty() {
                    "empty".to_owned()
                } else {
                    value.to_owned()
                }
            }
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag(flag) => formatter.write_str(if *flag { "yes" } else { "no" }),
            Self::Integer(number) => write!(formatter, "{number}"),
            Self::Bytes(bytes) => write!(formatter, "{bytes}"),
            Self::Share(percent) => write!(formatter, "{percent}%"),
            Self::Choice(name) => formatter.write_str(name),
            Self::Text(text) => formatter.write_str(text),
            Self::Addresses(addresses) => {
                let words: Vec<String> = addresses
                    .iter()
                    .map(|bind| format!("{}{}", if bind.optional { "-" } else { "" }, bind.address))
                    .collect();
                formatter.write_str(&words.join(" "))
            }
            Self::Cores(cores) if cores.is_empty() => formatter.write_str(AUTO),
            Self::Cores(cores) => formatter.write_str(&format_cores(cores)),
            Self::Notices(classes) => formatter.write_str(&classes.letters()),
            Self::BufferLimits(limits) => {
                // Redis still prints the old name of the replicas' class.
                let classes = [
                    ("normal", limits.normal),
                    ("slave", limits.replica),
                    ("pubsub", limits.pubsub),
                ];
                let words: Vec<String> = classes
                    .iter()
                    .map(|(class, limit)| {
                        let BufferLimit { hard_bytes, soft_bytes, soft_seconds } = limit;
                        format!("{class} {hard_bytes} {soft_bytes} {soft_seconds}")
                    })
                    .collect();
                formatter.write_str(&words.join(" "))
            }
        }
    }
}

fn parse_flag(text: &str) -> Result<Value, Invalid> {
    match text.to_ascii_lowercase().as_str() {
        "yes" | "true" => Ok(Value::Flag(true)),
        "no" | "false" => Ok(Value::Flag(false)),
        _ => invalid("argument must be 'yes' or 'no'"),
    }
}

fn parse_memory_or_percent(text: &str, share: impl FnOnce(u64) -> Value) -> Result<Value, Invalid> {
    let value = match text.strip_suffix('%') {
        Some(percent) => {
            percent.parse::<u64>().ok().filter(|percent| (1..=100).contains(percent)).map(share)
        }
        None => parse_bytes(text).map(Value::Bytes),
    };
    match value {
        Some(value) => Ok(value),
        None => invalid("argument must be a memory or percent value"),
    }
}

/// Words apart from each other by spaces or commas.
fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split([' ', ',', '\t']).filter(|word| !word.is_empty())
}

fn parse_addresses(text: &str) -> Result<Value, Invalid> {
    let mut addresses = Vec::new();
    for word in words(text) {
        let (optional, bare) = match word.strip_prefix('-') {
            Some(bare) => (true, bare),
            None => (false, word),
        };
        let name = match bare {
            "*" => "0.0.0.0",
            "::*" => "::",
            "localhost" => "127.0.0.1",
            _ => bare.trim_start_matches('[').trim_end_matches(']'),
        };
        match name.parse::<IpAddr>() {
            Ok(address) => addresses.push(BindAddress { address, optional }),
            Err(_) => return invalid(format!("'{word}' is not an IP address")),
        }
    }
    if addresses.is_empty() {
        return invalid("at least one address is needed");
    }
    Ok(Value::Addresses(addresses))
}

const PERMISSIONS_MAX: u32 = 0o777;

fn parse_permissions(text: &str) -> Result<Value, Invalid> {
    match u32::from_str_radix(text, 8) {
        Ok(mode) if mode <= PERMISSIONS_MAX => Ok(Value::Text(format!("{mode:o}"))),
        Ok(_) | Err(_) => invalid("argument must be permissions in octal, such as 770"),
    }
}

fn parse_save_points(text: &str) -> Result<Value, Invalid> {
    // Quotes that a shell or a compose file has left stand for nothing, as in Redis.
    let text = if matches!(text.trim(), "\"\"" | "''") { "" } else { text };
    let words: Vec<&str> = words(text).collect();
    let is_point = |pair: &[&str; 2]| {
        pair[0].parse::<u32>().is_ok_and(|seconds| seconds > 0) && pair[1].parse::<u32>().is_ok()
    };
    if !words.len().is_multiple_of(2) || !words.as_chunks::<2>().0.iter().all(is_point) {
        return invalid("Invalid save parameters");
    }
    Ok(Value::Text(words.join(" ")))
}

/// Whether others can look it up, and CLUSTER can write it into a line. A name has 253 bytes at most.
pub fn is_host(text: &str) -> bool {
    let is_of_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    text.len() <= 253 && (text.bytes().all(is_of_name) || text.parse::<IpAddr>().is_ok())
}

fn parse_web_page(text: &str) -> Result<Value, Invalid> {
    if text.is_empty() || WebAddress::parse(text).is_some() {
        return Ok(Value::Text(text.to_owned()));
    }
    invalid(
        "argument must be a URL like http://host:port/path or https://host/path; credentials are not supported",
    )
}

fn parse_passwords(text: &str) -> Result<Value, Invalid> {
    match crate::conf::words(text.as_bytes()) {
        Ok(words) if words.len() <= 2 && !words.iter().any(String::is_empty) => {
            Ok(Value::Text(text.trim().to_owned()))
        }
        Ok(_) => invalid("argument must be one or two passwords that are not empty"),
        Err(reason) => invalid(reason),
    }
}

fn parse_renames(text: &str, before: Option<&Value>) -> Result<Value, Invalid> {
    let before = before.map_or_default(Value::to_string);
    match RenameRules::parse(&format!("{before} {text}")) {
        Ok(renames) => Ok(Value::Text(renames.to_text())),
        Err(reason) => invalid(reason),
    }
}

fn parse_port(text: &str) -> Result<Value, Invalid> {
    if text.eq_ignore_ascii_case(AUTO) {
        return Ok(Value::Text(AUTO.to_owned()));
    }
    match text.parse::<u16>() {
        Ok(port) => Ok(Value::Text(port.to_string())),
        Err(_) => invalid("argument must be auto or a port, 0 to 65535"),
    }
}

/// Writes each number as Redis names it in INFO: with at most six decimals, and without trailing zeros.
fn parse_percentiles(text: &str) -> Result<Value, Invalid> {
    let name = |word: &str| {
        let number = word.parse::<f64>().ok().filter(|number| (0.0..=100.0).contains(number))?;
        Some(format!("{:.6}", number.abs()).trim_end_matches('0').trim_end_matches('.').to_owned())
    };
    match words(text).map(name).collect::<Option<Vec<_>>>() {
        Some(names) => Ok(Value::Text(names.join(" "))),
        None => invalid(
            "latency-tracking-info-percentiles should contain numbers in the range [0.0 100.0]",
        ),
    }
}

/// The highest CPU number that is accepted, so that `0-99999999` stays a typing error.
const CPU_MAX: usize = 4095;

/// What stands for no CPUs: whether lanes are pinned, and where, follows from the machine.
pub const AUTO: &str = "auto";

fn parse_cores(text: &str) -> Result<Value, Invalid> {
    let mut cores = Vec::new();
    if text.trim().eq_ignore_ascii_case(AUTO) {
        return Ok(Value::Cores(cores));
    }
    for word in words(text) {
        let (first, last) = word.split_once('-').unwrap_or((word, word));
        match (first.parse::<usize>(), last.parse::<usize>()) {
            (Ok(first), Ok(last)) if first <= last && last <= CPU_MAX => cores.extend(first..=last),
            _ => return invalid(format!("'{word}' is not a CPU number or a range of them")),
        }
    }
    cores.sort_unstable();
    cores.dedup();
    if cores.is_empty() {
        return invalid("at least one CPU is needed");
    }
    Ok(Value::Cores(cores))
}

/// `0-3,8`.
pub fn format_cores(cores: &[usize]) -> String {
    let mut ranges: Vec<(usize, usize)> = Vec::new();
    for &core in cores {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == core => *last = core,
            Some(_) | None => ranges.push((core, core)),
        }
    }
    let words: Vec<String> = ranges
        .iter()
        .map(
            |(first, last)| {
                if first == last { first.to_string() } else { format!("{first}-{last}") }
            },
        )
        .collect();
    words.join(",")
}

fn parse_buffer_limits(text: &str, mut limits: BufferLimits) -> Result<Value, Invalid> {
    let words: Vec<&str> = words(text).collect();
    if words.is_empty() || !words.len().is_multiple_of(4) {
        return invalid("Wrong number of arguments in buffer limit configuration.");
    }
    for class in words.as_chunks::<4>().0 {
        let limit = match class[0].to_ascii_lowercase().as_str() {
            "normal" => &mut limits.normal,
            "slave" | "replica" => &mut limits.replica,
            "pubsub" => &mut limits.pubsub,
            _ => return invalid("Invalid client class specified in buffer limit configuration."),
        };
        let (Some(hard_bytes), Some(soft_bytes), Ok(soft_seconds)) =
            (parse_bytes(class[1]), parse_bytes(class[2]), class[3].parse::<u64>())
        else {
            return invalid(
                "Error in hard, soft or soft_seconds setting in buffer limit configuration.",
            );
        };
        *limit = BufferLimit { hard_bytes, soft_bytes, soft_seconds };
    }
    Ok(Value::BufferLimits(limits))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine() -> Machine {
        Machine { cores: vec![0, 1], cpus: 2, memory_bytes: 1000 }
    }

    fn parsed(kind: Kind, text: &str) -> String {
        match kind.parse(text, &machine(), None) {
            Ok(value) => value.to_string(),
            Err(invalid) => format!("! {invalid}"),
        }
    }

    #[test]
    fn texts_become_values_or_the_words_of_redis() {
        let integer = Kind::Integer { min: 0, max: 10 };
        let choice = Kind::Choice(|| vec!["one", "two"]);
        let nothing = Kind::Only { value: "no", refusal: "never" };
        for (kind, text, expected) in [
            (Kind::Flag, "YES", "yes"),
            (Kind::Flag, "false", "no"),
            (Kind::Flag, "1", "! argument must be 'yes' or 'no'"),
            (integer, "10", "10"),
            (integer, "11", "! argument must be between 0 and 10 inclusive"),
            (integer, "x", "! argument couldn't be parsed into an integer"),
            (Kind::Memory { min: 1, max: 1 << 30 }, "1mb", "1048576"),
            (Kind::Memory { min: 1, max: 1 << 30 }, "-1", "! argument must be a memory value"),
            (Kind::MemoryOrPercent, "50%", "500"),
            (Kind::MemoryOrPercent, "0", "0"),
            (Kind::MemoryOrShare, "5%", "5%"),
            (Kind::MemoryOrShare, "1kb", "1024"),
            (Kind::MemoryOrShare, "101%", "! argument must be a memory or percent value"),
            (Kind::MemoryOrPercent, "101%", "! argument must be a memory or percent value"),
            (choice, "TWO", "two"),
            (choice, "three", "! argument(s) must be one of the following: one, two"),
            (Kind::Text, "a b", "a b"),
            (Kind::Text, "a\nb", "! argument must not contain line breaks"),
            (Kind::Words, " 0 200  800", "0 200 800"),
            (Kind::Host, "", ""),
            (Kind::Host, "cache-1.example_2", "cache-1.example_2"),
            (Kind::Host, "2001:db8::1", "2001:db8::1"),
            (
                Kind::Host,
                "cache1:6379",
                "! argument must be a host's name or address, without brackets and port",
            ),
            (
                Kind::Host,
                "a b",
                "! argument must be a host's name or address, without brackets and port",
            ),
            (Kind::WebPage, "http://alerts:9093/hook", "http://alerts:9093/hook"),
            (Kind::Port, "Auto", "auto"),
            (Kind::Port, "08379", "8379"),
            (Kind::Port, "65536", "! argument must be auto or a port, 0 to 65535"),
            (Kind::Permissions, "0770", "770"),
            (Kind::Permissions, "0", "0"),
            (Kind::Permissions, "7770", "! argument must be permissions in octal, such as 770"),
            (Kind::Permissions, "8", "! argument must be permissions in octal, such as 770"),
            (Kind::SavePoints, "3600 1  300 100", "3600 1 300 100"),
            (Kind::SavePoints, "", ""),
            (Kind::SavePoints, "\"\"", ""),
            (Kind::SavePoints, "''", ""),
            (Kind::SavePoints, "3600", "! Invalid save parameters"),
            (Kind::SavePoints, "0 1", "! Invalid save parameters"),
            (Kind::Percentiles, "50 99.9", "50 99.9"),
            (Kind::Percentiles, "50.0 1e2 099.90 .5 -0 33.12345678", "50 100 99.9 0.5 0 33.123457"),
            (Kind::MemoryOrShare, "0%", "0"),
            (
                Kind::Percentiles,
                "101",
                "! latency-tracking-info-percentiles should contain numbers in the range [0.0 100.0]",
            ),
            (Kind::Addresses, "* -::1,10.0.0.1", "0.0.0.0 -::1 10.0.0.1"),
            (Kind::Addresses, "nowhere", "! 'nowhere' is not an IP address"),
            (Kind::Addresses, "", "! at least one address is needed"),
            (Kind::Cores, "3,0-1,8", "0-1,3,8"),
            (Kind::Cores, "Auto", "auto"),
            (Kind::Cores, "2-1", "! '2-1' is not a CPU number or a range of them"),
            (nothing, "no", "no"),
            (nothing, "yes", "! never"),
        ] {
            assert_eq!(parsed(kind, text), expected, "{text:?}");
        }
    }

    #[test]
    fn buffer_limits_change_only_the_classes_named() {
        let kind = Kind::BufferLimits;
        let before = kind.parse("normal 1 2 3 pubsub 32mb 8mb 60", &machine(), None).ok();
        let after =
            kind.parse("replica 1kb 0 0", &machine(), before.as_ref()).map(|v| v.to_string());
        assert_eq!(after.as_deref(), Ok("normal 1 2 3 slave 1024 0 0 pubsub 33554432 8388608 60"));
        for (text, expected) in [
            ("normal 1 2", "! Wrong number of arguments in buffer limit configuration."),
            ("", "! Wrong number of arguments in buffer limit configuration."),
            ("other 1 2 3", "! Invalid client class specified in buffer limit configuration."),
            (
                "normal x 2 3",
                "! Error in hard, soft or soft_seconds setting in buffer limit configuration.",
            ),
        ] {
            assert_eq!(parsed(kind, text), expected, "{text:?}");
        }
    }
}
