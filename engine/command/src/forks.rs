//! Lists the cases in which Redis and Valkey reply differently from each other, and which of them Ringlane follows.
//! The differential tests use this table, and `docs/compatibility.md` shows it.

use std::fmt::Write;

use crate::parse::{self, is};

/// The server with which replies are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Redis 8.8
    Redis,
    /// Valkey 9.1
    Valkey,
}

/// The kind of difference between two servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Differs {
    /// Both refuse the command, with different messages.
    Refusal,
    /// The reply differs, and so may the stored data.
    Answer,
    /// These fields of the reply have different values.
    Fields(&'static [&'static str]),
    /// Ringlane's reply lacks these fields.
    Lacks(&'static [&'static str]),
    /// Numbers are formatted differently.
    Digits,
    /// The keyspace notifications differ.
    Notice,
}

/// One case in which the servers behave differently.
#[derive(Debug)]
pub struct Fork {
    /// The affected commands, by their names in the command table.
    commands: &'static [&'static str],
    /// Returns whether a call with these arguments is affected.
    when: fn(&[&[u8]]) -> bool,
    /// The server that Ringlane follows, or `None` if it follows neither.
    like: Option<Origin>,
    differs: Differs,
    how: &'static str,
}

fn always(_: &[&[u8]]) -> bool {
    true
}

/// Counts the arguments that equal one of `options`.
fn count(args: &[&[u8]], options: &[&str]) -> usize {
    let is_one = |argument: &&&[u8]| options.iter().any(|option| is(argument, option));
    args.iter().skip(1).filter(is_one).count()
}

fn has(args: &[&[u8]], options: &[&str]) -> bool {
    count(args, options) > 0
}

fn has_long_index(args: &[&[u8]]) -> bool {
    args.get(2)
        .and_then(|index| parse::integer(index).ok())
        .is_some_and(|it| i32::try_from(it).is_err())
}

/// Whether GETEX is given an invalid time.
fn has_invalid_expiry(args: &[&[u8]]) -> bool {
    let is_time = |time: &&[u8]| parse::integer(time).is_ok_and(|it| (1..1 << 46).contains(&it));
    args.get(3).is_some_and(|time| !is_time(time))
}

/// Whether an option follows the keyword FIELDS.
fn has_late_option(args: &[&[u8]]) -> bool {
    let fields = args.iter().position(|word| is(word, "fields")).unwrap_or(args.len());
    has(&args[fields..], &["nx", "xx", "gt", "lt", "fnx", "fxx"])
        || has(&args[fields..], EXPIRY_OPTIONS)
}

/// Whether LIMIT has a negative offset.
fn has_negative_offset(args: &[&[u8]]) -> bool {
    args.windows(2).any(|pair| is(pair[0], "limit") && pair[1].starts_with(b"-"))
}

/// The options that set, keep or remove an expiry.
const EXPIRY_OPTIONS: &[&str] = &["ex", "px", "exat", "pxat", "persist", "keepttl"];
const FIELD_EXPIRIES: &[&str] = &["hexpire", "hexpireat", "hpexpire", "hpexpireat"];
/// Commands whose error messages Valkey has reworded.
const REWORDED_BY_VALKEY: &[&str] = &[
    "bitcount",
    "client|kill",
    "client|list",
    "eval",
    "eval_ro",
    "evalsha",
    "evalsha_ro",
    "exec",
    "fcall",
    "fcall_ro",
    "function|load",
    "georadius",
    "georadius_ro",
    "georadiusbymember",
    "georadiusbymember_ro",
    "geosearch",
    "geosearchstore",
    "hexpire",
    "hexpireat",
    "hexpiretime",
    "hgetdel",
    "hgetex",
    "hpersist",
    "hpexpire",
    "hpexpireat",
    "hpexpiretime",
    "hpttl",
    "hsetex",
    "httl",
    "msetex",
    "multi",
    "watch",
    "xread",
    "xreadgroup",
];

const FORKS: &[Fork] = &[
    Fork {
        commands: REWORDED_BY_VALKEY,
        when: always,
        like: Some(Origin::Redis),
        differs: Differs::Refusal,
        how: "Error messages have Redis's wording.",
    },
    Fork {
        commands: &["expire", "expireat", "getex", "pexpire", "pexpireat", "set"],
        when: always,
        like: Some(Origin::Redis),
        differs: Differs::Notice,
        how: "Setting an expiry in the past sends the notification `del`, not `expired`.",
    },
    Fork {
        commands: &["bitcount"],
        when: |args| args.len() == 3,
        like: Some(Origin::Valkey),
        differs: Differs::Answer,
        how: "A start without an end counts up to the last byte.",
    },
    Fork {
        commands: &["bitop"],
        when: |args| has(args, &["diff", "diff1", "andor", "one"]),
        like: Some(Origin::Redis),
        differs: Differs::Answer,
        how: "DIFF, DIFF1, ANDOR and ONE are supported.",
    },
    Fork {
        commands: &["acl|cat", "acl|getuser", "acl|list", "acl|setuser"],
        when: always,
        like: Some(Origin::Valkey),
        differs: Differs::Answer,
        how: "Users have rules for databases, and the categories are those of Valkey.",
    },
    Fork {
        commands: &["command|docs", "command|info"],
        when: always,
        like: Some(Origin::Redis),
        differs: Differs::Answer,
        how: "Flags, categories, keys and deprecations are those of Redis.",
    },
    Fork {
        commands: &["config|set"],
        when: |args| has(args, &["notify-keyspace-events"]),
        like: Some(Origin::Valkey),
        differs: Differs::Refusal,
        how: "The notification classes `o`, `c`, `a`, `S`, `T`, `I` and `V` are refused.",
    },
    Fork {
        commands: &["geoadd", "zadd", "zincrby"],
        when: |args| args.iter().any(|word| word.starts_with(b"0x")),
        like: Some(Origin::Valkey),
        differs: Differs::Answer,
        how: "A hexadecimal score is refused.",
    },
    Fork {
        commands: &["geopos", "georadius", "georadiusbymember", "geosearch"],
        when: always,
        like: Some(Origin::Redis),
        differs: Differs::Digits,
        how: "Coordinates have the shortest form that parses to the same value.",
    },
    Fork {
        commands: &["geosearch", "geosearchstore"],
        when: |args| has(args, &["bypolygon"]),
        like: Some(Origin::Valkey),
        differs: Differs::Answer,
        how: "BYPOLYGON is supported.",
    },
    Fork {
        commands: &["getex"],
        when: has_invalid_expiry,
        like: Some(Origin::Redis),
        differs: Differs::Answer,
        how: "A missing key returns null, even if the expiry is invalid.",
    },
    Fork {
        commands: FIELD_EXPIRIES,
        when: |args| count(args, &["nx", "xx", "gt", "lt"]) > 1,
        like: Some(Origin::Redis),
        differs: Differs::Answer,
        how: "At most one condition is allowed.",
    },
    Fork {
        commands: &["hgetex", "hsetex"],
        when: |args| count(args, EXPIRY_OPTIONS) > 1 || count(args, &["fnx", "fxx"]) > 1,
        like: Some(Origin::Redis),
        differs: Differs::Answer,
        how: "An option may not be repeated.",
    },
    Fork {
        commands: &["hexpire", "hexpireat", "hgetex", "hpexpire", "hpexpireat", "hsetex"],
        when: has_late_option,
        like: Some(Origin::Redis),
        differs: Differs::Answer,
        how: "Options may also follow the fields.",
    },
    Fork {
        commands: &["hexpire", "hexpireat", "hgetex", "hpexpire", "hpexpireat", "hsetex"],
        when: |args| args.iter().any(|word| word.len() > 14 && parse::integer(word).is_ok()),
        like: Some(Origin::Redis),
        differs: Differs::Answer,
        how: "An expiry must be less than 2^46 milliseconds after 1970.",
    },
    Fork {
        commands: &["hexpiretime", "hgetdel", "hpersist", "hpexpiretime", "hpttl", "httl"],
        when: |args| args.get(2).is_some_and(|word| !is(word, "fields")),
        like: Some(Origin::Redis),
        differs: Differs::Answer,
        how: "The keyword FIELDS is required.",
    },
    Fork {
        commands: &["hsetex"],
        when: |args| has(args, &["nx", "xx"]),
        like: Some(Origin::Valkey),
        differs: Differs::Answer,
        how: "NX and XX are supported, and apply to the key.",
    },
    Fork {
        commands: &["increx"],
        when: |args| has(args, &["nx", "xx"]),
        like: None,
        differs: Differs::Answer,
        how: "NX and XX are supported, and apply to the key.",
    },
    Fork {
        commands: &["lset"],
        when: has_long_index,
        like: None,
        differs: Differs::Answer,
        how: "An index beyond 32 bits is out of range instead of being taken modulo 2^32.",
    },
    Fork {
        commands: &["scan"],
        when: |args| has(args, &["type"]),
        like: Some(Origin::Redis),
        differs: Differs::Answer,
        how: "An unknown TYPE matches nothing and is not an error.",
    },
    Fork {
        commands: &["scan"],
        when: |args| has(args, &["withtype"]),
        like: None,
        differs: Differs::Answer,
        how: "WITHTYPE is supported: as in Upstash, each key is followed by its type.",
    },
    Fork {
        commands: &["set"],
        when: |args| has(args, &["ifne", "ifdeq", "ifdne"]),
        like: Some(Origin::Redis),
        differs: Differs::Answer,
        how: "IFNE, IFDEQ and IFDNE are supported.",
    },
    Fork {
        commands: &["sort", "sort_ro"],
        when: |args| !has(args, &["alpha"]),
        like: Some(Origin::Redis),
        differs: Differs::Answer,
        how: "An empty string sorts as the number 0.",
    },
    Fork {
        commands: &["xadd", "xtrim"],
        when: |args| has(args, &["keepref", "delref", "acked"]),
        like: Some(Origin::Redis),
        differs: Differs::Answer,
        how: "KEEPREF, DELREF and ACKED are supported.",
    },
    Fork {
        commands: &["xadd", "xtrim"],
        when: |args| has(args, &["~"]) && has(args, &["delref", "acked"]),
        like: None,
        differs: Differs::Answer,
        how: "`~` also trims whole blocks with DELREF and ACKED, whereas Redis trims nothing.",
    },
    Fork {
        commands: &["xinfo|groups", "xinfo|stream"],
        when: always,
        like: Some(Origin::Redis),
        differs: Differs::Fields(&["lag", "entries-read"]),
        how: "`lag` counts only entries that still exist, not trimmed ones. `entries-read` never exceeds the \
              number of entries ever added.",
    },
    Fork {
        commands: &["xinfo|stream"],
        when: always,
        like: Some(Origin::Valkey),
        differs: Differs::Lacks(&[
            "idmp-duration",
            "idmp-maxsize",
            "pids-tracked",
            "iids-tracked",
            "iids-added",
            "iids-duplicates",
            "nacked-count",
        ]),
        how: "There are no fields for IDMP and XNACK, which are not supported.",
    },
    Fork {
        commands: &["xreadgroup"],
        when: |args| has(args, &["claim"]),
        like: Some(Origin::Redis),
        differs: Differs::Answer,
        how: "CLAIM is supported.",
    },
    Fork {
        commands: &["zinter", "zinterstore", "zunion", "zunionstore"],
        when: |args| has(args, &["aggregate"]) && has(args, &["count"]),
        like: Some(Origin::Redis),
        differs: Differs::Answer,
        how: "AGGREGATE COUNT is supported.",
    },
    Fork {
        commands: &[
            "zrange",
            "zrangebylex",
            "zrangebyscore",
            "zrangestore",
            "zrevrangebylex",
            "zrevrangebyscore",
        ],
        when: has_negative_offset,
        like: Some(Origin::Redis),
        differs: Differs::Answer,
        how: "A LIMIT with a negative offset returns nothing, even in large sets.",
    },
    Fork {
        commands: &["zscan"],
        when: |args| has(args, &["noscores"]),
        like: Some(Origin::Valkey),
        differs: Differs::Answer,
        how: "NOSCORES is supported.",
    },
];

/// Returns the known differences between `origin` and Ringlane for a call. `name` is the command's name in the table.
pub fn differences<'a>(
    origin: Origin,
    name: &'a str,
    args: &'a [&'a [u8]],
) -> impl Iterator<Item = Differs> + 'a {
    FORKS
        .iter()
        .filter(move |fork| {
            fork.like != Some(origin) && fork.commands.contains(&name) && (fork.when)(args)
        })
        .map(|fork| fork.differs)
}

/// Appends the table of differences to `page` in Markdown.
pub(crate) fn write(page: &mut String) {
    page.push_str("| command | follows | behaviour |\n|---|---|---|\n");
    for fork in FORKS {
        let names: Vec<String> = fork
            .commands
            .iter()
            .map(|name| format!("`{}`", name.to_ascii_uppercase().replace('|', " ")))
            .collect();
        let like = fork.like.map_or_else(|| "neither".to_owned(), |origin| format!("{origin:?}"));
        writeln!(page, "| {} | {like} | {} |", names.join(", "), fork.how)
            .expect("writing to a string cannot fail");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table;

    #[test]
    fn every_fork_names_existing_commands() {
        for name in FORKS.iter().flat_map(|fork| fork.commands) {
            assert!(table::all_with_subcommands().any(|spec| spec.name == *name), "{name}");
        }
    }
}
