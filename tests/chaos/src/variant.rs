//! This module defines the kinds of cluster that faults are injected into: their layout, journal and I/O backend.

use std::fmt;

use clap::ValueEnum;
use ringlane_perf::zipf::Random;

pub const MAXMEMORY: u64 = 128 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Layout {
    Spread,
    Single,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Io {
    Auto,
    Uring,
    Epoll,
}

/// The parts of a variant that the command line fixes.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct Choices {
    /// Layout of the cluster
    #[arg(long)]
    pub layout: Option<Layout>,
    /// Give each node a journal with appendfsync always
    #[arg(long)]
    pub journal: bool,
    /// Give the nodes no journals
    #[arg(long, conflicts_with = "journal")]
    no_journal: bool,
    /// I/O backend of the nodes
    #[arg(long, env = "RINGLANE_IO")]
    pub io: Option<Io>,
}

impl Choices {
    /// Derives from the seed every choice that no flag has fixed. Fixing one choice does not change the others.
    pub fn complete(self, seed: u64) -> Variant {
        // Invert the seed to get a different sequence from the one that chooses the faults.
        let mut random = Random::new(!seed);
        let [is_single, has_journal, is_epoll] = [(); 3].map(|()| random.below(2) == 0);
        Variant {
            layout: self.layout.unwrap_or(if is_single { Layout::Single } else { Layout::Spread }),
            has_journal: self.journal || (has_journal && !self.no_journal),
            io: self.io.unwrap_or(if is_epoll { Io::Epoll } else { Io::Auto }),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Variant {
    pub layout: Layout,
    pub has_journal: bool,
    pub io: Io,
}

impl Variant {
    pub fn settings(self) -> Vec<(&'static str, String)> {
        let mut settings = vec![
            ("maxmemory", MAXMEMORY.to_string()),
            // The keys that are checked do not expire, so no acknowledged write of theirs may be evicted or refused.
            ("maxmemory-policy", "volatile-lru".to_owned()),
            ("layout", name(&self.layout)),
            ("io", name(&self.io)),
        ];
        if self.has_journal {
            settings
                .extend([("appendonly", "yes".to_owned()), ("appendfsync", "always".to_owned())]);
        }
        settings
    }
}

/// Writes the flags that select the variant.
impl fmt::Display for Variant {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let journal = if self.has_journal { "--journal" } else { "--no-journal" };
        write!(out, "--layout {} {journal} --io {}", name(&self.layout), name(&self.io))
    }
}

/// The name of a value on the command line.
pub fn name(value: &impl ValueEnum) -> String {
    value.to_possible_value().expect("the value can be chosen").get_name().to_owned()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn seeds_reach_every_variant_and_a_flag_fixes_only_its_own_part() {
        let seeds = 1_800_000_000..1_800_000_064;
        let drawn = |seed| Choices::default().complete(seed);
        assert_eq!(seeds.clone().map(drawn).collect::<BTreeSet<_>>().len(), 8);
        let flags =
            Choices { layout: Some(Layout::Single), no_journal: true, ..Choices::default() };
        for seed in seeds {
            let expected = Variant { layout: Layout::Single, has_journal: false, ..drawn(seed) };
            assert_eq!(flags.complete(seed), expected);
        }
    }
}
