//! This module turns what lanes have done in memory into costs for each request, and projects their rate on a core each.

use serde::Serialize;

use crate::schedule::Tally;

/// The time for which an access has the cache line of the lanes' counter to itself. Two cores cannot show it.
const COUNTER_ACCESS_NS: f64 = 100.0;

/// A turn loads the counter, which misses only if some lane draws numbers.
fn counter_ns(lane: &Tally) -> f64 {
    if lane.sequence_numbers == 0 {
        0.0
    } else {
        (lane.turns + lane.sequence_numbers) as f64 * COUNTER_ACCESS_NS
    }
}

/// What lanes in memory have spent on one request.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Costs {
    pub cpu_ns: f64,
    pub turns: f64,
    pub sends: f64,
    pub parcels: f64,
    pub sequence_numbers: f64,
    pub wake_ups: f64,
    pub hot_copy_hits: f64,
    /// The busiest lane's part of `cpu_ns`, from 1 / lanes to 1.
    pub busiest_share: f64,
}

impl Costs {
    pub fn of(lanes: &[Tally]) -> Self {
        let sum = |of: fn(&Tally) -> u64| lanes.iter().map(of).sum::<u64>() as f64;
        let per_request = |of| sum(of) / sum(|it| it.requests);
        let busiest_ns = lanes.iter().map(|it| it.cpu_ns).max().unwrap_or(0);
        Self {
            cpu_ns: per_request(|it| it.cpu_ns),
            turns: per_request(|it| it.turns),
            sends: per_request(|it| it.sends),
            parcels: per_request(|it| it.parcels),
            sequence_numbers: per_request(|it| it.sequence_numbers),
            wake_ups: per_request(|it| it.wake_ups),
            hot_copy_hits: per_request(|it| it.hot_copy_hits),
            busiest_share: busiest_ns as f64 / sum(|it| it.cpu_ns),
        }
    }
}

/// What a lane with sockets spends in addition to a lane in memory.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Kernel {
    /// For a send of replies, with the receive of their requests.
    pub send_ns: f64,
    pub wake_up_ns: f64,
}

impl Kernel {
    /// Derives the cost of a send from the CPU time that a real server with one lane takes for a request, and from the
    /// costs of one lane in memory under the same load.
    pub fn new(server_cpu_ns: f64, in_memory: &Costs, wake_up_ns: f64) -> Self {
        Self { send_ns: (server_cpu_ns - in_memory.cpu_ns).max(0.0) / in_memory.sends, wake_up_ns }
    }

    /// The lanes serve requests until the busiest of them has used up its core, or their counter is always in use.
    pub fn project(&self, lanes: &[Tally]) -> Projection {
        let requests = lanes.iter().map(|it| it.requests).sum::<u64>() as f64;
        let busy_ns = lanes.iter().map(|it| {
            it.cpu_ns as f64
                + it.sends as f64 * self.send_ns
                + it.wake_ups as f64 * self.wake_up_ns
                + counter_ns(it)
        });
        Projection {
            cpu_ns: busy_ns.clone().sum::<f64>() / requests,
            per_second: requests * 1e9 / busy_ns.fold(lanes.iter().map(counter_ns).sum(), f64::max),
        }
    }
}

/// What lanes with sockets and a core each would achieve.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Projection {
    /// The CPU time of all lanes for one request.
    pub cpu_ns: f64,
    pub per_second: f64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_lane_gets_the_measured_rate_and_the_busiest_of_several_limits_theirs() {
        let lane = Tally { requests: 1600, cpu_ns: 320_000, sends: 100, ..Tally::default() };
        let kernel = Kernel::new(500.0, &Costs::of(&[lane]), 4000.0);
        let rounded = |it: Projection| (it.cpu_ns.round() as u64, it.per_second.round() as u64);
        assert_eq!(rounded(kernel.project(&[lane])), (500, 2_000_000));
        assert_eq!(rounded(kernel.project(&[lane; 4])), (500, 8_000_000));
        let lanes = [lane, Tally { cpu_ns: 960_000, wake_ups: 40, ..lane }];
        assert_eq!(rounded(kernel.project(&lanes)), (750, 2_000_000));
        assert!((Costs::of(&lanes).busiest_share - 0.75).abs() < 1e-9);
    }
}
