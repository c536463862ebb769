//! Reads the whole numbers in requests: durations, increments, versions and tokens. JSON has one type of number, so
//! `60`, `60.0` and `6e1` are the same.

use ringlane_store::LEASE_MS_MAX;
use serde::de::{Deserialize, Deserializer, Error};
use serde_json::value::RawValue;

/// The maximum time to live: 100 years.
const TTL_SECONDS_MAX: u64 = 3_155_760_000;
/// The greatest integer that every reader of JSON represents exactly.
const EXACT_MAX: i64 = (1 << 53) - 1;

/// Whole seconds, at least one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ttl(pub u64);

impl Ttl {
    fn parse(text: &str) -> Result<Self, String> {
        let seconds = whole(text).and_then(|seconds| u64::try_from(seconds).ok());
        let seconds = seconds.filter(|seconds| (1..=TTL_SECONDS_MAX).contains(seconds));
        seconds
            .map(Self)
            .ok_or_else(|| format!("a whole number of seconds from 1 to {TTL_SECONDS_MAX}"))
    }

    /// Reads the parameter `ttl` of a query.
    pub fn of_query<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
        Self::parse(&String::deserialize(deserializer)?).map(Some).map_err(D::Error::custom)
    }
}

impl<'de> Deserialize<'de> for Ttl {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::parse(<&RawValue>::deserialize(deserializer)?.get())
            .map_err(|expected| D::Error::custom(format!("expected a ttl: {expected}")))
    }
}

/// The amount of an increment, which may be negative.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delta(pub i64);

impl Default for Delta {
    fn default() -> Self {
        Self(1)
    }
}

impl<'de> Deserialize<'de> for Delta {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let wrong = || D::Error::custom(format!("expected an integer within ±{EXACT_MAX}"));
        whole(<&RawValue>::deserialize(deserializer)?.get()).map(Self).ok_or_else(wrong)
    }
}

/// The length of a lease or of a wait in a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Milliseconds<const MIN: u64>(pub u64);

impl<'de, const MIN: u64> Deserialize<'de> for Milliseconds<MIN> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let ms = whole(&String::deserialize(deserializer)?).and_then(|ms| u64::try_from(ms).ok());
        ms.filter(|ms| (MIN..=LEASE_MS_MAX).contains(ms)).map(Self).ok_or_else(|| {
            D::Error::custom(format!("a whole number of milliseconds from {MIN} to {LEASE_MS_MAX}"))
        })
    }
}

/// A version or a token in decimal digits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stamp(String);

impl Stamp {
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl<'de> Deserialize<'de> for Stamp {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let wrong = || D::Error::custom("a version or token is a decimal number below 2^63");
        ringlane_store::Stamp::parse(text.as_bytes()).map(|_| Self(text)).ok_or_else(wrong)
    }
}

fn whole(text: &str) -> Option<i64> {
    let number: f64 = text.parse().ok()?;
    (number.abs() <= EXACT_MAX as f64 && number.fract() == 0.0).then_some(number as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_number_may_be_written_in_any_way() {
        for (text, expected) in [
            ("60", Some(60)),
            ("60.0", Some(60)),
            ("6e1", Some(60)),
            ("-0.0", Some(0)),
            ("-9007199254740991.0", Some(-EXACT_MAX)),
            ("9007199254740992", None),
            ("60.5", None),
            ("1e999", None),
            ("NaN", None),
            ("\"60\"", None),
        ] {
            assert_eq!(whole(text), expected, "{text}");
        }
    }
}
