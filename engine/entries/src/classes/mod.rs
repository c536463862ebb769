//! This module holds a server's set of classes, and finds the class of a key by the longest prefix.

pub mod class;
pub mod url_path;

use std::sync::Arc;

use bitflags::bitflags;
use ringlane_base::Database;
use ringlane_base::wire::{Malformed, Reader, Wire};
use ringlane_values::compare::same_bytes;

use crate::classes::class::{Class, Consistency, RegionMode, WriteMode};

pub const CLASSES_MAX: usize = 64;
/// The key prefix of outboxes, which belong to no class.
pub const OUTBOX_PREFIX: &[u8] = b"ringlane:outbox:";
const FORMAT_VERSION: u8 = 1;

/// A position in `Classes::all`.
pub type ClassIndex = usize;

/// A set of classes, with one bit for each `ClassIndex`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClassSet(pub u64);

impl ClassSet {
    #[inline]
    pub fn has(self, class: ClassIndex) -> bool {
        self.0 >> class & 1 == 1
    }

    #[inline]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }
}

bitflags! {
    /// The features that at least one class uses. Commands test these bits before they look up a key's class.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct ClassUses: u16 {
        const ANY = 1;
        const FILLS = 1 << 1;
        const ORIGIN_WRITES = 1 << 2;
        const WRITE_THROUGH = 1 << 3;
        const CONSISTENCY = 1 << 4;
        const SHARES = 1 << 5;
        /// At least one class is shared with other regions.
        const REGIONS = 1 << 6;
        const SUMS = 1 << 7;
        const HOME = 1 << 8;
        /// A class has leases (`LEASES`) or loads from an origin (`LOADS`). Either one also sets `FILLS`.
        const LEASES = 1 << 9;
        const LOADS = 1 << 10;
    }
}

/// An immutable set of classes, which is cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Classes {
    uses: ClassUses,
    /// None if there is no class.
    table: Option<Arc<Table>>,
}

#[derive(Debug, PartialEq, Eq)]
struct Table {
    /// Sorted by prefix.
    classes: Vec<Class>,
    /// A radix tree of the prefixes. The root is at index 0.
    nodes: Vec<Node>,
}

#[derive(Debug, PartialEq, Eq)]
struct Node {
    /// The length of the common prefix of all classes in this subtree.
    depth: usize,
    /// The class whose prefix ends here.
    class: Option<ClassIndex>,
    /// The index of the child node for each next byte, or 0 if there is none.
    children: [u8; 256],
}

impl Classes {
    fn of(mut classes: Vec<Class>) -> Self {
        if classes.is_empty() {
            return Self::default();
        }
        classes.sort_by(|a, b| a.prefix().cmp(b.prefix()));
        let (mut uses, mut nodes) = (ClassUses::ANY, Vec::new());
        uses.set(ClassUses::FILLS, classes.iter().any(Class::fills_misses));
        uses.set(ClassUses::LEASES, classes.iter().any(|it| it.lease_ms > 0));
        uses.set(ClassUses::LOADS, classes.iter().any(|it| it.origin.is_some()));
        uses.set(ClassUses::ORIGIN_WRITES, classes.iter().any(|it| it.write != WriteMode::No));
        uses.set(ClassUses::WRITE_THROUGH, classes.iter().any(|it| it.write == WriteMode::Through));
        uses.set(
            ClassUses::CONSISTENCY,
            classes.iter().any(|it| it.consistency != Consistency::Async),
        );
        uses.set(ClassUses::SHARES, classes.iter().any(|it| it.share_percent > 0));
        uses.set(ClassUses::REGIONS, classes.iter().any(|it| it.regions != RegionMode::Local));
        uses.set(ClassUses::SUMS, classes.iter().any(|it| it.regions == RegionMode::Sum));
        uses.set(ClassUses::HOME, classes.iter().any(|it| it.home.is_some()));
        add_node(
            &classes.iter().map(|it| it.prefix().as_bytes()).enumerate().collect::<Vec<_>>(),
            &mut nodes,
        );
        Self { uses, table: Some(Arc::new(Table { classes, nodes })) }
    }

    /// Returns the set with this class added, or with its policy replaced. The error says why that is not possible.
    pub fn with(&self, class: Class) -> Result<Self, String> {
        let mut classes = self.all().to_vec();
        add_class(&mut classes, class)?;
        Ok(Self::of(classes))
    }

    #[must_use]
    pub fn without(&self, name: &[u8]) -> Self {
        Self::of(self.all().iter().filter(|it| it.name().as_bytes() != name).cloned().collect())
    }

    #[inline]
    pub fn all(&self) -> &[Class] {
        self.table.as_ref().map_or(&[], |table| &table.classes)
    }

    #[inline]
    pub fn uses(&self, any_of: ClassUses) -> bool {
        self.uses.intersects(any_of)
    }

    pub fn position(&self, name: &[u8]) -> Option<ClassIndex> {
        self.all().iter().position(|it| it.name().as_bytes() == name)
    }

    pub fn named(&self, name: &[u8]) -> Option<&Class> {
        self.position(name).map(|index| &self.all()[index])
    }

    pub fn select(&self, test: impl Fn(ClassIndex, &Class) -> bool) -> ClassSet {
        ClassSet(
            self.all()
                .iter()
                .enumerate()
                .map(|(index, it)| u64::from(test(index, it)) << index)
                .sum(),
        )
    }

    /// Finds the class with the longest prefix of this key.
    #[inline]
    pub fn find(&self, key: &[u8]) -> Option<(ClassIndex, &Class)> {
        let table = self.table.as_deref()?;
        let (mut node, mut found) = (&table.nodes[0], None);
        loop {
            if let Some(index) = node.class {
                let class = &table.classes[index];
                if !key
                    .get(..node.depth)
                    .is_some_and(|start| same_bytes(start, class.prefix().as_bytes()))
                {
                    break;
                }
                found = Some((index, class));
            }
            match key.get(node.depth).map(|byte| node.children[usize::from(*byte)]) {
                None | Some(0) => break,
                Some(child) => node = &table.nodes[usize::from(child)],
            }
        }
        found.filter(|_| !key.starts_with(OUTBOX_PREFIX))
    }

    /// Whether and when a write of this key reaches an origin. Origins apply to database 0 only.
    #[inline]
    pub fn write_mode(&self, database: Database, key: &[u8]) -> WriteMode {
        if !self.uses(ClassUses::ORIGIN_WRITES) || database != Database(0) {
            return WriteMode::No;
        }
        self.find(key).map_or(WriteMode::No, |(_, class)| class.write)
    }

    /// Encodes the set for the Raft log: the format version, and then each class as an argument count and its
    /// arguments.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![FORMAT_VERSION];
        for words in self.all().iter().map(Class::words) {
            out.push(words.len() as u8);
            for word in words {
                Wire::write(&word.as_bytes(), &mut out);
            }
        }
        out
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let (mut from, mut classes) = (Reader::new(bytes), Vec::new());
        match u8::read(&mut from)? {
            FORMAT_VERSION => {}
            other => return Err(Malformed::OtherFormatVersion(other)),
        }
        while !from.is_empty() {
            let words = (0..u8::read(&mut from)?).map(|_| {
                str::from_utf8(Wire::read(&mut from)?).map_err(|_| Malformed::Meaningless)
            });
            let class = Class::parse(&words.collect::<Result<Vec<_>, _>>()?);
            class
                .and_then(|class| add_class(&mut classes, class))
                .map_err(|_| Malformed::Meaningless)?;
        }
        Ok(Self::of(classes))
    }
}

fn add_class(classes: &mut Vec<Class>, class: Class) -> Result<(), String> {
    for other in classes.iter_mut() {
        let (name, prefix) = (other.name(), other.prefix());
        match (name == class.name(), prefix == class.prefix()) {
            (true, true) => {
                *other = class;
                return Ok(());
            }
            (true, false) => {
                return Err(format!(
                    "the class {name} has the prefix '{prefix}', which cannot change; delete the class first"
                ));
            }
            (false, true) => {
                return Err(format!("the class {name} already has the prefix '{prefix}'"));
            }
            (false, false) => {}
        }
    }
    if classes.len() == CLASSES_MAX {
        return Err(format!("there may be at most {CLASSES_MAX} classes"));
    }
    classes.push(class);
    Ok(())
}

/// Adds the subtree of these sorted prefixes and returns its root. The index fits into a `u8`, because a tree has fewer
/// than two nodes for each class.
fn add_node(prefixes: &[(ClassIndex, &[u8])], nodes: &mut Vec<Node>) -> u8 {
    let (first, last) = (prefixes[0], prefixes[prefixes.len() - 1]);
    let depth = first.1.iter().zip(last.1).take_while(|(a, b)| a == b).count();
    let (number, class) = (nodes.len(), (first.1.len() == depth).then_some(first.0));
    nodes.push(Node { depth, class, children: [0; 256] });
    for branch in prefixes[usize::from(class.is_some())..].chunk_by(|a, b| a.1[depth] == b.1[depth])
    {
        nodes[number].children[usize::from(branch[0].1[depth])] = add_node(branch, nodes);
    }
    number as u8
}

/// Whether a key names an outbox: a hash of writes that an origin has not yet received or has refused.
#[inline]
pub fn is_outbox(database: Database, key: &[u8]) -> bool {
    database == Database(0) && key.starts_with(OUTBOX_PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_prefix_wins() {
        for seed in 0..100 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let mut text =
                |most| (0..rng.usize(..most)).map(|_| rng.char('a'..='c')).collect::<String>();
            let mut classes = Classes::default();
            for number in 0..seed * 2 {
                classes = classes
                    .with(Class::parse(&[&number.to_string(), &text(7)]).unwrap())
                    .unwrap_or(classes);
            }
            assert!(classes.all().len() <= CLASSES_MAX);
            for key in (0..200).map(|_| text(9)) {
                let expected = classes
                    .all()
                    .iter()
                    .filter(|it| key.starts_with(it.prefix()))
                    .max_by_key(|it| it.prefix().len());
                assert_eq!(
                    classes.find(key.as_bytes()).map(|it| it.1),
                    expected,
                    "seed {seed}, key {key}"
                );
            }
        }
    }

    #[test]
    fn every_option_survives_encoding() {
        let words = "a a: ttl 90s ttl-max 2h jitter 10% stale 1500ms lease 2s holder-wait 0 tags x,u:{1} versions yes share 5% \
                     evict no consistency strong origin db write behind absent-ttl 0 stale-on-error 1d regions copy home eu \
                     compression yes";
        let class = Class::parse(&words.split(' ').collect::<Vec<_>>()).unwrap();
        assert_eq!(class.words().join(" "), words);
        let classes = Classes::default().with(class).unwrap();
        assert_eq!(Classes::decode(&classes.encode()), Ok(classes));
    }

    #[test]
    fn format_version_1_opens() {
        let classes = Classes::decode(b"\x01\x04\x01a\x02a:\x07sliding\x03yes").unwrap();
        assert_eq!(classes.all()[0].words(), ["a", "a:", "sliding", "yes"]);
    }
}
