//! Parses and validates the options of `CLIENT TRACKING`.

use std::collections::BTreeSet;

use bytes::Bytes;
use ringlane_command::{Args, CommandError, parse};
use ringlane_session::reply::quoted;

/// The most prefixes that one connection may track.
const PREFIXES_MAX: usize = 1 << 20;
/// The longest prefix.
const PREFIX_BYTES_MAX: usize = 64 << 10;

/// Which of a client's reads are tracked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    #[default]
    Always,
    /// Only reads after `CLIENT CACHING YES`.
    OptIn,
    /// All reads except those after `CLIENT CACHING NO`.
    OptOut,
    /// No reads. The client is notified of every change to a key with one of its prefixes.
    Broadcast,
}

/// The options of `CLIENT TRACKING ON`.
#[derive(Debug, PartialEq, Eq)]
pub struct Options {
    pub mode: Mode,
    pub noloop: bool,
    /// The ID of the client that gets the invalidations instead.
    pub redirect: Option<u64>,
    pub prefixes: Vec<Bytes>,
}

impl Options {
    /// Parses `CLIENT TRACKING ON [REDIRECT id] [PREFIX prefix …] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]`. Returns None
    /// for `OFF`.
    pub fn parse(args: Args<'_>) -> Result<Option<Self>, CommandError> {
        let (mut broadcast, mut opt_in, mut opt_out, mut noloop) = (false, false, false, false);
        let mut redirect = None;
        let mut prefixes: Vec<Bytes> = Vec::new();
        let mut rest = args.from(3).iter();
        while let Some(option) = rest.next() {
            if parse::is(option, "redirect") {
                let id = rest.next().ok_or(CommandError::Syntax)?;
                if redirect.is_some() {
                    let text = "ERR A client can only redirect to a single other client";
                    return Err(CommandError::Fixed(text));
                }
                // Client IDs start at 1, so 0 matches no client.
                redirect = Some(u64::try_from(parse::integer(id)?).unwrap_or(0));
            } else if parse::is(option, "prefix") {
                let prefix = rest.next().ok_or(CommandError::Syntax)?;
                prefixes.push(Bytes::copy_from_slice(prefix));
            } else if parse::is(option, "bcast") {
                broadcast = true;
            } else if parse::is(option, "optin") {
                opt_in = true;
            } else if parse::is(option, "optout") {
                opt_out = true;
            } else if parse::is(option, "noloop") {
                noloop = true;
            } else {
                return Err(CommandError::Syntax);
            }
        }
        if parse::is(&args[2], "off") {
            return Ok(None);
        }
        if !parse::is(&args[2], "on") {
            return Err(CommandError::Syntax);
        }
        if !broadcast && !prefixes.is_empty() {
            let text = "ERR PREFIX option requires BCAST mode to be enabled";
            return Err(CommandError::Fixed(text));
        }
        let mode = mode(broadcast, opt_in, opt_out)?;
        check_prefixes(&prefixes)?;
        if broadcast && prefixes.is_empty() {
            prefixes.push(Bytes::new());
        }
        Ok(Some(Self { mode, noloop, redirect, prefixes }))
    }

    /// Checks that a client which already tracks in this mode and with these prefixes may switch to these options.
    pub fn check_change(&self, mode: Mode, prefixes: &BTreeSet<Bytes>) -> Result<(), CommandError> {
        if (self.mode == Mode::Broadcast) != (mode == Mode::Broadcast) {
            return Err(CommandError::Fixed(
                "ERR You can't switch BCAST mode on/off before disabling tracking for this client, \
                 and then re-enabling it with a different mode.",
            ));
        }
        let opposite = (self.mode == Mode::OptIn && mode == Mode::OptOut)
            || (self.mode == Mode::OptOut && mode == Mode::OptIn);
        if opposite {
            return Err(CommandError::Fixed(
                "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, \
                 and then re-enabling it with a different mode.",
            ));
        }
        // The empty prefix, which stands for BCAST without PREFIX, may overlap existing ones.
        for given in self.prefixes.iter().filter(|given| !given.is_empty()) {
            // The other prefixes do not overlap each other, so only a neighbour can overlap this one.
            let before = prefixes.range::<Bytes, _>(..given).next_back();
            let candidates = [prefixes.first(), before, prefixes.range::<Bytes, _>(given..).next()];
            if let Some(existing) = candidates.into_iter().flatten().find(|it| overlap(it, given)) {
                return Err(CommandError::Text(format!(
                    "ERR Prefix '{}' overlaps with an existing prefix '{}'. Prefixes for a single \
                     client must not overlap.",
                    quoted(given),
                    quoted(existing)
                )));
            }
        }
        if prefixes.len() + self.prefixes.len() > PREFIXES_MAX {
            return Err(too_many_prefixes());
        }
        Ok(())
    }
}

fn mode(broadcast: bool, opt_in: bool, opt_out: bool) -> Result<Mode, CommandError> {
    let refusal = match (broadcast, opt_in, opt_out) {
        (true, true, _) | (true, _, true) => "ERR OPTIN and OPTOUT are not compatible with BCAST",
        (false, true, true) => "ERR You can't specify both OPTIN mode and OPTOUT mode",
        (true, false, false) => return Ok(Mode::Broadcast),
        (false, true, false) => return Ok(Mode::OptIn),
        (false, false, true) => return Ok(Mode::OptOut),
        (false, false, false) => return Ok(Mode::Always),
    };
    Err(CommandError::Fixed(refusal))
}

fn too_many_prefixes() -> CommandError {
    CommandError::Text(format!("ERR too many prefixes on one connection (limit {PREFIXES_MAX})"))
}

fn overlap(one: &[u8], other: &[u8]) -> bool {
    one.starts_with(other) || other.starts_with(one)
}

/// Checks the limits, and that the prefixes of one command do not overlap.
fn check_prefixes(prefixes: &[Bytes]) -> Result<(), CommandError> {
    if prefixes.len() > PREFIXES_MAX {
        return Err(too_many_prefixes());
    }
    if prefixes.iter().any(|prefix| prefix.len() > PREFIX_BYTES_MAX) {
        return Err(CommandError::Fixed("ERR prefix exceeds the maximum allowed size of 64 KiB"));
    }
    let Some(first) = first_overlapping(prefixes) else { return Ok(()) };
    let one = &prefixes[first];
    let other = prefixes[first + 1..].iter().find(|other| overlap(one, other));
    Err(CommandError::Text(format!(
        "ERR Prefix '{}' overlaps with another provided prefix '{}'. Prefixes for a single \
         client must not overlap.",
        quoted(one),
        quoted(other.expect("it overlaps a later one"))
    )))
}

/// Returns the position of the first prefix that overlaps another.
fn first_overlapping(prefixes: &[Bytes]) -> Option<usize> {
    let mut sorted: Vec<(&[u8], usize)> = prefixes.iter().map(|it| &it[..]).zip(0..).collect();
    sorted.sort_unstable();
    // In this order, a prefix is directly followed by all that extend it.
    let mut shortest = *sorted.first()?;
    let overlapping = sorted[1..].iter().filter_map(|&(prefix, at)| {
        if prefix.starts_with(shortest.0) {
            return Some(at.min(shortest.1));
        }
        shortest = (prefix, at);
        None
    });
    overlapping.min()
}

#[cfg(test)]
mod tests {
    use ringlane_message::testing::bytes;

    use super::*;

    fn parse(options: &str) -> Result<Option<Options>, CommandError> {
        let words = ["CLIENT", "TRACKING"].into_iter().chain(options.split(' '));
        Options::parse(Args::new(&words.map(str::as_bytes).collect::<Vec<_>>(), &[]))
    }

    #[test]
    fn bcast_without_a_prefix_tracks_all_keys() {
        let prefixes = vec![Bytes::new()];
        let expected = Options { mode: Mode::Broadcast, noloop: true, redirect: Some(7), prefixes };
        assert_eq!(parse("on bcast redirect 7 noloop").unwrap(), Some(expected));
        assert_eq!(parse("off").unwrap(), None);
    }

    #[test]
    fn conflicting_options_are_refused() {
        for (options, expected) in [
            ("on prefix a", "requires BCAST"),
            ("on bcast optin", "not compatible"),
            ("on bcast prefix a prefix ab", "another provided prefix"),
            (
                "on bcast prefix x prefix bd prefix bc prefix b",
                "'bd' overlaps with another provided prefix 'b'",
            ),
            (&format!("on bcast prefix {}", "x".repeat(PREFIX_BYTES_MAX + 1)), "64 KiB"),
        ] {
            assert!(parse(options).unwrap_err().to_string().contains(expected), "{options}");
        }
    }

    #[test]
    fn the_number_of_prefixes_is_limited() {
        let refusal = check_prefixes(&vec![Bytes::new(); PREFIXES_MAX + 1]).unwrap_err();
        assert!(refusal.to_string().contains("too many prefixes"));
    }

    #[test]
    fn a_tracking_client_may_add_only_disjoint_prefixes() {
        let existing = BTreeSet::from([bytes("ab")]);
        for (options, is_ok) in
            [("on bcast prefix b", true), ("on bcast prefix a", false), ("on", false)]
        {
            let result = parse(options).unwrap().unwrap().check_change(Mode::Broadcast, &existing);
            assert_eq!(result.is_ok(), is_ok, "{options}");
        }
    }
}
