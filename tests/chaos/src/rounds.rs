//! This module runs rounds and collects their results. A round loads the cluster, injects one fault after another,
//! waits for recovery, and checks that no replica is missing, no acknowledged write is lost, and planned work has
//! caused no error and cost no job.
//!
//! Planned work begins and ends with a fully replicated cluster that serves every client. It is therefore not blamed
//! for the fault before it, and the fault after it hides nothing.

use std::{
    collections::BTreeMap,
    ops::Range,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow, bail, ensure};
use ringlane_perf::{
    latency::human_us,
    table::{Table, median},
};

use crate::{
    failures,
    faults::{Event, Fault, calm_times},
    history::{History, Level, line},
    injector::{FaultInjector, WHOLE_MAX},
    load::{Clients, Clock, Load, PATIENCE},
    outages::Outage,
    recorder,
};

/// The pause between two unplanned faults.
const CALM: Duration = Duration::from_millis(500);
const LOOK: Duration = Duration::from_millis(20);
/// The maximum number of lost writes that a report lists for each level.
const LOST_SHOWN: usize = 10;

/// Whether an unplanned fault waits until clients have recovered from the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spacing {
    Overlapping,
    Apart,
}

/// What the rounds so far have shown.
#[derive(Default)]
pub struct Findings {
    rounds: u32,
    pub outages: Vec<(Event, Outage)>,
    /// Descriptions of the client failures that planned work caused but must not cause.
    pub violations: Vec<String>,
    answered: BTreeMap<Level, usize>,
    lost: BTreeMap<Level, usize>,
    /// The number of failures for each fault, consistency level and kind of failure.
    errors: BTreeMap<(Fault, Level, String), u64>,
    whole_after: Duration,
    tokens: usize,
    jobs: usize,
    lacks_locks: bool,
}

impl Findings {
    /// Runs a round, and returns an error if a check fails. Client failures during planned work are only added to
    /// `violations`, so that the job can continue.
    pub fn round(
        &mut self,
        injector: &mut FaultInjector<'_>,
        clients: Clients,
        faults: &[Fault],
        spacing: Spacing,
    ) -> Result<()> {
        let (regulars, clock) = (injector.regulars(), injector.clock);
        let endpoints = &injector.cluster.endpoints()[..regulars];
        let mut events = vec![injector.open(Fault::Idle)];
        let load = Load::start(endpoints, clients, self.rounds, clock, injector.random.bits());
        self.rounds += 1;
        let struck = faults.iter().try_for_each(|&fault| {
            let last = events.last_mut().expect("a round begins with an event");
            prepare(injector, &load, [last.fault, fault], spacing)?;
            let event = injector.open(fault);
            last.during.end = event.during.start;
            events.push(event);
            injector.strike(events.last_mut().expect("it was just added"))
        });
        let whole = struck.and_then(|()| recover(injector, &load, true));
        // What clients saw is reported even if the cluster has not recovered.
        let mut history = load.stop()?;
        let calm = calm_times(&events);
        events.last_mut().expect("a round begins with an event").during.end = clock.now();
        for event in events {
            self.add_event(event, &history, regulars, clock);
        }
        self.add_counts(&history);
        self.whole_after = self.whole_after.max(whole?);
        self.check(injector, &mut history, &calm)?;
        if let Some(fault) = history.locks.fault() {
            bail!(fault);
        }
        injector.cluster.client(injector.cluster.running()[0], PATIENCE)?.command("FLUSHALL")?;
        Ok(())
    }

    /// Adds the violations to the result of a job.
    pub fn verdict(&self, result: Result<()>) -> Result<()> {
        if self.violations.is_empty() {
            return result;
        }
        let error = result.map_or_else(|error| format!("{error:#}\n"), |()| String::new());
        bail!("{error}clients failed during planned work:\n{}", self.violations.join("\n"))
    }

    fn add_event(&mut self, event: Event, history: &History, regulars: usize, clock: Clock) {
        self.violations.extend(failures::violations(&event, &history.failures, clock));
        for failure in failures::during(&event, &history.failures) {
            let kind = failure.cause.kind().to_owned();
            *self.errors.entry((event.fault, failure.level, kind)).or_default() += 1;
        }
        let spared = (0..regulars).filter(|&node| event.spares(node)).count();
        let outage = Outage::of(&event, &history.waits, spared * Load::timed_clients_per_node());
        self.outages.push((event, outage));
    }

    fn add_counts(&mut self, history: &History) {
        for level in Level::ALL {
            *self.answered.entry(level).or_default() += history.answered(level);
        }
        self.tokens += history.locks.tokens();
        self.lacks_locks |= history.locks.is_unsupported();
    }

    /// Checks the remaining data against the acknowledged writes.
    fn check(
        &mut self,
        injector: &FaultInjector<'_>,
        history: &mut History,
        calm: &[Range<u64>],
    ) -> Result<()> {
        if let Some(nonsense) = history.nonsense.first() {
            bail!("{} wrong answers, first: {nonsense}", history.nonsense.len());
        }
        let keys = history.written();
        let mut client = injector.cluster.client(injector.cluster.running()[0], PATIENCE)?;
        history.queues.add_queued(&mut client, injector.clock.now())?;
        for calm in calm {
            self.jobs +=
                history.queues.check(calm).map_err(|it| anyhow!("in planned work, {it}"))?;
        }
        let held = recorder::final_read(client, keys.into_iter(), injector.clock, history)?;
        let mut broken = Vec::new();
        for level in Level::ALL {
            let mut lost = history.lost(level, &held);
            *self.lost.entry(level).or_default() += lost.len();
            // No two nodes have lost their data at once, so only `async` writes may be lost, and only outside the calm
            // periods.
            lost.retain(|write| {
                let is_calm = |at| calm.iter().any(|it| it.contains(&at));
                level != Level::Async || write.operation.answered_at.is_some_and(is_calm)
            });
            if !lost.is_empty() {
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

    pub fn by_fault(&self) -> BTreeMap<Fault, Vec<&Outage>> {
        let mut outages: BTreeMap<Fault, Vec<&Outage>> = BTreeMap::new();
        for (event, outage) in &self.outages {
            outages.entry(event.fault).or_default().push(outage);
        }
        outages
    }

    pub fn describe(&self) -> String {
        let mut faults = Table::new([
            "longest wait at other nodes",
            "times",
            "median",
            "most",
            "errors at all nodes",
        ]);
        for (fault, outages) in self.by_fault() {
            let waits: Vec<f64> =
                outages.iter().map(|it| it.longest().as_micros() as f64).collect();
            let most = human_us(waits.iter().copied().fold(0.0, f64::max));
            let middle = human_us(median(&waits).unwrap_or(0.0));
            let errors = self.count_errors(|of, _| of == fault);
            faults.row([fault.name().to_owned(), waits.len().to_string(), middle, most, errors]);
        }
        let mut writes = Table::new(["writes", "answered", "lost", "errors"]);
        for level in Level::ALL {
            let [answered, lost] =
                [&self.answered, &self.lost].map(|it| it.get(&level).unwrap_or(&0).to_string());
            let errors = self.count_errors(|_, of| of == level);
            writes.row([level.name().to_owned(), answered, lost, errors]);
        }
        let locks = match self.tokens {
            0 if self.lacks_locks => {
                "fencing tokens were not checked, because this server has no LOCK\n".to_owned()
            }
            0 => String::new(),
            tokens => format!("clients received {tokens} fencing tokens\n"),
        };
        format!(
            "{}\n{}\n{locks}planned work delivered {} jobs exactly once\nfully replicated at most {:.1?} after the last fault",
            faults.markdown(),
            writes.markdown(),
            self.jobs,
            self.whole_after
        )
    }

    /// Lists the selected errors by their kind.
    fn count_errors(&self, selects: impl Fn(Fault, Level) -> bool) -> String {
        let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
        for ((fault, level, kind), count) in &self.errors {
            if selects(*fault, *level) {
                *counts.entry(kind).or_default() += count;
            }
        }
        counts.iter().map(|(kind, count)| format!("{count} {kind}")).collect::<Vec<_>>().join(", ")
    }
}

/// Waits until the next fault may follow the last.
fn prepare(
    injector: &mut FaultInjector<'_>,
    load: &Load,
    [last, next]: [Fault; 2],
    spacing: Spacing,
) -> Result<()> {
    if last.is_planned() || next.is_planned() || spacing == Spacing::Apart {
        // Filling changes no placement.
        let needs_stable = last != Fault::Fill && (next.is_planned() || spacing == Spacing::Apart);
        return recover(injector, load, needs_stable).map(drop);
    }
    injector.sleep(CALM)?;
    if next.needs_whole_cluster() {
        injector.wait_until_whole()?;
    }
    Ok(())
}

/// Waits until the cluster is fully replicated, and then until it serves every client. Returns how long it took to
/// become fully replicated.
fn recover(injector: &mut FaultInjector<'_>, load: &Load, needs_stable: bool) -> Result<Duration> {
    let whole_after = injector.wait_until_whole()?;
    load.forget_successes();
    if needs_stable {
        injector.wait_until_stable()?;
    }
    let began = Instant::now();
    while let Some(caller) = load.unserved(&injector.cluster.running()) {
        ensure!(
            began.elapsed() < WHOLE_MAX,
            "a {} of node {} still fails {} s after the cluster was fully replicated",
            caller.kind,
            caller.node,
            WHOLE_MAX.as_secs()
        );
        injector.sleep(LOOK)?;
    }
    Ok(whole_after)
}
