//! This module computes the hash that places an entry. It uses `MetroHash` with the process's seed, and `SipHash` for
//! the parts of a table that have been flooded with colliding keys.

use std::hash::Hasher;

use ringlane_base::{HashSeed, KeyHash};
use siphasher::sip::SipHasher13;

use crate::table::entry::Entry;

/// The store's hash functions.
pub struct Hashing {
    seed: HashSeed,
    hardened: (u64, u64),
    /// Lets tests make keys collide.
    #[cfg(feature = "testing")]
    pub forced: Option<fn(&[u8]) -> KeyHash>,
}

/// The multiplier that mixes the database number into a hash, so that the same key in many databases does not form one
/// collision chain. It is odd, so that each database gets a different product.
const DATABASE_SPREAD: u64 = 0x9E37_79B9_7F4A_7C15;

impl Hashing {
    pub fn new(seed: HashSeed, rng: &mut fastrand::Rng) -> Self {
        Self {
            seed,
            hardened: (rng.u64(..), rng.u64(..)),
            #[cfg(feature = "testing")]
            forced: None,
        }
    }

    pub fn seed(&self) -> HashSeed {
        self.seed
    }

    /// Computes the value of `Key::hash`.
    #[inline]
    pub fn of_key(&self, key: &[u8]) -> KeyHash {
        #[cfg(feature = "testing")]
        if let Some(forced) = self.forced {
            return forced(key);
        }
        KeyHash::of(self.seed, key)
    }

    /// Combines a key's hash with its physical database into the hash that the tables use.
    #[inline]
    pub fn placed(hash: KeyHash, physical: u8) -> u64 {
        hash.0 ^ u64::from(physical).wrapping_mul(DATABASE_SPREAD)
    }

    /// Recomputes the table hash of an entry.
    #[inline]
    pub fn of_entry(&self, entry: Entry<'_>) -> u64 {
        Self::placed(self.of_key(entry.key()), entry.header().physical())
    }

    /// Computes the `SipHash` of a key, for segments that have been flooded with `MetroHash` collisions.
    #[cold]
    pub fn hardened(&self, physical: u8, key: &[u8]) -> u64 {
        let mut hasher = SipHasher13::new_with_keys(self.hardened.0, self.hardened.1);
        hasher.write_u8(physical);
        hasher.write(key);
        hasher.finish()
    }

    /// The hardened hash of an entry.
    pub fn hardened_of_entry(&self, entry: Entry<'_>) -> u64 {
        self.hardened(entry.header().physical(), entry.key())
    }
}
