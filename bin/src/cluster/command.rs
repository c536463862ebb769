//! Runs the subcommands of `ringlane cluster`: sends a request to a running node, waits for the result if necessary,
//! and returns the status. The nodes make all decisions, and `report.rs` formats the text.

use std::io::{self, IsTerminal, Write};
use std::net::ToSocketAddrs;
use std::thread;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use ringlane_cluster_control::{Layout, NodeStatus, Question, StandingStatus, Status};

use super::report;
use super::target::Target;

/// The pause between two requests to a node.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long the shard table must stay unchanged before `--wait` succeeds, since another node may be about to join.
const STABLE_MIN: Duration = Duration::from_secs(1);

/// How long a newly bootstrapped cluster may take to give every shard a primary.
const BOOTSTRAP_MAX: Duration = Duration::from_secs(30);

/// How long a change waits for the election of a Raft leader.
const LEADER_MAX: Duration = Duration::from_secs(15);

/// How long `remove` waits for the lease of a node that may have exited, and for that of one which shuts down.
const LEASE_MAX: Duration = Duration::from_secs(4);
const STOPPING_MAX: Duration = Duration::from_secs(70);

/// Clears the terminal and moves the cursor to the top.
const CLEAR: &str = "\x1b[H\x1b[J";

const TAKEN_OVER: &str = "The takeover succeeded. The status is DOWN for a few seconds, until this node has become \
                          the Raft leader. Then run `ringlane cluster remove NODE` for each lost node.";

const NOW_SPREAD: &str = "Warning: the keys of a command, transaction or script must now share a slot, and there is only \
                          database 0. Programs that expect one Redis server, such as most job queues, will get CROSSSLOT \
                          errors. To go back, run `ringlane cluster layout single`.";

/// A subcommand and the node to which it is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Asking {
    pub target: Box<Target>,
    /// Print the status as a line of JSON.
    pub json: bool,
    pub action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// With `wait`, first waits at most that long for the cluster to be fully replicated and stable.
    Status {
        wait: Option<Duration>,
    },
    Watch,
    Found,
    Drain {
        node: String,
    },
    Remove {
        node: String,
    },
    Weights {
        weights: Vec<(String, u64)>,
    },
    /// Changes the layout, or without one prints it.
    Layout {
        layout: Option<String>,
    },
    ClearLosses,
    Takeover,
}

impl Asking {
    /// Runs the subcommand and returns the text to print.
    ///
    /// # Errors
    /// The node cannot be reached, refuses the request, or does not get to the wanted state in time.
    pub fn run(&self) -> Result<String, String> {
        // A bad certificate file is reported at once, although `--wait` retries other errors.
        self.target.policy()?;
        let status = match &self.action {
            Action::Status { wait: None } => self.ask(Question::Status)?,
            Action::Status { wait: Some(timeout) } => {
                let mut whole = None;
                self.wait(*timeout, |status| {
                    let is_whole = status.is_whole();
                    let known = whole.filter(|(version, _)| is_whole && *version == status.version);
                    let (_, since) =
                        *whole.insert(known.unwrap_or((status.version, Instant::now())));
                    is_whole && since.elapsed() >= STABLE_MIN
                })?
            }
            Action::Watch => return self.watch(),
            Action::Found => {
                self.ask(Question::Found)?;
                self.wait(BOOTSTRAP_MAX, |status| status.shards.led == status.shards.total)?
            }
            Action::Drain { node } => self.drain(node)?,
            Action::Remove { node } => self.remove(node)?,
            Action::Weights { weights } => {
                let before = self.status_of_leader()?;
                let id = |(node, weight): &(String, u64)| {
                    Ok((find(&before, node)?.node.clone(), *weight))
                };
                let weights = weights.iter().map(id).collect::<Result<_, String>>()?;
                self.ask(Question::Weights { weights })?
            }
            Action::Layout { layout: None } => {
                let status = self.ask(Question::Status)?;
                if !self.json {
                    return Ok(format!(
                        "{}\n",
                        report::layout(&status).ok_or_else(|| report::summary(&status))?
                    ));
                }
                status
            }
            Action::Layout { layout: Some(layout) } => {
                let before = self.status_of_leader()?;
                let status = self.ask(Question::Layout { layout: layout.clone() })?;
                if layout == Layout::Spread.name() && before.layout != status.layout {
                    // The layout has changed even if this cannot be printed.
                    let _ = writeln!(io::stderr(), "{NOW_SPREAD}");
                }
                status
            }
            Action::ClearLosses => {
                self.status_of_leader()?;
                self.ask(Question::ClearLosses)?
            }
            Action::Takeover => {
                let status = self.ask(Question::Takeover)?;
                // The takeover has succeeded even if this cannot be printed.
                let _ = writeln!(io::stderr(), "{TAKEN_OVER}");
                status
            }
        };
        Ok(self.render(&status))
    }

    fn ask(&self, question: Question) -> Result<Status, String> {
        self.target.ask(question)
    }

    /// Returns the status as the Raft leader sees it, waiting for an election if necessary. Only the leader knows
    /// which nodes are running, and only the leader can change the cluster.
    fn status_of_leader(&self) -> Result<Status, String> {
        let deadline = Instant::now() + LEADER_MAX;
        loop {
            let status = self.ask(Question::Status)?;
            if status.cluster.is_none() || status.is_from_leader() {
                return Ok(status);
            }
            if Instant::now() >= deadline {
                return Err(format!(
                    "the cluster cannot be changed without a Raft leader: {}",
                    report::summary(&status)
                ));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn render(&self, status: &Status) -> String {
        if self.json {
            serde_json::to_string(status).expect("a status can be serialised") + "\n"
        } else {
            report::page(status)
        }
    }

    /// Polls until the status satisfies `is_done`. Errors are retried, because the node may still be starting.
    fn wait(
        &self,
        timeout: Duration,
        mut is_done: impl FnMut(&Status) -> bool,
    ) -> Result<Status, String> {
        let (deadline, bar) = (Instant::now() + timeout, bar("shards are fully replicated"));
        loop {
            let status = self.ask(Question::Status);
            if let Ok(status) = &status {
                if status.cluster.is_some() && is_done(status) {
                    bar.finish_and_clear();
                    return Ok(status.clone());
                }
                bar.set_length(status.shards.total as u64);
                bar.set_position(status.shards.whole as u64);
            }
            if Instant::now() >= deadline {
                bar.finish_and_clear();
                let why = status.map_or_else(|error| error, |status| report::summary(&status));
                return Err(format!("timed out after {} s: {why}", timeout.as_secs()));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Prints the status whenever it changes: the whole page in place on a terminal, and otherwise one line each time.
    fn watch(&self) -> Result<String, String> {
        let in_place = !self.json && io::stdout().is_terminal();
        let (mut status, mut shown) = (self.ask(Question::Status)?, None);
        loop {
            let text = match (self.json, in_place) {
                (false, true) => format!("{CLEAR}{}", report::page(&status)),
                (false, false) => report::summary(&status) + "\n",
                (true, _) => self.render(&status),
            };
            if shown.as_ref() != Some(&text) {
                let mut output = io::stdout().lock();
                let written = output.write_all(text.as_bytes()).and_then(|()| output.flush());
                if written.is_err() {
                    return Ok(String::new()); // The reader has closed the pipe.
                }
                shown = Some(text);
            }
            // Changes often come in bursts.
            thread::sleep(POLL_INTERVAL);
            status = self.ask(Question::Watch { version: status.version })?;
        }
    }

    /// Starts draining a node, and waits until it has given up its vote and every shard that other nodes can take.
    fn drain(&self, text: &str) -> Result<Status, String> {
        let status = self.status_of_leader()?;
        let node = find(&status, text)?.clone();
        let can_take = |other: &&NodeStatus| {
            other.node != node.node
                && other.standing == StandingStatus::Serves
                && other.lives != Some(false)
        };
        if !status.nodes.iter().any(|other| can_take(&other)) {
            return Err(format!(
                "cannot drain {}: no other running node can take its shards",
                node.address
            ));
        }
        let bar = bar("shards have moved");
        let mut status = self.ask(Question::Drain { node: node.node.clone() })?;
        let mut most = 0;
        while let Some(now) = status.nodes.iter().find(|now| now.node == node.node)
            && (now.has_to_give() > 0 || now.votes)
        {
            let left = now.has_to_give() as u64;
            most = most.max(left);
            bar.set_length(most);
            bar.set_position(most - left);
            thread::sleep(POLL_INTERVAL);
            status = self.ask(Question::Watch { version: status.version })?;
        }
        bar.finish_and_clear();
        Ok(status)
    }

    /// Removes a node from the cluster. A running node that still holds shards is refused until it has been drained. A
    /// node counts as running until its lease has ended, so one that has just exited is waited for.
    fn remove(&self, text: &str) -> Result<Status, String> {
        let mut began = None;
        loop {
            let status = self.status_of_leader()?;
            let node = find(&status, text)?;
            let needed = node.has_to_give().max(node.alone);
            if node.lives != Some(true) || needed == 0 {
                return self.ask(Question::Remove { node: node.node.clone() });
            }
            if began.get_or_insert_with(Instant::now).elapsed()
                >= if node.stopping { STOPPING_MAX } else { LEASE_MAX }
            {
                return Err(format!(
                    "{} is running and still holds {needed} shards: move them first with `ringlane cluster \
                     drain {text}`",
                    node.address
                ));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Finds a node by its address, its host, the beginning of its id, or a name that resolves to its address.
fn find<'a>(status: &'a Status, text: &str) -> Result<&'a NodeStatus, String> {
    let members = || status.nodes.iter().filter(|node| node.standing != StandingStatus::Removed);
    let is = |node: &NodeStatus, name: &str| {
        let host = node.address.rsplit_once(':').map_or("", |(host, _)| host);
        node.address == name || host.trim_matches(['[', ']']) == name
    };
    let mut found: Vec<&NodeStatus> =
        members().filter(|node| is(node, text) || node.node.starts_with(text)).collect();
    if found.is_empty() {
        let names = look_up(text);
        found = members().filter(|node| names.iter().any(|name| is(node, name))).collect();
    }
    // The ids tell nodes apart when a replacement has the address of the node that it replaces.
    let list = |nodes: Vec<&NodeStatus>| {
        let names = nodes.iter().map(|node| format!("{} at {}", node.node, node.address));
        names.collect::<Vec<_>>().join(", ")
    };
    match found[..] {
        [node] => Ok(node),
        [] if status.cluster.is_none() => Err(report::summary(status)),
        [] => Err(format!("no node matches {text}; the nodes are {}", list(members().collect()))),
        [..] => Err(format!("{text} matches several nodes; use one of these ids: {}", list(found))),
    }
}

/// Resolves a name. The addresses include a port if the name does.
fn look_up(text: &str) -> Vec<String> {
    if let Ok(found) = text.to_socket_addrs() {
        return found.map(|address| address.to_string()).collect();
    }
    let found = (text, 0).to_socket_addrs().into_iter().flatten();
    found.map(|address| address.ip().to_string()).collect()
}

/// Returns a progress bar, which is visible only on a terminal.
fn bar(what: &str) -> ProgressBar {
    let style = ProgressStyle::with_template("{bar:40} {pos} of {len} {msg}")
        .expect("the template is well-formed");
    ProgressBar::new(0).with_style(style).with_message(what.to_owned())
}
