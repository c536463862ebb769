//! This module defines what an invalidation applies to, and encodes that as the name of its tombstone.

use ringlane_base::wire::{Malformed, Reader, Wire, read_whole, write_bytes, write_length};
use ringlane_base::{Database, Shard, glob};
use ringlane_entries::classes::class::Class;
use ringlane_entries::metadata::{CLASS_TAG_PREFIX, TAG_BYTES_MAX};

/// The most bytes of a pattern together with the key patterns of its user.
pub const PATTERN_BYTES_MAX: usize = 8 << 10;
/// This hash tag puts a name into the first slot. By itself it names the *marker*, a tombstone that is never forgotten and
/// has the dot of its incarnation's latest invalidation.
pub const MARKER: &[u8] = b"{06S}";

/// The shard that has the tombstones of all invalidations.
#[inline]
pub fn first_shard() -> Shard {
    Shard::new(0).expect("there is a shard")
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// The keys with this tag, which may be that of a class.
    Tag(Vec<u8>),
    Pattern(Pattern),
    /// All keys. This stands in for forgotten invalidations, and has no tombstone.
    Everything,
    /// All keys that have a plain tag. This stands in for folded tags, and has no tombstone either.
    Tagged,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pattern {
    pub database: Database,
    pub glob: Vec<u8>,
    /// A key must also match one of these, which describe what the user of the command may write.
    pub allowed: Vec<Vec<u8>>,
}

impl Pattern {
    pub fn bytes(&self) -> usize {
        self.glob.len() + self.allowed.iter().map(|it| it.len() + 1).sum::<usize>()
    }

    pub(super) fn matches(&self, database: Database, key: &[u8]) -> bool {
        database == self.database
            && glob::matches(&self.glob, key)
            && self.allowed.iter().any(|it| glob::matches(it, key))
    }
}

/// Returns false if the literal start of a glob pattern shows that it matches no key with this prefix.
fn may_match_prefix(glob: &[u8], prefix: &str) -> bool {
    let literal = glob.iter().take_while(|byte| !b"*?[\\".contains(byte));
    literal.zip(prefix.as_bytes()).all(|(a, b)| a == b)
}

impl Target {
    /// Whether it is a tag other than that of a class.
    pub(crate) fn is_plain_tag(&self) -> bool {
        matches!(self, Self::Tag(tag) if !tag.starts_with(CLASS_TAG_PREFIX.as_bytes()))
    }

    /// Whether it stands in for invalidations that were missed.
    pub(super) fn is_substitute(&self) -> bool {
        matches!(self, Self::Everything | Self::Tagged)
    }

    /// Whether it may apply to a key of this class.
    pub(super) fn may_concern(&self, class: &Class) -> bool {
        match self {
            Self::Tag(tag) => self.is_plain_tag() || tag == class.tag(),
            Self::Pattern(Pattern { glob, allowed, .. }) => {
                may_match_prefix(glob, class.prefix())
                    && allowed.iter().any(|it| may_match_prefix(it, class.prefix()))
            }
            Self::Everything | Self::Tagged => true,
        }
    }

    /// Whether a scan for it concerns a key with this name.
    pub(super) fn matches_name(&self, database: Database, key: &[u8]) -> bool {
        match self {
            Self::Tag(_) => false,
            Self::Pattern(pattern) => pattern.matches(database, key),
            Self::Everything | Self::Tagged => true,
        }
    }

    pub(super) fn needs_scan(&self) -> bool {
        !matches!(self, Self::Tag(_))
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Tag(tag) => tag.len(),
            Self::Pattern(pattern) => pattern.bytes() + size_of_val(&pattern.allowed[..]),
            Self::Everything | Self::Tagged => 0,
        }
    }

    pub fn name(&self) -> Vec<u8> {
        let mut name = MARKER.to_vec();
        self.write(&mut name);
        name
    }

    pub fn from_name(name: &[u8]) -> Option<Self> {
        read_whole(name.strip_prefix(MARKER)?).ok().filter(|it: &Self| !it.is_substitute())
    }
}

impl Wire<'_> for Target {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Tag(tag) => {
                out.push(0);
                write_bytes(tag, out);
            }
            Self::Pattern(Pattern { database, glob, allowed }) => {
                out.push(1);
                database.write(out);
                write_bytes(glob, out);
                write_length(allowed.len(), out);
                for glob in allowed {
                    write_bytes(glob, out);
                }
            }
            Self::Everything => out.push(2),
            Self::Tagged => out.push(3),
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        match u8::read(from)? {
            0 => Ok(Self::Tag(from.bytes(TAG_BYTES_MAX)?.to_vec())),
            1 => {
                let (database, glob) = (Wire::read(from)?, from.bytes(PATTERN_BYTES_MAX)?.to_vec());
                let (mut allowed, mut room) = (Vec::new(), PATTERN_BYTES_MAX - glob.len());
                for _ in 0..from.length()? {
                    let glob = from.bytes(room)?;
                    room = room.checked_sub(glob.len() + 1).ok_or(Malformed::TooLong)?;
                    allowed.push(glob.to_vec());
                }
                Ok(Self::Pattern(Pattern { database, glob, allowed }))
            }
            2 => Ok(Self::Everything),
            3 => Ok(Self::Tagged),
            _ => Err(Malformed::Meaningless),
        }
    }
}
