//! Parses scores and the bounds of sorted set ranges. It does not access the store.
//!
//! A client's numbers must be decimal. Commands imported from Redis may also use hexadecimal, which Redis accepts.

use ringlane_store::types::{Edge, SortedView};

use crate::{CommandError, Rules};

/// Parses a double, which may be infinite. A client's number is refused if it overflows, or underflows to zero.
pub fn float(text: &[u8], rules: Rules, refusal: CommandError) -> Result<f64, CommandError> {
    let Some(value) = rules.double(text) else { return Err(refusal) };
    let overflows = value.is_infinite() && text.iter().any(u8::is_ascii_digit);
    if (overflows || (value == 0.0 && underflows(text))) && rules == Rules::Client {
        return Err(refusal);
    }
    Ok(value)
}

/// Whether a number that was parsed as zero has underflowed, which means that its mantissa has a non-zero digit.
fn underflows(text: &[u8]) -> bool {
    let mantissa = text.iter().take_while(|byte| !byte.eq_ignore_ascii_case(&b'e'));
    mantissa.into_iter().any(|byte| matches!(byte, b'1'..=b'9'))
}

/// Parses a score or a coordinate.
pub fn score(text: &[u8], rules: Rules) -> Result<f64, CommandError> {
    float(text, rules, CommandError::NotAFloat)
}

/// Where a range of a sorted set begins or ends.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Bound<'a> {
    /// Before all members.
    First,
    /// After all members.
    Last,
    At(Edge<'a>),
}

impl Bound<'_> {
    fn rank(self, set: SortedView<'_>) -> usize {
        match self {
            Self::First => 0,
            Self::Last => set.len(),
            Self::At(edge) => set.rank_of(edge),
        }
    }
}

/// A range of a sorted set by scores or by members.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Span<'a> {
    from: Bound<'a>,
    to: Bound<'a>,
}

impl<'a> Span<'a> {
    /// Parses two score bounds. Each is inclusive unless it starts with `(`.
    pub fn of_scores(min: &[u8], max: &[u8], rules: Rules) -> Result<Self, CommandError> {
        let (min, min_excluded) = score_bound(min, rules)?;
        let (max, max_excluded) = score_bound(max, rules)?;
        Ok(Self {
            from: Bound::At(Edge::Score { score: min, behind: min_excluded }),
            to: Bound::At(Edge::Score { score: max, behind: !max_excluded }),
        })
    }

    /// Parses two lexicographic bounds. Each is `-`, `+`, `[member` or `(member`.
    pub fn of_members(min: &'a [u8], max: &'a [u8]) -> Result<Self, CommandError> {
        Ok(Self { from: member_bound(min, false)?, to: member_bound(max, true)? })
    }

    /// Returns the ranks of the members in the range.
    pub fn ranks(self, set: SortedView<'_>) -> std::ops::Range<usize> {
        let from = self.from.rank(set);
        from..self.to.rank(set).max(from)
    }
}

/// Parses a score bound, and whether it is exclusive. As in Redis, this is more lenient than for a score: an empty
/// string is 0, and an overflow is infinity.
fn score_bound(text: &[u8], rules: Rules) -> Result<(f64, bool), CommandError> {
    let (text, excluded) = text.strip_prefix(b"(").map_or((text, false), |rest| (rest, true));
    if text.is_empty() {
        return Ok((0.0, excluded));
    }
    let value = rules.double(text).ok_or(CommandError::Fixed("ERR min or max is not a float"))?;
    Ok((value, excluded))
}

/// Parses a lexicographic bound. `upper` is true for the end of the range, where an inclusive bound lies after its
/// member.
fn member_bound(text: &[u8], upper: bool) -> Result<Bound<'_>, CommandError> {
    match text {
        b"-" => Ok(Bound::First),
        b"+" => Ok(Bound::Last),
        [b'[', member @ ..] => Ok(Bound::At(Edge::Lex { member, behind: upper })),
        [b'(', member @ ..] => Ok(Bound::At(Edge::Lex { member, behind: !upper })),
        _ => Err(CommandError::Fixed("ERR min or max not valid string range item")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_that_their_type_cannot_hold_are_refused() {
        for text in ["1e400", "-1e400", "1e-400", "nan", "", " 1", "1 ", "0x10", "1e", "+-1", "."] {
            assert_eq!(
                score(text.as_bytes(), Rules::Client),
                Err(CommandError::NotAFloat),
                "{text}"
            );
        }
        for (text, value) in [
            ("0e-400", 0.0),
            ("+inf", f64::INFINITY),
            ("-Infinity", f64::NEG_INFINITY),
            ("+1.5", 1.5),
            (".5", 0.5),
            ("5.", 5.0),
            ("5e-324", 5e-324),
        ] {
            assert_eq!(score(text.as_bytes(), Rules::Client), Ok(value), "{text}");
        }
    }

    #[test]
    fn bounds_are_read_more_freely() {
        let taken = [("(1.5", 1.5, true), ("", 0.0, false), ("(", 0.0, true)];
        for (text, value, excluded) in taken {
            assert_eq!(
                score_bound(text.as_bytes(), Rules::Client),
                Ok((value, excluded)),
                "{text}"
            );
        }
        assert_eq!(score_bound(b"1e400", Rules::Client), Ok((f64::INFINITY, false)));
        for text in ["nan", "((1", "1(", "x", " ", " 7", "( 7"] {
            assert!(score_bound(text.as_bytes(), Rules::Client).is_err(), "{text}");
        }
    }
}
