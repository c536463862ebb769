//! Parses the options of the `MC` commands. A command ignores those that do not concern it.

use bitflags::bitflags;
use ringlane_base::{Due, Millis, Now};
use ringlane_store::Expiry;

use crate::{Args, CommandError};

/// The longest relative expiry. As in memcached, larger values are Unix times.
const DURATION_SECONDS_MAX: u32 = 30 * 24 * 60 * 60;
/// The maximum length of the options argument. A longer one is a syntax error.
const OPTIONS_BYTES_MAX: usize = 256;

/// An expiry in seconds: 0 for none, a duration, or a Unix time.
#[derive(Clone, Copy, Debug, Default)]
pub struct Time(u32);

impl Time {
    #[inline]
    pub fn due(self, now: Now) -> Option<Due> {
        let ms = u64::from(self.0) * 1000;
        match self.0 {
            0 => None,
            1..=DURATION_SECONDS_MAX => Some(Due::after(ms, now)),
            _ => Some(Due::at(Millis(ms))),
        }
    }

    #[inline]
    pub fn expiry(self, now: Now) -> Expiry {
        self.due(now).map_or(Expiry::Never, Expiry::At)
    }
}

/// The operation of `MC.STORE`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    #[default]
    Set,
    Add,
    Replace,
    Append,
    Prepend,
    Delete,
    /// Nothing is stored. The translator uses this if it has begun the command and then finds the data block malformed.
    Cancel,
}

bitflags! {
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct Switches: u16 {
        const REPORTS_CAS = 1;
        const REPORTS_TTL = 1 << 1;
        const REPORTS_SIZE = 1 << 2;
        const REPORTS_USE = 1 << 3;
        /// Report whether the value is stale and whether this reader has won its lease (memcached's `X`, `W` and `Z`).
        const REPORTS_LEASE = 1 << 4;
        const OMITS_VALUE = 1 << 5;
        const LEAVES_NO_TRACE = 1 << 6;
        /// The read is part of a multi-key request, so it neither takes nor awaits the lease of a class.
        const AMONG_MANY = 1 << 7;
        /// A deletion, or a write with an outdated CAS value, marks the item as stale instead of removing it or
        /// failing.
        const INVALIDATES = 1 << 8;
        /// A deletion replaces the value with an empty one instead of removing the item.
        const EMPTIES = 1 << 9;
        const DECREMENTS = 1 << 10;
        /// The letter `t` (report the TTL) precedes `T` (set the TTL), so it refers to the old expiry.
        /// `REFRESHES_BY_OLD_TTL` says this of `R` (the threshold for a refresh).
        const REPORTS_OLD_TTL = 1 << 11;
        const REFRESHES_BY_OLD_TTL = 1 << 12;
        /// If the write runs out of memory, the old value is removed, as it is by a plain `set`.
        const OUTDATES = 1 << 13;
    }
}

#[derive(Debug, Default)]
pub struct Options {
    pub mode: Mode,
    switches: Switches,
    pub flags: u32,
    pub ttl: Option<Time>,
    /// `N`: on a miss, the key is created, or its lease is taken, with this expiry.
    pub if_missing: Option<Time>,
    /// The expiry of a new item, from whichever of the letters `N` (`if_missing`) and `T` (`ttl`) appears last.
    pub first_ttl: Time,
    /// The TTL to report for a new item if `t` (report the TTL) precedes an `N` or `T` that sets it. memcached applies
    /// its flags in order, so it reports the TTL as of that point.
    pub early_ttl: Option<Time>,
    /// `R`: if the value expires before this time, one reader gets the lease to refresh it early.
    pub refresh: Option<Time>,
    pub cas: Option<u64>,
    pub delta: Option<u64>,
    pub initial: u64,
    /// The longest value that may result from appending or prepending.
    pub bytes_max: Option<u64>,
}

impl Options {
    /// Parses the options in argument `index`, which may be absent and must otherwise be the last argument.
    #[inline]
    pub fn parse(args: Args<'_>, index: usize) -> Result<Self, CommandError> {
        let mut options = Self::default();
        match args.from(index) {
            [] => Ok(options),
            [text] if text.len() <= OPTIONS_BYTES_MAX && options.read(text).is_some() => {
                Ok(options)
            }
            _ => Err(CommandError::Syntax),
        }
    }

    /// Whether any of these switches is on.
    #[inline]
    pub fn has(&self, switches: Switches) -> bool {
        self.switches.intersects(switches)
    }

    fn read(&mut self, mut text: &[u8]) -> Option<()> {
        while let Some(letter) = text.split_off_first() {
            let mut number = 0_u64;
            while let [digit @ b'0'..=b'9', rest @ ..] = text {
                number = number.checked_mul(10)?.checked_add(u64::from(digit - b'0'))?;
                text = rest;
            }
            self.set(*letter, number)?;
        }
        Some(())
    }

    fn note_time(&mut self, seconds: u32) -> Time {
        if self.has(Switches::REPORTS_TTL) && self.early_ttl.is_none() {
            self.early_ttl = Some(self.first_ttl);
        }
        self.first_ttl = Time(seconds);
        self.first_ttl
    }

    fn set(&mut self, letter: u8, number: u64) -> Option<()> {
        let small = u32::try_from(number).ok();
        match letter {
            b'F' => self.flags = small?,
            b'T' => {
                self.ttl = Some(self.note_time(small?));
                self.switches.set(Switches::REPORTS_OLD_TTL, self.has(Switches::REPORTS_TTL));
                self.switches.set(Switches::REFRESHES_BY_OLD_TTL, self.refresh.is_some());
            }
            b'N' => self.if_missing = Some(self.note_time(small?)),
            b'R' => self.refresh = Some(Time(small?)),
            b'C' => self.cas = Some(number),
            b'D' => self.delta = Some(number),
            b'J' => self.initial = number,
            b'L' => self.bytes_max = Some(number),
            b'E' => self.mode = Mode::Add,
            b'X' => self.mode = Mode::Replace,
            b'A' => self.mode = Mode::Append,
            b'P' => self.mode = Mode::Prepend,
            b'K' => self.mode = Mode::Delete,
            b'Q' => self.mode = Mode::Cancel,
            b'c' => self.switches |= Switches::REPORTS_CAS,
            b't' => self.switches |= Switches::REPORTS_TTL,
            b's' => self.switches |= Switches::REPORTS_SIZE,
            b'h' => self.switches |= Switches::REPORTS_USE,
            b'w' => self.switches |= Switches::REPORTS_LEASE,
            b'n' => self.switches |= Switches::OMITS_VALUE,
            b'u' => self.switches |= Switches::LEAVES_NO_TRACE,
            b'm' => self.switches |= Switches::AMONG_MANY,
            b'I' => self.switches |= Switches::INVALIDATES,
            b'x' => self.switches |= Switches::EMPTIES,
            b'd' => self.switches |= Switches::DECREMENTS,
            b'o' => self.switches |= Switches::OUTDATES,
            _ => return None,
        }
        Some(())
    }
}
