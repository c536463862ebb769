//! Tests the TLS settings of a node across its restarts.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use ringlane_cluster_control::{DiskError, PlainOptions, StartError, TlsPolicy};

use crate::support::{Cluster, DEADLINE, PASSWORD, wait};

#[test]
fn the_requirement_and_the_ports_follow_the_settings_of_each_start() {
    let mut cluster = Cluster::new(2);
    cluster.nodes[0].start().unwrap();
    cluster.nodes[0].found();
    wait("TLS is required", || cluster.status().filter(|it| it.requires_tls));
    for (declines, tls_port) in [(true, 6380), (false, 6381), (true, 0)] {
        let node = &mut cluster.nodes[1];
        node.kill();
        let policy = TlsPolicy { declines, ..TlsPolicy::default() };
        node.options.live = Arc::new(PlainOptions::new(PASSWORD).with_tls(policy));
        node.options.address.tls_port = tls_port;
        node.start().unwrap();
        wait("the node's table has its settings", || {
            let published = node.lanes.table()?;
            let facts = published.table.node(published.me.node)?;
            let found = (facts.start, facts.address.tls_port, published.table.requires_tls());
            (found == (published.me.start, tls_port, !declines)).then_some(())
        });
        assert_eq!(node.directory().join("requires-tls").exists(), !declines);
        wait("the status agrees", || {
            cluster.status().filter(|it| it.plain_nodes.len() == usize::from(declines))
        });
    }
}

#[test]
fn a_silent_or_malformed_handshake_is_ended() {
    let mut cluster = Cluster::new(1);
    let node = &mut cluster.nodes[0];
    node.start().unwrap();
    for rest in [&b""[..], b"PING\r\n"] {
        let mut stream = TcpStream::connect(node.options.listen[0]).unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        stream
            .write_all(&[b"RINGLANE\x02\0\x03\0\x01\0\0\0", &[0; 32][..], rest].concat())
            .unwrap();
        stream.read_to_end(&mut Vec::new()).unwrap();
    }
    wait("the node still answers", || node.status());
}

#[test]
fn the_directory_is_private_and_port_0_does_not_leave_it_behind() {
    let mut cluster = Cluster::new(1);
    let node = &mut cluster.nodes[0];
    let plain_port = node.options.address.port;
    node.options.address.tls_port = plain_port + 1;
    fs::create_dir(node.directory()).unwrap();
    node.start().unwrap();
    assert_eq!(fs::metadata(node.directory()).unwrap().permissions().mode() & 0o777, 0o700);
    for port in [0, plain_port] {
        node.kill();
        let before = node.directory();
        node.options.address.port = port;
        let Err(StartError::Disk(DiskError::LeftBehind { old, new })) = node.start() else {
            panic!("the node has left its directory behind");
        };
        assert_eq!((&old, &new), (&before, &node.directory()));
        fs::rename(old, new).unwrap();
        node.start().unwrap();
    }
}
