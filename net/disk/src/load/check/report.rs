//! This module defines the result of a check.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use ringlane_base::{Millis, Now};
use ringlane_store::{Class, Classes};

/// The most different names that a `Tally` lists.
pub const NAMES_MAX: usize = 1024;

/// What a file holds, as far as it could be read. It is displayed as one line for each fact.
#[derive(Debug, Default)]
pub struct Report {
    facts: Vec<(String, String)>,
    /// The file, the offset and the cause, if it is damaged.
    pub damage: Option<String>,
}

impl Report {
    pub(super) fn add(&mut self, name: &str, value: impl Display) {
        self.facts.push((name.to_owned(), format!("{value}")));
    }

    pub(super) fn add_age(&mut self, written: Millis, now: Now) {
        let seconds = now.wall.since(written) / 1000;
        let (days, hours, minutes) = (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60);
        self.add(
            "age",
            format_args!(
                "{days}d {hours}h {minutes}m {}s (written at Unix time {})",
                seconds % 60,
                written.0 / 1000
            ),
        );
    }

    pub(super) fn add_classes(&mut self, classes: &Classes) {
        let names: Vec<&str> = classes.all().iter().map(Class::name).collect();
        self.add("classes", if names.is_empty() { "none".to_owned() } else { names.join(", ") });
    }
}

impl Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.facts.iter().try_for_each(|(name, value)| writeln!(formatter, "{name}: {value}"))?;
        writeln!(formatter, "status: {}", if self.damage.is_some() { "damaged" } else { "sound" })
    }
}

/// Counts things by name, and displays them as `3 (hash 1, string 2)`.
#[derive(Default)]
pub struct Tally {
    total: u64,
    counts: BTreeMap<String, u64>,
}

impl Tally {
    pub fn add(&mut self, name: &str) {
        self.total += 1;
        if let Some(count) = self.counts.get_mut(name) {
            *count += 1;
        } else if self.counts.len() < NAMES_MAX {
            self.counts.insert(name.to_owned(), 1);
        }
    }
}

impl Display for Tally {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts: Vec<String> =
            self.counts.iter().map(|(name, count)| format!("{name} {count}")).collect();
        if counts.is_empty() {
            write!(formatter, "0")
        } else {
            write!(formatter, "{} ({})", self.total, counts.join(", "))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tally_counts_more_names_than_it_lists() {
        let mut tally = Tally::default();
        (0..2000).for_each(|number| tally.add(&number.to_string()));
        assert_eq!((tally.total, tally.counts.len()), (2000, NAMES_MAX));
    }
}
