//! Defines how the cache classes change in the Raft log. The cluster treats them as opaque bytes with a version, and a
//! change replaces them all if it is based on the current version.

use std::sync::Arc;

use crate::wire::{Malformed, Reader, Wire, write_bytes};

/// The maximum size of the encoded classes.
pub const CLASSES_BYTES_MAX: usize = 128 << 10;

/// A replacement for one version of the classes. Every value of this type can be read back from the Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassesChange {
    based_on: u64,
    classes: Arc<[u8]>,
}

impl ClassesChange {
    /// Returns `None` if the classes exceed `CLASSES_BYTES_MAX` or the version cannot grow.
    pub fn new(based_on: u64, classes: Arc<[u8]>) -> Option<Self> {
        (classes.len() <= CLASSES_BYTES_MAX && based_on < u64::MAX)
            .then_some(Self { based_on, classes })
    }

    pub fn based_on(&self) -> u64 {
        self.based_on
    }

    /// The version and the classes after this change.
    pub fn outcome(&self) -> (u64, &[u8]) {
        (self.based_on + 1, &self.classes)
    }
}

impl Wire<'_> for ClassesChange {
    fn write(&self, out: &mut Vec<u8>) {
        self.based_on.write(out);
        write_bytes(&self.classes, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Self::new(Wire::read(from)?, from.bytes(CLASSES_BYTES_MAX)?.into())
            .ok_or(Malformed::Meaningless)
    }
}
