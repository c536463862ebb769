//! Reads a line, and translates the commands of the text dialect other than its reads.

use super::retrieval::Retrieval;
use super::words::{Words, time};
use super::{BAD_FORMAT, BAD_TIME, State, Step, Storage};
use crate::commands::Letter;
use crate::pending::{Form, Text, Verb};
use crate::statistics::Tally;
use crate::{KEY_BYTES_MAX, LINE_BYTES_MAX, TEXT_VALUE_BYTES_MAX, VERSION, decimal, put_all};

/// A refused request is answered with this line.
pub type Refusable = Result<(), &'static str>;

/// The shortest command, `mn`, has this many bytes with the end of its line.
const LINE_BYTES_MIN: usize = 4;

impl Step<'_> {
    pub(super) fn read_line(&mut self, input: &[u8]) -> Option<usize> {
        let window = &input[..input.len().min(LINE_BYTES_MAX)];
        let Some(end) = memchr::memchr(b'\n', window) else {
            return (window.len() == LINE_BYTES_MAX).then(|| self.begin_long_line(window));
        };
        let line = window[..end].strip_suffix(b"\r").unwrap_or(&window[..end]);
        let mut words = Words(line);
        let name = words.next().unwrap_or_default();
        let result = if self.requests.needs_login {
            self.begin_text_login(name, words)
        } else if let Some(retrieval) = Retrieval::named(name) {
            match self.retrieve(retrieval, words) {
                Ok(Some(keys)) => return Some(line.len() - keys.len()),
                other => other.map(drop),
            }
        } else if end + 1 < LINE_BYTES_MIN {
            Err(BAD_FORMAT)
        } else {
            self.run_command(name, words)
        };
        if let Err(refusal) = result {
            self.answer_line(refusal);
        }
        Some(end + 1)
    }

    /// Reads the length of a value. From here on, a refusal cannot leave the value to be read as requests.
    pub(super) fn announce_value(&mut self, length: &[u8]) -> Option<usize> {
        let bytes = decimal(length).filter(|bytes| *bytes <= TEXT_VALUE_BYTES_MAX);
        match bytes {
            Some(bytes) => self.discard(bytes + 2),
            None if length.iter().all(u8::is_ascii_digit) => {
                self.requests.state = State::EndlessValue;
            }
            None => {}
        }
        bytes
    }

    fn run_command(&mut self, name: &[u8], words: Words<'_>) -> Refusable {
        match name {
            b"mg" => return self.meta(Verb::Get { known_cas: 0 }, words),
            b"ms" => return self.meta(Verb::Set { value_bytes: 0 }, words),
            b"md" => return self.meta(Verb::Delete, words),
            b"ma" => return self.meta(Verb::Count, words),
            b"me" => return self.meta(Verb::Examine, words),
            b"mn" => self.answer_line("MN"),
            b"version" => {
                self.answer(|out| put_all(out, [b"VERSION ", VERSION.as_bytes(), b"\r\n"]));
            }
            b"stats" => return self.text_stats(words),
            b"lru_crawler" => return self.crawl(words),
            _ => {
                // The client reads nothing, so an error would be paired with its next request.
                // The only word after `delete` is its key, whatever it says.
                let is_silent = words.final_word() == b"noreply"
                    && (name != b"delete" || words.clone().count() > 1);
                let result = self.run_silenceable(name, words, is_silent);
                return if is_silent { Ok(()) } else { result };
            }
        }
        Ok(())
    }

    fn text_stats(&mut self, mut words: Words<'_>) -> Refusable {
        match words.next().unwrap_or_default() {
            b"cachedump" => return self.cache_dump(words),
            b"detail" => self.answer_line(match words.next() {
                Some(b"on" | b"off") => "OK",
                Some(b"dump") => "END",
                _ => "CLIENT_ERROR usage: stats detail on|off|dump",
            }),
            group if self.stats(group, Form::Text(Text::Stats)) => {}
            _ => return Err("ERROR"),
        }
        Ok(())
    }

    fn run_silenceable(&mut self, name: &[u8], mut words: Words<'_>, is_silent: bool) -> Refusable {
        let form = |text| if is_silent { Form::Fixed } else { Form::Text(text) };
        match name {
            b"set" | b"cas" => self.text_store(words, None, name == b"cas", form(Text::Store))?,
            b"add" => self.text_store(words, Some(Letter::Add), false, form(Text::Store))?,
            b"replace" => {
                self.text_store(words, Some(Letter::Replace), false, form(Text::Store))?;
            }
            b"append" => {
                self.text_store(words, Some(Letter::Append), false, form(Text::Store))?;
            }
            b"prepend" => {
                self.text_store(words, Some(Letter::Prepend), false, form(Text::Store))?;
            }
            b"delete" => {
                // Old clients send a time after the key.
                let key = next_key(&mut words)?;
                if words.count() > 2 {
                    return Err(BAD_FORMAT);
                }
                self.delete(key, form(Text::Delete));
            }
            b"incr" | b"decr" => {
                let (key, delta) = (next_key(&mut words)?, words.next().ok_or(BAD_FORMAT)?);
                let delta: u64 =
                    decimal(delta).ok_or("CLIENT_ERROR invalid numeric delta argument")?;
                self.letters().add_number(Letter::Delta, delta);
                self.count(key, name == b"decr", form(Text::Count));
            }
            b"touch" => {
                let (key, word) = (next_key(&mut words)?, words.next().ok_or(BAD_FORMAT)?);
                self.touch(key, time(word).ok_or(BAD_TIME)?, form(Text::Touch), Tally::Touch);
            }
            b"flush_all" => {
                let delay = words.next().filter(|word| !(is_silent && *word == b"noreply"));
                self.flush(delay.map_or(Some(0), time).ok_or(BAD_TIME)?, form(Text::Flush));
            }
            b"verbosity" => {
                words.next().and_then(decimal::<u32>).ok_or(BAD_FORMAT)?;
                if !is_silent {
                    self.answer_line("OK");
                }
            }
            _ if closes(name, &words) => self.quit(),
            _ => return Err("ERROR"),
        }
        Ok(())
    }

    /// `<key> <flags> <expiry> <bytes> [<cas>]`
    fn text_store(
        &mut self,
        mut words: Words<'_>,
        mode: Option<Letter>,
        has_cas: bool,
        form: Form,
    ) -> Refusable {
        let (key, flags, expiry) = (next_key(&mut words), words.next(), words.next());
        let value_bytes = words.next().and_then(|it| self.announce_value(it)).ok_or(BAD_FORMAT)?;
        self.letters()
            .add_nonzero(Letter::Flags, flags.and_then(decimal::<u32>).ok_or(BAD_FORMAT)?);
        self.letters().add_nonzero(Letter::Ttl, expiry.and_then(time).ok_or(BAD_FORMAT)?);
        let cas = has_cas.then(|| words.next().and_then(decimal).ok_or(BAD_FORMAT)).transpose()?;
        self.store(Storage { key: key?, value_bytes, mode, cas }, form);
        Ok(())
    }
}

pub fn next_key<'a>(words: &mut Words<'a>) -> Result<&'a [u8], &'static str> {
    words.next().filter(|key| key.len() <= KEY_BYTES_MAX).ok_or(BAD_FORMAT)
}

/// Whether a line is `quit` or looks like HTTP, with which a web page could make a browser send commands.
pub fn closes(name: &[u8], words: &Words<'_>) -> bool {
    name == b"quit"
        || name.eq_ignore_ascii_case(b"host:")
        || words.final_word().starts_with(b"HTTP/")
}
