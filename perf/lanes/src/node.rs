//! This module starts the lanes of a server on a few pinned threads, and takes them through a list of steps. Neighbouring
//! lanes are on different threads, so with two threads about half of all parcels really cross cores.

use std::sync::{Arc, Barrier};

use anyhow::{Context, Result};
use ringlane_perf::{cpu::pin, workload::CONNECTIONS_PER_LANE};
use ringlane_serve::in_memory::{LanePlan, plan_lanes};
use ringlane_settings::{Machine, Settings, Sources};

use crate::{
    clients::Step,
    schedule::{FreshnessTable, Schedule, Tally},
};

/// The memory of the imagined machine, from which the default of `maxmemory` follows.
const MEMORY_BYTES: u64 = 64 << 30;

/// A server whose clients are in memory.
pub struct Node<'a> {
    pub lanes: usize,
    /// The names and values of the settings that differ from their defaults.
    pub settings: &'a [(String, String)],
    /// Each gets one thread, as far as there are lanes for them.
    pub cores: &'a [usize],
}

impl Node<'_> {
    /// Starts the server without keys. Returns for each step what each lane has done.
    pub fn run(&self, steps: &[Step<'_>]) -> Result<Vec<Vec<Tally>>> {
        let threads = self.cores.len().min(self.lanes);
        let mut plans: Vec<Vec<LanePlan>> = (0..threads).map(|_| Vec::new()).collect();
        for (lane, plan) in
            plan_lanes(&load_settings(self.lanes, self.settings)?).into_iter().enumerate()
        {
            plans[lane % threads].push(plan);
        }
        let (freshness, started) =
            (FreshnessTable::new(self.lanes, threads), Barrier::new(threads));
        let drive = |thread: usize, plans: Vec<LanePlan>| -> Result<Vec<Vec<Tally>>> {
            let start =
                |plan: LanePlan| plan.start(CONNECTIONS_PER_LANE).context("starting a lane");
            let lanes = pin(&self.cores[thread..=thread])
                .and_then(|()| plans.into_iter().map(start).collect::<Result<Vec<_>>>());
            started.wait();
            let mut schedule = Schedule::new(&freshness, thread, lanes?);
            steps.iter().map_while(|step| schedule.run(*step).transpose()).collect()
        };
        let by_thread: Vec<Vec<Vec<Tally>>> = std::thread::scope(|scope| {
            let (freshness, drive) = (&freshness, &drive);
            let spawn = |(thread, plans)| {
                scope.spawn(move || drive(thread, plans).inspect_err(|_| freshness.fail()))
            };
            let handles: Vec<_> = plans.into_iter().enumerate().map(spawn).collect();
            let ends = handles.into_iter().map(|it| it.join().expect("a lane does not panic"));
            ends.collect::<Result<_>>()
        })?;
        let of_step = |step: usize| {
            (0..self.lanes).map(|lane| by_thread[lane % threads][step][lane / threads]).collect()
        };
        Ok((0..steps.len()).map(of_step).collect())
    }
}

/// Returns the settings of a server that has a core for each lane. `changed` are those that differ from their defaults.
pub fn load_settings(lanes: usize, changed: &[(String, String)]) -> Result<Arc<Settings>> {
    let machine = Machine { cores: (0..lanes).collect(), cpus: lanes, memory_bytes: MEMORY_BYTES };
    let lanes = [("lanes".to_owned(), lanes.to_string())];
    let sources = Sources { arguments: [changed, &lanes].concat(), ..Sources::default() };
    Ok(Arc::new(Settings::load(machine, &sources)?))
}

#[cfg(test)]
mod tests {
    use ringlane_perf::{
        cpu::allowed_cores,
        workload::{Load, Requests},
    };

    use super::*;
    use crate::clients::Length;

    const KEYS: u64 = 200;

    fn run(lanes: usize, steps: &[Step<'_>]) -> Result<Vec<Vec<Tally>>> {
        let cores = allowed_cores().unwrap();
        let settings = [("hot-copies".to_owned(), "no".to_owned())];
        Node { lanes, settings: &settings, cores: &cores[..cores.len().min(2)] }.run(steps)
    }

    fn sum(tallies: &[Tally], of: fn(&Tally) -> u64) -> u64 {
        tallies.iter().map(of).sum()
    }

    #[test]
    fn every_request_of_every_load_is_answered_and_counted() {
        const BATCHES: u64 = 20;
        let loads = [
            Load::Get16,
            Load::Get,
            Load::Mget,
            Load::Mset,
            Load::Multi,
            Load::Eval,
            Load::Zipf,
            Load::Hot,
        ];
        let requests = loads.map(|load| Requests::new(load, KEYS, 0.05));
        let mut steps = vec![Step { requests: &requests[0], length: Length::Fill(KEYS) }];
        let length = Length::Batches(BATCHES);
        steps.extend(requests.iter().map(|requests| Step { requests, length }));
        for lanes in [1, 3] {
            let tallies = run(lanes, &steps).unwrap();
            assert_eq!(sum(&tallies[0], |it| it.requests), KEYS);
            let all = tallies.concat();
            assert!(sum(&all, |it| it.wake_ups) <= sum(&all, |it| it.parcels));
            for (load, tallies) in loads.iter().zip(&tallies[1..]) {
                assert_eq!(tallies.len(), lanes);
                for tally in tallies {
                    assert_eq!(tally.requests, BATCHES * load.depth() as u64, "{load:?}");
                    assert!(tally.sends >= BATCHES && tally.cpu_ns > 0, "{load:?}: {tally:?}");
                    assert_eq!(tally.parcels > 0, lanes > 1, "{load:?}: {tally:?}");
                    assert!(lanes > 1 || tally.wake_ups == 0, "{load:?}: {tally:?}");
                }
            }
        }
    }

    /// With one key, each lane but its owner forwards its one GET.
    #[test]
    fn a_forwarded_request_that_travels_alone_takes_a_parcel_each_way() {
        let requests = &Requests::new(Load::Get, 1, 0.0);
        let steps = [Length::Fill(1), Length::Batches(1)].map(|length| Step { requests, length });
        let tallies = &run(4, &steps).unwrap()[1];
        let mut parcels: Vec<u64> = tallies.iter().map(|it| it.parcels).collect();
        parcels.sort_unstable();
        assert_eq!(parcels, [1, 1, 1, 3]);
        assert_eq!((sum(tallies, |it| it.requests), sum(tallies, |it| it.sends)), (4, 4));
    }

    #[test]
    fn a_wrong_reply_ends_the_run() {
        let requests = &Requests::new(Load::Get, KEYS, 0.0);
        let error = run(2, &[Step { requests, length: Length::Batches(1) }]).unwrap_err();
        assert!(error.to_string().contains("replied \"-1"), "no key was set: {error}");
    }
}
