//! This module compares three Ringlane nodes with a Valkey primary that has two replicas. CPU time is that of all three
//! processes.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow, ensure};
use ringlane_perf::{
    client::Reply,
    cpu::{Cores, pin},
    groups::Group,
    latency::{Latencies, human_us},
    load::{self, Lifetimes, Limit, Pace, Plan, Target, Work},
    machine::Saved,
    servers::Kind,
    table::{Table, median},
};
use serde::Serialize;

use crate::Options;

const CONNECTIONS: usize = 48;

/// The connections that write at `quorum` or `strong`, each on a thread of its own.
const WAITING_CONNECTIONS: usize = 16;

/// The time for replicas to apply the last writes of a round.
pub const CATCH_UP: Duration = Duration::from_millis(100);

/// Where requests are sent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Route {
    Owner,
    MainPort,
    LocalReplica,
    Primary,
    Relayed,
}

impl Route {
    fn title(self) -> &'static str {
        match self {
            Self::Owner => "`spread`, at the key's primary",
            Self::MainPort => "`spread`, at a main port",
            Self::LocalReplica => "`spread`, from the local replica",
            Self::Primary => "`single`, at the primary",
            Self::Relayed => "`single`, relayed by a replica",
        }
    }
}

/// A command, its pipeline depth and its route.
type Case = (&'static str, usize, Route);

const CASES: [Case; 11] = [
    ("SET", 16, Route::Primary),
    ("GET", 16, Route::Primary),
    ("SET", 1, Route::Primary),
    ("SET", 16, Route::Relayed),
    ("GET", 16, Route::Relayed),
    ("SET", 16, Route::Owner),
    ("GET", 16, Route::LocalReplica),
    ("SET", 16, Route::MainPort),
    ("GET", 16, Route::MainPort),
    ("SET", 1, Route::MainPort),
    ("GET", 1, Route::MainPort),
];

/// The CPU time per request in each round, in nanoseconds.
#[derive(Default, Serialize)]
struct Cost {
    title: String,
    ringlane: Vec<f64>,
    before: Vec<f64>,
    valkey: Vec<f64>,
}

struct Comparison<'a> {
    options: &'a Options,
    load_cores: &'a Cores,
    spread: Group,
    single: Group,
    before: Option<Group>,
    valkey: Group,
}

pub fn run(options: &Options, Cores(cores): &Cores, load_cores: &Cores) -> Result<()> {
    let found = options.choice.found()?;
    let binary = |kind: Kind| {
        let binary = found.iter().find(|(other, _)| *other == kind).map(|(_, binary)| binary);
        binary.with_context(|| format!("--replicated needs {}", kind.name()))
    };
    let comparison = Comparison {
        options,
        load_cores,
        valkey: Group::primary_with_replicas(Kind::Valkey, binary(Kind::Valkey)?, cores)?,
        spread: Group::cluster(binary(Kind::Ringlane)?, cores, "")?,
        single: Group::cluster(binary(Kind::Ringlane)?, cores, "--layout single")?,
        before: options.before.as_ref().map(|it| Group::cluster(it, cores, "")).transpose()?,
    };
    for (_, group) in comparison.groups() {
        load::run(&comparison.plan(group, Route::MainPort, Work::Preload, 16), None, None)?
            .check()?;
    }
    let idle = comparison.idle()?;
    let costs = CASES.into_iter().map(|case| comparison.cost(case)).collect::<Result<Vec<_>>>()?;
    let markdown = format!(
        "Three nodes with one lane each, against Valkey {} with two replicas; {CONNECTIONS} connections, {} rounds, {} keys. \
         CPU time is that of all three processes.\n\n{}\n{}\n{idle}",
        comparison.valkey.servers[0].version,
        options.rounds,
        options.keys,
        cost_table(&costs),
        comparison.waiting_writes()?,
    );
    println!("{markdown}");
    options
        .json
        .as_ref()
        .map_or(Ok(()), |path| Saved::new("compare-replicated", markdown, &costs)?.write(path))
}

impl Comparison<'_> {
    fn groups(&self) -> Vec<(&'static str, &Group)> {
        let before = self.before.iter().map(|group| ("`spread`, before", group));
        [("`single`", &self.single), ("`spread`", &self.spread), ("Valkey", &self.valkey)]
            .into_iter()
            .chain(before)
            .collect()
    }

    fn plan(&self, group: &Group, route: Route, work: Work, depth: usize) -> Plan {
        let address = group.servers[usize::from(route == Route::Relayed)].address;
        Plan {
            target: Target { cluster: route == Route::Owner, ..Target::new(address) },
            shape: self.options.shape(),
            work,
            pace: Pace::Closed,
            lifetimes: Lifetimes::default(),
            connections: CONNECTIONS,
            depth,
            cores: self.load_cores.0.clone(),
            misses_allowed: false,
            seed: 1,
        }
    }

    fn cost(&self, (command, depth, route): Case) -> Result<Cost> {
        let Options { operations, seconds, rounds, traffic, .. } = self.options;
        let work = Work::Mixed {
            read_share: f64::from(u8::from(command == "GET")),
            popularity: traffic.distribution,
            limit: operations.map_or(Limit::Seconds(*seconds), Limit::Operations),
            warm_up_seconds: 0.0,
        };
        let mut cost = Cost {
            title: format!("{command}, {depth} deep, {}", route.title()),
            ..Cost::default()
        };
        let measure = |group: &Group, route| -> Result<f64> {
            let began = group.cpu_time()?;
            let outcome =
                load::run(&self.plan(group, route, work, depth), None, Some(&cost.title))?;
            outcome.check()?;
            thread::sleep(CATCH_UP);
            Ok(group.cpu_time()?.saturating_sub(began).as_nanos() as f64
                / outcome.operations as f64)
        };
        let (group, before) = match route {
            Route::Owner | Route::MainPort => (&self.spread, self.before.as_ref()),
            Route::LocalReplica => (&self.spread, None),
            Route::Primary | Route::Relayed => (&self.single, None),
        };
        let reads = if route == Route::LocalReplica { "replica" } else { "primary" };
        group.servers[0].client()?.command(&format!("CONFIG SET default-reads {reads}"))?;
        for _ in 0..*rounds {
            cost.ringlane.push(measure(group, route)?);
            cost.before.extend(before.map(|group| measure(group, route)).transpose()?);
            cost.valkey.push(measure(&self.valkey, Route::Primary)?);
        }
        Ok(cost)
    }

    fn idle(&self) -> Result<String> {
        let (groups, time) = (self.groups(), Duration::from_secs_f64(2.0 * self.options.seconds));
        thread::sleep(time);
        let began = groups.iter().map(|(_, group)| group.cpu_time()).collect::<Result<Vec<_>>>()?;
        thread::sleep(time);
        let mut table = Table::new(["three idle processes", "share of a core"]);
        for ((name, group), began) in groups.into_iter().zip(began) {
            let share = group.cpu_time()?.saturating_sub(began).div_duration_f64(time);
            table.row([name.to_owned(), format!("{:.1}%", 100.0 * share)]);
        }
        Ok(table.markdown())
    }

    /// Measures writes that wait for replicas, without a pipeline.
    fn waiting_writes(&self) -> Result<String> {
        let mut table = Table::new([
            &format!("SET on {WAITING_CONNECTIONS} connections"),
            "writes/s",
            "p50",
            "p99",
        ]);
        let seconds = self.options.seconds * self.options.rounds as f64;
        for (level, replicas) in [("quorum", 1), ("strong", 2)] {
            let wait_for =
                |group: &Group| (group.servers[0].kind() == Kind::Valkey).then_some(replicas);
            let mut results: Vec<_> =
                self.groups().into_iter().map(|it| (it, Latencies::default())).collect();
            // The groups take turns, so that a slow period of the machine affects them all.
            for _ in 0..self.options.rounds {
                for ((_, group), all) in &mut results {
                    all.add(&self.waiting_round(group, level, wait_for(group))?);
                }
            }
            for ((name, group), all) in results {
                table.row([
                    wait_for(group)
                        .map_or(format!("{name}, `{level}`"), |it| format!("{name}, `WAIT {it}`")),
                    format!("{:.0}", all.count() as f64 / seconds),
                    human_us(all.percentile_us(50.0)),
                    human_us(all.percentile_us(99.0)),
                ]);
            }
        }
        Ok(table.markdown())
    }

    fn waiting_round(
        &self,
        group: &Group,
        level: &str,
        replicas: Option<i64>,
    ) -> Result<Latencies> {
        thread::scope(|scope| {
            let spawn =
                |number| scope.spawn(move || self.write_and_wait(group, number, level, replicas));
            let mut all = Latencies::default();
            for writer in (0..WAITING_CONNECTIONS).map(spawn).collect::<Vec<_>>() {
                all.add(&writer.join().map_err(|_| anyhow!("a writer panicked"))??);
            }
            Ok(all)
        })
    }

    /// Writes at a consistency level or, given a number of replicas, sends WAIT together with each write.
    fn write_and_wait(
        &self,
        group: &Group,
        number: usize,
        level: &str,
        replicas: Option<i64>,
    ) -> Result<Latencies> {
        pin(&self.load_cores.0)?;
        let (mut client, mut latencies) = (group.servers[0].client()?, Latencies::default());
        if replicas.is_none() {
            client.command(&format!("CLIENT CONSISTENCY {level}"))?;
        }
        let wait = replicas.map_or(String::new(), |it| format!("WAIT {it} 0\r\n"));
        let (value, began) =
            ("v".repeat(self.options.traffic.value_size.max.max(1)), Instant::now());
        while began.elapsed().as_secs_f64() < self.options.seconds {
            let sent = Instant::now();
            client.send(
                format!("SET waiting:{number}:{} {value}\r\n{wait}", latencies.count() % 1000)
                    .as_bytes(),
            )?;
            let reply = client.read()?;
            ensure!(
                matches!(&reply, Reply::Text(text) if text == b"OK"),
                "SET was answered with {reply:?}"
            );
            if replicas.is_some() {
                client.skip()?;
            }
            latencies.record(sent.elapsed());
        }
        Ok(latencies)
    }
}

fn cost_table(costs: &[Cost]) -> String {
    let has_before = costs.iter().any(|cost| !cost.before.is_empty());
    let heads = ["request", "CPU ns/op", "Valkey's", "ratio"];
    let mut table = Table::new(heads.into_iter().chain(has_before.then_some("ratio before")));
    let cell = |value: Option<f64>, digits: usize| {
        value.map_or("-".to_owned(), |it| format!("{it:.digits$}"))
    };
    for cost in costs {
        let ratio = |of: &[f64]| {
            median(&of.iter().zip(&cost.valkey).map(|(a, b)| a / b).collect::<Vec<_>>())
        };
        let cells = [
            cost.title.clone(),
            cell(median(&cost.ringlane), 0),
            cell(median(&cost.valkey), 0),
            cell(ratio(&cost.ringlane), 2),
        ];
        table.row(cells.into_iter().chain(has_before.then(|| cell(ratio(&cost.before), 2))));
    }
    table.markdown()
}
