//! This module caches the openings of recent commands, which are their bytes up to the end of the command name. Clients
//! repeat the same commands, so one comparison usually replaces parsing the opening and looking up the name.

use ringlane_command::CommandSpec;
use ringlane_resp::{Arg, Opening};

/// The maximum length of a cached opening. `*3\r\n$7\r\nPEXPIRE\r\n` is one byte too long.
const BYTES_MAX: usize = 16;
/// The number of entries in the direct-mapped cache.
const CACHE_ENTRIES: usize = 32;

#[derive(Clone, Copy)]
pub struct CachedOpening {
    bytes: u128,
    /// Selects the bytes that belong to the opening.
    mask: u128,
    pub opening: Opening,
    pub spec: &'static CommandSpec,
}

#[derive(Default)]
pub struct Openings([Option<CachedOpening>; CACHE_ENTRIES]);

impl Openings {
    /// Looks up the opening of the command at the start of the input.
    #[inline]
    pub fn find(&self, input: &[u8]) -> Option<&CachedOpening> {
        let bytes = u128::from_le_bytes(*input.first_chunk()?);
        let known = self.0[place(bytes)].as_ref()?;
        (bytes & known.mask == known.bytes).then_some(known)
    }

    /// Caches the opening of the command at the start of the input, unless it is a subcommand.
    pub fn note(&mut self, input: &[u8], args: &[Arg], spec: &'static CommandSpec) {
        let Some(opening) = Opening::of(args).filter(|it| it.length() <= BYTES_MAX) else { return };
        let (Some(first), Some(b'*')) = (input.first_chunk(), input.first()) else { return };
        if spec.name.contains('|') {
            return;
        }
        let mask = u128::MAX >> (8 * (BYTES_MAX - opening.length()));
        let bytes = u128::from_le_bytes(*first);
        self.0[place(bytes)] = Some(CachedOpening { bytes: bytes & mask, mask, opening, spec });
    }
}

/// Returns the cache index, which is a hash of the argument count and of the bytes where the name usually starts.
#[inline]
fn place(bytes: u128) -> usize {
    const FACTOR: u32 = 0x9E37_79B1;
    let letters = (bytes >> 64) as u32 & 0xFF_FFFF;
    let count = (bytes >> 8) as u32 & 0xFF;
    ((letters ^ count << 24).wrapping_mul(FACTOR) >> 27) as usize % CACHE_ENTRIES
}

#[cfg(test)]
mod tests {
    use ringlane_command::table;
    use ringlane_resp::{Limits, Parser, Step};

    use super::*;

    /// Parses and caches the command at the start of the input, and then looks it up.
    fn note(openings: &mut Openings, input: &[u8]) -> Option<&'static CommandSpec> {
        let (mut args, mut blobs) = (Vec::new(), Vec::new());
        let step =
            Parser::new().parse(input, &Limits::authenticated(1 << 20), &mut args, &mut blobs);
        assert!(matches!(step, Ok(Step::Command { .. })), "{step:?}");
        let spec = table::lookup(args[0].resolve(input, &blobs)).expect("a command");
        openings.note(input, &args, spec);
        openings.find(input).map(|known| known.spec)
    }

    #[test]
    fn a_command_is_known_by_its_opening_alone() {
        let mut openings = Openings::default();
        let get = table::lookup(b"get").expect("a command");
        let known = note(&mut openings, b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n");
        assert_eq!(known.map(|spec| spec.name), Some(get.name));
        let other = openings.find(b"*2\r\n$3\r\nGET\r\n$1000\r\n").expect("it begins the same");
        assert_eq!((other.spec.name, other.opening.length()), (get.name, 13));
        for input in [
            &b"*3\r\n$3\r\nGET\r\n$1\r\na\r\n"[..],
            b"*2\r\n$3\r\nGEt\r\n$1\r\na\r\n",
            b"*2\r\n$4\r\nGETX\r\n$1\r\na\r\n",
            b"*2\r\n$3\r\nGET\r\n",
            b"",
        ] {
            assert!(openings.find(input).is_none(), "{}", input.escape_ascii());
        }
    }

    #[test]
    fn long_openings_and_inline_commands_are_not_cached() {
        let mut openings = Openings::default();
        for input in
            [&b"GET a                 \r\n"[..], b"*3\r\n$7\r\nPEXPIRE\r\n$1\r\na\r\n$1\r\n1\r\n"]
        {
            assert!(note(&mut openings, input).is_none(), "{}", input.escape_ascii());
        }
    }
}
