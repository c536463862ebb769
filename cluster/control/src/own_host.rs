//! Determines the address that this node announces if `announce-host` is not set. It is the source address of the
//! node's connections to the other nodes.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use tokio::time::timeout;

use crate::node::names_of_join;
use crate::transport::Resolver;
use crate::{Options, StartError};

/// How long names may take to be looked up: longer than the system waits for a first name server that is down.
const LOOKUP_MAX: Duration = Duration::from_secs(8);

/// If the node listens only on specific addresses, uses one of them. With a wildcard address, uses the source address
/// towards the other nodes, which is the loopback address only if they are all on this machine.
pub async fn find(options: &Options) -> Result<String, StartError> {
    let addresses: Vec<IpAddr> = options.listen.iter().map(SocketAddr::ip).collect();
    let own = addresses.iter().copied().filter(|address| !address.is_unspecified());
    if own.clone().count() == addresses.len() {
        return best(own).map(|host| host.to_string()).ok_or(StartError::NoHost);
    }
    let names = names_of_join(options)?;
    let sources = sources(&names, &addresses).await;
    let all_known = sources.iter().all(|found| !found.is_empty());
    let mut host = best(sources.into_iter().flatten());
    if !all_known && host.is_none_or(|host| host.is_loopback()) {
        // A container knows its own name before those of others that are still to start.
        let name = format!("{}:1", rustix::system::uname().nodename().to_string_lossy());
        host = best(self::sources(&[name], &addresses).await.into_iter().flatten());
        host = host.filter(|host| !host.is_loopback());
    }
    host.map(|host| host.to_string()).ok_or(StartError::NoHost)
}

/// Chooses among several addresses, preferring non-loopback ones and then IPv4.
fn best(hosts: impl Iterator<Item = IpAddr>) -> Option<IpAddr> {
    hosts.min_by_key(|host| (host.is_loopback(), host.is_ipv6()))
}

/// For each name, the source addresses from which this machine reaches it and on which the node listens.
async fn sources(names: &[String], addresses: &[IpAddr]) -> Vec<Vec<IpAddr>> {
    let look_up = |name: &String| {
        let name = name.clone();
        tokio::spawn(async move { timeout(LOOKUP_MAX, Resolver::default().look_up(&name)).await })
    };
    let searches: Vec<_> = names.iter().map(look_up).collect();
    let mut sources = Vec::new();
    for search in searches {
        let found = search.await.ok().and_then(Result::ok).and_then(Result::ok).unwrap_or_default();
        let is_listening = |source: &IpAddr| {
            let fits = |address: &IpAddr| {
                address.is_unspecified() && address.is_ipv4() == source.is_ipv4()
            };
            addresses.iter().any(|address| address == source || fits(address))
        };
        let found = found.into_iter().filter_map(|to| source_towards(to).ok());
        sources.push(found.filter(is_listening).collect());
    }
    sources
}

/// The address from which this machine would reach another. Nothing is sent.
fn source_towards(to: SocketAddr) -> io::Result<IpAddr> {
    let any: IpAddr =
        if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(to)?;
    Ok(socket.local_addr()?.ip())
}

#[cfg(test)]
mod tests {
    use ringlane_cluster_core::topology::Address;

    use super::*;

    /// The address that a node announces if it listens on these addresses.
    fn found(addresses: &[&str], join: &[&str]) -> Option<String> {
        let listen =
            addresses.iter().map(|address| SocketAddr::new(address.parse().unwrap(), 16379));
        let options = Options {
            layout: None,
            standalone_keys: None,
            origins: None,
            dir: "/nowhere".into(),
            listen: listen.collect(),
            source: None,
            join: join.iter().map(ToString::to_string).collect(),
            live: std::sync::Arc::new(crate::PlainOptions::new("")),
            hash_seed: 0,
            address: Address { port: 6379, node_port: 16379, ..Address::default() },
            lanes: 1,
            weight: 1,
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(find(&options)).ok()
    }

    #[test]
    fn a_specific_address_is_announced_and_a_wildcard_uses_the_route_to_the_others() {
        for (addresses, join, expected) in [
            (&["127.0.0.1", "10.1.2.3"][..], &["cache1.invalid"][..], Some("10.1.2.3")),
            (&["::1", "127.0.0.1"], &["cache1.invalid"], Some("127.0.0.1")),
            (&["0.0.0.0"], &["127.0.0.1:7000", "localhost:7100"], Some("127.0.0.1")),
        ] {
            assert_eq!(found(addresses, join).as_deref(), expected, "{addresses:?}, {join:?}");
        }
    }
}
