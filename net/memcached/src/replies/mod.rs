//! Reads RESP2 replies piece by piece, and pairs them with the pending requests. Values are passed on as they arrive.

mod binary;
mod listing;
mod meta;
mod report;
pub mod stats;
mod text;

use crate::listing::Listing;
use crate::packet::Packet;
use crate::pending::{Form, Pending, Text};
use crate::statistics::Tally;
use crate::{DURATION_MAX, Flush, Host, INFO_BYTES_MAX, REPLY_LINE_BYTES_MAX, decimal};
pub use report::Outcome;
use report::Report;

const MAY_NOT_FLUSH: &[u8] =
    b"NOPERM this user may not run the command behind flush_all, or it is disabled";

/// What becomes of the bulk string that is being read.
#[derive(Clone, Copy, Debug, Default)]
enum Sink {
    #[default]
    Nowhere,
    /// These bytes follow it.
    Client(&'static [u8]),
    Stats,
    Listing,
}

#[derive(Debug, Default)]
pub struct Replies {
    pub is_binary: bool,
    pub is_finished: bool,
    pub failed_reads: u64,
    /// Whether the login that has just been answered was accepted.
    pub login: Option<bool>,
    pub last_outcome: Outcome,
    pub flush: Option<Flush>,
    pub listing: Option<Box<Listing>>,
    /// The beginning of a line, or of a string in the reply to `INFO` or `SCAN`.
    partial: Vec<u8>,
    /// The bytes of a bulk string that are still to come, including its terminator.
    bulk_left: usize,
    sink: Sink,
    /// How many elements of this reply follow the current one.
    elements_left: usize,
    /// Whether a reply has begun, and if so whether a request was waiting for it.
    is_solicited: Option<bool>,
    report: Report,
}

impl Replies {
    pub fn translate(
        &mut self,
        mut resp: &[u8],
        pending: &mut Pending,
        host: &Host<'_>,
        out: &mut Vec<u8>,
    ) {
        while !resp.is_empty() && !self.is_finished {
            self.is_solicited.get_or_insert(!pending.is_empty());
            if self.bulk_left > 0 {
                let (piece, later) = resp.split_at(self.bulk_left.min(resp.len()));
                self.read_bulk(piece, pending, host, out);
                resp = later;
                continue;
            }
            let Some(end) = resp.iter().position(|byte| *byte == b'\n') else {
                return self.keep(resp, REPLY_LINE_BYTES_MAX);
            };
            if self.partial.is_empty() {
                self.read_line(&resp[..end.min(REPLY_LINE_BYTES_MAX)], pending, host, out);
            } else {
                self.keep(&resp[..end], REPLY_LINE_BYTES_MAX);
                let line = std::mem::take(&mut self.partial);
                self.read_line(&line, pending, host, out);
            }
            resp = &resp[end + 1..];
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.partial.capacity() + self.listing.as_ref().map_or(0, |it| it.memory_bytes())
    }

    fn keep(&mut self, bytes: &[u8], bytes_max: usize) {
        self.partial.extend_from_slice(&bytes[..bytes.len().min(bytes_max - self.partial.len())]);
    }

    /// The request that the current element answers. Only the last element of a reply does.
    #[inline]
    fn request<'a>(&self, pending: &'a Pending) -> Option<(Form, &'a [u8])> {
        pending.oldest().filter(|_| self.elements_left == 0 && self.is_solicited == Some(true))
    }

    fn read_line(
        &mut self,
        line: &[u8],
        pending: &mut Pending,
        host: &Host<'_>,
        out: &mut Vec<u8>,
    ) {
        if pending.tally() == Tally::Flush && self.accept_delayed_flush(pending, host, out) {
            return self.end_element(pending, host, out);
        }
        match line.strip_suffix(b"\r").unwrap_or(line) {
            b"$-1" | b"*-1" | b"*0" | b":0" => self.report.outcome = Outcome::Missing,
            [b'*', count @ ..] => {
                let count: usize = decimal(count).unwrap_or(0);
                self.elements_left = self.elements_left.saturating_add(count.saturating_sub(1));
                return;
            }
            [b'$', length @ ..] => {
                let bytes: usize = decimal::<u32>(length).unwrap_or(0) as usize;
                (self.report.has_value, self.report.value_bytes) = (true, bytes as u64);
                self.bulk_left = bytes + 2;
            }
            [b'+', text @ ..] => self.report.read(text),
            [b'-', message @ ..] => {
                self.read_error(message, pending, out);
                return self.end_element(pending, host, out);
            }
            _ => {}
        }
        self.sink = match self.request(pending) {
            _ if self.listing.is_some() && self.is_scan_string(pending) => Sink::Listing,
            Some(request) => self.answer(request, host, out),
            None => Sink::Nowhere,
        };
        if self.bulk_left == 0 {
            self.end_element(pending, host, out);
        }
    }

    fn is_scan_string(&self, pending: &Pending) -> bool {
        self.bulk_left > 0 && matches!(pending.oldest(), Some((Form::Scan, _)))
    }

    /// Answers the oldest request, whatever the server has replied, if it is a delayed flush.
    #[cold]
    fn accept_delayed_flush(
        &mut self,
        pending: &Pending,
        host: &Host<'_>,
        out: &mut Vec<u8>,
    ) -> bool {
        let Some((form, &[a, b, c, d])) = self.request(pending) else { return false };
        if (host.may_flush)() {
            let time = u32::from_be_bytes([a, b, c, d]);
            let now = if time > DURATION_MAX { host.unix_seconds } else { 0 };
            self.flush = Some(Flush::Delayed(u64::from(time).saturating_sub(now)));
            self.answer((form, b""), host, out);
        } else {
            self.report.outcome = Outcome::Failed;
            put_error(form, MAY_NOT_FLUSH, out);
        }
        true
    }

    /// Writes a reply up to its value.
    #[inline]
    fn answer(&mut self, (form, echo): (Form, &[u8]), host: &Host<'_>, out: &mut Vec<u8>) -> Sink {
        if form.is_login() {
            self.login = Some(true);
        }
        match form {
            Form::Fixed | Form::Attached | Form::Closing | Form::Scan => Sink::Nowhere,
            Form::Listed => {
                if let Some(listing) = &mut self.listing
                    && self.report.outcome == Outcome::Done
                    && listing.admits_item()
                {
                    listing::put_item(listing.format(), echo, &self.report, host, out);
                }
                Sink::Nowhere
            }
            Form::Text(text) => text::put_reply(text, echo, &self.report, host.options, out),
            Form::Meta(meta) => meta::put_reply(meta, echo, &self.report, out),
            Form::Binary(packet) => {
                binary::put_reply(packet, echo, &self.report, host.options, out)
            }
        }
    }

    #[cold]
    fn read_error(&mut self, message: &[u8], pending: &Pending, out: &mut Vec<u8>) {
        if self.is_solicited == Some(false) {
            // The server is closing the connection, and says why.
            if self.is_binary {
                binary::put_error(Packet { opcode: 0, opaque: [0; 4] }, message, out);
            } else {
                text::put_error(message, out);
            }
            self.is_finished = true;
        }
        let Some((form, _)) = self.request(pending) else { return };
        let is_full = code_of(message) == b"OOM";
        self.report.outcome = if is_full { Outcome::OutOfMemory } else { Outcome::Failed };
        if form == Form::Listed && is_denial(message) && message.ends_with(b" key") {
            // The listing leaves out the keys that the user may not read.
            return;
        }
        // Tools would wait forever for the last line of a listing.
        self.is_finished |= matches!(form, Form::Scan | Form::Listed);
        if form.is_login() {
            self.login = Some(false);
        }
        if let Form::Text(Text::Get { is_alone: false, .. }) = form {
            // Earlier values have left and later ones follow, so there is no place for an error.
            if !is_denial(message) {
                self.failed_reads += 1;
                return;
            }
            self.is_finished = true;
        }
        put_error(form, message, out);
    }

    fn read_bulk(
        &mut self,
        piece: &[u8],
        pending: &mut Pending,
        host: &Host<'_>,
        out: &mut Vec<u8>,
    ) {
        let content = &piece[..piece.len().min(self.bulk_left.saturating_sub(2))];
        match self.sink {
            Sink::Nowhere => {}
            Sink::Client(_) => out.extend_from_slice(content),
            Sink::Stats => self.keep(content, INFO_BYTES_MAX),
            Sink::Listing => {
                self.keep(content, self.listing.as_ref().map_or(0, |it| it.string_bytes_max()));
            }
        }
        self.bulk_left -= piece.len();
        if self.bulk_left == 0 {
            self.end_element(pending, host, out);
        }
    }

    fn end_element(&mut self, pending: &mut Pending, host: &Host<'_>, out: &mut Vec<u8>) {
        if let (Sink::Listing, Some(listing)) = (self.sink, &mut self.listing) {
            listing.add_string(&self.partial);
            self.partial.clear();
        }
        if self.elements_left > 0 {
            self.elements_left -= 1;
            return;
        }
        if let Some((form, echo)) = self.request(pending) {
            let (tally, outcome) = (pending.tally(), self.report.outcome);
            match std::mem::take(&mut self.sink) {
                _ if tally == Tally::Flush => {
                    if echo.is_empty() && outcome == Outcome::Done {
                        self.flush = Some(Flush::Done);
                    }
                }
                Sink::Nowhere if matches!(form, Form::Fixed | Form::Closing) => {
                    out.extend_from_slice(echo);
                }
                Sink::Nowhere | Sink::Listing => {}
                Sink::Client(end) => out.extend_from_slice(end),
                Sink::Stats => {
                    stats::put_group(form, echo, &std::mem::take(&mut self.partial), host, out);
                }
            }
            self.is_finished |= matches!(form, Form::Closing);
            self.last_outcome = outcome;
            host.statistics.count(host.lane, tally, outcome);
            pending.pop();
            while !self.is_finished
                && let Some((Form::Attached, echo)) = pending.oldest()
            {
                out.extend_from_slice(echo);
                host.statistics.count(host.lane, pending.tally(), Outcome::Done);
                pending.pop();
            }
        }
        (self.is_solicited, self.report) = (None, Report::default());
    }
}

/// Writes the reply to a request that has failed with this message.
pub fn put_error(form: Form, message: &[u8], out: &mut Vec<u8>) {
    match form {
        Form::Fixed | Form::Attached | Form::Closing => {}
        Form::Text(Text::BadChunk) => out.extend_from_slice(text::BAD_CHUNK),
        Form::Scan | Form::Listed | Form::Text(_) | Form::Meta(_) => text::put_error(message, out),
        Form::Binary(packet) => binary::put_error(packet, message, out),
    }
}

/// The first word of a RESP error.
fn code_of(message: &[u8]) -> &[u8] {
    message.split(|byte| *byte == b' ').next().unwrap_or_default()
}

fn is_denial(message: &[u8]) -> bool {
    matches!(code_of(message), b"NOPERM" | b"NOAUTH")
}
