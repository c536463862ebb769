//! This module summarizes the rounds: each server's CPU time relative to a baseline.

use std::collections::BTreeMap;

use ringlane_perf::{servers::Kind, table::median};
use serde::Serialize;

use crate::{
    BEFORE,
    rounds::{Ratio, Rounds},
};

/// The baseline is the first of these servers that takes part.
const BASES: [&str; 4] = [BEFORE, Kind::Valkey.name(), Kind::Redis.name(), Kind::Ringlane.name()];

#[derive(Default, Serialize)]
pub struct Ratios {
    /// Ratios are to this one.
    base: String,
    /// Median of the rounds' own ratios.
    cpu_ratio: BTreeMap<String, f64>,
    /// The median ratio for each start of the servers.
    cpu_ratio_by_start: BTreeMap<String, Vec<f64>>,
    /// The range of each ratio but the baseline's own.
    cpu_ratio_range: BTreeMap<String, Ratio>,
    rounds_by_start: Vec<usize>,
}

impl Ratios {
    /// Counts the following rounds as those of new servers.
    pub fn begin_start(&mut self) {
        self.rounds_by_start.push(0);
    }

    /// Returns the number of this start's next round, from 1, unless it has had enough.
    pub fn next_round(&mut self, rounds: Rounds) -> Option<usize> {
        if !rounds.wants_another(&self.rounds_by_start, self.cpu_ratio_range.values().copied()) {
            return None;
        }
        let round = self.rounds_by_start.last_mut()?;
        *round += 1;
        Some(*round)
    }

    /// Takes each server's CPU time in every round so far.
    pub fn update(&mut self, cpu_ns: &BTreeMap<&str, &[f64]>) {
        let mut bases = BASES.into_iter().chain(cpu_ns.keys().copied());
        let Some((&base, of_base)) = bases.find_map(|name| cpu_ns.get_key_value(name)) else {
            return;
        };
        base.clone_into(&mut self.base);
        for (&name, own) in cpu_ns {
            let Some(ratio) = Ratio::new(own, of_base) else { continue };
            let mut each = own.iter().zip(*of_base).map(|(own, base)| own / base);
            let of_start = |&rounds| median(&each.by_ref().take(rounds).collect::<Vec<_>>());
            let by_start = self.rounds_by_start.iter().filter_map(of_start).collect();
            self.cpu_ratio.insert(name.to_owned(), ratio.median);
            self.cpu_ratio_by_start.insert(name.to_owned(), by_start);
            if name != base {
                self.cpu_ratio_range.insert(name.to_owned(), ratio);
            }
        }
    }

    /// The rounds of all starts.
    pub fn rounds(&self) -> usize {
        self.rounds_by_start.iter().sum()
    }

    /// The head of their column.
    pub fn title(&self) -> String {
        format!("CPU against {}", self.base)
    }

    /// Formats a server's ratio and its range.
    pub fn cells(&self, name: &str) -> [String; 2] {
        if name == self.base {
            return ["1.000".to_owned(), String::new()];
        }
        Ratio::cells(self.cpu_ratio_range.get(name).copied(), 3)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_cover_all_rounds_and_each_start() {
        let own: &[f64] = &[2.5, 5.0, 10.0, 5.0, 6.0, 7.5];
        let cpu_ns = BTreeMap::from([("ringlane", own), ("valkey-server", &[10.0; 6])]);
        let mut ratios = Ratios { rounds_by_start: vec![2, 4], ..Ratios::default() };
        ratios.update(&cpu_ns);
        assert_eq!(ratios.cells("ringlane"), ["0.550", "0.250 to 1.000 *"]);
        assert_eq!(ratios.cells("valkey-server"), ["1.000", ""]);
        assert_eq!(ratios.cpu_ratio_by_start["ringlane"], [0.375, 0.675]);
    }

    #[test]
    fn an_earlier_build_is_the_base_before_all_others() {
        let one: &[f64] = &[1.0];
        for (names, expected) in [
            (&["memcached", "redis-server", "ringlane", "valkey-server"][..], "valkey-server"),
            (&["ringlane", BEFORE, "valkey-server"], BEFORE),
            (&["memcached", "ringlane"], "ringlane"),
            (&["memcached"], "memcached"),
        ] {
            let mut ratios = Ratios::default();
            ratios.update(&names.iter().map(|&name| (name, one)).collect());
            assert_eq!(ratios.base, expected);
        }
    }
}
