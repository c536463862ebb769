//! Turns the first `set` of the text dialect, and SASL with the mechanism PLAIN, into `AUTH`.

use super::text::{Refusable, closes};
use super::words::Words;
use super::{State, Step};
use crate::CREDENTIALS_BYTES_MAX;
use crate::commands::Command;
use crate::packet::{Packet, Status};
use crate::pending::{Form, Text};
use crate::statistics::Tally;

const MECHANISM: &[u8] = b"PLAIN";

impl Step<'_> {
    /// Handles any line of a client that has not logged in.
    pub(super) fn begin_text_login(&mut self, name: &[u8], mut words: Words<'_>) -> Refusable {
        if closes(name, &words) {
            self.quit();
            return Ok(());
        }
        let length = match name {
            b"set" | b"add" | b"replace" | b"append" | b"prepend" | b"cas" => words.nth(3),
            b"ms" => words.nth(1),
            _ => None,
        };
        let bytes = length.and_then(|it| self.announce_value(it));
        let bytes = bytes.filter(|_| name == b"set").ok_or("CLIENT_ERROR unauthenticated")?;
        if bytes > CREDENTIALS_BYTES_MAX {
            return Err("CLIENT_ERROR auth token too long");
        }
        self.requests.state = State::Credentials(bytes + 2, Form::Text(Text::Login));
        Ok(())
    }

    pub(super) fn list_mechanisms(&mut self, packet: Packet) {
        self.answer(|out| packet.put_text(Status::Success, MECHANISM, out));
    }

    pub(super) fn begin_sasl_login(&mut self, packet: Packet, mechanism: &[u8], bytes: usize) {
        if !self.options.has_logins && !self.requests.needs_login {
            self.answer(|out| packet.put_text(Status::Success, b"Authenticated", out));
            self.discard(bytes);
        } else if mechanism == MECHANISM && (1..=CREDENTIALS_BYTES_MAX).contains(&bytes) {
            self.requests.state = State::Credentials(bytes, Form::Binary(packet));
        } else {
            self.answer_status(packet, Status::Unauthorized);
            self.discard(bytes);
        }
    }

    /// Returns how many bytes it has used.
    pub(super) fn read_credentials(&mut self, input: &[u8], left: usize, form: Form) -> usize {
        let bytes = left.min(input.len());
        self.requests.credentials.extend_from_slice(&input[..bytes]);
        if bytes < left {
            self.requests.state = State::Credentials(left - bytes, form);
            return bytes;
        }
        self.requests.state = State::Request;
        let text = std::mem::take(&mut self.requests.credentials);
        let arguments = match form.packet() {
            // The identity to act as comes first, and is ignored.
            Some(packet) => split(&text, 0)
                .and_then(|[_, rest]| split(rest, 0))
                .ok_or_else(|| self.answer_status(packet, Status::Unauthorized)),
            None => text_credentials(&text).map_err(|refusal| self.answer_line(refusal)),
        };
        if let Ok(arguments) = arguments {
            self.send(Command::Auth, &arguments, form, Tally::Login);
            self.requests.state = State::AwaitingLogin;
        }
        bytes
    }
}

fn text_credentials(text: &[u8]) -> Result<[&[u8]; 2], &'static str> {
    let text = text.strip_suffix(b"\r\n").ok_or("CLIENT_ERROR bad command line termination")?;
    split(text, b' ').ok_or("CLIENT_ERROR bad authentication token format")
}

fn split(text: &[u8], separator: u8) -> Option<[&[u8]; 2]> {
    memchr::memchr(separator, text).map(|at| [&text[..at], &text[at + 1..]])
}
