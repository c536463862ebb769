//! Parses and checks versions, tokens, tags and durations.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use ringlane_base::number;
use ringlane_store::{
    Annotations, CLASS_TAG_PREFIX, Key, Metadata, Stamp, Store, TAG_BYTES_MAX, TAGS_MAX,
    is_valid_tag,
};

use crate::parse::printable;
use crate::{CommandError, Reply};

/// The most bytes of an argument that an error message quotes.
const SHOWN_BYTES_MAX: usize = 64;

pub const NOT_UPGRADED: CommandError = CommandError::Fixed(
    "TRYAGAIN This command needs a cluster whose nodes all run this version or a later one: see \
     `ringlane cluster status`",
);

pub fn no_such_class(name: &[u8]) -> CommandError {
    CommandError::Text(format!("ERR no such class '{}'", printable(name, SHOWN_BYTES_MAX)))
}

/// Parses a version or a token. `kind` is its name in the error message.
pub fn stamp(kind: &str, text: &[u8]) -> Result<Stamp, CommandError> {
    Stamp::parse(text).ok_or_else(|| {
        CommandError::Text(format!("ERR invalid {kind} '{}'", printable(text, SHOWN_BYTES_MAX)))
    })
}

/// Writes a stamp as a string, because Lua and JavaScript would round the number.
pub fn write_stamp(reply: &mut dyn Reply, stamp: Option<Stamp>) {
    match stamp {
        Some(stamp) => reply.bulk(itoa::Buffer::new().format(stamp.0).as_bytes()),
        None => reply.null(),
    }
}

pub fn milliseconds(
    name: &str,
    text: &[u8],
    range: RangeInclusive<u64>,
) -> Result<u64, CommandError> {
    let ms = number::parse_integer(text)
        .and_then(|it| u64::try_from(it).ok())
        .filter(|it| range.contains(it));
    ms.ok_or_else(|| {
        CommandError::Text(format!(
            "ERR {name} must be an integer from {} to {} milliseconds",
            range.start(),
            range.end()
        ))
    })
}

/// Parses options that each take a number of milliseconds. `options` lists their names and maximums, and the values are
/// returned in the same order.
pub fn durations<const N: usize>(
    words: &[&[u8]],
    options: [(&str, u64); N],
) -> Result<[Option<u64>; N], CommandError> {
    let mut values = [None; N];
    for pair in words.chunks(2) {
        let at = options.iter().position(|(name, _)| crate::parse::is(pair[0], name)).ok_or_else(
            || {
                CommandError::Text(format!(
                    "ERR syntax error: unknown option '{}'",
                    printable(pair[0], SHOWN_BYTES_MAX)
                ))
            },
        )?;
        let (name, most) = options[at];
        values[at] = Some(milliseconds(name, pair.get(1).copied().unwrap_or_default(), 0..=most)?);
    }
    Ok(values)
}

fn too_many_tags() -> CommandError {
    CommandError::Text(format!("ERR too many tags: the limit is {TAGS_MAX}"))
}

/// Checks the tags that a client or an origin names.
pub fn check_tags(tags: &[&[u8]]) -> Result<(), CommandError> {
    if tags.len() > TAGS_MAX {
        return Err(too_many_tags());
    }
    let invalid =
        tags.iter().find(|tag| !is_valid_tag(tag) || tag.starts_with(CLASS_TAG_PREFIX.as_bytes()));
    invalid.map_or(Ok(()), |tag| Err(CommandError::Text(format!(
        "ERR invalid tag '{}': a tag has 1 to {TAG_BYTES_MAX} bytes, no space or comma, and does not begin with \
         '{CLASS_TAG_PREFIX}'", printable(tag, SHOWN_BYTES_MAX)))))
}

/// Takes `count tag [tag ...]` from the remaining arguments.
pub fn take_tags<'a>(
    rest: &mut std::slice::Iter<'a, &'a [u8]>,
) -> Result<&'a [&'a [u8]], CommandError> {
    let count = rest.next().and_then(|it| usize::try_from(number::parse_integer(it)?).ok());
    let (tags, after) = count
        .and_then(|count| rest.as_slice().split_at_checked(count))
        .ok_or(CommandError::Fixed("ERR syntax error: TAGS needs a count and that many tags"))?;
    *rest = after.iter();
    check_tags(tags).map(|()| tags)
}

/// Checks that the tags in `new` do not give the key more than `TAGS_MAX`. `keeps_tags` is true if its present tags
/// stay.
pub fn check_annotations(
    store: &mut Store,
    key: &Key<'_>,
    new: Annotations<'_>,
    keeps_tags: bool,
) -> Result<(), CommandError> {
    if keeps_tags && !new.tags.is_empty() {
        let metadata = store.metadata(key);
        let all = || metadata.iter().flat_map(Metadata::tags).chain(new.tags.iter().copied());
        if all().count() > TAGS_MAX && all().collect::<BTreeSet<_>>().len() > TAGS_MAX {
            return Err(too_many_tags());
        }
    }
    Ok(())
}

/// Checks that these memcached flags would reach every replica and region that gets the key's value.
#[inline]
pub fn check_flags(store: &Store, key: &Key<'_>, flags: u32) -> Result<(), CommandError> {
    if flags == 0 {
        Ok(())
    } else if !store.accepts_flags() {
        Err(NOT_UPGRADED)
    } else if store.is_counter(key.bytes) {
        Err(CommandError::Fixed("ERR a key of a class with 'regions sum' cannot have flags"))
    } else {
        Ok(())
    }
}
