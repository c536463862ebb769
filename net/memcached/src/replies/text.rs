//! Writes the replies of the text dialect.

use super::report::{Outcome, Report};
use super::{Sink, code_of};
use crate::pending::Text;
use crate::{Options, put_all, put_number};

pub const BAD_CHUNK: &[u8] = b"CLIENT_ERROR bad data chunk\r\n";
pub const NOT_A_NUMBER: &[u8] = b"CLIENT_ERROR cannot increment or decrement non-numeric value\r\n";

#[inline]
pub fn put_reply(
    text: Text,
    key: &[u8],
    report: &Report,
    options: &Options,
    out: &mut Vec<u8>,
) -> Sink {
    let line: &[u8] = match (text, report.outcome) {
        (Text::Get { with_cas, is_alone }, _) if report.has_value => {
            put_all(out, [b"VALUE ", key, b" "]);
            put_number(out, report.flags.into());
            out.push(b' ');
            put_number(out, report.value_bytes);
            if with_cas {
                out.push(b' ');
                put_number(out, report.cas(options));
            }
            out.extend_from_slice(b"\r\n");
            return Sink::Client(if is_alone { b"\r\nEND\r\n" } else { b"\r\n" });
        }
        (Text::Get { is_alone: true, .. }, _) => b"END\r\n",
        (Text::Get { is_alone: false, .. }, _) => b"",
        (Text::Stats, _) => return Sink::Stats,
        (Text::BadChunk, _) => BAD_CHUNK,
        (Text::Flush, _) => b"OK\r\n",
        (_, Outcome::Missing) => b"NOT_FOUND\r\n",
        (_, Outcome::NotStored | Outcome::OutOfMemory | Outcome::Failed) => b"NOT_STORED\r\n",
        (_, Outcome::OtherCas) => b"EXISTS\r\n",
        (_, Outcome::NotANumber) => NOT_A_NUMBER,
        (Text::Store | Text::Login, Outcome::Done) => b"STORED\r\n",
        (Text::Delete, Outcome::Done) => b"DELETED\r\n",
        (Text::Touch, Outcome::Done) => b"TOUCHED\r\n",
        (Text::Count, Outcome::Done) => {
            put_number(out, report.counter);
            b"\r\n"
        }
    };
    out.extend_from_slice(line);
    Sink::Nowhere
}

/// Clients compare the wording of some errors.
pub fn put_error(message: &[u8], out: &mut Vec<u8>) {
    match code_of(message) {
        b"OOM" => out.extend_from_slice(b"SERVER_ERROR out of memory storing object"),
        b"NOAUTH" => out.extend_from_slice(b"CLIENT_ERROR unauthenticated"),
        b"WRONGPASS" => out.extend_from_slice(b"CLIENT_ERROR authentication failure"),
        _ => put_all(out, [b"SERVER_ERROR ", message.strip_prefix(b"ERR ").unwrap_or(message)]),
    }
    out.extend_from_slice(b"\r\n");
}
