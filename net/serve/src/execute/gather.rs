//! This module collects replies that arrive in parts, each in a `Gather`, and merges and delivers them once all parts
//! have arrived.

use std::sync::atomic::Ordering;

use ringlane_base::LaneId;
use ringlane_command::{Args, Merge, Reply, table};
use ringlane_io::reply_buffer::{ReplyBuffer, Stretch};
use ringlane_io::ring::ConnectionId;
use ringlane_message::ask::{Answer, Answers};
use ringlane_message::gather::{Broadcast, Gather, Kind, Merger, Recipient, SharedRead};
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::merge::{greatest_integer, merge_replies};
use ringlane_message::returns::CommandOwner;
use ringlane_resp::Version;
use ringlane_session::reply::RespReply;
use ringlane_store::Reads;

use crate::clients::parked::Reason;
use crate::execute::repeated_reads;
use crate::lane::state::{LaneClients, LaneCluster, LaneExchange, LaneState};
use crate::replies::allowance::UNASKED_BYTES_MIN;
use crate::shared::state::Shared;
use crate::shared::{patterns_reply, refused_reply, region_reply};

/// A placeholder for the connection when the answers are for a script.
const NO_CONNECTION: ConnectionId = ConnectionId { index: u32::MAX, generation: 0 };

impl LaneState {
    /// Handles a lane's answer to a question. If the answer is partial, the lane is asked for the rest.
    pub fn on_answer(&mut self, gather: u32, part: u32, mut answer: Answer) {
        let rest = if let Answer::AskAgain(question) = answer {
            Some(question)
        } else {
            let rest = answer.take_rest();
            self.exchange.gathers.get(gather).add_answer(part, answer, rest.is_none());
            rest
        };
        let to = LaneId(part as u16);
        match rest {
            None => self.finish_gather(gather),
            Some(question) if to == self.lane => {
                self.exchange.own_questions.push_back((gather, question));
            }
            Some(question) => {
                self.exchange.mailer.post(to, LaneMessage::Ask { gather, part, question });
            }
        }
    }

    /// Computes the next slice of this lane's own answer to a question that it has sent to all lanes.
    pub fn work_on_own_questions(&mut self) {
        let Some((gather, question)) = self.exchange.own_questions.pop_front() else { return };
        let answer = self.answer_question(&question);
        self.on_answer(gather, u32::from(self.lane.0), answer);
    }

    /// Merges and delivers a reply if all its parts have arrived.
    pub fn finish_gather(&mut self, index: u32) {
        let gather = self.exchange.gathers.get(index);
        if gather.remaining > 0 {
            if let Kind::Scan(_) = gather.kind {
                self.continue_scan(index);
            }
            return;
        }
        let mut gather = self.exchange.gathers.remove(index);
        if repeated_reads::repeat(self, &mut gather) {
            return;
        }
        let mut out = self.exchange.mailer.fresh_buffer();
        let from = out.mark();
        match gather.kind {
            Kind::Replies { merge: Merger::RegionStatus, replies, stretches, .. } => {
                let parts: Vec<Stretch> = stretches.into_iter().flatten().collect();
                let (regions, status) = (&self.config.live.regions, &self.shared.region_status);
                let mut reply = RespReply::new(&mut out, gather.version);
                region_reply::write(&replies, &parts, regions, status, &mut reply);
            }
            Kind::Replies { merge: Merger::Patterns, replies, stretches, .. } => {
                let mut reply = RespReply::new(&mut out, gather.version);
                patterns_reply::write(&replies, stretches.into_iter().flatten(), &mut reply);
            }
            Kind::Replies { merge: Merger::RefusedWrites, replies, stretches, .. } => {
                let mut reply = RespReply::new(&mut out, gather.version);
                refused_reply::write(&replies, stretches.into_iter().flatten(), &mut reply);
            }
            Kind::Replies { merge: Merger::Row(merge), replies, stretches, .. } => {
                let mut parts: Vec<Stretch> = stretches.into_iter().flatten().collect();
                self.prepare_merge(merge, gather.to, &mut parts, replies.len());
                if matches!(gather.to, Recipient::Round(_))
                    && let Some(greatest) = greatest_integer(&replies, &parts)
                {
                    RespReply::new(&mut out, gather.version).integer(greatest);
                } else {
                    merge_replies(merge, gather.version, &replies, &parts, &mut out);
                }
                self.exchange.mailer.recycle_buffer(replies);
            }
            Kind::Shared(read) => answer_shared_read(self, read),
            Kind::Scan(scan) => self.end_scan(*scan, gather.version, &mut out),
            Kind::Answers { answers, finish, args, searches_connections } => {
                if searches_connections {
                    self.shared.census.end_search();
                }
                let connection = connection_of(gather.to);
                let answers = answers.into_iter().flatten().collect();
                let answers = Answers { connection, args: &args, by_lane: answers };
                finish(self, answers, &mut RespReply::new(&mut out, gather.version));
            }
            Kind::Told(mut reply) => out.append_all(&mut reply),
            Kind::Then(command) => {
                self.exchange.mailer.recycle_buffer(out);
                return self.run_on_primaries(command);
            }
            Kind::Watched(watch) => {
                if self.watchers.long_watches.schedule(watch, gather.to) {
                    return self.exchange.mailer.recycle_buffer(out);
                }
                RespReply::new(&mut out, gather.version).simple("OK");
                self.watching_began(gather.to, watch);
            }
        }
        let stretch = Stretch { from, to: out.mark() };
        self.fill(gather.to, &out, stretch);
        self.exchange.mailer.recycle_buffer(out);
    }

    /// Notes the length of an MGET's values, which have so many `bytes` together, or shuffles the parts of which one is picked.
    #[inline]
    fn prepare_merge(&mut self, merge: Merge, to: Recipient, parts: &mut [Stretch], bytes: usize) {
        if merge == Merge::Ordered
            && let Some(connection) = self.clients.connections.get(connection_of(to))
        {
            connection.note_parts(parts.len(), bytes);
        } else if merge == Merge::Pick {
            let weights = key_counts(&self.cluster, &self.shared, parts.len());
            shuffle(parts, weights, &mut self.tasks.random);
        }
    }

    /// Sends an internal command to all lanes that are primaries.
    pub fn run_on_primaries(&mut self, command: Box<Broadcast>) {
        if self.cluster.is_spread {
            return self.run_everywhere(command);
        }
        let words: Vec<&[u8]> = command.args.iter().map(Vec::as_slice).collect();
        let (args, lanes) = (Args::new(&words, &[]), self.lanes_concerned(false));
        self.broadcast(command.to, command.spec, command.options, args, lanes);
    }

    /// Delivers a complete reply to its recipient.
    pub fn fill(&mut self, to: Recipient, reply: &ReplyBuffer, stretch: Stretch) {
        match to {
            Recipient::Place { connection, sequence, barrier } => {
                self.fill_place(connection, sequence, reply, stretch);
                if barrier {
                    self.lift_barrier(connection);
                }
            }
            Recipient::Step { coordinator } => self.on_step(coordinator, reply, stretch),
            Recipient::Script(CommandOwner::Offload(index)) => {
                self.tasks.offloads.answer_call(index, reply, stretch);
            }
            Recipient::Script(CommandOwner::Coordinator(index)) => {
                self.tasks.coordinators.answer_call(index, reply, stretch);
            }
            Recipient::Round(round) => {
                self.storage.caching.on_round_reply(
                    round,
                    greatest_integer(reply, &[stretch]),
                    &mut self.store,
                );
            }
            Recipient::Nobody => {}
        }
    }
}

impl LaneClients {
    /// Reserves a place for a reply that arrives in parts. With `barrier`, the connection's later commands wait for it.
    pub fn reserve(&mut self, id: ConnectionId, barrier: bool) -> Recipient {
        let connection = self.connections.get(id).expect("looked up by the caller");
        if barrier {
            connection.parked.add(Reason::Command);
        }
        Recipient::Place { connection: id, sequence: connection.replies.reserve_place(), barrier }
    }
}

impl LaneExchange {
    /// Starts collecting a reply that arrives in parts, and returns the index of its gather.
    pub fn begin_gather(
        &mut self,
        to: Recipient,
        merge: impl Into<Merger>,
        version: Version,
        parts: usize,
    ) -> u32 {
        let (merge, replies) = (merge.into(), self.mailer.fresh_buffer());
        let kind = Kind::Replies {
            merge,
            replies,
            stretches: vec![None; parts],
            whole: None,
            repeatable: None,
        };
        self.gathers.insert(Gather { to, version, remaining: parts, kind })
    }
}

fn connection_of(to: Recipient) -> ConnectionId {
    if let Recipient::Place { connection, .. } = to { connection } else { NO_CONNECTION }
}

/// Delivers one reply to all GETs of a hot key that shared a request. The key's lane has counted one hit or miss, and
/// the others are counted here.
fn answer_shared_read(state: &mut LaneState, read: SharedRead) {
    let SharedRead { places, key, class, mut reply } = read;
    let (others, is_miss) =
        (places.len() as u64 - 1, matches!(&reply.bytes[..], b"$-1\r\n" | b"_\r\n"));
    let reads =
        if is_miss { Reads { hits: 0, misses: others } } else { Reads { hits: others, misses: 0 } };
    state.store.count_hot_reads(&key.as_key(), class, reads);
    state.metrics.stats.hot_copy_hits += others;
    if let Some(get) = reply.bytes.starts_with(b"-").then(|| table::find(b"get")).flatten() {
        (0..others).for_each(|_| state.metrics.stats.failed(get.id, &reply.bytes));
    }
    // A shared request has no allowance, so nothing would limit the copies of a long reply.
    if reply.bytes.len() > UNASKED_BYTES_MIN {
        reply.freeze();
    }
    for (connection, sequence) in places {
        state.fill_place(connection, sequence, &reply, reply.whole());
    }
    state.exchange.mailer.recycle_buffer(reply);
}

/// Returns each lane's weight for RANDOMKEY, which is its number of keys. In `spread` all weigh the same, because the
/// key counts of other nodes are unknown here.
fn key_counts(cluster: &LaneCluster, shared: &Shared, lanes: usize) -> Vec<usize> {
    if cluster.is_spread {
        return vec![1; lanes];
    }
    shared.lines.iter().map(|line| line.keys.load(Ordering::Relaxed).max(1)).collect()
}

/// Puts parts into a random order. Those of greater weight are likely to come early.
fn shuffle(parts: &mut [Stretch], mut weights: Vec<usize>, random: &mut fastrand::Rng) {
    weights.truncate(parts.len());
    for place in 0..weights.len() {
        let mut ticket = random.usize(..weights[place..].iter().sum::<usize>());
        let mut drawn = place;
        while ticket >= weights[drawn] {
            ticket -= weights[drawn];
            drawn += 1;
        }
        parts.swap(place, drawn);
        weights.swap(place, drawn);
    }
}
