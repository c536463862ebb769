//! This module gathers what `ringlane doctor` judges: the cluster's status, and each node's INFO, settings and users.

use std::sync::Mutex;
use std::time::Instant;
use std::{iter, thread};

use ringlane_cluster_control::{NodeStatus, Question, StandingStatus, Status};

use crate::info::Info;
use crate::locator::{Access, Config, Session};

/// How many nodes are asked at a time, so that a few silent ones do not add up their timeouts.
const THREADS_MAX: usize = 16;

pub struct Survey {
    pub nodes: Vec<Node>,
    /// It is None for a standalone server.
    pub status: Option<Result<Status, String>>,
    /// The addresses of the running nodes that could not be asked, with the reasons.
    pub unreachable: Vec<(String, String)>,
    /// The `run_id` of the node that was asked first.
    first_run_id: String,
}

pub struct Node {
    /// Its address in the status, or else the one at which it was asked.
    pub name: String,
    pub info: Info,
    config: Config,
    /// The lines of ACL LIST.
    pub users: Vec<String>,
    /// Why CONFIG GET has failed. The node then has only the settings that INFO shows.
    pub config_error: Option<String>,
    pub users_error: Option<String>,
}

impl Survey {
    /// # Errors
    /// The server of the session refuses INFO.
    pub fn take(access: &Access<'_>, session: &mut Session<'_>) -> Result<Self, String> {
        let first = Node::ask(session, session.endpoint().to_string())?;
        let status = match &first.config_error {
            // On a node, its settings file has the node port and its password too.
            Some(error) => first.is_in_cluster().then(|| {
                let own = access.node_port(&access.own_config());
                own.map_or_else(|| Err(error.clone()), |it| it.ask(Question::Status))
            }),
            None => access.node_port(&first.config).map(|it| it.ask(Question::Status)),
        };
        let members = status.iter().flatten().flat_map(|status| &status.nodes);
        let running =
            members.filter(|it| it.standing != StandingStatus::Removed && it.lives != Some(false));
        let (mut nodes, mut unreachable) = (Vec::new(), Vec::new());
        for (address, outcome) in ask_all(access, running.collect()) {
            match outcome {
                Ok(node) => nodes.push(node),
                Err(reason) => unreachable.push((address, reason)),
            }
        }
        let first_run_id = first.info.text("run_id").to_owned();
        if nodes.iter().all(|it| it.info.text("run_id") != first_run_id) {
            nodes.insert(0, first);
        }
        Ok(Self { nodes, status, unreachable, first_run_id })
    }

    /// The node that led to the others.
    pub fn first(&self) -> Option<&Node> {
        self.nodes.iter().find(|node| node.info.text("run_id") == self.first_run_id)
    }
}

impl Node {
    fn ask(session: &mut Session<'_>, name: String) -> Result<Self, String> {
        let info = Info::read(&session.info()?, Instant::now());
        let (config, users) = (session.config(), session.users());
        let (config_error, users_error) =
            (config.as_ref().err().cloned(), users.as_ref().err().cloned());
        let config = config.unwrap_or_else(|_| settings_in(&info));
        let users =
            users.iter().flatten().map(|line| String::from_utf8_lossy(line).into_owned()).collect();
        Ok(Self { name, info, config, users, config_error, users_error })
    }

    /// It is empty if the node's version lacks the setting.
    pub fn setting(&self, name: &str) -> &str {
        self.config.get(name).map_or("", String::as_str)
    }

    pub fn has_setting(&self, name: &str) -> bool {
        self.config.contains_key(name)
    }

    /// Whether the port that this setting names is enabled.
    pub fn has_port(&self, name: &str) -> bool {
        !matches!(self.setting(name), "" | "0")
    }

    pub fn serves_memcached(&self) -> bool {
        self.has_port("memcached-port")
            || self.has_port("memcached-tls-port")
            || !self.setting("memcached-unixsocket").is_empty()
    }

    pub fn is_in_cluster(&self) -> bool {
        !self.setting("join").is_empty() || self.info.number("cluster_nodes") > 1.0
    }

    pub fn has_journal(&self) -> bool {
        self.setting("appendonly") == "yes"
    }

    pub fn saves(&self) -> bool {
        !self.setting("save").is_empty()
    }

    #[cfg(test)]
    pub fn with(info: &str, settings: &[(&str, &str)]) -> Self {
        let config = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let info = Info::read(&info.replace(',', "\n"), Instant::now());
        Self {
            name: "cache1:6379".to_owned(),
            info,
            config: config.collect(),
            users: Vec::new(),
            config_error: None,
            users_error: None,
        }
    }
}

fn settings_in(info: &Info) -> Config {
    let appendonly = if info.number("aof_enabled") > 0.0 { "yes" } else { "no" };
    let settings =
        [("maxmemory-policy", info.text("maxmemory_policy")), ("appendonly", appendonly)];
    settings.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Returns each node's address with what it has said, sorted by address.
fn ask_all(access: &Access<'_>, nodes: Vec<&NodeStatus>) -> Vec<(String, Result<Node, String>)> {
    let threads = nodes.len().min(THREADS_MAX);
    let waiting = Mutex::new(nodes);
    let next = || waiting.lock().expect("no thread panics with the lock").pop();
    let ask = |node: &NodeStatus| {
        let session = access.to_node(node).and_then(|it| it.open());
        let outcome = session.and_then(|mut it| Node::ask(&mut it, node.address.clone()));
        (node.address.clone(), outcome)
    };
    let mut answers: Vec<_> = thread::scope(|scope| {
        let work = || iter::from_fn(next).map(ask).collect::<Vec<_>>();
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|it| it.join().expect("asking does not panic")).collect()
    });
    answers.sort_by(|(one, _), (other, _)| one.cmp(other));
    answers
}
