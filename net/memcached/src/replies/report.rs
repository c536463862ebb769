//! Reads what an `MC` command reports about its item.

use ringlane_base::short_cas;

use crate::Options;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Outcome {
    #[default]
    Done,
    Missing,
    NotStored,
    OtherCas,
    NotANumber,
    /// The last two stand for errors, which only `stats` looks at.
    OutOfMemory,
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lease {
    Won,
    Busy,
}

#[derive(Debug, Default)]
pub struct Report {
    pub outcome: Outcome,
    /// The value follows.
    pub has_value: bool,
    pub value_bytes: u64,
    pub flags: u32,
    cas: u64,
    pub ttl_seconds: Option<u64>,
    pub memory_bytes: u64,
    pub idle_seconds: u64,
    pub was_read: bool,
    pub counter: u64,
    pub is_stale: bool,
    pub lease: Option<Lease>,
}

impl Report {
    /// Unknown letters, such as those of `OK`, are ignored.
    pub fn read(&mut self, mut text: &[u8]) {
        while let Some(letter) = text.split_off_first() {
            let mut number = 0_u64;
            while let [digit @ b'0'..=b'9', rest @ ..] = text {
                number = number.wrapping_mul(10).wrapping_add(u64::from(digit - b'0'));
                text = rest;
            }
            match letter {
                b'S' => self.outcome = Outcome::NotStored,
                b'E' => self.outcome = Outcome::OtherCas,
                b'V' => self.outcome = Outcome::NotANumber,
                b'f' => self.flags = number as u32,
                b'c' => self.cas = number,
                b't' => self.ttl_seconds = Some(number),
                b's' => self.value_bytes = number,
                b'b' => self.memory_bytes = number,
                b'l' => self.idle_seconds = number,
                b'h' => self.was_read = number > 0,
                b'n' => self.counter = number,
                b'X' => self.is_stale = true,
                b'W' => self.lease = Some(Lease::Won),
                b'Z' => self.lease = Some(Lease::Busy),
                _ => {}
            }
        }
    }

    /// A value that did not stay in the cache has no CAS value. It gets 1, because a write with 0 is unconditional.
    fn full_cas(&self) -> u64 {
        self.cas.max(u64::from(self.outcome == Outcome::Done))
    }

    /// The CAS value for the text and binary dialects.
    pub fn cas(&self, options: &Options) -> u64 {
        if options.is_upgraded { short_cas::fit_double(self.full_cas()) } else { self.short_cas() }
    }

    pub fn short_cas(&self) -> u64 {
        short_cas::shorten(self.full_cas())
    }

    pub fn has_cas(&self, cas: u64) -> bool {
        cas != 0 && short_cas::matches(cas, self.cas)
    }
}
