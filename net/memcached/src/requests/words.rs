//! Reads the words and numbers of a line.

use super::PAST;
use crate::decimal;

/// The words of a line, which only spaces separate. It holds the part that has not been read.
#[derive(Clone)]
pub struct Words<'a>(pub &'a [u8]);

impl<'a> Words<'a> {
    pub fn final_word(&self) -> &'a [u8] {
        self.0.rsplit(|byte| *byte == b' ').find(|word| !word.is_empty()).unwrap_or_default()
    }
}

impl<'a> Iterator for Words<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        let text = &self.0[self.0.iter().position(|byte| *byte != b' ')?..];
        let (word, rest) =
            text.split_at(text.iter().position(|byte| *byte == b' ').unwrap_or(text.len()));
        self.0 = rest;
        Some(word)
    }
}

/// Reads an expiry. A negative one becomes a date in the past.
pub fn time(word: &[u8]) -> Option<u32> {
    match word {
        [b'-', digits @ ..] => decimal::<u32>(digits).map(|it| if it == 0 { 0 } else { PAST }),
        digits => decimal(digits),
    }
}
