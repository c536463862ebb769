//! This file names the consumers into which the resident memory of the process is divided.

use std::ops::{AddAssign, Index, IndexMut};

macro_rules! consumers {
    ($($variant:ident $name:literal,)*) => {
        /// The rows `resident_*` in `rows/memory.rs` describe them.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Consumer { $($variant),* }

        impl Consumer {
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// Its field in `MEMORY STATS`.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => concat!("resident.", $name)),* }
            }
        }
    };
}

consumers! {
    Keys "keys",
    Tables "tables",
    FreeCells "free_cells",
    Clients "clients",
    Http "http",
    Messages "messages",
    Links "links",
    Relays "relays",
    Backlogs "backlogs",
    FullSyncs "full_syncs",
    Outboxes "outboxes",
    Regions "regions",
    ColdBuffers "cold_buffers",
    Saves "saves",
    Compression "compression",
    Scripts "scripts",
    Other "other",
    Allocator "allocator",
    Program "program",
}

/// The bytes of each consumer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Breakdown([usize; Consumer::ALL.len()]);

impl Breakdown {
    pub fn total(&self) -> usize {
        self.0.iter().sum()
    }
}

impl Index<Consumer> for Breakdown {
    type Output = usize;

    fn index(&self, consumer: Consumer) -> &usize {
        &self.0[consumer as usize]
    }
}

impl IndexMut<Consumer> for Breakdown {
    fn index_mut(&mut self, consumer: Consumer) -> &mut usize {
        &mut self.0[consumer as usize]
    }
}

impl AddAssign<&Self> for Breakdown {
    fn add_assign(&mut self, other: &Self) {
        self.0.iter_mut().zip(other.0).for_each(|(sum, bytes)| *sum += bytes);
    }
}
