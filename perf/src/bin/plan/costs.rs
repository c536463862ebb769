//! This module measures the costs in the format that `docs/capacity.md` describes. The cost of a step is the difference
//! between requests that take it and requests that do not.

use std::{thread, time::Duration};

use anyhow::Result;
use ringlane_perf::{groups::Group, machine::Machine};
use ringlane_store::string_entry_bytes;
use serde_json::{Value, json};

use crate::bench::{Bench, Requests, Usage, set_class};

const SMALL: Requests = Requests {
    items: 200_000,
    key_bytes: 16,
    value_bytes: 100,
    expire: false,
    write_share: 0.0,
    depth: 16,
    main_port: None,
    rate: None,
};

/// The other key size keeps these items apart from the small ones.
const LARGE: Requests = Requests { items: 20_000, key_bytes: 17, value_bytes: 3000, ..SMALL };

/// Three measurements give the costs of a request, a pipeline and a byte.
const POINTS: [Requests; 3] = [SMALL, Requests { depth: 1, ..SMALL }, LARGE];

/// At this rate, most requests find their lane asleep.
const SPARSE: Requests = Requests { depth: 1, rate: Some(6000.0), ..SMALL };

/// The share of the requests at one main port of three nodes that is forwarded.
const FORWARDED: f64 = 2.0 / 3.0;

const IDLE: Duration = Duration::from_secs(1);

/// The share of writes and the main port of each kind of request.
type Route = (f64, Option<usize>);
const READ: Route = (0.0, None);
const WRITE: Route = (1.0, None);

/// What a request uses at each of `POINTS`.
type Profile = [Usage; 3];

pub fn measure(bench: &Bench) -> Result<Value> {
    let mut costs = json!({"version": 1, "machine": Machine::here().line()});
    for (title, part) in [
        ("memory", memory as fn(&Bench, &mut Value) -> Result<()>),
        ("lanes", lanes),
        ("the layout single", single),
        ("the layout spread", spread),
    ] {
        eprintln!("measuring {title}");
        part(bench, &mut costs)?;
    }
    Ok(costs)
}

fn memory(bench: &Bench, costs: &mut Value) -> Result<()> {
    // Returns the bytes of an item beyond its plain entry, and those of the server without items.
    let measure = |lanes, expire, mode: Option<&str>| -> Result<(f64, f64)> {
        let server = bench.start(1, lanes, mode.map_or("", |_| "--region east"))?;
        mode.map_or(Ok(()), |mode| set_class(&server, mode))?;
        bench.fill(&server, Requests { expire, ..SMALL })?;
        let few = server.resident_bytes()?;
        // These are other keys of the same total size, because overwriting a key can leave a tombstone.
        let (key_bytes, value_bytes) = (SMALL.key_bytes + 1, SMALL.value_bytes - 1);
        bench.fill(
            &server,
            Requests { items: 3 * SMALL.items, key_bytes, value_bytes, expire, ..SMALL },
        )?;
        let many = server.resident_bytes()?;
        let slope = (many - few) / 3.0;
        let entry = string_entry_bytes(SMALL.key_bytes, SMALL.value_bytes, expire);
        Ok((slope / SMALL.items as f64 - entry as f64, few - slope))
    };
    let (item, one_lane) = measure(1, false, None)?;
    costs["memory-bytes"] = json!({
        "item": rounded(item, 1),
        "expiry": rounded(measure(1, true, None)?.0 - item, 1),
        "invalidate": rounded(measure(1, false, Some("invalidate"))?.0 - item, 0),
        "copy": rounded(measure(1, false, Some("copy"))?.0 - item, 0),
        "lane": rounded((measure(4, false, None)?.1 - one_lane) / 3.0, 0),
    });
    Ok(())
}

fn lanes(bench: &Bench, costs: &mut Value) -> Result<()> {
    let server = filled(bench, bench.start(1, 2, "")?)?;
    let [direct, at_main_port] = profiles(bench, [(&server, READ), (&server, (0.0, Some(0)))])?;
    record(costs, &["cross-lanes"], &[(2.0, at_main_port), (-2.0, direct)]);
    Ok(())
}

/// In the layout `single`, a primary talks to other regions as a standalone server does. Returns the traffic between the
/// regions at each of `POINTS`.
fn standalone_regions(bench: &Bench, costs: &mut Value) -> Result<[f64; 3]> {
    let (alone, linked) =
        (filled(bench, bench.start(1, 1, "")?)?, filled(bench, bench.start_regions(1)?)?);
    let [local, copied] = profiles(bench, [(&alone, WRITE), (&linked, WRITE)])?;
    let sender = copied.map(|it| Usage { cpu_ns: it.first_cpu_ns, ..it });
    record(costs, &["single", "region-send"], &[(1.0, sender), (-1.0, local)]);
    record(costs, &["single", "region-receive"], &[(1.0, copied), (-1.0, sender)]);
    Ok(std::array::from_fn(|point| copied[point].network_bytes - local[point].network_bytes))
}

/// `write` and `replicated` are writes without regions, with one copy and with three.
fn regions(bench: &Bench, costs: &mut Value, [write, replicated]: [Profile; 2]) -> Result<()> {
    eprintln!("measuring regions");
    let link_bytes = standalone_regions(bench, costs)?;
    let [copied] = profiles(bench, [(&filled(bench, bench.start_regions(3)?)?, WRITE)])?;
    let sender = std::array::from_fn(|point| Usage {
        cpu_ns: copied[point].first_cpu_ns,
        network_bytes: replicated[point].network_bytes + link_bytes[point],
        ..copied[point]
    });
    record(costs, &["spread", "region-send"], &[(1.0, sender), (-1.0, replicated)]);
    // The receiving region's replication is a step of its own.
    let receiver = [(1.0, copied), (-1.0, sender), (-1.0, replicated), (1.0, write)];
    record(costs, &["spread", "region-receive"], &receiver);
    Ok(())
}

fn single(bench: &Bench, costs: &mut Value) -> Result<()> {
    let cluster = filled(bench, bench.start(3, 1, "--layout single")?)?;
    let [read, write, relayed] =
        profiles(bench, [READ, WRITE, (0.0, Some(1))].map(|it| (&cluster, it)))?;
    // The primary is the limit of this layout, so all its CPU time counts for the write. The client's part of the
    // traffic is as large as for a read.
    let primary =
        std::array::from_fn(|point| Usage { cpu_ns: write[point].first_cpu_ns, ..read[point] });
    record(costs, &["single", "read"], &[(1.0, read)]);
    record(costs, &["single", "write"], &[(1.0, primary)]);
    record(costs, &["single", "forward"], &[(1.0, relayed), (-1.0, read)]);
    record(costs, &["single", "replicate"], &[(0.5, write), (-0.5, primary)]);
    Ok(())
}

fn spread(bench: &Bench, costs: &mut Value) -> Result<()> {
    let [write] = profiles(bench, [(&filled(bench, bench.start(3, 1, "--copies 1")?)?, WRITE)])?;
    let cluster = bench.start(3, 1, "")?;
    costs["memory-bytes"]["node"] = rounded(cluster.resident_bytes()? / 3.0, 0);
    let cluster = filled(bench, cluster)?;
    let [read, replicated, forwarded] =
        profiles(bench, [READ, WRITE, (0.0, Some(0))].map(|it| (&cluster, it)))?;
    record(costs, &["spread", "read"], &[(1.0, read)]);
    record(costs, &["spread", "write"], &[(1.0, write)]);
    record(
        costs,
        &["spread", "forward"],
        &[(1.0 / FORWARDED, forwarded), (-1.0 / FORWARDED, read)],
    );
    record(costs, &["spread", "replicate"], &[(0.5, replicated), (-0.5, write)]);

    let sparse = bench
        .measure(&[(&cluster, SPARSE), (&cluster, Requests { main_port: Some(0), ..SPARSE })])?;
    let began = cluster.cpu_time()?;
    thread::sleep(IDLE);
    let idle_cores = cluster.cpu_time()?.saturating_sub(began).div_duration_f64(IDLE);
    // Only the requests that arrive while the core is idle pay the difference.
    let waking_ns = |sparse: Usage, busy: Usage| {
        let idle_share = (1.0 - sparse.cpu_ns / sparse.wall_ns).max(0.1);
        (sparse.cpu_ns - idle_cores * sparse.wall_ns - busy.cpu_ns) / idle_share
    };
    let wake_ns = waking_ns(sparse[0], read[1]);
    costs["idle-cores"] = rounded(idle_cores / 3.0, 4);
    costs["wake-ns"] = rounded(wake_ns, 0);
    costs["message-ns"] =
        rounded((waking_ns(sparse[1], forwarded[1]) - wake_ns) / (2.0 * FORWARDED), 0);

    drop(cluster);
    regions(bench, costs, [write, replicated])
}

fn filled(bench: &Bench, group: Group) -> Result<Group> {
    bench.fill(&group, SMALL)?;
    bench.fill(&group, LARGE)?;
    Ok(group)
}

fn profiles<const N: usize>(bench: &Bench, routes: [(&Group, Route); N]) -> Result<[Profile; N]> {
    let runs = POINTS.map(|point| {
        routes.map(|(group, (write_share, main_port))| {
            (group, Requests { write_share, main_port, ..point })
        })
    });
    let usages = bench.measure(runs.as_flattened())?;
    Ok(std::array::from_fn(|route| std::array::from_fn(|point| usages[point * N + route])))
}

/// Records the CPU time and the traffic of a step, which is a weighted sum of profiles.
fn record(costs: &mut Value, path: &[&str], terms: &[(f64, Profile)]) {
    let mut record = |table: &str, of: fn(Usage) -> f64| {
        let at = |point: usize| {
            terms.iter().map(|(weight, profile)| weight * of(profile[point])).sum::<f64>()
        };
        let [small, unpipelined, large] = std::array::from_fn(at);
        let (bytes, depth) =
            (|it: Requests| (it.key_bytes + it.value_bytes) as f64, SMALL.depth as f64);
        let byte = ((large - small) / (bytes(LARGE) - bytes(SMALL))).max(0.0);
        let pipeline = ((unpipelined - small) / (1.0 - 1.0 / depth)).max(0.0);
        let request = small - pipeline / depth - byte * bytes(SMALL);
        *path.iter().fold(&mut costs[table], |json, key| &mut json[key]) = json!({"request": rounded(request, 0), "pipeline": rounded(pipeline, 0), "byte": rounded(byte, 3)});
    };
    record("cpu-ns", |it| it.cpu_ns);
    record("network-bytes", |it| it.network_bytes);
}

/// Noise can make a small difference negative, which counts as no cost.
fn rounded(cost: f64, decimals: i32) -> Value {
    let scale = 10f64.powi(decimals);
    ((cost.max(0.0) * scale).round() / scale).into()
}
