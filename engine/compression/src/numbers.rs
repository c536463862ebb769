//! This module numbers the dictionaries that one store uses, and drops each with its last reference.

use std::num::NonZeroU8;
use std::sync::Arc;

use ringlane_entries::CompressedSizes;
use ringlane_entries::table::stored::Codec;

use super::dictionary::Dictionary;

pub struct Numbered {
    pub dictionary: Arc<Dictionary>,
    /// The entries that refer to it, in memory or on disk.
    pub sizes: CompressedSizes,
    /// The references other than entries.
    holders: usize,
}

#[derive(Default)]
pub struct Numbers {
    /// Number 1 comes first.
    all: Vec<Option<Numbered>>,
    bytes: usize,
}

impl Numbers {
    /// Returns a dictionary's number, which is valid at least until `release`. Returns None if all 255 are in use.
    /// A class then keeps its dictionary, or stays without one.
    pub fn hold(&mut self, dictionary: &Arc<Dictionary>) -> Option<NonZeroU8> {
        let known = self
            .all
            .iter()
            .position(|it| it.as_ref().is_some_and(|it| Arc::ptr_eq(&it.dictionary, dictionary)));
        let index =
            known.or_else(|| self.all.iter().position(Option::is_none)).unwrap_or(self.all.len());
        let number = NonZeroU8::new(u8::try_from(index + 1).ok()?)?;
        self.all.resize_with(self.all.len().max(index + 1), || None);
        let numbered = self.all[index].get_or_insert_with(|| {
            self.bytes += dictionary.bytes();
            Numbered {
                dictionary: Arc::clone(dictionary),
                sizes: CompressedSizes::default(),
                holders: 0,
            }
        });
        numbered.holders += 1;
        Some(number)
    }

    pub fn release(&mut self, number: NonZeroU8) {
        self.change(number, |it| it.holders -= 1);
    }

    /// Adds (1) or removes (-1) an entry.
    #[inline]
    pub fn count(&mut self, codec: Codec, block_bytes: usize, change: isize) {
        self.change(codec.dictionary, |it| it.sizes.count(codec, block_bytes, change));
    }

    #[inline]
    fn change(&mut self, number: NonZeroU8, change: impl FnOnce(&mut Numbered)) {
        let place = &mut self.all[usize::from(number.get() - 1)];
        change(place.as_mut().expect("a reference keeps it"));
        if let Some(unused) = place.take_if(|it| it.holders == 0 && it.sizes.keys == 0) {
            self.bytes -= unused.dictionary.bytes();
        }
    }

    #[inline]
    pub fn get(&self, number: NonZeroU8) -> &Numbered {
        self.all[usize::from(number.get() - 1)].as_ref().expect("a reference keeps it")
    }

    /// Whether it has ever had a dictionary.
    #[inline]
    pub fn is_used(&self) -> bool {
        !self.all.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Numbered> {
        self.all.iter().flatten()
    }

    /// The memory of the dictionaries, which other stores may share.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}
