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

/// `:`, a sign, 19 digits, CR.
const LINE_BYTES_MAX: usize = 22;

/// An answer in the making, at the end of a buffer.
pub struct Merged {
    merging: Merging,
    version: Version,
    /// Where the answer begins.
    from: Mark,
}

impl Merged {
    /// Begins an answer in `out`; of so many elements, if it is an array.
    #[inline]
    pub fn begin(merge: Merge, elements: usize, version: Version, out: &mut ReplyBuffer) -> Self {
        let from = out.mark();
        let merging = Merging::begin(merge, elements, &mut RespReply::new(out, version));
        Self { merging, version, from }
    }

    /// Adds the next part, which is a stretch of `replies`.
    pub fn add(&mut self, replies: &ReplyBuffer, part: Stretch, out: &mut ReplyBuffer) {
        let head = head_of(replies, part);
        // Clients would take an error among the elements of an MGET for a value.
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

    /// Whether the answer is an error already, whatever parts follow.
    #[inline]
    pub fn is_refused(&self) -> bool {
        self.merging.is_refused()
    }

    /// Ends the answer, and returns its stretch.
    #[inline]
    pub fn finish(&self, out: &mut ReplyBuffer) -> Stretch {
        self.merging.finish(&mut RespReply::new(out, self.version));
        Stretch { from: self.from, to: out.mark() }
    }
}

/// Merges parts that are all there, in their order, into one answer.
pub fn merge_replies(
    merge: Merge,
    version: Version,
    replies: &ReplyBuffer,
    parts: &[Stretch],
    out: &mut ReplyBuffer,
) {
    let of_part = |part: &Stretch| merge.elements_of(head_of(replies, *part).map(|(head, _)| head));
    let is_joined = merge == Merge::SpreadJoin;
    let elements = if is_joined { parts.iter().map(of_part).sum() } else { parts.len() };
    out.bytes.reserve(replies.bytes.len() + LINE_BYTES_MAX + 1);
    let mut merged = Merged::begin(merge, elements, version, out);
    for part in parts {
        merged.add(replies, *part, out);
    }
    merged.finish(out);
}

/// The greatest of some replies, or None unless all are integers.
pub fn greatest_integer(replies: &ReplyBuffer, parts: &[Stretch]) -> Option<i64> {
    parts.iter().try_fold(0, |greatest, part| {
        let Some((Head::Integer(value), _)) = head_of(replies, *part) else { return None };
        Some(value.max(greatest))
    })
}

/// The head of an answer, and its length in bytes. None if there is no answer, or no number or
/// array such as lanes send.
#[inline]
fn head_of(replies: &ReplyBuffer, part: Stretch) -> Option<(Head, usize)> {
    let reply = replies.plain(part);
    let Some(first) = reply.first() else {
        // A long answer may begin with a piece that is shared.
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

/// The number of a `:n`, `*n` or `$n` line and the length of that line.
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
    fn parts_become_one_answer_and_whatever_does_not_fit_an_error() {
        const MISFIT_LINE: &str = "-ERR the answers of several lanes do not fit together\r\n";
        let most = format!(":{}\r\n", i64::MAX);
        for (how, parts, expected) in [
            (Merge::Ordered, &["$1\r\na\r\n", "$-1\r\n"][..], "*2\r\n$1\r\na\r\n$-1\r\n"),
            (Merge::Ordered, &["-ERR no\r\n", ":1\r\n"], "*2\r\n-ERR no\r\n:1\r\n"),
            (Merge::Ordered, &[":1\r\n", ""], MISFIT_LINE),
            (Merge::Sum, &[":1\r\n", ":-3\r\n"], ":-2\r\n"),
            (Merge::Sum, &[":1\r\n", "-ERR no\r\n", "-ERR nor this\r\n"], "-ERR no\r\n"),
            (Merge::SpreadSum, &[":1\r\n", "+OK\r\n", "-ERR no\r\n"], MISFIT_LINE),
            (Merge::SpreadSum, &[":1\r\n", &most], MISFIT_LINE),
            (Merge::SpreadSum, &[":1\r\n", ":1"], MISFIT_LINE),
            (Merge::SpreadSum, &[":1\r\n", ":\r\n"], MISFIT_LINE),
            (Merge::SpreadSum, &[":1\r\n", ":123456789012345678901234567890\r\n"], MISFIT_LINE),
            (Merge::SpreadJoin, &["*1\r\n:1\r\n", "*0\r\n", "*1\r\n:2\r\n"], "*2\r\n:1\r\n:2\r\n"),
            (Merge::SpreadJoin, &["*1\r\n:1\r\n", "*-1\r\n"], MISFIT_LINE),
            (Merge::SpreadJoin, &["*1\r\n:1\r\n", "*x\r\n"], MISFIT_LINE),
            (Merge::SpreadJoin, &["*1\r\n:1\r\n", "-ERR no\r\n"], "-ERR no\r\n"),
            (Merge::SpreadOk, &["+OK\r\n", "+OK\r\n"], "+OK\r\n"),
            (Merge::SpreadOk, &["+OK\r\n", "-ERR no\r\n", "+OK\r\n"], "-ERR no\r\n"),
            (Merge::Pick, &["$-1\r\n", "$1\r\na\r\n", "$1\r\nb\r\n"], "$1\r\na\r\n"),
            (Merge::Pick, &["_\r\n", "_\r\n"], "_\r\n"),
        ] {
            let expected = format!("+before\r\n{expected}");
            assert_eq!(merged(how, Version::Resp2, parts), expected, "{how:?} of {parts:?}");
        }
    }
}
