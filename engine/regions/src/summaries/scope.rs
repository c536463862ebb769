//! This module says which classes and databases a summary concerns. It names a class by its prefix, so it stays true when
//! the classes change.

use ringlane_base::Database;
use ringlane_base::wire::{Malformed, Reader, Wire, write_list};
use ringlane_entries::Name;
use ringlane_entries::classes::class::Class;
use ringlane_entries::classes::{CLASSES_MAX, Classes};
use ringlane_values::types::heap_bytes;

/// Further prefixes apply to all databases.
const DATABASE_PREFIXES_MAX: usize = 32;
/// A scope with more prefixes or bytes becomes that of all keys.
const PREFIXES_MAX: usize = DATABASE_PREFIXES_MAX + 2 * CLASSES_MAX;
const BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope(Vec<Prefix>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Prefix {
    /// None stands for all databases.
    database: Option<Database>,
    bytes: Box<[u8]>,
    /// The prefixes of the classes within this one.
    exceptions: Box<[Box<[u8]>]>,
}

impl Scope {
    /// All keys of one database, or of all.
    pub fn of_database(database: Option<Database>) -> Self {
        Self(vec![Prefix { database, ..Prefix::default() }])
    }

    pub fn contains(&self, key: Name<'_>) -> bool {
        self.0.iter().any(|prefix| {
            prefix.database.is_none_or(|it| it == key.database)
                && key.bytes.starts_with(&prefix.bytes)
                && !prefix.exceptions.iter().any(|it| key.bytes.starts_with(it))
        })
    }

    /// Adds the class of this key, in its database.
    pub fn include(&mut self, key: Name<'_>, classes: &Classes) {
        if self.contains(key) {
            return;
        }
        let own = classes.find(key.bytes).map_or("", |it| it.1.prefix()).as_bytes();
        let prefixes = classes.all().iter().map(Class::prefix).map(str::as_bytes);
        let inner = prefixes.filter(|it| it.starts_with(own) && !key.bytes.starts_with(it));
        self.add(Prefix {
            database: (self.0.len() < DATABASE_PREFIXES_MAX).then_some(key.database),
            bytes: own.into(),
            exceptions: inner.map(Into::into).collect(),
        });
    }

    pub fn join(&mut self, other: &Self) {
        if self != other {
            other.0.iter().for_each(|prefix| self.add(prefix.clone()));
        }
    }

    pub fn bytes(&self) -> usize {
        let texts = self.0.iter().flat_map(|it| it.exceptions.iter().chain([&it.bytes]));
        size_of_val(&self.0[..]) + texts.map(|it| heap_bytes(it.len() + 1)).sum::<usize>()
    }

    fn add(&mut self, prefix: Prefix) {
        if !self.0.contains(&prefix) {
            self.0.reserve_exact(1);
            self.0.push(prefix);
        }
        if self.0.len() > PREFIXES_MAX || self.bytes() > BYTES_MAX {
            *self = Self::of_database(None);
        }
    }
}

impl Wire<'_> for Scope {
    fn write(&self, out: &mut Vec<u8>) {
        write_list(&self.0, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let scope = Self(from.list(PREFIXES_MAX)?);
        if scope.bytes() > BYTES_MAX { Err(Malformed::TooLong) } else { Ok(scope) }
    }
}

impl Wire<'_> for Prefix {
    fn write(&self, out: &mut Vec<u8>) {
        (self.database, &*self.bytes).write(out);
        write_list(&self.exceptions.iter().map(|it| &**it).collect::<Vec<_>>(), out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (database, bytes): (_, &[u8]) = Wire::read(from)?;
        let exceptions = from.list::<&[u8]>(CLASSES_MAX)?.into_iter().map(Into::into).collect();
        Ok(Self { database, bytes: bytes.into(), exceptions })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(database: u8, key: &str) -> Name<'_> {
        Name { database: Database(database), bytes: key.as_bytes() }
    }

    fn classes(prefixes: &[&str]) -> Classes {
        let classes = prefixes.iter().map(|it| Class::parse(&[it, it]).unwrap());
        classes.fold(Classes::default(), |all, class| all.with(class).unwrap())
    }

    #[test]
    fn a_class_excludes_the_classes_within_it_and_other_databases() {
        let mut scope = Scope::default();
        scope.include(name(1, "ab1"), &classes(&["a", "ab", "abc"]));
        let keys = [name(1, "ab2"), name(0, "ab1"), name(1, "a1"), name(1, "abc1")];
        assert_eq!(keys.map(|it| scope.contains(it)), [true, false, false, false]);
    }

    #[test]
    fn a_crowded_scope_widens_to_all_databases_and_then_to_all_keys() {
        let mut scope = Scope::default();
        for number in 0..=PREFIXES_MAX {
            assert!(!scope.contains(name(0, "other")));
            let prefix = format!("p{number}x");
            scope.include(name(0, &prefix), &classes(&[&prefix]));
            assert_eq!(scope.contains(name(1, &prefix)), number >= DATABASE_PREFIXES_MAX);
        }
        assert_eq!(scope, Scope::of_database(None));
    }
}
