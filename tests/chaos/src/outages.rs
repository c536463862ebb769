//! This module computes what an event cost the clients of the nodes that it spared.
//!
//! A client of the load sends nothing while it waits, so counting its requests would hide an outage. Time is counted
//! instead. Had the client kept sending at a steady rate, the requests before its last try would have failed, and those
//! more than a second before the reply would have been slow.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use crate::{faults::Event, history::Level};

/// A request that takes longer counts as failed.
const SLOW_NS: u64 = 1_000_000_000;

/// The time from a client's first attempt at a request until it was served, including retries. Times are nanoseconds
/// since the run began.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    pub client: usize,
    pub node: usize,
    pub level: Level,
    pub began_at: u64,
    /// This equals `began_at` unless a try has failed.
    pub last_try_at: u64,
    pub ended_at: u64,
}

impl Wait {
    /// The time during which requests would have failed or been slow.
    fn unavailable(&self) -> Range<u64> {
        self.began_at..self.last_try_at.max(self.ended_at.saturating_sub(SLOW_NS))
    }
}

#[derive(Clone, Debug, Default)]
pub struct Outage {
    /// The longest time for which a client was not served, at each level that had to wait.
    longest: BTreeMap<Level, Duration>,
    /// The mean time per client during which requests failed or were slow. It is the length of an equivalent full
    /// outage.
    pub unavailable: Duration,
    /// `unavailable` as a fraction of the event's duration, which is also the fraction of failed or slow requests.
    pub share: f64,
}

impl Outage {
    /// Computes the outage of an event. `waits` must list each client's waits in chronological order, and `clients` is
    /// the number of clients at the spared nodes.
    pub fn of(event: &Event, waits: &[Wait], clients: usize) -> Self {
        let Range { start, end } = event.during;
        let overlaps = |wait: &&Wait| wait.began_at < end && wait.ended_at > start;
        let (mut longest, mut unavailable_ns) = (BTreeMap::new(), 0);
        let mut last_outages: BTreeMap<usize, Range<u64>> = BTreeMap::new();
        for wait in waits.iter().filter(overlaps).filter(|wait| event.spares(wait.node)) {
            let (mut since, unavailable) = (wait.began_at, wait.unavailable());
            if !unavailable.is_empty() {
                unavailable_ns += unavailable.end.min(end).saturating_sub(since.max(start));
                // A client that gets a few replies and then stalls on another shard has not been served again.
                let last = last_outages.get(&wait.client).filter(|last| since < last.end + SLOW_NS);
                since = last.map_or(since, |last| last.start);
                last_outages.insert(wait.client, since..wait.ended_at);
            }
            let most: &mut Duration = longest.entry(wait.level).or_default();
            // A wait that outlasts the event counts in full for the next one.
            *most = Duration::from_nanos(wait.ended_at.min(end) - since).max(*most);
        }
        let mean_ns = unavailable_ns / clients.max(1) as u64;
        let share = mean_ns as f64 / (end - start).max(1) as f64;
        Self { longest, unavailable: Duration::from_nanos(mean_ns), share }
    }

    pub fn longest_at(&self, level: Level) -> Duration {
        self.longest.get(&level).copied().unwrap_or_default()
    }

    pub fn longest(&self) -> Duration {
        self.longest.values().copied().max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::Fault;

    const MS: u64 = 1_000_000;

    /// Node 1 is paused from 10 s to 20 s, and two clients are at other nodes. Returns the longest outage and the
    /// unavailable time. All times are milliseconds.
    fn outage(waits: &[(usize, [u64; 3])]) -> [u128; 2] {
        let during = 10_000 * MS..20_000 * MS;
        let event = Event { during, victims: vec![1], ..Event::new(Fault::Pause, 0) };
        let wait = |&(node, times): &(usize, [u64; 3])| {
            let [began_at, last_try_at, ended_at] = times.map(|ms| ms * MS);
            Wait { client: node, node, level: Level::Strong, began_at, last_try_at, ended_at }
        };
        let outage = Outage::of(&event, &waits.iter().map(wait).collect::<Vec<_>>(), 2);
        assert_eq!(outage.longest_at(Level::Strong), outage.longest());
        assert!((outage.share * 10.0 - outage.unavailable.as_secs_f64()).abs() < 1e-9);
        [outage.longest(), outage.unavailable].map(|time| time.as_millis())
    }

    #[test]
    fn requests_that_a_blocked_client_would_have_sent_are_counted() {
        assert_eq!(outage(&[(0, [11_000, 11_000, 11_900])]), [900, 0], "not slow");
        assert_eq!(outage(&[(0, [11_000, 11_000, 14_000])]), [3000, 1000], "slow");
        assert_eq!(outage(&[(0, [11_000, 13_800, 14_000])]), [3000, 1400], "failed");
        assert_eq!(outage(&[(0, [9000, 12_000, 12_000])]), [3000, 1000], "began earlier");
        assert_eq!(outage(&[(0, [19_998, 19_998, 24_000])]), [2, 1], "met the next fault");
    }

    #[test]
    fn only_clients_of_other_nodes_count_and_only_during_the_event() {
        let waits =
            [(0, [1000, 1000, 9000]), (1, [10_000, 18_000, 18_000]), (2, [20_000, 25_000, 25_000])];
        assert_eq!(outage(&waits), [0, 0]);
    }

    #[test]
    fn stalls_in_quick_succession_are_one_outage() {
        let first = (0, [10_000, 10_000, 14_000]);
        assert_eq!(outage(&[first, (0, [14_100, 14_100, 18_100])]), [8100, 3000]);
        assert_eq!(outage(&[first, (0, [15_100, 15_100, 18_100])]), [4000, 2500]);
        assert_eq!(outage(&[first, (2, [14_100, 14_100, 18_100])]), [4000, 3000]);
    }
}
