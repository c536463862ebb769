//! This module finds the entries of a sorted map whose keys are prefixes of a name, without visiting the others.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

use bytes::Bytes;

/// Returns the entries whose keys `name` starts with, the longest first.
pub fn prefixes_of<'a, V>(
    map: &'a BTreeMap<Bytes, V>,
    name: &[u8],
) -> impl Iterator<Item = (&'a Bytes, &'a V)> {
    let mut rest = (!map.is_empty()).then_some(name);
    std::iter::from_fn(move || {
        loop {
            // Every prefix of the name that is in the map is also a prefix of the name's predecessor.
            let name = rest?;
            let (key, value) = map.range::<[u8], _>((Unbounded, Included(name))).next_back()?;
            let common = key.iter().zip(name).take_while(|(one, other)| one == other).count();
            if common == key.len() {
                rest = common.checked_sub(1).map(|shorter| &name[..shorter]);
                return Some((key, value));
            }
            rest = Some(&name[..common]);
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_finds_what_a_scan_finds() {
        let names = ["", "a", "aa", "aab", "ab", "aba", "abb", "b", "ba"];
        for subset in 0..1_u32 << names.len() {
            let chosen = (0..).zip(names).filter(|(bit, _)| subset >> bit & 1 == 1);
            let map: BTreeMap<Bytes, u32> =
                chosen.map(|(bit, it)| (Bytes::from(it), bit)).collect();
            for name in names.map(str::as_bytes) {
                let scanned = map.iter().rev().filter(|(key, _)| name.starts_with(key));
                assert!(prefixes_of(&map, name).eq(scanned), "{map:?} {name:?}");
            }
        }
    }
}
