//! Translates `get`, `gets`, `gat` and `gats` key by key, so that their lines may have any length.

use super::text::next_key;
use super::words::{Words, time};
use super::{BAD_FORMAT, BAD_TIME, State, Step};
use crate::commands::{Command, Letter};
use crate::pending::{Form, Text};
use crate::statistics::Tally;
use crate::{KEY_BYTES_MAX, Keyspace};

#[derive(Clone, Copy, Debug)]
pub struct Retrieval {
    command: Command,
    with_cas: bool,
}

impl Retrieval {
    #[inline]
    pub fn named(name: &[u8]) -> Option<Self> {
        let command = match name {
            b"get" | b"gets" => Command::Get,
            b"gat" | b"gats" => Command::Touch,
            _ => return None,
        };
        Some(Self { command, with_cas: name.ends_with(b"s") })
    }
}

impl Step<'_> {
    /// Translates a complete line with one key. If it has more, this returns them for the next steps.
    pub(super) fn retrieve<'a>(
        &mut self,
        retrieval: Retrieval,
        mut words: Words<'a>,
    ) -> Result<Option<&'a [u8]>, &'static str> {
        let has_time = self.add_retrieval_options(retrieval, &mut words);
        let keys = words.0;
        let first = next_key(&mut words)?;
        has_time.ok_or(BAD_TIME)?;
        if words.clone().next().is_none() {
            self.send_read(retrieval, first, true);
            return Ok(None);
        }
        if words.any(|key| key.len() > KEY_BYTES_MAX) {
            return Err(BAD_FORMAT);
        }
        self.expect_keys(retrieval);
        Ok(Some(keys))
    }

    /// Takes the beginning of a line that exceeds the limit, and returns how many bytes it has used.
    pub(super) fn begin_long_line(&mut self, start: &[u8]) -> usize {
        let mut words = Words(start);
        if let Some(retrieval) = words.next().and_then(Retrieval::named)
            && self.add_retrieval_options(retrieval, &mut words).is_some()
            && !words.0.is_empty()
            && !self.requests.needs_login
        {
            self.expect_keys(retrieval);
        } else {
            self.quit();
        }
        start.len() - words.0.len()
    }

    /// Reads a space, a key or the end of the line.
    pub(super) fn read_key(&mut self, input: &[u8], retrieval: Retrieval) -> Option<usize> {
        const WINDOW_BYTES: usize = KEY_BYTES_MAX + 2;
        let window = &input[..input.len().min(WINDOW_BYTES)];
        let end = memchr::memchr2(b' ', b'\n', window)
            .or((window.len() == WINDOW_BYTES).then_some(WINDOW_BYTES))?;
        let (word, is_last) = (&window[..end], window.get(end) == Some(&b'\n'));
        let key = word.strip_suffix(b"\r").filter(|_| is_last).unwrap_or(word);
        if key.is_empty() {
            if is_last {
                self.answer_line("END");
                self.requests.state = State::Request;
            }
            return Some(end + 1);
        }
        if key.len() > KEY_BYTES_MAX {
            self.answer_line(BAD_FORMAT);
            self.requests.state = State::DiscardedLine;
            return Some(end);
        }
        self.send_read(retrieval, key, false);
        if matches!(self.options.keyspace, Keyspace::Unavailable(_)) {
            self.requests.state = State::DiscardedLine;
        }
        Some(end + usize::from(!is_last))
    }

    /// Returns None if the expiry is missing or malformed.
    fn add_retrieval_options(&mut self, retrieval: Retrieval, words: &mut Words<'_>) -> Option<()> {
        self.letters().add_if(retrieval.with_cas, Letter::ReportsCas);
        if retrieval.command == Command::Touch {
            self.letters().add_number(Letter::Ttl, words.next().and_then(time)?);
        }
        Some(())
    }

    fn expect_keys(&mut self, retrieval: Retrieval) {
        self.letters().add(Letter::AmongMany);
        self.requests.state = State::Keys(retrieval);
    }

    fn send_read(
        &mut self,
        Retrieval { command, with_cas }: Retrieval,
        key: &[u8],
        is_alone: bool,
    ) {
        self.pending.echo().extend_from_slice(key);
        let tally = if command == Command::Get { Tally::Get } else { Tally::Touch };
        self.send_for_key(command, key, Form::Text(Text::Get { with_cas, is_alone }), tally);
    }
}
