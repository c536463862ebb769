//! A `Backlog` is a queue that can report when all items present at some moment have left it, however many were added
//! later.

use std::collections::VecDeque;

/// A saved end position of a `Backlog`, for use with `has_passed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End(u64);

/// A queue whose items are numbered in ascending order.
#[derive(Debug)]
pub struct Backlog<T> {
    waiting: VecDeque<(u64, T)>,
    /// The number of the next item.
    number: u64,
    /// The number of the item that was popped last.
    popped: u64,
}

impl<T> Default for Backlog<T> {
    fn default() -> Self {
        Self { waiting: VecDeque::new(), number: 0, popped: 0 }
    }
}

impl<T> Backlog<T> {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    pub fn push(&mut self, item: T) {
        self.waiting.push_back((self.number, item));
        self.number += 1;
    }

    pub fn pop(&mut self) -> Option<T> {
        let (number, item) = self.waiting.pop_front()?;
        self.popped = number;
        Some(item)
    }

    /// Returns the most recently popped item to the front of the queue, with its original number.
    pub fn put_back(&mut self, item: T) {
        self.waiting.push_front((self.popped, item));
    }

    /// Replaces all waiting items by one, and returns them.
    pub fn replace_all(&mut self, item: T) -> impl Iterator<Item = T> + use<T> {
        let before = std::mem::take(&mut self.waiting);
        match before.front() {
            Some((first, _)) => self.waiting.push_back((*first, item)),
            None => self.push(item),
        }
        before.into_iter().map(|(_, item)| item)
    }

    /// Shrinks the queue's capacity, but not below `items`.
    pub fn shrink_to(&mut self, items: usize) {
        self.waiting.shrink_to(items);
    }

    /// Returns the current end position.
    pub fn end(&self) -> End {
        End(self.number)
    }

    /// Returns whether all items before `end` have left the queue.
    pub fn has_passed(&self, end: End) -> bool {
        self.waiting.front().is_none_or(|(number, _)| *number >= end.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_end_is_passed_when_all_before_it_have_left() {
        let mut backlog = Backlog::default();
        assert!(backlog.has_passed(backlog.end()));
        backlog.push('a');
        backlog.push('b');
        let end = backlog.end();
        backlog.push('c');
        assert_eq!(backlog.pop(), Some('a'));
        backlog.put_back('a');
        for letter in ['a', 'b'] {
            assert!(!backlog.has_passed(end));
            assert_eq!(backlog.pop(), Some(letter));
        }
        assert!(backlog.has_passed(end) && !backlog.is_empty());
    }

    #[test]
    fn an_item_that_replaces_all_others_is_waited_for_instead() {
        let mut backlog = Backlog::default();
        backlog.push('a');
        backlog.push('b');
        let end = backlog.end();
        assert!(backlog.replace_all('*').eq(['a', 'b']));
        backlog.push('c');
        assert!(!backlog.has_passed(end));
        assert_eq!(backlog.pop(), Some('*'));
        assert!(backlog.has_passed(end));
        assert!(Backlog::default().replace_all('*').next().is_none());
    }
}
