//! Formats addresses and resolves host names.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ringlane_cluster_core::topology::Address;
use tokio::sync::watch;
use tokio::time::timeout;

/// Names that are looked up at a time. The system takes as long as it likes for each, and cannot be told
/// to stop.
pub const LOOKUPS_MAX: usize = 16;

/// Names whose last answer is remembered: more than the table and `--join` can hold together.
const NAMES_MAX: usize = 2048;

/// How long a caller waits for a name that has had no answer yet. The system's resolver takes five seconds for each
/// name server that is down. After that, the caller fails and tries again later.
const FIRST_MAX: Duration = Duration::from_secs(20);

/// How long a caller waits for a new answer before it takes the last one.
const FRESH_MAX: Duration = Duration::from_millis(250);

/// `host:port`, as `Resolver::look_up` takes it.
pub fn host_and_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Where other nodes reach this one.
pub fn node_address(address: &Address) -> String {
    host_and_port(&address.host, address.node_port)
}

/// The outcome of a lookup. An error is kept as text, because everyone who waits for it gets a copy.
type Outcome = Result<Vec<SocketAddr>, String>;

/// Looks names up. Callers that ask for one name share a lookup, and a slow name server delays only the first use of a
/// name: later ones fall back on the last answer.
#[derive(Clone, Debug)]
pub struct Resolver {
    names: Arc<Mutex<BTreeMap<String, Name>>>,
    /// Blocks until the name server has answered.
    ask: fn(&str) -> Outcome,
}

#[derive(Clone, Debug)]
struct Name {
    /// The newest lookup, which has no outcome while it runs.
    newest: watch::Receiver<Option<Outcome>>,
    /// The last answer before it.
    last_known: Option<Vec<SocketAddr>>,
}

impl Default for Resolver {
    fn default() -> Self {
        Self::asking(|name| {
            name.to_socket_addrs().map(Iterator::collect).map_err(|error| error.to_string())
        })
    }
}

impl Resolver {
    fn asking(ask: fn(&str) -> Outcome) -> Self {
        Self { names: Arc::default(), ask }
    }

    /// The addresses that `host:port` stands for.
    pub async fn look_up(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = address.parse() {
            return Ok(vec![address]);
        }
        let Name { mut newest, last_known } = self.refresh(address);
        let longest = if last_known.is_some() { FRESH_MAX } else { FIRST_MAX };
        let outcome = timeout(longest, newest.wait_for(Option::is_some)).await;
        let outcome = outcome.ok().and_then(|outcome| outcome.ok()?.clone());
        let late = || format!("the name server gave no answer within {} s", FIRST_MAX.as_secs());
        outcome.unwrap_or_else(|| last_known.ok_or_else(late)).map_err(io::Error::other)
    }

    /// Starts a lookup of the name, unless one is running.
    fn refresh(&self, address: &str) -> Name {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        let mut last_known = None;
        if let Some(name) = names.get(address) {
            let Some(outcome) = name.newest.borrow().clone() else { return name.clone() };
            last_known = outcome.ok().or_else(|| name.last_known.clone());
        } else if names.len() >= NAMES_MAX {
            names.pop_first();
        }
        let (tell, newest) = watch::channel(None);
        let (ask, text) = (self.ask, address.to_owned());
        // The runtime has `LOOKUPS_MAX` threads for this, and queues the rest.
        tokio::task::spawn_blocking(move || tell.send_replace(Some(ask(&text))));
        let name = Name { newest, last_known };
        names.insert(address.to_owned(), name.clone());
        name
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Condvar;
    use std::sync::atomic::{AtomicU16, Ordering};

    use super::*;

    /// How many lookups may finish, and how many have started. A lookup answers with its number as the port.
    static ALLOWED: (Mutex<u16>, Condvar) = (Mutex::new(0), Condvar::new());
    static STARTED: AtomicU16 = AtomicU16::new(0);

    fn allow(count: u16) {
        *ALLOWED.0.lock().unwrap() = count;
        ALLOWED.1.notify_all();
    }

    #[tokio::test]
    async fn callers_share_a_lookup_and_fall_back_on_the_last_answer() {
        let resolver = Resolver::asking(|_| {
            let number = STARTED.fetch_add(1, Ordering::Relaxed) + 1;
            drop(ALLOWED.1.wait_while(ALLOWED.0.lock().unwrap(), |allowed| *allowed < number));
            Ok(vec![SocketAddr::from(([127, 0, 0, 1], number))])
        });
        let port = async || resolver.look_up("cache1:1").await.unwrap()[0].port();
        let slowly = async {
            tokio::time::sleep(2 * FRESH_MAX).await;
            allow(1);
        };
        let first = tokio::join!(port(), port(), slowly);
        let while_it_hangs = [port().await, port().await];
        let started = STARTED.load(Ordering::Relaxed);
        allow(u16::MAX);
        assert_eq!((first, while_it_hangs), ((1, 1, ()), [1, 1]));
        assert!(started <= 2, "{started} lookups");
        // The new answer replaces the old one.
        while port().await == 1 {}
    }

    #[tokio::test]
    async fn errors_are_passed_on_and_only_so_many_names_are_remembered() {
        let resolver = Resolver::asking(|name| Err(format!("no {name}")));
        for number in 0..=NAMES_MAX {
            let name = format!("cache{number}:1");
            assert_eq!(
                resolver.look_up(&name).await.unwrap_err().to_string(),
                format!("no {name}")
            );
        }
        assert_eq!(resolver.names.lock().unwrap().len(), NAMES_MAX);
    }
}
