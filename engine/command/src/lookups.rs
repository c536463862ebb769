//! Tracks the keys that a command names by patterns (BY and GET of SORT), and the values found for them. A command
//! with `Lookups` runs until it needs such a value, and then returns `CommandError::LooksUp`. The caller fetches
//! the keys, from any lanes and in as many slices as necessary, and runs the command again. This module holds no
//! store and locks no slot.

use bytes::Bytes;
use ringlane_base::Slot;
use ringlane_store::types::Hash;
use ringlane_store::{CollectionType, Key, Store, TypeName, Value};

use crate::strings::with_bytes;
use crate::{CommandError, HandlerLimits};

/// The maximum number of keys that the BY pattern of a SORT may expand to, and likewise its GET patterns together.
pub const FORMED_KEYS_MAX: usize = 1 << 22;
const TOO_MANY: CommandError =
    CommandError::Fixed("ERR BY or GET would form more than 4194304 keys");

/// Which keys the BY and GET patterns of SORT may expand to ("form") when `*` is replaced with an element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FormedKeys {
    None,
    /// Only keys in the slot of the command's first key, as the patterns' hash tags guarantee.
    OfItsSlot,
    Any,
}

/// A list of byte strings in one contiguous buffer, so that they need not be freed one by one.
#[derive(Debug, Default)]
pub struct Elements {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Elements {
    pub fn push(&mut self, element: &[u8]) {
        self.bytes.extend_from_slice(element);
        self.ends.push(self.bytes.len());
    }

    pub fn get(&self, index: usize) -> &[u8] {
        let start = index.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.bytes[start..self.ends[index]]
    }

    pub fn len(&self) -> usize {
        self.ends.len()
    }

    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.len()).map(|index| self.get(index))
    }
}

/// A pattern that maps each element to a key or a hash field, such as `weight_*` or `object_*->name`.
#[derive(Debug)]
pub(crate) struct Pattern {
    before: Box<[u8]>,
    after: Box<[u8]>,
    field: Option<Bytes>,
}

impl Pattern {
    /// Returns `None` if the pattern has no `*`, in which case it names no key.
    pub(crate) fn parse(pattern: &[u8]) -> Option<Self> {
        let star = pattern.iter().position(|&byte| byte == b'*')?;
        let (before, after) = (&pattern[..star], &pattern[star + 1..]);
        let arrow = after.windows(2).position(|pair| pair == b"->");
        // A trailing `->` is part of the key name.
        let (after, field) = match arrow.filter(|at| at + 2 < after.len()) {
            Some(at) => (&after[..at], Some(Bytes::copy_from_slice(&after[at + 2..]))),
            None => (after, None),
        };
        Some(Self { before: before.into(), after: after.into(), field })
    }
}

/// Returns the slot of all keys that a pattern can form, if the pattern has a complete hash tag before its first `*`.
pub(crate) fn pattern_slot(pattern: &[u8]) -> Option<Slot> {
    let fixed = pattern.split(|&byte| byte == b'*').next()?;
    let open = fixed.iter().position(|&byte| byte == b'{')?;
    let close = open + fixed[open..].iter().position(|&byte| byte == b'}')?;
    (close > open + 1).then(|| Slot::of(fixed))
}

/// The stage of SORT, which determines the elements to which the patterns are applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Nothing has been read.
    #[default]
    Fresh,
    /// The BY pattern is applied to all elements, to get their sort keys.
    Unordered,
    /// The GET patterns are applied to the sorted and selected elements, to get the result.
    Chosen,
}

/// The progress of a command's pattern lookups.
#[derive(Debug, Default)]
pub struct Lookups {
    stage: Stage,
    elements: Elements,
    patterns: Vec<Pattern>,
    /// The values found so far, one per element and pattern.
    found: Vec<Option<Bytes>>,
    /// The total length of the cold values in `found`.
    cold_bytes: usize,
    /// Whether `cold_bytes` has exceeded its limit, so that the lookups stop and the command fails.
    is_refused: bool,
}

impl Lookups {
    pub(crate) fn stage(&self) -> Stage {
        self.stage
    }

    pub(crate) fn elements(&self) -> &Elements {
        &self.elements
    }

    /// Starts a stage that looks up every pattern for every element.
    ///
    /// # Errors
    /// The patterns would form more than `FORMED_KEYS_MAX` keys.
    pub(crate) fn ask(
        &mut self,
        stage: Stage,
        elements: Elements,
        patterns: Vec<Pattern>,
    ) -> Result<(), CommandError> {
        if elements.len().saturating_mul(patterns.len()) > FORMED_KEYS_MAX {
            return Err(TOO_MANY);
        }
        *self = Self { stage, elements, patterns, ..Self::default() };
        Ok(())
    }

    /// Takes the elements and the values found, one per element and pattern.
    pub(crate) fn take(&mut self) -> (Elements, Vec<Option<Bytes>>) {
        (std::mem::take(&mut self.elements), std::mem::take(&mut self.found))
    }

    /// Whether the command has already read its elements and started a stage of lookups.
    pub fn has_begun(&self) -> bool {
        self.stage != Stage::Fresh
    }

    /// Returns the total length of the values found in this stage.
    pub(crate) fn found_bytes(&self) -> usize {
        self.found.iter().flatten().map(Bytes::len).sum()
    }

    /// Returns the number of lookups in this stage.
    pub fn total(&self) -> usize {
        self.elements.len() * self.patterns.len()
    }

    /// Returns the index of the next lookup, if any remains.
    pub fn next(&self) -> Option<usize> {
        let next = self.found.len();
        (next < self.total() && !self.is_refused).then_some(next)
    }

    /// Adds the length of cold values that were looked up, and ends the lookups if the total exceeds the limit.
    pub fn count_cold(&mut self, bytes: usize, limits: HandlerLimits) {
        self.cold_bytes += bytes;
        self.is_refused |= self.cold_bytes > limits.cold_bytes_max;
    }

    pub fn is_refused(&self) -> bool {
        self.is_refused
    }

    /// Writes the key of lookup `index` into `name`. Returns the hash field, if the pattern has one.
    pub fn name(&self, index: usize, name: &mut Vec<u8>) -> Option<&Bytes> {
        let count = self.patterns.len();
        let Pattern { before, after, field } = &self.patterns[index % count];
        name.clear();
        name.extend_from_slice(before);
        name.extend_from_slice(self.elements.get(index / count));
        name.extend_from_slice(after);
        field.as_ref()
    }

    /// Appends the result of the next lookup. `None` can be a placeholder that `fill` replaces later.
    pub fn push(&mut self, found: Option<Bytes>) {
        self.found.push(found);
    }

    /// Sets the result of lookup `index`.
    pub fn fill(&mut self, index: usize, found: Option<Bytes>) {
        self.found[index] = found;
    }
}

/// Returns the string at `key`, or the value of `field` in the hash at `key`. A value of another type counts as
/// missing.
pub fn look_up(store: &mut Store, key: &Key<'_>, field: Option<&[u8]>) -> Option<Bytes> {
    let now = store.expiry_now();
    match (store.get(key)?, field) {
        (Value::Collection(view), Some(field)) if view.type_name == TypeName::Hash => {
            Hash::view(view.body, now).get(field).map(|item| Bytes::from(item.to_vec()))
        }
        (Value::Blob(blob), None) => Some(blob.clone()),
        (value, None) => with_bytes(value, Bytes::copy_from_slice).ok(),
        (_, Some(_)) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_has_a_slot_if_its_tag_is_fixed() {
        let tagged = Some(Slot::of(b"a"));
        for (pattern, slot) in [
            ("w_{a}_*", tagged),
            ("{a}*->f", tagged),
            ("*{a}", None),
            ("{*}", None),
            ("{a*}", None),
            ("{}*{a}", None),
            ("{}{a}*", None),
            ("w_*", None),
        ] {
            assert_eq!(pattern_slot(pattern.as_bytes()), slot, "{pattern}");
        }
    }

    #[test]
    fn names_are_formed_element_after_element() {
        let mut elements = Elements::default();
        for element in ["a", "", "c*"] {
            elements.push(element.as_bytes());
        }
        let patterns: Vec<Pattern> = ["w_*", "h*x->f*", "*->"]
            .into_iter()
            .filter_map(|it| Pattern::parse(it.as_bytes()))
            .collect();
        assert!(Pattern::parse(b"#").is_none());
        let mut lookups = Lookups::default();
        assert_eq!(lookups.next(), None);
        lookups.ask(Stage::Chosen, elements, patterns).expect("few");
        let mut formed = Vec::new();
        while let Some(index) = lookups.next() {
            let mut name = Vec::new();
            let field = lookups.name(index, &mut name).map(|field| field.to_vec());
            formed.push((String::from_utf8(name).expect("text"), field));
            lookups.push(None);
        }
        let field = || Some(b"f*".to_vec());
        let expected = [
            ("w_a", None),
            ("hax", field()),
            ("a->", None),
            ("w_", None),
            ("hx", field()),
            ("->", None),
            ("w_c*", None),
            ("hc*x", field()),
            ("c*->", None),
        ];
        assert_eq!(formed, expected.map(|(name, field)| (name.to_owned(), field)));
    }

    #[test]
    fn the_number_of_formed_keys_is_limited() {
        let elements = || {
            let mut elements = Elements::default();
            (0..=FORMED_KEYS_MAX / 2).for_each(|_| elements.push(b""));
            elements
        };
        let patterns = |count| (0..count).filter_map(|_| Pattern::parse(b"*")).collect();
        let mut lookups = Lookups::default();
        assert_eq!(lookups.ask(Stage::Unordered, elements(), patterns(2)), Err(TOO_MANY));
        assert_eq!(lookups.ask(Stage::Unordered, elements(), patterns(1)), Ok(()));
    }
}
