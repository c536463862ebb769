//! This module runs rounds and collects their results. A round loads the cluster, injects one fault after another,
//! waits for recovery, and checks that no replica is missing and no acknowledged write is lost.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Result, bail, ensure};
use ringlane_perf::{
    latency::human_us,
    table::{Table, median},
};

use crate::{
    faults::{Event, Fault, FaultInjector},
    history::{History, Level, Wait, line},
    load::{self, LevelChoice, Load, Plan},
};

/// Between two faults.
const CALM: Duration = Duration::from_millis(500);
/// Lost writes that are shown.
const LOST_SHOWN: usize = 10;

/// What clients do in a round.
#[derive(Clone, Copy, Debug)]
pub struct Clients {
    /// Each node gets one client of each kind.
    pub kinds: &'static [(Level, LevelChoice)],
    /// Between what one of them does and the next.
    pub pause: Duration,
    /// Not queued behind the nodes: for figures.
    pub realtime: bool,
    /// Whether each node also gets a client that takes locks.
    pub locks: bool,
}

/// What the rounds so far have shown.
#[derive(Default)]
pub struct Findings {
    rounds: u32,
    /// The longest waits for each time that a fault struck, in microseconds.
    pub waits_us: BTreeMap<Fault, Vec<f64>>,
    answered: BTreeMap<Level, usize>,
    lost: BTreeMap<Level, usize>,
    errors: BTreeMap<(Level, String), u64>,
    whole_after: Duration,
    tokens: usize,
    lacks_locks: bool,
}

impl Findings {
    /// Runs a round. The error says what is broken.
    pub fn round(
        &mut self,
        injector: &mut FaultInjector<'_>,
        clients: Clients,
        faults: &[Fault],
    ) -> Result<()> {
        let endpoints = injector.cluster.endpoints();
        let plan = Plan {
            // The guest node is often not running.
            parts: Plan::parts(injector.cluster.founders(), clients.kinds),
            lock_clients: if clients.locks { injector.cluster.founders() } else { 0 },
            endpoints,
            round: self.rounds,
            pause: clients.pause,
            realtime: clients.realtime,
            seed: injector.random.bits(),
        };
        self.rounds += 1;
        let load = Load::start(&plan, injector.clock);
        let mut events = Vec::new();
        let struck = faults.iter().try_for_each(|&fault| {
            injector.sleep(CALM)?;
            events.push(injector.strike(fault)?);
            Ok(())
        });
        let whole = struck.and_then(|()| injector.wait_until_whole());
        // A violation that clients saw is more informative than the error itself.
        let mut history = load.stop()?;
        self.add(&events, &history);
        self.whole_after = self.whole_after.max(whole?);
        self.check(injector, &mut history)?;
        if clients.locks
            && let Some(fault) = history.locks.fault()
        {
            bail!(fault);
        }
        injector.cluster.client(0, load::PATIENCE)?.command("FLUSHALL")?;
        Ok(())
    }

    fn add(&mut self, events: &[Event], history: &History) {
        for (number, event) in events.iter().enumerate() {
            let until = events.get(number + 1).map_or(u64::MAX, |next| next.began_at);
            let wait = longest_wait(event, until, &history.waits);
            self.waits_us.entry(event.fault).or_default().push(wait.as_micros() as f64);
        }
        for level in Level::ALL {
            *self.answered.entry(level).or_default() += history.answered(level);
        }
        self.tokens += history.locks.tokens();
        self.lacks_locks |= history.locks.is_unsupported();
        for (kind, count) in &history.errors {
            *self.errors.entry(kind.clone()).or_default() += count;
        }
    }

    /// Checks the remaining data against the acknowledged writes.
    fn check(&mut self, injector: &FaultInjector<'_>, history: &mut History) -> Result<()> {
        if let Some(nonsense) = history.nonsense.first() {
            bail!("{} wrong answers, first: {nonsense}", history.nonsense.len());
        }
        let keys = history.written();
        let endpoint = injector.cluster.endpoints()[0];
        let held = load::final_read(endpoint, keys.into_iter(), injector.clock, history)?;
        let mut broken = Vec::new();
        for level in Level::ALL {
            let lost = history.lost(level, &held);
            *self.lost.entry(level).or_default() += lost.len();
            // No two nodes have lost their data at once.
            if level != Level::Async && !lost.is_empty() {
                let lines = lost.iter().map(|write| format!("{}\n{}", write.key, line(write)));
                let shown: Vec<String> = lines.take(LOST_SHOWN).collect();
                let (count, name) = (lost.len(), level.name());
                broken.push(format!("{count} {name} writes are lost:\n{}", shown.join("\n")));
            }
        }
        broken.extend(history.fault());
        ensure!(broken.is_empty(), "{}", broken.join("\n"));
        Ok(())
    }

    pub fn lost(&self, level: Level) -> usize {
        self.lost.get(&level).copied().unwrap_or(0)
    }

    pub fn describe(&self) -> String {
        let mut outages = Table::new(["longest wait at other nodes", "times", "median", "most"]);
        for (fault, waits) in &self.waits_us {
            let most = waits.iter().copied().fold(0.0, f64::max);
            let middle = median(waits).unwrap_or(0.0);
            let times = waits.len().to_string();
            outages.row([fault.name().to_owned(), times, human_us(middle), human_us(most)]);
        }
        let mut writes = Table::new(["writes", "answered", "lost", "errors"]);
        for level in Level::ALL {
            let answered = self.answered.get(&level).copied().unwrap_or(0);
            let errors = self.errors.iter().filter(|((of, _), _)| *of == level);
            let errors = errors.map(|((_, kind), count)| format!("{count} {kind}"));
            let errors = errors.collect::<Vec<_>>().join(", ");
            let lost = self.lost(level).to_string();
            writes.row([level.name().to_owned(), answered.to_string(), lost, errors]);
        }
        let locks = match self.tokens {
            0 if self.lacks_locks => {
                "fencing tokens were not checked, because this server has no LOCK\n".to_owned()
            }
            0 => String::new(),
            tokens => format!("clients received {tokens} fencing tokens\n"),
        };
        format!(
            "{}\n{}\n{locks}fully replicated at most {:.1?} after the last fault",
            outages.markdown(),
            writes.markdown(),
            self.whole_after
        )
    }
}

/// The longest wait of a client at an unaffected node, between one fault and the next.
fn longest_wait(event: &Event, until: u64, waits: &[Wait]) -> Duration {
    let touched = |wait: &&Wait| {
        !event.victims.contains(&wait.endpoint)
            && wait.began_at < until
            && wait.ended_at > event.began_at
    };
    let longest = waits.iter().filter(touched).map(|wait| wait.ended_at - wait.began_at).max();
    Duration::from_nanos(longest.unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_the_longest_wait_at_an_unaffected_node() {
        let event = Event { fault: Fault::Pause, victims: vec![1], began_at: 100 };
        let wait = |endpoint, began_at, ended_at| Wait { endpoint, began_at, ended_at };
        let waits = [wait(0, 50, 99), wait(1, 90, 990), wait(0, 90, 130), wait(2, 299, 700)];
        assert_eq!(longest_wait(&event, 300, &waits).as_nanos(), 401);
        assert_eq!(longest_wait(&event, 299, &waits).as_nanos(), 40);
    }
}
