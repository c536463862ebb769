//! This module generates web sessions in JSON. Like real ones, they hold tokens, ids and times that do not compress.

use crate::zipf::Random;

pub const SESSION_BYTES: usize = 375;

const LETTERS: &[u8; 64] = b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ-_";
const NAMES: [&str; 8] = ["sales", "info", "support", "team", "office", "orders", "press", "hello"];
const ROLES: [&str; 4] = ["reader", "editor", "billing", "admin"];

/// Appends the session of this number, which has `SESSION_BYTES` bytes.
pub fn push_session(number: u64, out: &mut Vec<u8>) {
    let end = out.len() + SESSION_BYTES;
    let mut it = Writer { out, random: Random::new(number) };
    it.text(r#"{"csrf":""#).letters(64, 32);
    it.text(r#"","cookie":{"originalMaxAge":86400000,"expires":""#).time();
    it.text(r#"","secure":true,"httpOnly":true,"path":"/"},"user":{"id":""#).letters(16, 8);
    for count in [4, 4, 4, 12] {
        it.text("-").letters(16, count);
    }
    it.text(r#"","email":""#).one_of(&NAMES).letters(10, 3);
    it.text(r#"@example.org","roles":[""#).one_of(&ROLES).text(r#"",""#).one_of(&ROLES);
    it.text(r#""],"locale":""#).one_of(&["en-US", "de-DE"]).text(r#""},"last_seen":""#).time();
    it.text(r#"","agent":"Mozilla/5.0 (X11; Linux x86_64) Chrome/1"#).two_digits(10, 40);
    it.text(".0.0.0 Safari/537.36");
    out.truncate(end - 2);
    out.extend_from_slice(br#""}"#);
}

struct Writer<'a> {
    out: &'a mut Vec<u8>,
    random: Random,
}

impl Writer<'_> {
    fn text(&mut self, text: &str) -> &mut Self {
        self.out.extend_from_slice(text.as_bytes());
        self
    }

    fn one_of(&mut self, words: &[&str]) -> &mut Self {
        let index = self.random.below(words.len() as u64);
        self.text(words[index as usize])
    }

    fn letters(&mut self, base: u64, count: usize) -> &mut Self {
        self.out.extend((0..count).map(|_| LETTERS[self.random.below(base) as usize]));
        self
    }

    fn two_digits(&mut self, first: u64, end: u64) -> &mut Self {
        let number = (first + self.random.below(end - first)) as usize;
        self.out.extend([LETTERS[number / 10], LETTERS[number % 10]]);
        self
    }

    fn time(&mut self) {
        self.text("2026-")
            .two_digits(1, 13)
            .text("-")
            .two_digits(1, 29)
            .text("T")
            .two_digits(0, 24);
        self.text(":").two_digits(0, 60).text(":").two_digits(0, 60).text("Z");
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn sessions_are_json_of_one_size_with_tokens_of_their_own() {
        let mut tokens = HashSet::new();
        for number in 0..1000 {
            let mut bytes = Vec::new();
            push_session(number, &mut bytes);
            assert_eq!(bytes.len(), SESSION_BYTES);
            let session: serde_json::Value = serde_json::from_slice(&bytes).unwrap();
            assert!(tokens.insert(session["csrf"].to_string()));
        }
    }
}
