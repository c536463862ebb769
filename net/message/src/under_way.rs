//! This table holds the commands and replies that are in progress on a lane, by the numbers that messages between lanes
//! carry. It knows nothing about its items. Each item has a reply place that a connection has reserved, which bounds
//! their number.

use slab::Slab;

/// Items by number. An item keeps its number to its end; then the number is given to another.
pub struct UnderWay<T> {
    /// `None`: reserved, or taken out for a step.
    places: Slab<Option<T>>,
}

impl<T> Default for UnderWay<T> {
    fn default() -> Self {
        Self { places: Slab::new() }
    }
}

impl<T> UnderWay<T> {
    /// Reserves a number for an item that follows.
    pub fn reserve(&mut self) -> u32 {
        self.places.insert(None) as u32
    }

    pub fn insert(&mut self, it: T) -> u32 {
        let number = self.reserve();
        self.put(number, it);
        number
    }

    /// The item of this number, which must be there and not taken out.
    pub fn get(&mut self, number: u32) -> &mut T {
        self.find(number).expect("under way")
    }

    /// The item of this number. None if it has ended or is taken out.
    pub fn find(&mut self, number: u32) -> Option<&mut T> {
        self.places.get_mut(number as usize)?.as_mut()
    }

    /// Takes an item out for a step. It keeps its number until it is put back or has ended.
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

    /// Takes an item out and ends it.
    pub fn remove(&mut self, number: u32) -> T {
        let it = self.take(number);
        self.end(number);
        it
    }

    /// All items that are not taken out.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.places.iter_mut().filter_map(|(_, it)| it.as_mut())
    }

    /// The number of an item that is not taken out.
    pub fn number_of(&self, is_it: impl Fn(&T) -> bool) -> Option<u32> {
        self.numbers_of(is_it).next()
    }

    /// The numbers of all such items.
    pub fn numbers_of(&self, is_it: impl Fn(&T) -> bool) -> impl Iterator<Item = u32> {
        let such = self.places.iter().filter(move |(_, it)| it.as_ref().is_some_and(&is_it));
        such.map(|(number, _)| number as u32)
    }

    /// All items that are not taken out, to look at.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.places.iter().filter_map(|(_, it)| it.as_ref())
    }

    /// How many are under way.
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
    fn what_is_taken_out_keeps_its_number_until_its_end() {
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
