//! This module compares three Ringlane nodes with a Valkey that also keeps three copies: the layout `spread` with Valkey
//! Cluster, and `single` with a primary that has two replicas. CPU time is that of all processes.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow, ensure};
use ringlane_perf::{
    client::{Client, Reply},
    cluster::Owners,
    cpu::{Cores, pin},
    groups::Group,
    latency::{Latencies, human_us},
    load::{self, Lifetimes, Limit, Pace, Plan, Target, Work},
    machine::Saved,
    servers::Kind,
    table::{Table, median},
};
use serde::Serialize;

use crate::{
    Options,
    rounds::{self, LEGEND, Ratio, Rounds},
};

const CONNECTIONS: usize = 48;

/// The connections that write at `quorum` or `strong`, each on a thread of its own.
const WAITING_CONNECTIONS: usize = 16;

/// The keys that each of those connections writes in turn.
const WAITING_KEYS: usize = 1000;
const PATIENCE: Duration = Duration::from_secs(60);

const VALKEY: &str = "Valkey";
const VALKEY_CLUSTER: &str = "Valkey Cluster";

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

#[derive(Clone, Copy)]
enum Layout {
    Single,
    Spread,
}

/// A command, its pipeline depth, and the routes that share one measurement of the layout's baseline.
type Case = (Layout, &'static str, usize, &'static [Route]);

const CASES: [Case; 7] = [
    (Layout::Single, "SET", 16, &[Route::Primary, Route::Relayed]),
    (Layout::Single, "GET", 16, &[Route::Primary, Route::Relayed]),
    (Layout::Single, "SET", 1, &[Route::Primary]),
    (Layout::Spread, "SET", 16, &[Route::Owner, Route::MainPort]),
    (Layout::Spread, "GET", 16, &[Route::Owner, Route::LocalReplica, Route::MainPort]),
    (Layout::Spread, "SET", 1, &[Route::MainPort]),
    (Layout::Spread, "GET", 1, &[Route::MainPort]),
];

/// The CPU time per request in each round, in nanoseconds.
#[derive(Default, Serialize)]
struct Cost {
    title: String,
    baseline: &'static str,
    ringlane: Vec<f64>,
    before: Vec<f64>,
    valkey: Vec<f64>,
}

impl Cost {
    /// Returns the ratios of this build and of the earlier one to the baseline.
    fn ratios(&self) -> [Option<Ratio>; 2] {
        [&self.ringlane, &self.before].map(|own| Ratio::new(own, &self.valkey))
    }
}

/// The processes of one cache, and whether a cluster client has several primaries to choose from.
#[derive(Clone, Copy)]
struct Cache<'a> {
    name: &'static str,
    group: &'a Group,
    is_sharded: bool,
}

struct Comparison<'a> {
    options: &'a Options,
    load_cores: &'a Cores,
    spread: Group,
    single: Group,
    before: Option<Group>,
    valkey: Group,
    valkey_cluster: Group,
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
        valkey_cluster: Group::valkey_cluster(binary(Kind::Valkey)?, cores)?,
        spread: Group::cluster(binary(Kind::Ringlane)?, cores, "")?,
        single: Group::cluster(binary(Kind::Ringlane)?, cores, "--layout single")?,
        before: options.before.as_ref().map(|it| Group::cluster(it, cores, "")).transpose()?,
    };
    for Cache { group, is_sharded, .. } in comparison.caches() {
        let route = if is_sharded { Route::Owner } else { Route::Primary };
        load::run(&comparison.plan(group, route, Work::Preload, 16), None, None)?.check()?;
        group.settled_cpu_time()?;
    }
    let idle = comparison.idle()?;
    let costs = CASES.into_iter().map(|case| comparison.costs(case)).collect::<Result<Vec<_>>>()?;
    let costs: Vec<Cost> = costs.into_iter().flatten().collect();
    let markdown = format!(
        "Three nodes with one lane each, against Valkey {}; {CONNECTIONS} connections, {} keys. \
         CPU time is that of all processes.\n\n{}\n{LEGEND}\n\n{}\n{idle}",
        comparison.valkey.servers[0].version,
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
    fn caches(&self) -> Vec<Cache<'_>> {
        let before = self.before.iter().map(|group| ("`spread`, before", group, true));
        let caches = [
            ("`single`", &self.single, false),
            (VALKEY, &self.valkey, false),
            ("`spread`", &self.spread, true),
            (VALKEY_CLUSTER, &self.valkey_cluster, true),
        ];
        let cache = |(name, group, is_sharded)| Cache { name, group, is_sharded };
        caches.into_iter().chain(before).map(cache).collect()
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

    /// Measures the routes of a case in turn with their baseline, and returns a row for each.
    fn costs(&self, (layout, command, depth, routes): Case) -> Result<Vec<Cost>> {
        let (group, before, baseline, valkey) = match layout {
            Layout::Single => (&self.single, None, VALKEY, (&self.valkey, Route::Primary)),
            Layout::Spread => (
                &self.spread,
                self.before.as_ref(),
                VALKEY_CLUSTER,
                (&self.valkey_cluster, Route::Owner),
            ),
        };
        let title = |route: &Route| format!("{command}, {depth} deep, {}", route.title());
        let mut costs: Vec<Cost> = routes
            .iter()
            .map(|it| Cost { title: title(it), baseline, ..Cost::default() })
            .collect();
        let (rounds, mut done) = (Rounds::new(self.options), 0);
        while rounds.wants_another(&[done], costs.iter().flat_map(Cost::ratios).flatten()) {
            for at in rounds::order(routes.len() + 1, done) {
                let measure = |(group, route), title: &str| {
                    self.cpu_ns(group, route, (command, depth), title)
                        .with_context(|| title.to_owned())
                };
                if let Some(cost) = costs.get_mut(at) {
                    cost.ringlane.push(measure((group, routes[at]), &cost.title)?);
                    if let Some(before) = before {
                        cost.before.push(measure((before, routes[at]), &cost.title)?);
                    }
                } else {
                    let cpu_ns = measure(valkey, baseline)?;
                    for cost in &mut costs {
                        cost.valkey.push(cpu_ns);
                    }
                }
            }
            done += 1;
        }
        Ok(costs)
    }

    /// Returns the CPU time per request of one round, including the time in which the replicas catch up.
    fn cpu_ns(
        &self,
        group: &Group,
        route: Route,
        (command, depth): (&str, usize),
        title: &str,
    ) -> Result<f64> {
        let Options { operations, seconds, traffic, .. } = self.options;
        let work = Work::Mixed {
            read_share: f64::from(u8::from(command == "GET")),
            popularity: traffic.distribution,
            limit: operations.map_or(Limit::Seconds(*seconds), Limit::Operations),
            warm_up_seconds: 0.0,
        };
        let set_reads =
            |from| group.servers[0].client()?.command(&format!("CONFIG SET default-reads {from}"));
        if route == Route::LocalReplica {
            set_reads("replica")?;
        }
        let began = group.cpu_time()?;
        let outcome = load::run(&self.plan(group, route, work, depth), None, Some(title))?;
        outcome.check()?;
        let used = group.settled_cpu_time()?.saturating_sub(began);
        if route == Route::LocalReplica {
            set_reads("primary")?;
        }
        Ok(used.as_nanos() as f64 / outcome.operations as f64)
    }

    fn idle(&self) -> Result<String> {
        let (caches, time) = (self.caches(), Duration::from_secs_f64(2.0 * self.options.seconds));
        thread::sleep(time);
        let began = caches.iter().map(|it| it.group.cpu_time()).collect::<Result<Vec<_>>>()?;
        thread::sleep(time);
        let mut table = Table::new(["idle", "processes", "share of a core"]);
        for (Cache { name, group, .. }, began) in caches.into_iter().zip(began) {
            let share = group.cpu_time()?.saturating_sub(began).div_duration_f64(time);
            table.row([
                name.to_owned(),
                group.servers.len().to_string(),
                format!("{:.1}%", 100.0 * share),
            ]);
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
                self.caches().into_iter().map(|it| (it, Latencies::default())).collect();
            // The caches take turns, so that a slow period of the machine affects them all.
            for _ in 0..self.options.rounds {
                for (cache, all) in &mut results {
                    all.add(&self.waiting_round(*cache, level, wait_for(cache.group))?);
                }
            }
            for (Cache { name, group, .. }, all) in results {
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
        cache: Cache<'_>,
        level: &str,
        replicas: Option<i64>,
    ) -> Result<Latencies> {
        let address = cache.group.servers[0].address;
        let owners = &if cache.is_sharded {
            Owners::fetch(&Target::new(address), PATIENCE)?
        } else {
            Owners::single(address)
        };
        thread::scope(|scope| {
            let spawn =
                |number| scope.spawn(move || self.write_and_wait(owners, number, level, replicas));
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
        owners: &Owners,
        number: usize,
        level: &str,
        replicas: Option<i64>,
    ) -> Result<Latencies> {
        pin(&self.load_cores.0)?;
        let endpoint = number % owners.endpoints.len();
        let keys = (0..u64::MAX).map(|key| format!("waiting:{number}:{key}"));
        let keys: Vec<String> =
            keys.filter(|key| owners.of(key.as_bytes()) == endpoint).take(WAITING_KEYS).collect();
        let mut client = Client::connect(owners.endpoints[endpoint], PATIENCE)?;
        let mut latencies = Latencies::default();
        if replicas.is_none() {
            client.command(&format!("CLIENT CONSISTENCY {level}"))?;
        }
        let wait = replicas.map_or(String::new(), |it| format!("WAIT {it} 0\r\n"));
        let (value, began) =
            ("v".repeat(self.options.traffic.value_size.max.max(1)), Instant::now());
        while began.elapsed().as_secs_f64() < self.options.seconds {
            let sent = Instant::now();
            let key = &keys[latencies.count() as usize % WAITING_KEYS];
            client.send(format!("SET {key} {value}\r\n{wait}").as_bytes())?;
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
    let heads = [
        "request",
        "baseline",
        "rounds",
        "CPU ns/op",
        "baseline's",
        "ratio",
        "range",
        "ratio before",
        "range",
    ];
    let columns = heads.len() - if has_before { 0 } else { 2 };
    let mut table = Table::new(heads.into_iter().take(columns));
    let cell = |values: &[f64]| format!("{:.0}", median(values).unwrap_or(f64::NAN));
    for cost in costs {
        let cells = [
            cost.title.clone(),
            cost.baseline.to_owned(),
            cost.valkey.len().to_string(),
            cell(&cost.ringlane),
            cell(&cost.valkey),
        ];
        let ratios = cost.ratios().into_iter().flat_map(|ratio| Ratio::cells(ratio, 2));
        table.row(cells.into_iter().chain(ratios).take(columns));
    }
    table.markdown()
}
