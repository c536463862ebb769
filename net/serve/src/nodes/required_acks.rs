//! This file holds the replies to commands that ran with the consistency level `quorum` or `strong`. A reply waits
//! until enough replicas have the command's changes, or have confirmed that this lane is still the primary. If it may
//! no longer be, a read is withdrawn to run again.

use ringlane_base::{LaneId, Millis};
use ringlane_cluster_copies::{ACK_MS_MAX, Kept, PendingAck};
use ringlane_cluster_core::settings::FailureTimeout;
use ringlane_command::CommandError;
use ringlane_message::lane_message::RemoteTransaction;
use ringlane_message::parcel::Parcel;
use ringlane_message::waits::UNCONFIRMED;
use ringlane_resp::Version;

use crate::nodes::outputs::Output;
use crate::nodes::table::Table;
use crate::nodes::work::{self, Work};

pub const NO_REPLICAS: CommandError = CommandError::Fixed(
    "NOREPLICAS The shard has no second in-sync replica, which quorum and strong require. The command has not run.",
);

pub const OUTDATED_REPLICAS: CommandError = CommandError::Fixed(
    "NOREPLICAS No replica can confirm this command before a full sync has ended. The command has not run.",
);

pub const SILENT_REPLICAS: CommandError = CommandError::Fixed(
    "NOREPLICAS No replica of the shard responds, so none can confirm this command. The command has not run.",
);

/// Work that has run, with its replies.
pub enum Finished {
    Requests(Box<Parcel>),
    RemoteTransaction(Box<RemoteTransaction>),
}

/// The replies that wait for acknowledgements. `Ack` identifies what each one waits for.
pub struct PendingReplies<Ack = PendingAck> {
    /// In the order in which they have run.
    pending: Vec<Pending<Ack>>,
    /// The version of the table at the last `withdraw_reads`.
    table_version: u64,
}

struct Pending<Ack> {
    ack: Ack,
    /// The lane that waits for the reply.
    to: LaneId,
    finished: Finished,
    since: Millis,
}

impl<Ack> Default for PendingReplies<Ack> {
    fn default() -> Self {
        Self { pending: Vec::new(), table_version: 0 }
    }
}

impl<Ack> PendingReplies<Ack> {
    pub fn add(&mut self, to: LaneId, finished: Finished, ack: Ack, now: Millis) {
        self.pending.push(Pending { ack, to, finished, since: now });
    }

    /// Releases the replies that are acknowledged. Those that cannot be, or have waited too long, become errors.
    #[inline]
    pub fn release(
        &mut self,
        status: impl Fn(&Ack) -> Kept,
        timeout: FailureTimeout,
        now: Millis,
    ) -> Vec<Output> {
        let is_over = |it: &mut Pending<Ack>| {
            status(&it.ack) != Kept::NotYet || now.since(it.since) >= timeout.stretch(ACK_MS_MAX)
        };
        let output = |Pending { ack, to, finished, .. }| match status(&ack) {
            Kept::Yes => finished.deliver(to),
            Kept::NotYet | Kept::Lost => finished.fail(to),
        };
        self.pending.extract_if(.., is_over).map(output).collect()
    }

    /// Takes out the unconfirmed reads, if the node has no lease or their shards have new primaries. Each comes with the
    /// lane that waits for it.
    pub fn withdraw_reads(
        &mut self,
        status: impl Fn(&Ack) -> Kept,
        table: &Table,
    ) -> Vec<(LaneId, Work)> {
        let version = std::mem::replace(&mut self.table_version, table.version());
        if table.has_lease() && version == table.version() {
            return Vec::new();
        }
        let is_withdrawn = |it: &mut Pending<Ack>| {
            it.finished.can_run_again()
                && match status(&it.ack) {
                    Kept::Yes => false,
                    Kept::NotYet => !table.has_lease(),
                    Kept::Lost => true,
                }
        };
        self.pending
            .extract_if(.., is_withdrawn)
            .map(|it| (it.to, it.finished.into_work(it.since)))
            .collect()
    }

    pub fn count(&self) -> usize {
        self.pending.len()
    }
}

impl Finished {
    /// Replaces the replies with an error: the work has run, and its changes may not survive a failover.
    pub fn fail(mut self, to: LaneId) -> Output {
        match &mut self {
            Self::Requests(parcel) => {
                for (return_to, _) in std::mem::take(&mut parcel.answers) {
                    parcel.refuse(return_to, Version::Resp2, &UNCONFIRMED);
                }
            }
            Self::RemoteTransaction(transaction) => transaction.is_unknown = true,
        }
        self.deliver(to)
    }

    fn can_run_again(&self) -> bool {
        match self {
            // A parcel keeps its request only if that is a read.
            Self::Requests(parcel) => !parcel.requests.is_empty() && work::only_reads(parcel),
            // Its first run has removed the marks of a WATCH.
            Self::RemoteTransaction(it) => it.watch.is_none() && work::only_reads(&it.commands),
        }
    }

    /// Drops the replies. The wait for an owner counts from `since`.
    fn into_work(self, since: Millis) -> Work {
        match self {
            Self::Requests(parcel) => {
                let mut alone = work::copy_alone(&parcel, parcel.requests[0]);
                alone.held_since = Some(since);
                Work::Request(alone)
            }
            Self::RemoteTransaction(mut transaction) => {
                transaction.commands.replies.clear();
                transaction.commands.answers.clear();
                transaction.commands.held_since = Some(since);
                Work::RemoteTransaction(transaction)
            }
        }
    }

    fn deliver(self, to: LaneId) -> Output {
        match self {
            Self::Requests(parcel) => Output::Deliver { to, parcel },
            Self::RemoteTransaction(transaction) => Output::DeliverTransaction { to, transaction },
        }
    }
}

#[cfg(test)]
mod tests {
    use ringlane_message::parcel::ReturnTo;

    use super::*;
    use crate::nodes::fixtures::PEER;

    /// Holds one empty reply whose status stays the same. Returns the reply if it is released after so many
    /// milliseconds.
    fn released(kept: Kept, after_ms: u64) -> Option<Vec<u8>> {
        let mut parcel = Box::<Parcel>::default();
        parcel.answers.push((ReturnTo::Part { gather: 0, part: 0 }, parcel.replies.whole()));
        let mut replies = PendingReplies::default();
        replies.add(PEER, Finished::Requests(parcel), kept, Millis(0));
        let mut outputs = replies.release(|it| *it, FailureTimeout::DEFAULT, Millis(after_ms));
        assert_eq!(replies.count() + outputs.len(), 1);
        let Output::Deliver { to: PEER, parcel } = outputs.pop()? else { panic!("a reply") };
        assert_eq!(parcel.answers.len(), 1);
        Some(parcel.replies.plain(parcel.answers[0].1).to_vec())
    }

    #[test]
    fn a_reply_is_released_unchanged_once_it_is_acknowledged() {
        assert_eq!(released(Kept::NotYet, ACK_MS_MAX - 1), None);
        assert_eq!(released(Kept::Yes, ACK_MS_MAX), Some(Vec::new()));
    }

    #[test]
    fn a_reply_becomes_an_error_after_a_timeout_or_a_failover() {
        for (kept, after_ms) in [(Kept::NotYet, ACK_MS_MAX), (Kept::Lost, 0)] {
            assert!(released(kept, after_ms).is_some_and(|it| it.starts_with(b"-UNKNOWN ")));
        }
    }
}
