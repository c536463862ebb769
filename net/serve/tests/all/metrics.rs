//! These tests check that `docs/metrics.md` and INFO both match the table of metrics.

use ringlane_serve::metrics::reference;
use ringlane_serve::metrics::rows::SECTIONS;
use ringlane_serve::metrics::table::{Each, Shown};

use crate::support::Running;

/// `RINGLANE_WRITE=1 cargo test -p ringlane-serve --test all metrics::` writes the page anew.
#[test]
fn the_page_is_the_table() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/metrics.md");
    let page = reference::page();
    if std::env::var_os("RINGLANE_WRITE").is_some() {
        std::fs::write(path, &page).expect("the page can be written");
    }
    let written = std::fs::read_to_string(path).expect("the page is there");
    assert!(
        written == page,
        "docs/metrics.md is stale: RINGLANE_WRITE=1 cargo test -p ringlane-serve --test all metrics:: writes it anew"
    );
}

#[test]
fn info_shows_every_row_in_its_place() {
    for lanes in [1, 3] {
        let server = Running::with(lanes, &[("latency-tracking", "yes")]);
        let mut client = server.client();
        client.say("SET k v PX 100000");
        client.say("INCR");
        client.say("CLASS SET c k");
        // Until a lane has had a tick.
        while !client.say("INFO work").contains(":slices=") {}
        for section in SECTIONS {
            if matches!(section.shown, Shown::AllInCluster | Shown::Scraped)
                // The threads for HTTP, origins and regions do not run here.
                || matches!(section.each, Each::Alert | Each::Origin | Each::RegionLink)
            {
                continue;
            }
            let text = client.say(&format!("INFO {}", section.name));
            let (_, text) = text.split_once(&format!("# {}\r\n", section.title)).expect("a title");
            let mut fields: Vec<&str> = if section.each == Each::Server {
                text.lines().filter_map(|line| line.split(':').next()).collect()
            } else {
                let line = text.lines().next().expect("there is one");
                let (of, fields) = line.split_once(':').expect("a name and its fields");
                assert!(of.starts_with(section.each.prefix()), "{line}");
                fields.split(',').filter_map(|field| field.split('=').next()).collect()
            };
            fields.retain(|field| !field.is_empty() && !field.ends_with("_human"));
            // A standalone server has no cluster metrics; `nodes.rs` tests those.
            let rows = section.metrics.iter().filter(|metric| !metric.is_conditional());
            let rows: Vec<&str> = rows.map(|metric| metric.name).collect();
            if section.each == Each::Duration {
                assert!(fields.iter().all(|field| field.starts_with(rows[0])), "{fields:?}");
            } else {
                assert_eq!(fields, rows, "{}", section.name);
            }
        }
    }
}
