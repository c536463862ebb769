//! Defines how strictly arguments are validated, and parses numbers accordingly.
//!
//! Where Redis's versions and Valkey accept different arguments, clients get the rules of the server that the module
//! `forks` names. An importer is a connection that replays another server's AOF or replication stream. That server has
//! already run the commands, so `Rules::Importer` accepts whatever any supported server accepts.
//! `engine/command/src/propagated.rs` translates the commands that Ringlane lacks.

use ringlane_base::number;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rules {
    Client,
    /// The connection replays a log or a replication stream.
    Importer,
}

impl Rules {
    /// Reads a finite or infinite number. For an importer it may have any form that C's `strtod` reads.
    #[inline]
    pub(crate) fn double(self, text: &[u8]) -> Option<f64> {
        number::parse_double(text).or_else(|| match self {
            Self::Client => None,
            Self::Importer => c_double(text),
        })
    }
}

#[cold]
fn c_double(text: &[u8]) -> Option<f64> {
    let text = text.split(|byte| *byte == 0).next()?;
    let start = text.iter().position(|byte| !matches!(byte, b' ' | b'\t'..=b'\r'));
    let Some(start) = start else { return Some(0.0) };
    let text = str::from_utf8(&text[start..]).ok()?.to_ascii_lowercase();
    let Some(digits) = text.strip_prefix(['-', '+']).unwrap_or(&text).strip_prefix("0x") else {
        return number::parse_double(text.as_bytes());
    };
    hexadecimal(digits).map(|value| if text.starts_with('-') { -value } else { value })
}

/// Parses the part of a hexadecimal float after `0x`, such as `1.8p-3`.
fn hexadecimal(text: &str) -> Option<f64> {
    /// Beyond this exponent, any mantissa overflows or underflows. The exponent is applied in two halves, each of which
    /// is within the range of an `f64`.
    const EXPONENT_MAX: i64 = 2000;
    let (digits, exponent) = text.split_once('p').unwrap_or((text, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let mut exponent = exponent.parse::<i64>().ok()?.saturating_sub(4 * fraction.len() as i64);
    let mut mantissa = 0_u64;
    for digit in whole.chars().chain(fraction.chars()) {
        let digit = u64::from(digit.to_digit(16)?);
        if mantissa >> 60 == 0 {
            mantissa = mantissa << 4 | digit;
        } else {
            // A non-zero digit that does not fit sets the lowest bit, so that rounding does not see a false tie.
            mantissa |= u64::from(digit != 0);
            exponent = exponent.saturating_add(4);
        }
    }
    let exponent = exponent.clamp(-EXPONENT_MAX, EXPONENT_MAX) as i32;
    Some(mantissa as f64 * 2_f64.powi(exponent / 2) * 2_f64.powi(exponent - exponent / 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_importer_may_use_c_number_syntax() {
        for (text, value) in [
            ("0x10", 16.0),
            ("-0X1.8p1", -3.0),
            ("+0x.1P-3", 0.007_812_5),
            ("0x1p-1074", 5e-324),
            ("0x1p99999", f64::INFINITY),
            ("0x0p99999", 0.0),
            ("0x20000000000001", 9_007_199_254_740_992.0),
            ("0x20000000000001.00001", 9_007_199_254_740_994.0),
            (" \t7", 7.0),
            ("3\0x", 3.0),
            ("", 0.0),
        ] {
            assert_eq!(Rules::Importer.double(text.as_bytes()), Some(value), "{text}");
            assert_eq!(Rules::Client.double(text.as_bytes()), None, "{text}");
        }
        for text in ["0x", "0x.", "0xg", "0x1p", "0x1.2.3", "--0x1", "nan", "7 "] {
            assert_eq!(Rules::Importer.double(text.as_bytes()), None, "{text}");
        }
    }
}
