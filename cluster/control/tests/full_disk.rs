//! Tests that a node waits while its disk is full. A limit on file sizes stands in for the full disk. That limit
//! applies to the whole process, so this test is a program of its own.

#![allow(clippy::unwrap_used)] // Here a panic is a failed test.

#[allow(dead_code, unused_imports, reason = "this program uses a part of it")]
#[path = "all/support/mod.rs"]
mod support;

use ringlane_cluster_control::Question;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use support::{Cluster, now, wait};

#[test]
fn a_node_whose_disk_is_full_waits_for_room_and_goes_on() {
    // SAFETY: ignoring a signal has no handler that could do harm. By default this one ends the process.
    unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
    let mut cluster = Cluster::new(1);
    let node = &mut cluster.nodes[0];
    node.start().unwrap();
    node.found();
    wait("it takes writes", || (node.lanes.takes_writes_of(now()).len() == 1024).then_some(()));
    wait("its first entries are written", || node.status().filter(|it| it.requires_tls));
    let before = getrlimit(Resource::Fsize);
    setrlimit(Resource::Fsize, Rlimit { current: Some(64), ..before }).unwrap();
    let name = node.lanes.name().unwrap();
    let weigh = || Question::Weights { weights: vec![(name.clone(), 7 << 20)] };
    node.is_refused(&weigh(), "not confirmed");
    wait("it says why", || {
        let warnings = node.status()?.warnings;
        warnings.iter().any(|warning| warning.contains("disk has no space")).then_some(())
    });
    wait("it takes no writes", || (node.lanes.writes_until() < now()).then_some(()));
    setrlimit(Resource::Fsize, before).unwrap();
    wait("it goes on, and nothing is lost", || {
        let status = node.status()?;
        let takes_writes = node.lanes.takes_writes_of(now()).len() == 1024;
        (takes_writes && status.nodes[0].weight == 7 << 20).then_some(())
    });
}
