//! This module defines the value of a metric, as it travels from a lane to the reader.

use std::borrow::Cow;
use std::fmt;

/// The value of a metric at some time.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Whole(u64),
    Signed(i64),
    /// A number, and how many decimals are shown.
    Fraction(f64, usize),
    Text(Cow<'static, str>),
}

impl Value {
    /// A number with two decimals.
    pub fn fraction(number: f64) -> Self {
        Self::Fraction(number, 2)
    }

    /// The quotient of two sizes, or 1 if nothing is compressed.
    pub fn compression_ratio(plain_bytes: f64, compressed_bytes: f64) -> Self {
        Self::fraction(if compressed_bytes > 0.0 { plain_bytes / compressed_bytes } else { 1.0 })
    }

    /// The number that this is, or that its text spells; `ok` and `up` are 1, and their opposites 0.
    pub fn number(&self) -> Option<f64> {
        match self {
            Self::Whole(number) => Some(*number as f64),
            Self::Signed(number) => Some(*number as f64),
            Self::Fraction(number, _) => Some(*number),
            Self::Text(text) if text == "ok" || text == "up" => Some(1.0),
            Self::Text(text) if text == "err" || text == "down" => Some(0.0),
            Self::Text(text) => text.parse().ok(),
        }
    }

    /// The whole number; 0 if the value is none.
    pub fn whole(&self) -> u64 {
        match self {
            Self::Whole(number) => *number,
            Self::Signed(_) | Self::Fraction(..) | Self::Text(_) => 0,
        }
    }
}

impl From<u64> for Value {
    fn from(number: u64) -> Self {
        Self::Whole(number)
    }
}

impl From<usize> for Value {
    fn from(number: usize) -> Self {
        Self::Whole(number as u64)
    }
}

impl From<&'static str> for Value {
    fn from(text: &'static str) -> Self {
        Self::Text(Cow::Borrowed(text))
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Text(Cow::Owned(text))
    }
}

impl fmt::Display for Value {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Whole(number) => write!(formatter, "{number}"),
            Self::Signed(number) => write!(formatter, "{number}"),
            Self::Fraction(number, decimals) => write!(formatter, "{number:.decimals$}"),
            Self::Text(text) => formatter.write_str(text),
        }
    }
}
