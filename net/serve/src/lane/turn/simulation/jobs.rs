//! This module generates the requests of clients that never pause: producers of jobs, workers with every blocking
//! command, and others that lock the same slots. It learns from the replies which jobs are waiting under which key.

use std::collections::BTreeMap;

use fastrand::Rng;
use ringlane_resp::Value;

use super::history::show;
use super::model::{Call, Request};
use super::workload::words;

/// The producers pause while this many jobs are waiting, so that most workers block.
const WAITING_JOBS_MAX: usize = 4;
/// The number of keys of each type.
const KEYS: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Work {
    Pop,
    Move,
    PopSorted,
    ReadGroup,
    Read,
}

enum Role {
    Producer,
    /// It uses other keys in the slots of the queues.
    Neighbour,
    Worker {
        work: Work,
        sources: Vec<String>,
        has_timeout: bool,
    },
}

pub struct Jobs {
    random: Rng,
    tags: Vec<char>,
    streams: Vec<String>,
    roles: Vec<Role>,
    /// The keys from which some worker takes jobs.
    queues: Vec<String>,
    last_job: u64,
    /// How often each job has entered each key, less how often it has left, and when that last changed. Replies arrive in
    /// any order, so the balance may be negative for a while.
    balances: BTreeMap<(String, u64), (i32, u64)>,
    /// The entries of the streams, each with the time at which it was acknowledged.
    entries: BTreeMap<(String, u64), u64>,
    pub delivered: usize,
}

impl Jobs {
    pub fn new(mut random: Rng) -> Self {
        use Work::{Move, Pop, PopSorted, Read, ReadGroup};
        let tags: Vec<char> = (0..random.usize(2..=6)).map(|_| random.lowercase()).collect();
        let [lists, sets, streams] = ['l', 'z', 'x'].map(|kind| {
            let key = |it| format!("{kind}{it}{{{}}}", tags[random.usize(..tags.len())]);
            (0..KEYS).map(key).collect::<Vec<_>>()
        });
        let mixes: [&[Work]; 3] =
            [&[Pop, Pop, Move], &[ReadGroup, Read], &[Pop, Move, PopSorted, ReadGroup, Read]];
        let mix = mixes[random.usize(..4) % 3];
        let (mut roles, mut queues) = (vec![Role::Producer, Role::Producer], Vec::new());
        roles.extend((0..random.usize(..4)).map(|_| Role::Neighbour));
        for work in mix.iter().copied().cycle().take(random.usize(5..12)) {
            let mut sources = match work {
                Pop | Move => lists.clone(),
                PopSorted => sets.clone(),
                ReadGroup | Read => streams.clone(),
            };
            random.shuffle(&mut sources);
            sources.truncate(if work == Move { 1 } else { random.usize(1..=KEYS) });
            queues.extend(sources.iter().filter(|_| work != Read).cloned());
            roles.push(Role::Worker { work, sources, has_timeout: random.u8(..5) == 0 });
        }
        let (balances, entries) = Default::default();
        Self { random, tags, streams, roles, queues, last_job: 0, balances, entries, delivered: 0 }
    }

    pub fn clients(&self) -> usize {
        self.roles.len()
    }

    /// Returns the request that creates the streams and their groups.
    pub fn setup(&self) -> Request {
        transaction(self.streams.iter().map(|key| format!("XGROUP CREATE {key} g 0 MKSTREAM")))
    }

    /// Returns the next pipeline of a client. Only workers continue once the run `is_ending`.
    pub fn pipeline(&mut self, client: usize, is_ending: bool) -> Vec<Request> {
        match self.roles[client] {
            Role::Worker { .. } => vec![single(&self.blocking_command(client))],
            Role::Producer if !is_ending && self.balances.len() < WAITING_JOBS_MAX => {
                let lines: Vec<String> =
                    (0..self.random.usize(1..=3)).filter_map(|_| self.push(client)).collect();
                if self.random.u8(..4) == 0 {
                    vec![transaction(lines)]
                } else {
                    lines.iter().map(|line| single(line)).collect()
                }
            }
            Role::Neighbour if !is_ending => vec![self.neighbour_request(client)],
            Role::Producer | Role::Neighbour => Vec::new(),
        }
    }

    /// Returns the time since which the server has owed a reply, or None if the command may go on waiting.
    pub fn owed_since(&self, client: usize, request: &Request, sent_at: u64) -> Option<u64> {
        let Role::Worker { work, sources, has_timeout: false } = &self.roles[client] else {
            return Some(sent_at);
        };
        let since = if *work == Work::Read {
            let after: u64 = request.calls()[0].commands()[0].last()?.parse().ok()?;
            let next = |key: &String| {
                self.entries.range((key.clone(), after + 1)..(key.clone(), u64::MAX)).next()
            };
            sources.iter().filter_map(next).map(|(_, at)| *at).min()
        } else {
            let offered = self.balances.iter().filter(|((key, _), _)| sources.contains(key));
            offered.filter(|(_, (balance, _))| *balance > 0).map(|(_, (_, at))| *at).min()
        };
        since.map(|since| since.max(sent_at))
    }

    pub fn note_reply(&mut self, request: &Request, reply: &Value, now: u64) -> Result<(), String> {
        let mut texts = Vec::new();
        flatten(reply, &mut texts).map_err(|error| format!("{request} fails with {error}"))?;
        for words in request.calls().iter().flat_map(Call::commands) {
            let mut key = &*words[1];
            if let Some(job) = words.last().and_then(|it| job_of(it)) {
                self.add(key, job, 1, now);
                self.entries.insert((key.to_owned(), job), now);
            }
            for text in texts.iter().filter(|_| &*words[0] != "XREAD") {
                if text.ends_with('}') {
                    key = text;
                } else if let Some(job) = job_of(text) {
                    self.delivered += 1;
                    self.add(key, job, -1, now);
                    if matches!(&*words[0], "BLMOVE" | "BRPOPLPUSH") && words[2].starts_with('l') {
                        self.add(&words[2], job, 1, now);
                    }
                }
            }
        }
        Ok(())
    }

    /// Describes the jobs that have not been delivered exactly once.
    pub fn unbalanced(&self) -> Option<String> {
        (!self.balances.is_empty()).then(|| format!("{:?}", self.balances))
    }

    fn add(&mut self, key: &str, job: u64, change: i32, now: u64) {
        let place = (key.to_owned(), job);
        let balance = self.balances.remove(&place).map_or(0, |(balance, _)| balance) + change;
        if balance != 0 {
            self.balances.insert(place, (balance, now));
        }
    }

    fn queue(&mut self) -> String {
        self.queues[self.random.usize(..self.queues.len())].clone()
    }

    fn other_key(&mut self, name: &str) -> String {
        format!("{name}{{{}}}", self.tags[self.random.usize(..self.tags.len())])
    }

    fn push(&mut self, client: usize) -> Option<String> {
        self.last_job += 1;
        let (key, job) = (self.queue(), self.last_job);
        match &key[..1] {
            "l" => Some(format!("RPUSH {key} job{job}")),
            "z" => Some(format!("ZADD {key} {job} job{job}")),
            // One producer writes all streams, so that their ids ascend.
            _ => (client == 0).then(|| format!("XADD {key} {job}-0 field job{job}")),
        }
    }

    fn blocking_command(&mut self, client: usize) -> String {
        let (queue, done) = (self.queue(), self.other_key("done"));
        let Role::Worker { work, sources, has_timeout } = &self.roles[client] else {
            unreachable!("only workers block");
        };
        let (keys, count) = (sources.join(" "), sources.len());
        let (seconds, ms) = if *has_timeout { ("0.1", 100) } else { ("0", 0) };
        let to = if queue.starts_with('l') && self.random.u8(..3) == 0 { queue } else { done };
        match (work, self.random.u8(..3)) {
            (Work::Pop, 0) => format!("BLPOP {keys} {seconds}"),
            (Work::Pop, 1) => format!("BRPOP {keys} {seconds}"),
            (Work::Pop, _) => format!("BLMPOP {seconds} {count} {keys} LEFT COUNT 2"),
            (Work::Move, 0) => format!("BRPOPLPUSH {keys} {to} {seconds}"),
            (Work::Move, _) => format!("BLMOVE {keys} {to} LEFT RIGHT {seconds}"),
            (Work::PopSorted, 0) => format!("BZPOPMIN {keys} {seconds}"),
            (Work::PopSorted, 1) => format!("BZPOPMAX {keys} {seconds}"),
            (Work::PopSorted, _) => format!("BZMPOP {seconds} {count} {keys} MIN COUNT 2"),
            (Work::ReadGroup, _) => {
                let ids = " >".repeat(count);
                format!("XREADGROUP GROUP g c{client} COUNT 1 BLOCK {ms} STREAMS {keys}{ids}")
            }
            (Work::Read, _) => {
                let ids = format!(" {}", self.last_job).repeat(count);
                format!("XREAD BLOCK {ms} STREAMS {keys}{ids}")
            }
        }
    }

    fn neighbour_request(&mut self, client: usize) -> Request {
        let name = format!("s{client}");
        let keys = [(); 3].map(|()| self.other_key(&name));
        let writes = keys.iter().map(|key| format!("SET {key} v"));
        match self.random.u8(..12) {
            0 | 1 => single(&format!("GET {}", keys[0])),
            2 | 3 => single(&format!("MGET {}", keys.join(" "))),
            4..7 => single(&format!("MSET {} v", keys.join(" v "))),
            7 | 8 => transaction(writes),
            choice => Request::Single(Call::Script {
                commands: writes.map(|line| words(&line)).collect(),
                declared: [0, 1, usize::MAX][usize::from(choice % 3)],
                spins: false,
            }),
        }
    }
}

fn job_of(text: &str) -> Option<u64> {
    text.strip_prefix("job")?.parse().ok()
}

/// Collects the strings of a reply, or returns its first error.
fn flatten(reply: &Value, texts: &mut Vec<String>) -> Result<(), String> {
    match reply {
        Value::Array(all) => return all.iter().try_for_each(|it| flatten(it, texts)),
        Value::Error(_) => return Err(show(reply)),
        Value::Bulk(_) => texts.push(show(reply)),
        _ => {}
    }
    Ok(())
}

fn single(line: &str) -> Request {
    Request::Single(Call::Command(words(line)))
}

fn transaction(lines: impl IntoIterator<Item = String>) -> Request {
    Request::Transaction(lines.into_iter().map(|line| Call::Command(words(&line))).collect())
}
