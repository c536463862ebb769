//! Translates the meta commands.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::text::{Refusable, next_key};
use super::words::{Words, time};
use super::{BAD_FORMAT, Step, Storage};
use crate::commands::{Command, Letter};
use crate::pending::{Form, Meta, Verb};
use crate::statistics::Tally;
use crate::{KEY_BYTES_MAX, OPAQUE_BYTES_MAX, WORDS_MAX, decimal, put_all};

const BAD_TOKEN: &str = "CLIENT_ERROR bad token in command line format";
const UNSUPPORTED_CAS: &str = "CLIENT_ERROR the flag E is not supported";

/// The flags that are not simply passed on.
#[derive(Default)]
struct Flags {
    /// There is a bit for each ASCII character.
    seen: u128,
    mode: Option<u8>,
    cas: Option<u64>,
}

impl Flags {
    fn has(&self, letter: u8) -> bool {
        self.seen >> letter & 1 == 1
    }
}

impl Step<'_> {
    pub(super) fn meta(&mut self, mut verb: Verb, mut words: Words<'_>) -> Refusable {
        let has_key = words.0.iter().any(|byte| *byte != b' ');
        let (key, mut flags_max) = (next_key(&mut words), WORDS_MAX - 2);
        if let Verb::Set { value_bytes } = &mut verb {
            let bytes = words.next().and_then(|it| self.announce_value(it)).ok_or(BAD_FORMAT)?;
            (*value_bytes, flags_max) = (bytes as u32, flags_max - 1);
        }
        let reword = |refusal| match verb {
            Verb::Count if refusal != UNSUPPORTED_CAS => "CLIENT_ERROR invalid or duplicate flag",
            Verb::Count | Verb::Get { .. } | Verb::Set { .. } | Verb::Delete | Verb::Examine => {
                refusal
            }
        };
        let key = key.map_err(|refusal| if has_key { reword(refusal) } else { refusal })?;
        if words.0.len() > 2 * flags_max && words.clone().count() > flags_max {
            return Err(reword("CLIENT_ERROR options flags are too long"));
        }
        let mut flags = Flags::default();
        words.clone().try_for_each(|word| self.read_flag(word, &mut flags)).map_err(reword)?;
        self.echo_flags(verb, key, flags.has(b'b'), words)?;
        if !flags.has(b'b') {
            return self.send_meta(verb, key, &flags);
        }
        let mut decoded = [0; KEY_BYTES_MAX];
        let bytes = STANDARD
            .decode_slice(key, &mut decoded)
            .map_err(|_| reword("CLIENT_ERROR error decoding key"))?;
        self.send_meta(verb, &decoded[..bytes], &flags)
    }

    /// The options keep the order of the flags, because it matters whether `t` and `R` precede `T`.
    fn read_flag(&mut self, word: &[u8], flags: &mut Flags) -> Refusable {
        let (letter, token, letters) = (word[0], &word[1..], self.letters());
        if !matches!(letter, b'A'..=b'z' | b'0'..=b'9') {
            return Err(BAD_FORMAT);
        }
        if flags.has(letter) {
            return Err("CLIENT_ERROR duplicate flag");
        }
        flags.seen |= 1 << letter;
        let number = |refusal| decimal::<u64>(token).ok_or(refusal);
        match letter {
            b'T' => letters.add_number(Letter::Ttl, time(token).ok_or(BAD_TOKEN)?),
            b'N' => letters.add_number(Letter::IfMissing, time(token).ok_or(BAD_TOKEN)?),
            b'R' => letters.add_number(Letter::Refresh, time(token).ok_or(BAD_TOKEN)?),
            b'F' => letters.add_nonzero(Letter::Flags, decimal::<u32>(token).ok_or(BAD_FORMAT)?),
            b'J' => letters
                .add_number(Letter::Initial, number("CLIENT_ERROR invalid numeric initial value")?),
            b'D' => letters
                .add_number(Letter::Delta, number("CLIENT_ERROR invalid numeric delta value")?),
            b'C' => flags.cas = Some(number(BAD_TOKEN)?),
            b'M' => flags.mode = Some(token.first().copied().unwrap_or_default()),
            b'c' => letters.add(Letter::ReportsCas),
            b't' => letters.add(Letter::ReportsTtl),
            b's' => letters.add(Letter::ReportsSize),
            b'h' | b'l' => letters.add(Letter::ReportsUse),
            b'u' => letters.add(Letter::LeavesNoTrace),
            b'I' => letters.add(Letter::Invalidates),
            b'x' => letters.add(Letter::Empties),
            b'b' | b'f' | b'k' | b'q' | b'v' | b'O' | b'P' | b'L' => {}
            b'E' => return Err(UNSUPPORTED_CAS),
            _ => return Err("CLIENT_ERROR invalid flag"),
        }
        Ok(())
    }

    fn echo_flags(
        &mut self,
        verb: Verb,
        key: &[u8],
        is_encoded: bool,
        words: Words<'_>,
    ) -> Refusable {
        let echo = self.pending.echo();
        let returned: &[u8] = match verb {
            Verb::Get { .. } => b"cfhlst",
            Verb::Set { .. } => b"cs",
            Verb::Count => b"ct",
            Verb::Delete => b"",
            Verb::Examine => {
                echo.extend_from_slice(key);
                return Ok(());
            }
        };
        for word in words {
            match word[0] {
                b'O' if word.len() > OPAQUE_BYTES_MAX => {
                    return Err("CLIENT_ERROR opaque token too long");
                }
                b'O' => put_all(echo, [b" ", word]),
                b'k' => put_all(echo, [b" k", key, if is_encoded { b" b" } else { b"" }]),
                letter if returned.contains(&letter) => echo.extend_from_slice(&[b' ', letter]),
                _ => {}
            }
        }
        Ok(())
    }

    fn send_meta(&mut self, verb: Verb, key: &[u8], flags: &Flags) -> Refusable {
        let (is_quiet, wants_value, cas) = (flags.has(b'q'), flags.has(b'v'), flags.cas);
        let form = |verb| Form::Meta(Meta { verb, is_quiet, wants_value });
        let letters = self.letters();
        match verb {
            Verb::Get { .. } => {
                letters.add(Letter::ReportsLease);
                letters.add_if(cas.is_some(), Letter::ReportsCas);
                letters.add_if(!wants_value, Letter::OmitsValue);
                letters.add_if(is_quiet, Letter::AmongMany);
                // A lease needs the primary and the permission to write, as a new expiry does.
                let writes = flags.has(b'T') || flags.has(b'N') || flags.has(b'R');
                let command = if writes { Command::Touch } else { Command::Get };
                let tally = if flags.has(b'T') { Tally::TouchIfFound } else { Tally::Get };
                let form = form(Verb::Get { known_cas: cas.unwrap_or(0) });
                self.send_for_key(command, key, form, tally);
            }
            Verb::Set { value_bytes } => {
                let (value_bytes, mode) = (value_bytes as usize, storage_mode(flags.mode)?);
                self.store(Storage { key, value_bytes, mode, cas }, form(verb));
            }
            Verb::Delete => {
                if !flags.has(b'I') && !flags.has(b'x') {
                    letters.0.clear();
                }
                if let Some(cas) = cas {
                    letters.add_number(Letter::Cas, cas);
                }
                self.delete(key, form(verb));
            }
            Verb::Count => {
                let decrements = match flags.mode {
                    None | Some(b'I' | b'+') => false,
                    Some(b'D' | b'-') => true,
                    Some(_) => return Err("CLIENT_ERROR invalid mode for ma M token"),
                };
                letters.add_nonzero(Letter::Cas, cas.unwrap_or(0));
                self.count(key, decrements, form(verb));
            }
            Verb::Examine => {
                self.add_examination_options();
                self.send_for_key(Command::Get, key, form(verb), Tally::Examine);
            }
        }
        Ok(())
    }

    /// Replaces the options with those that ask for an item's metadata without using the item.
    pub(super) fn add_examination_options(&mut self) {
        let letters = self.letters();
        letters.0.clear();
        for letter in [Letter::ReportsCas, Letter::ReportsTtl, Letter::ReportsUse] {
            letters.add(letter);
        }
        letters.add(Letter::OmitsValue);
        letters.add(Letter::LeavesNoTrace);
    }
}

fn storage_mode(token: Option<u8>) -> Result<Option<Letter>, &'static str> {
    match token {
        None | Some(b'S') => Ok(None),
        Some(b'E') => Ok(Some(Letter::Add)),
        Some(b'R') => Ok(Some(Letter::Replace)),
        Some(b'A') => Ok(Some(Letter::Append)),
        Some(b'P') => Ok(Some(Letter::Prepend)),
        Some(_) => Err("CLIENT_ERROR invalid mode for ms M token"),
    }
}
