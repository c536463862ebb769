//! This table holds the commands and replies that are in progress on a lane, indexed by the numbers that messages
//! between lanes carry. It knows nothing about its items. Each item belongs to an outstanding reply of a connection,
//! which bounds the table's size.

use slab::Slab;

/// A table of items in progress. An item's number is stable until the item ends, and is then reused.
pub struct UnderWay<T> {
    /// An entry is `None` while it is only reserved, or while its item is temporarily taken out.
    places: Slab<Option<T>>,
}

impl<T> Default for UnderWay<T> {
    fn default() -> Self {
        Self { places: Slab::new() }
    }
}

impl<T> UnderWay<T> {
    /// Reserves a number for an item that `put` stores later.
    pub fn reserve(&mut self) -> u32 {
        self.places.insert(None) as u32
    }

    pub fn insert(&mut self, it: T) -> u32 {
        let number = self.reserve();
        self.put(number, it);
        number
    }

    /// Returns the item with this number, which must exist and not be taken out.
    pub fn get(&mut self, number: u32) -> &mut T {
        self.find(number).expect("under way")
    }

    /// Returns the item with this number, or `None` if it has ended or is taken out.
    pub fn find(&mut self, number: u32) -> Option<&mut T> {
        self.places.get_mut(number as usize)?.as_mut()
    }

    /// Takes an item out temporarily. Its number stays reserved until `end` is called.
    pub fn take(&mut self, number: u32) -> T {
        self.places[number as usize].take().expect("under way")
    }

    pub fn put(&mut self, number: u32, it: T) {
        self.places[number as usize] = Some(it);
    }

    /// Ends an item that was taken out, and frees its number.
    ///
    /// # Panics
    /// If it had ended already.
    pub fn end(&mut self, number: u32) {
        self.places.remove(number as usize);
    }

    /// Removes an item and frees its number.
    pub fn remove(&mut self, number: u32) -> T {
        let it = self.take(number);
        self.end(number);
        it
    }

    /// Iterates mutably over all items that are not taken out.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.places.iter_mut().filter_map(|(_, it)| it.as_mut())
    }

    /// Returns the number of the first item that matches the predicate and is not taken out.
    pub fn number_of(&self, is_match: impl Fn(&T) -> bool) -> Option<u32> {
        self.numbers_of(is_match).next()
    }

    /// Returns the numbers of all items that match the predicate and are not taken out.
    pub fn numbers_of(&self, is_match: impl Fn(&T) -> bool) -> impl Iterator<Item = u32> {
        let such = self.places.iter().filter(move |(_, it)| it.as_ref().is_some_and(&is_match));
        such.map(|(number, _)| number as u32)
    }

    /// Iterates over all items that are not taken out.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.places.iter().filter_map(|(_, it)| it.as_ref())
    }

    /// Returns the number of items, including those that are reserved or taken out.
    pub fn len(&self) -> usize {
        self.places.len()
    }

    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_taken_item_keeps_its_number_until_it_ends() {
        let mut all = UnderWay::default();
        let (first, second) = (all.insert("first"), all.insert("second"));
        assert_eq!(all.take(first), "first");
        assert!(all.find(first).is_none());
        assert_eq!(all.len(), 2);
        let third = all.insert("third");
        assert_ne!(third, first);
        all.put(first, "first again");
        assert_eq!(*all.get(first), "first again");
        assert_eq!((all.remove(first), all.len()), ("first again", 2));
        assert_eq!(all.reserve(), first);
        assert_eq!((*all.get(second), *all.get(third), all.len()), ("second", "third", 3));
    }
}
