//! This module merges the encoded replies of several lanes into one. `ringlane_command::merge` decides what each part
//! contributes, and this module reads and copies the bytes. Parts may come from other nodes, so a malformed part
//! becomes an error for the client.

use ringlane_base::number::parse_integer;
use ringlane_command::Merge;
use ringlane_command::merge::{Head, MISFIT, Merging, Use};
use ringlane_io::reply_buffer::{Mark, ReplyBuffer, Stretch};
use ringlane_resp::Version;
use ringlane_session::reply::RespReply;

/// The error of a node that answers stale reads, for a key that it cannot read.
pub const UNREADABLE_KEY: &str = "CLUSTERDOWN This node cannot reach a majority of the Raft voters, and has no replica \
    that may answer for a key of the command.";

/// The maximum length of an integer line before its LF: the type byte, a sign, 19 digits and CR.
const LINE_BYTES_MAX: usize = 22;

/// A merged reply that is being built at the end of a buffer.
pub struct Merged {
    merging: Merging,
    version: Version,
    /// The start of the reply in the buffer.
    from: Mark,
}

impl Merged {
    /// Starts a reply in `out`. `elements` is its length if it is an array.
    #[inline]
    pub fn begin(merge: Merge, elements: usize, version: Version, out: &mut ReplyBuffer) -> Self {
        let from = out.mark();
        let merging = Merging::begin(merge, elements, &mut RespReply::new(out, version));
        Self { merging, version, from }
    }

    /// Adds the next part, which is a range of `replies`.
    pub fn add(&mut self, replies: &ReplyBuffer, part: Stretch, out: &mut ReplyBuffer) {
        let head = head_of(replies, part);
        // These errors fail the whole reply, because clients would mistake an error inside an MGET array for a value.
        let fails_all = matches!(head, Some((Head::Error, _)))
            && ["ORIGIN ", "OOM ", "NOPERM ", UNREADABLE_KEY]
                .iter()
                .any(|start| replies.plain(part)[1..].starts_with(start.as_bytes()));
        match if fails_all {
            self.merging.refuse()
        } else {
            self.merging.add(head.map(|(head, _)| head))
        } {
            Use::Drop => {}
            Use::Append => out.append(replies, part),
            Use::AppendElements => {
                let header = head.map_or(0, |(_, length)| length);
                out.append(replies, Stretch { from: part.from.after(header), to: part.to });
            }
            Use::Replace => {
                out.truncate(self.from);
                out.append(replies, part);
            }
            Use::Refuse => {
                out.truncate(self.from);
                RespReply::new(out, self.version).error_line(&MISFIT);
            }
        }
    }

    /// Returns whether the reply is already an error, regardless of the remaining parts.
    #[inline]
    pub fn is_refused(&self) -> bool {
        self.merging.is_refused()
    }

    /// Completes the reply, and returns its range in `out`.
    #[inline]
    pub fn finish(&self, out: &mut ReplyBuffer) -> Stretch {
        self.merging.finish(&mut RespReply::new(out, self.version));
        Stretch { from: self.from, to: out.mark() }
    }
}

/// Merges a complete list of parts, in order, into one reply.
pub fn merge_replies(
    merge: Merge,
    version: Version,
    replies: &ReplyBuffer,
    parts: &[Stretch],
    out: &mut ReplyBuffer,
) {
    let of_part = |part: &Stretch| merge.elements_of(head_of(replies, *part).map(|(head, _)| head));
    let is_joined = merge == Merge::BroadcastJoin;
    let elements = if is_joined { parts.iter().map(of_part).sum() } else { parts.len() };
    out.bytes.reserve(replies.bytes.len() + LINE_BYTES_MAX + 1);
    let mut merged = Merged::begin(merge, elements, version, out);
    for part in parts {
        merged.add(replies, *part, out);
    }
    merged.finish(out);
}

/// Returns the greatest of the integer replies, but at least 0. Returns `None` if any reply is not an integer.
pub fn greatest_integer(replies: &ReplyBuffer, parts: &[Stretch]) -> Option<i64> {
    parts.iter().try_fold(0, |greatest, part| {
        let Some((Head::Integer(value), _)) = head_of(replies, *part) else { return None };
        Some(value.max(greatest))
    })
}

/// Classifies a reply by its first line, and returns that line's length for an integer or array. Returns `None` if the
/// reply is empty or the line is malformed.
#[inline]
fn head_of(replies: &ReplyBuffer, part: Stretch) -> Option<(Head, usize)> {
    let reply = replies.plain(part);
    let Some(first) = reply.first() else {
        // A long reply may start with a shared blob instead of inline bytes.
        return (part.from != part.to).then_some((Head::Other, 0));
    };
    Some(match first {
        b'-' => (Head::Error, 0),
        b':' => {
            let (value, length) = header_number(reply)?;
            (Head::Integer(value), length)
        }
        b'*' => {
            let (elements, length) = header_number(reply)?;
            let head = usize::try_from(elements).map_or(Head::Null, Head::Array);
            (head, length)
        }
        b'_' => (Head::Null, 0),
        b'$' if reply.starts_with(b"$-1\r\n") => (Head::Null, 0),
        _ => (Head::Other, 0),
    })
}

/// Parses a `:n`, `*n` or `$n` line, and returns the number and the line's length.
pub(crate) fn header_number(reply: &[u8]) -> Option<(i64, usize)> {
    let end = reply.iter().take(LINE_BYTES_MAX).position(|&byte| byte == b'\r')?;
    if reply.get(end + 1) != Some(&b'\n') {
        return None;
    }
    Some((parse_integer(reply.get(1..end)?)?, end + 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged(how: Merge, version: Version, parts: &[&str]) -> String {
        let mut replies = ReplyBuffer::default();
        let parts: Vec<Stretch> = parts
            .iter()
            .map(|part| {
                let from = replies.mark();
                replies.bytes.extend_from_slice(part.as_bytes());
                Stretch { from, to: replies.mark() }
            })
            .collect();
        let mut out = ReplyBuffer::default();
        out.bytes.extend_from_slice(b"+before\r\n");
        merge_replies(how, version, &replies, &parts, &mut out);
        String::from_utf8(out.bytes).expect("text")
    }

    #[test]
    fn parts_are_merged_and_malformed_parts_become_an_error() {
        const MISFIT_LINE: &str = "-ERR the answers of several lanes do not fit together\r\n";
        let most = format!(":{}\r\n", i64::MAX);
        for (how, parts, expected) in [
            (Merge::Ordered, &["$1\r\na\r\n", "$-1\r\n"][..], "*2\r\n$1\r\na\r\n$-1\r\n"),
            (Merge::Ordered, &["-ERR no\r\n", ":1\r\n"], "*2\r\n-ERR no\r\n:1\r\n"),
            (Merge::Ordered, &[":1\r\n", ""], MISFIT_LINE),
            (Merge::Sum, &[":1\r\n", ":-3\r\n"], ":-2\r\n"),
            (Merge::Sum, &[":1\r\n", "-ERR no\r\n", "-ERR nor this\r\n"], "-ERR no\r\n"),
            (Merge::BroadcastSum, &[":1\r\n", "+OK\r\n", "-ERR no\r\n"], MISFIT_LINE),
            (Merge::BroadcastSum, &[":1\r\n", &most], MISFIT_LINE),
            (Merge::BroadcastSum, &[":1\r\n", ":1"], MISFIT_LINE),
            (Merge::BroadcastSum, &[":1\r\n", ":\r\n"], MISFIT_LINE),
            (Merge::BroadcastSum, &[":1\r\n", ":123456789012345678901234567890\r\n"], MISFIT_LINE),
            (
                Merge::BroadcastJoin,
                &["*1\r\n:1\r\n", "*0\r\n", "*1\r\n:2\r\n"],
                "*2\r\n:1\r\n:2\r\n",
            ),
            (Merge::BroadcastJoin, &["*1\r\n:1\r\n", "*-1\r\n"], MISFIT_LINE),
            (Merge::BroadcastJoin, &["*1\r\n:1\r\n", "*x\r\n"], MISFIT_LINE),
            (Merge::BroadcastJoin, &["*1\r\n:1\r\n", "-ERR no\r\n"], "-ERR no\r\n"),
            (Merge::BroadcastOk, &["+OK\r\n", "+OK\r\n"], "+OK\r\n"),
            (Merge::BroadcastOk, &["+OK\r\n", "-ERR no\r\n", "+OK\r\n"], "-ERR no\r\n"),
            (Merge::Pick, &["$-1\r\n", "$1\r\na\r\n", "$1\r\nb\r\n"], "$1\r\na\r\n"),
            (Merge::Pick, &["_\r\n", "_\r\n"], "_\r\n"),
        ] {
            let expected = format!("+before\r\n{expected}");
            assert_eq!(merged(how, Version::Resp2, parts), expected, "{how:?} of {parts:?}");
        }
    }
}
