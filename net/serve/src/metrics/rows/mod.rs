//! This module lists the rows of the table of metrics, in the sections and the order in which INFO shows them.

mod alerts;
mod caching;
mod cold;
mod compression;
mod http;
mod lanes;
mod memory;
mod nodes;
mod persistence;
mod process;
mod regions;
mod scraped;
mod tls;
mod traffic;

pub use self::process::set_commit;
use crate::metrics::table::{Each, Section, Shown};

/// In the order in which they are printed.
pub static SECTIONS: &[Section] = &[
    section("server", "Server", Shown::Default, Each::Server, process::SERVER),
    section("clients", "Clients", Shown::Default, Each::Server, traffic::CLIENTS),
    section("memory", "Memory", Shown::Default, Each::Server, memory::MEMORY),
    section("persistence", "Persistence", Shown::Default, Each::Server, persistence::PERSISTENCE),
    section("stats", "Stats", Shown::Default, Each::Server, traffic::STATS),
    section("replication", "Replication", Shown::Default, Each::Server, process::REPLICATION),
    section("cold", "Cold", Shown::Default, Each::Server, cold::COLD),
    section("compression", "Compression", Shown::Default, Each::Server, compression::COMPRESSION),
    section("tls", "TLS", Shown::All, Each::Server, tls::TLS),
    section("http", "HTTP", Shown::All, Each::Server, http::HTTP),
    section("alerts", "Alerts", Shown::All, Each::Alert, alerts::ALERTS),
    section("caching", "Caching", Shown::Default, Each::Server, caching::CACHING),
    section("classes", "Classes", Shown::All, Each::Class, caching::CLASSES),
    section("origins", "Origins", Shown::All, Each::Origin, caching::ORIGINS),
    section("region", "Region", Shown::All, Each::Server, regions::REGION),
    section("region_links", "Region_links", Shown::All, Each::RegionLink, regions::LINKS),
    section("cpu", "CPU", Shown::Default, Each::Server, process::CPU),
    section("modules", "Modules", Shown::Default, Each::Server, &[]),
    section("commandstats", "Commandstats", Shown::All, Each::Command, traffic::COMMANDS),
    section("errorstats", "Errorstats", Shown::Default, Each::Error, traffic::ERRORS),
    section("latencystats", "Latencystats", Shown::All, Each::Duration, traffic::DURATIONS),
    section("cluster", "Cluster", Shown::Default, Each::Server, process::CLUSTER),
    section("lanes", "Lanes", Shown::Default, Each::Lane, lanes::LANES),
    section("nodes", "Nodes", Shown::AllInCluster, Each::Lane, nodes::NODES),
    section("keyspace", "Keyspace", Shown::Default, Each::Database, lanes::DATABASES),
    section("queues", "Queues", Shown::All, Each::Server, lanes::QUEUES),
    section("work", "Work", Shown::All, Each::Activity, lanes::ACTIVITIES),
    section("scraped", "Server (/metrics)", Shown::Scraped, Each::Server, scraped::SERVER),
    section(
        "latencies",
        "Latencies (/metrics)",
        Shown::Scraped,
        Each::Duration,
        scraped::LATENCIES,
    ),
    section("spikes", "Latency spikes (/metrics)", Shown::Scraped, Each::Event, scraped::SPIKES),
    section(
        "followers",
        "Replica nodes (/metrics)",
        Shown::Scraped,
        Each::ReplicaNode,
        scraped::REPLICA_NODES,
    ),
];

const fn section(
    name: &'static str,
    title: &'static str,
    shown: Shown,
    each: Each,
    metrics: &'static [crate::metrics::table::Metric],
) -> Section {
    Section { name, title, shown, each, metrics }
}
