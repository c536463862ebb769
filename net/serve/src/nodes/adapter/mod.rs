//! This module connects the parts of `nodes` to the lane. Its methods pass an event to a part, and apply the outputs.
//! Applying an output can run commands, and so call back into the parts; no part is borrowed during that.
//!
//! | file | events |
//! |---|---|
//! | `routing.rs` | a new table; work that is sent, held or returned |
//! | `peers.rs` | messages to and from peers; links that open, close or fail |
//! | `messages.rs` | published messages, and their flow control |
//! | `replication.rs` | steps of replication, acknowledgements and WAIT |
//! | `lag.rs` | replicas that begin or cease to lag |
//! | `silence.rs`, `fallback.rs` | peers that fall silent, and the reads that go to replicas instead |
//! | `leaving.rs` | the end of this node, of which its peers are told |
//! | `revoked.rs` | new users, who may forbid requests that have been sent |

mod fallback;
mod lag;
pub mod leaving;
pub mod messages;
mod peers;
mod replication;
pub mod revoked;
mod routing;
mod silence;

use ringlane_base::LaneId;
use ringlane_cluster_core::interface::{Carries, Report};
use ringlane_command::{CommandError, Flags, Reply};
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::parcel::{Request, ReturnTo};
use ringlane_session::reply::RespReply;

use crate::lane::state::{LaneClients, LaneState};
use crate::nodes::held::TAKEN_BACK;
use crate::nodes::outputs::{Failure, Output};
use crate::nodes::reads::diversion;
use crate::nodes::work::Work;

impl LaneState {
    #[inline]
    fn apply_outputs(&mut self, outputs: impl IntoIterator<Item = Output>) {
        for output in outputs {
            self.apply_output(output);
        }
    }

    fn apply_output(&mut self, output: Output) {
        match output {
            Output::RunRequest { from, mut parcel } => {
                parcel.has_waited = true;
                if from == self.lane {
                    self.clients.note_blocked_at(parcel.requests[0].return_to, from);
                }
                self.run_parcel(from, parcel);
            }
            Output::RunTransaction { from, transaction } => {
                self.on_remote_transaction(from, transaction);
            }
            Output::RunEverywhere(broadcast) => self.run_everywhere(broadcast),
            Output::RestartScan { gather } => self.restart_scan(gather),
            Output::Post { to, message } => {
                if let LaneMessage::Requests(parcel) = &message {
                    self.clients.note_blocked_at(parcel.requests[0].return_to, to);
                }
                self.exchange.mailer.post(to, message);
            }
            Output::Hold(work) => self.on_not_home(work, TAKEN_BACK),
            Output::BlockedNowhere(place) => self.clients.note_blocked_at(place, LaneId::NOBODY),
            Output::Fail(work, failure) => self.fail_work(work, failure),
            Output::TimeOut(work) => {
                let Work::Request(parcel) = work else { return };
                let (request, mut reply) = (parcel.requests[0], ReplyBuffer::default());
                RespReply::new(&mut reply, request.version).null_array();
                self.on_reply(request.return_to, &reply, reply.whole());
            }
            Output::Deliver { to, parcel } => self.deliver(to, parcel),
            Output::DeliverTransaction { to, transaction } => {
                self.send_remote_transaction_back(to, transaction);
            }
            Output::Watched { gather } => self.on_watched(gather),
            Output::Awaited { gather, replicas } => self.on_awaited(gather, replicas),
            Output::Connect(to) => {
                let report = Report::Connect { lane: self.lane, to, carries: Carries::Requests };
                if let Some(cluster_state) = &self.shared.cluster_state {
                    cluster_state.report([report]);
                }
            }
            Output::LogSlow(commands) => self.log_slow(None, commands),
        }
    }

    /// Answers work of this lane's clients with an error.
    fn fail_work(&mut self, work: Work, failure: Failure) {
        let work = if failure == Failure::Down { fallback::rescue(self, work) } else { Some(work) };
        let Some(work) = work else { return };
        let work = match diversion::divert(self, work, failure) {
            Ok(output) => return self.apply_outputs(output),
            Err(work) => work,
        };
        if let Some(nodes) = &mut self.cluster.nodes {
            nodes.unknown += u64::from(failure == Failure::Unknown);
        }
        let is_job = matches!(&work, Work::Broadcast(it) if it.spec.flags.contains(Flags::JOB));
        let error = if is_job { Failure::Incomplete.error() } else { failure.error() };
        refuse_work(self, work, &error);
    }
}

impl LaneClients {
    /// Records the lane at which a request waits from now on, if it is its client's blocking command.
    fn note_blocked_at(&mut self, return_to: ReturnTo, lane: LaneId) {
        if let ReturnTo::Place { connection, sequence } = return_to
            && let Some(connection) = self.connections.get(connection)
            && let Some((place, at)) = &mut connection.blocked
            && *place == sequence
        {
            *at = lane;
        }
    }
}

/// Follows `look_at_table`. It holds the reads that can no longer be confirmed here, so that they run again at the next
/// primary, ahead of later commands. Only under protocol 4 does the sender keep its later writes back for that.
#[inline]
pub fn repeat_unconfirmed_reads(state: &mut LaneState) {
    while let Some(nodes) = state.cluster.nodes.as_deref_mut()
        && nodes.pending_replies.count() > 0
        && nodes.speaks(4)
        && let Some(replicas) = nodes.replication.replicas()
    {
        let reads = nodes.pending_replies.withdraw_reads(|ack| replicas.is_kept(ack), &nodes.table);
        if reads.is_empty() {
            return;
        }
        for (from, work) in reads {
            nodes.held.repeat(from, work, nodes.now);
        }
        state.look_at_table();
    }
}

fn refuse_work(state: &mut LaneState, work: Work, error: &CommandError) {
    state.metrics.stats.note_error(error.to_string().as_bytes());
    match work {
        Work::Request(mut parcel) => {
            let Request { return_to, version, .. } = parcel.requests[0];
            parcel.refuse(return_to, version, error);
            parcel.clear_requests();
            state.on_answers(parcel);
        }
        Work::RemoteTransaction(transaction) => {
            state.fail_remote_transaction(&transaction, error);
        }
        Work::Broadcast(broadcast) => {
            let mut reply = ReplyBuffer::default();
            RespReply::new(&mut reply, broadcast.options.version).error_line(error);
            state.fill(broadcast.to, &reply, reply.whole());
        }
    }
}
