//! This file finds the remaining timeout of a blocking command. Such a command survives a failover: it is held for as
//! long as its timeout allows, and then waits at the new primary for the rest of it.

use ringlane_command::Flags;
use ringlane_message::exec_options::Slices;
use ringlane_message::parcel::Parcel;

/// The timeout of a blocking command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timeout {
    Never,
    LeftMs(u64),
}

/// Returns the timeout of a parcel's one request. Returns None if it does not block, or its timeout is invalid.
pub fn timeout(parcel: &Parcel) -> Option<Timeout> {
    let request = &parcel.requests[0];
    if !request.spec.flags.contains(Flags::BLOCKING) {
        return None;
    }
    if let Some(left_ms) = parcel.left_ms {
        return Some(Timeout::LeftMs(left_ms));
    }
    let mut words = Slices::new();
    parcel.slices(request, &mut words);
    if request.spec.flags.contains(Flags::QUORUM) {
        // `LOCK key ms WAIT ms` does not wait without its option.
        let wait_ms: u64 = std::str::from_utf8(words.get(4)?).ok()?.parse().ok()?;
        return (wait_ms > 0).then_some(Timeout::LeftMs(wait_ms));
    }
    let first_key = request.spec.key_positions(words.len(), |index| words[index]).next()?;
    parse_timeout(&words, first_key)
}

/// Subtracts the time that a blocking command has waited from its timeout.
pub fn note_waited(parcel: &mut Parcel, waited_ms: u64) {
    if let Some(Timeout::LeftMs(left_ms)) = timeout(parcel) {
        parcel.left_ms = Some(left_ms.saturating_sub(waited_ms));
    }
}

/// The timeout follows the keys in seconds (BLPOP), precedes their count in seconds (BLMPOP), or follows the option
/// BLOCK in milliseconds (XREAD).
fn parse_timeout(words: &[&[u8]], first_key: usize) -> Option<Timeout> {
    let (word, unit_ms) = if first_key == 1 {
        (words.last()?, 1000.0)
    } else if words[first_key - 1].eq_ignore_ascii_case(b"streams") {
        let mut options = words[..first_key].windows(2).rev();
        (&options.find(|pair| pair[0].eq_ignore_ascii_case(b"block"))?[1], 1.0)
    } else {
        (&words[1], 1000.0)
    };
    let number: f64 = std::str::from_utf8(word).ok()?.parse().ok()?;
    let ms = Some(number * unit_ms).filter(|ms| ms.is_finite() && *ms >= 0.0)?.ceil() as u64;
    Some(if ms == 0 { Timeout::Never } else { Timeout::LeftMs(ms) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_is_found_in_each_kind_of_blocking_command() {
        for (line, first_key, expected) in [
            ("BRPOP a b 0", 1, Some(Timeout::Never)),
            ("BLMOVE a b LEFT RIGHT 0.5", 1, Some(Timeout::LeftMs(500))),
            ("BZMPOP 2 1 a MIN", 3, Some(Timeout::LeftMs(2000))),
            ("XREADGROUP GROUP g c block 70 STREAMS a >", 7, Some(Timeout::LeftMs(70))),
            ("XREADGROUP GROUP g c STREAMS a >", 5, None),
            ("BLPOP a -1", 1, None),
            ("BLPOP a soon", 1, None),
        ] {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            assert_eq!(parse_timeout(&words, first_key), expected, "{line}");
        }
    }
}
