//! This file decides when the links to one peer open and close. The request link opens when a message
//! needs it, and closes by agreement after an idle minute. While it opens, messages wait and the peer counts as
//! reachable. The replication link is open while the two lanes share a shard. The
//! request link may be a channel, and `carrier.rs` decides about the shared links that channels need.
//!
//! ```text
//! dormant ── a message ──▶ opening ──▶ open ── idle, and both agree ──▶ dormant
//!                             └─ too long ─▶ broken ◀── lost      (retried until it is open)
//! ```

use std::collections::VecDeque;

use ringlane_base::{LaneId, Millis};
use ringlane_cluster_core::Member;
use ringlane_cluster_core::interface::Carries;
use ringlane_cluster_core::settings::FailureTimeout;
use ringlane_command::Flags;
use ringlane_message::lane_message::LaneMessage;

/// A link that has not been needed for this long is closed until it is needed again.
const IDLE_MS_MAX: u64 = 60_000;

/// How long messages wait for a link that is opening. After that, the peer counts as unreachable, and commands for it
/// wait as in a failover.
const OPENING_MS_MAX: u64 = 1000;

/// How long a lane waits before it asks for a missing link again.
pub const RETRY_MS: u64 = 250;

/// The state of the links to one peer.
#[derive(Default)]
pub struct Connectivity {
    /// The index of each open link in `Links`.
    links: [Option<u32>; 3],
    /// When the request link and the replication link were last asked for.
    asked_at: [Option<Millis>; 2],
    /// Since when the request link has been wanted and missing.
    wanted_since: Option<Millis>,
    /// The request link was lost, or did not open in time.
    is_broken: bool,
    /// This side has offered to close the request link.
    is_closing: bool,
    /// The control plane has been asked for a direct request link, and none has opened since.
    is_dialing: bool,
    /// Messages that wait for the request link.
    unsent: VecDeque<LaneMessage>,
    /// When the request link last carried more than a probe.
    used_at: Millis,
    /// When the two lanes last shared a shard.
    shared_at: Millis,
}

/// The facts about two lanes that decide which links they need.
#[derive(Clone, Copy)]
pub struct Pair {
    pub me: Member,
    pub peer: Member,
    pub shares_shard: bool,
    /// The table has no settings yet. A peer of the release 189f4fad then opens no link on demand.
    pub keeps_links_open: bool,
    /// Their request link is direct, and the table says that it should be a channel.
    pub is_outdated: bool,
    pub failure_timeout: FailureTimeout,
}

/// What a tick finds to do about a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    Connect(Carries),
    /// The request link has not opened in time.
    GiveUp,
    OfferToClose,
    /// A channel is to take over from the direct request link.
    TakeOver,
}

impl Connectivity {
    /// Finds the links that are missing, overdue or idle.
    pub fn tick(&mut self, pair: Pair, now: Millis, mut need: impl FnMut(Need)) {
        let Pair { me, peer, shares_shard, keeps_links_open, is_outdated, failure_timeout } = pair;
        // The first lanes of two nodes carry their scripts, and find out whether the nodes can reach each other.
        let is_permanent = keeps_links_open || (me.lane, peer.lane) == (LaneId(0), LaneId(0));
        if is_permanent {
            self.want(now);
        }
        if shares_shard || keeps_links_open {
            self.shared_at = now;
            if me < peer && self.ask(Carries::Shards, now) {
                need(Need::Connect(Carries::Shards));
            }
        }
        if let Some(since) = self.wanted_since {
            if (!keeps_links_open || me < peer) && self.ask(Carries::Requests, now) {
                need(Need::Connect(Carries::Requests));
            }
            if !self.is_broken && now.since(since) >= failure_timeout.stretch(OPENING_MS_MAX) {
                need(Need::GiveUp);
            }
        } else if me < peer && self.is_open() {
            if is_outdated && self.may_ask(Carries::Requests, now) {
                need(Need::TakeOver);
            } else if !is_outdated && !is_permanent && now.since(self.used_at) >= IDLE_MS_MAX {
                need(Need::OfferToClose);
            }
        }
    }

    /// Whether the request link is neither missing nor closing, so that no timeout of seconds is running.
    pub fn is_settled(&self) -> bool {
        self.wanted_since.is_none() && !self.is_closing
    }

    pub fn note_dialing(&mut self) {
        self.is_dialing = true;
    }

    pub fn is_dialing(&self) -> bool {
        self.is_dialing
    }

    /// Records that the request link is needed. Returns whether the control plane is to be asked for it now.
    pub fn open(&mut self, now: Millis) -> bool {
        self.want(now);
        self.ask(Carries::Requests, now)
    }

    pub fn on_opened(&mut self, carries: Carries, index: u32, now: Millis) {
        self.links[carries as usize] = Some(index);
        match carries {
            Carries::Requests => {
                (self.wanted_since, self.is_broken, self.is_closing) = (None, false, false);
                (self.used_at, self.is_dialing) = (now, false);
            }
            Carries::Shards => self.shared_at = now,
            Carries::Channels => {}
        }
    }

    /// Records that a link is gone, whether it was lost or closed by agreement.
    pub fn on_closed(&mut self, carries: Carries) {
        self.links[carries as usize] = None;
    }

    /// Records that the request link was lost, or did not open in time.
    pub fn on_broken(&mut self, now: Millis) {
        self.want(now);
        (self.is_broken, self.is_closing) = (true, false);
    }

    pub fn on_used(&mut self, now: Millis) {
        self.used_at = now;
    }

    /// Records whether this side has offered to close the idle request link. If not, it is idle again in a minute.
    pub fn set_closing(&mut self, is_closing: bool, now: Millis) {
        (self.is_closing, self.used_at) = (is_closing, now);
    }

    /// Ends this side's offer to close the request link. Returns whether there was one.
    pub fn take_closing(&mut self) -> bool {
        std::mem::take(&mut self.is_closing)
    }

    /// Whether messages have to wait, because the request link is dormant, opening or closing.
    pub fn must_wait(&self) -> bool {
        !self.is_broken && !self.is_open()
    }

    /// Keeps messages until the request link is open.
    pub fn defer(&mut self, messages: VecDeque<LaneMessage>, now: Millis) {
        for mut message in messages {
            start_holding(&mut message, now);
            self.unsent.push_back(message);
        }
    }

    pub fn take_unsent(&mut self) -> VecDeque<LaneMessage> {
        std::mem::take(&mut self.unsent)
    }

    pub fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Returns the index of an open link in `Links`.
    pub fn link(&self, carries: Carries) -> Option<u32> {
        self.links[carries as usize]
    }

    /// Whether messages can be sent to the peer. Links open on demand once the table has settings.
    pub fn is_reachable(&self, opens_on_demand: bool) -> bool {
        self.link(Carries::Requests).is_some() || (opens_on_demand && !self.is_broken)
    }

    pub fn is_closing(&self) -> bool {
        self.is_closing
    }

    /// Whether there is no link, and no message waits for one.
    pub fn is_unused(&self) -> bool {
        self.links == [None; 3] && self.unsent.is_empty()
    }

    /// Whether the request link has been wanted and missing for this long.
    pub fn is_missing_for(&self, ms: u64, now: Millis) -> bool {
        self.wanted_since.is_some_and(|since| now.since(since) >= ms)
    }

    /// Whether the replication link is to be closed because the lanes no longer share a shard.
    pub fn is_replication_idle(&self, now: Millis) -> bool {
        now.since(self.shared_at) >= IDLE_MS_MAX
    }

    pub fn is_open(&self) -> bool {
        self.link(Carries::Requests).is_some() && !self.is_closing
    }

    fn want(&mut self, now: Millis) {
        if self.link(Carries::Requests).is_none() {
            self.wanted_since.get_or_insert(now);
        }
    }

    /// Returns whether a link is missing and may be asked for now, and records the request if so.
    fn ask(&mut self, carries: Carries, now: Millis) -> bool {
        self.link(carries).is_none() && self.may_ask(carries, now)
    }

    fn may_ask(&mut self, carries: Carries, now: Millis) -> bool {
        let asked_at = &mut self.asked_at[carries as usize];
        let asks = asked_at.is_none_or(|at| now.since(at) >= RETRY_MS);
        if asks {
            *asked_at = Some(now);
        }
        asks
    }
}

/// If the link does not open, the wait for it counts as part of the wait for an owner.
fn start_holding(message: &mut LaneMessage, now: Millis) {
    if let LaneMessage::Requests(parcel) = message
        && parcel.requests.iter().all(|request| !request.spec.flags.contains(Flags::BLOCKING))
    {
        parcel.held_since.get_or_insert(now);
    } else if let LaneMessage::RemoteTransaction(transaction) = message {
        transaction.commands.held_since.get_or_insert(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::fixtures::member;

    /// Returns two lanes that have no permanent link.
    fn pair() -> Pair {
        let (me, peer) = (member(0), Member { lane: LaneId(1), ..member(1) });
        let failure_timeout = FailureTimeout::DEFAULT;
        Pair {
            me,
            peer,
            shares_shard: false,
            keeps_links_open: false,
            is_outdated: false,
            failure_timeout,
        }
    }

    fn tick(connectivity: &mut Connectivity, pair: Pair, now_ms: u64) -> Vec<Need> {
        let mut needs = Vec::new();
        connectivity.tick(pair, Millis(now_ms), |need| needs.push(need));
        needs
    }

    #[test]
    fn a_needed_link_is_asked_for_again_and_given_up_once() {
        let (mut connectivity, connect) =
            (Connectivity::default(), Need::Connect(Carries::Requests));
        assert_eq!(tick(&mut connectivity, pair(), 0), []);
        assert!(
            connectivity.open(Millis(0))
                && connectivity.must_wait()
                && connectivity.is_reachable(true)
        );
        assert_eq!(tick(&mut connectivity, pair(), RETRY_MS - 1), []);
        assert_eq!(tick(&mut connectivity, pair(), RETRY_MS), [connect]);
        assert_eq!(tick(&mut connectivity, pair(), OPENING_MS_MAX), [connect, Need::GiveUp]);
        connectivity.on_broken(Millis(OPENING_MS_MAX));
        assert!(!connectivity.must_wait() && !connectivity.is_reachable(true));
        assert_eq!(tick(&mut connectivity, pair(), 2 * OPENING_MS_MAX), [connect]);
    }

    #[test]
    fn only_the_smaller_member_offers_to_close_an_idle_link() {
        let mut connectivity = Connectivity::default();
        connectivity.on_opened(Carries::Requests, 0, Millis(0));
        let reversed = Pair { me: pair().peer, peer: pair().me, ..pair() };
        assert_eq!(tick(&mut connectivity, pair(), IDLE_MS_MAX - 1), []);
        assert_eq!(tick(&mut connectivity, reversed, IDLE_MS_MAX), []);
        assert_eq!(tick(&mut connectivity, Pair { peer: member(1), ..pair() }, IDLE_MS_MAX), []);
        assert_eq!(tick(&mut connectivity, pair(), IDLE_MS_MAX), [Need::OfferToClose]);
    }

    #[test]
    fn both_links_are_opened_unasked_before_the_table_has_settings() {
        let needs =
            tick(&mut Connectivity::default(), Pair { keeps_links_open: true, ..pair() }, 0);
        assert_eq!(needs, [Need::Connect(Carries::Shards), Need::Connect(Carries::Requests)]);
    }
}
