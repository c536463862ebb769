//! This module summarizes the rounds: each server's CPU time relative to a baseline.

use std::collections::BTreeMap;

use ringlane_perf::{servers::Kind, table::median};
use serde::Serialize;

use crate::BEFORE;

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
}

impl Ratios {
    /// Takes each server's CPU time in every round, and the number of rounds for one start of the servers.
    pub fn new(cpu_ns: &BTreeMap<&str, &[f64]>, rounds: usize) -> Self {
        let mut bases = BASES.into_iter().chain(cpu_ns.keys().copied());
        let Some((&base, of_base)) = bases.find_map(|name| cpu_ns.get_key_value(name)) else {
            return Self::default();
        };
        let mut ratios = Self { base: base.to_owned(), ..Self::default() };
        for (&name, own) in cpu_ns {
            let each: Vec<f64> = own.iter().zip(*of_base).map(|(own, base)| own / base).collect();
            let by_start = each.chunks(rounds).filter_map(median).collect();
            ratios.cpu_ratio.extend(median(&each).map(|ratio| (name.to_owned(), ratio)));
            ratios.cpu_ratio_by_start.insert(name.to_owned(), by_start);
        }
        ratios
    }

    /// The head of their column.
    pub fn title(&self) -> String {
        format!("CPU against {}", self.base)
    }

    pub fn cell(&self, name: &str) -> String {
        self.cpu_ratio.get(name).map_or_else(String::new, |ratio| format!("{ratio:.3}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_cover_all_rounds_and_each_start() {
        let own: &[f64] = &[3.0, 4.0, 10.0, 5.0, 6.0, 7.0];
        let cpu_ns = BTreeMap::from([("ringlane", own), ("valkey-server", &[10.0; 6])]);
        let ratios = Ratios::new(&cpu_ns, 3);
        assert_eq!(ratios.cell("ringlane"), "0.550");
        assert_eq!(ratios.cpu_ratio_by_start["ringlane"], [0.4, 0.6]);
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
            let cpu_ns = names.iter().map(|&name| (name, one)).collect();
            assert_eq!(Ratios::new(&cpu_ns, 1).base, expected);
        }
    }
}
