//! Carries the demands of full nodes to the primaries of their replicas, and the supplies of those primaries back.
//! Decides only when to send; the `Pacer` of the store decides what is evicted.
//!
//! ```text
//! demand | 0 | laps 24 | room 8 | nearly full 1 | refuses writes 1 | refuses syncs 1 | spilling 1 | classes, if any |
//! supply | 1 | done 24 | lap bytes 24 | at most 24 | evictable 8 | probation 8 | its share 8 | spillable 8 | keys 8 |
//! ```

use std::collections::BTreeMap;

use ringlane_base::{Millis, ShardSet};
use ringlane_cluster_core::Member;
use ringlane_cluster_core::batch::MemoryNote;
use ringlane_cluster_core::lane::{Lane, PROBE_MS};
use ringlane_cluster_core::layout::STREAM_ROW;
use ringlane_cluster_core::rules::{Rule, holds};
use ringlane_cluster_core::wire::{Malformed, Reader, Wire};
use ringlane_store::{ClassSet, Demand, HolderId, Lag, Laps, Pacer, Store, Supply};

use crate::delivery::{Delivery, Unsent};
use crate::group::Group;

/// How soon a message is repeated while its answer is missing, and how often a changing supply is reported.
pub const AGAIN_MS: u64 = 100;

/// A primary that has sent nothing for so long while a demand is unmet is not counted on.
const SILENT_MS: u64 = 1000;

/// A change of less than the room divided by `ROOM_DIVISOR` is slight. The room of an idle node changes slightly all the
/// time, so unless it is nearly full, only primaries that send changes are told of that. With at least this much room,
/// they are told only every `SLIGHT_MS`.
const AMPLE_ROOM_BYTES: u64 = 64 << 20;
const ROOM_DIVISOR: u64 = 64;
const SLIGHT_MS: u64 = 1000;

/// What evicts for the replicas of a lane: the lane itself in `spread`, and all lanes of its node in `single`. The
/// methods are those of `Pacer`.
pub trait Evictor {
    /// The pacer of this lane, which knows the demand of its own node.
    fn pacer(&mut self) -> &mut Pacer;
    fn hear(&mut self, holder: HolderId, shards: ShardSet, demand: Demand, lag: Lag);
    fn forget(&mut self, holder: HolderId);
    fn done(&self, holder: HolderId) -> Option<Laps>;
    fn supply(&self, holder: HolderId) -> Option<Supply>;
}

pub struct OneLane<'a> {
    pub pacer: &'a mut Pacer,
    pub store: &'a Store,
}

impl Evictor for OneLane<'_> {
    fn pacer(&mut self) -> &mut Pacer {
        self.pacer
    }

    fn hear(&mut self, holder: HolderId, shards: ShardSet, demand: Demand, lag: Lag) {
        self.pacer.hear(holder, Some(shards), demand, lag, self.store);
    }

    fn forget(&mut self, holder: HolderId) {
        self.pacer.forget(holder, self.store);
    }

    fn done(&self, holder: HolderId) -> Option<Laps> {
        self.pacer.done(holder)
    }

    fn supply(&self, holder: HolderId) -> Option<Supply> {
        self.pacer.supply(holder, self.store)
    }
}

/// A lane that holds replicas of this lane's shards.
struct Holder {
    id: HolderId,
    shards: ShardSet,
    demand: Option<Demand>,
    /// The pacer has not been given the demand or the shards yet.
    is_new: bool,
    reported: Option<(Supply, Millis)>,
    /// The supply may have changed, or the last report may be lost.
    wants_report: bool,
    delivery: Delivery,
}

/// A lane whose replicas this one holds.
#[derive(Default)]
struct Primary {
    supply: Option<Supply>,
    /// When it last sent something, or last had no demand to meet.
    silent_since: Millis,
    sent: Option<(Demand, Millis)>,
    /// It has sent something since the last demand, so that demand's room may be used up.
    has_spoken: bool,
    /// That included messages about shards.
    has_sent_changes: bool,
    wants_demand: bool,
}

#[derive(Default)]
pub struct MemoryLinks {
    holders: BTreeMap<Member, Holder>,
    primaries: BTreeMap<Member, Primary>,
    last_id: u64,
    /// Holders that the pacer has to forget.
    gone: Vec<HolderId>,
    has_new_supply: bool,
    /// Something has happened since the last exchange, which went by this demand.
    is_exchange_due: bool,
    exchanged: Option<(Demand, Millis)>,
    /// When all supplies were last compared with their reports. They can change without any message from a holder.
    reviewed_at: Millis,
    /// Changes wait to be sent to a holder, so each turn may make a report due.
    has_pending_delivery: bool,
}

impl MemoryLinks {
    /// Finds the holders and primaries in the lane's rows.
    pub fn read_rows(&mut self, lane: &Lane<Group>) {
        let mut held: BTreeMap<Member, ShardSet> = BTreeMap::new();
        let mut primaries = BTreeMap::new();
        for (shard, replica) in lane.replicas() {
            match replica.row().primary {
                Some(primary) if primary == lane.me() => {
                    for assignment in replica
                        .row()
                        .assignments
                        .iter()
                        .filter(|assignment| assignment.member != primary)
                    {
                        held.entry(assignment.member).or_default().insert(shard);
                    }
                }
                Some(primary) => {
                    let known = || self.primaries.remove(&primary).unwrap_or_default();
                    primaries.entry(primary).or_insert_with(known);
                }
                None => {}
            }
        }
        self.primaries = primaries;
        let mut before = std::mem::take(&mut self.holders);
        for (member, shards) in held {
            let holder = before.remove(&member).unwrap_or_else(|| {
                self.last_id += 1;
                let id = HolderId(self.last_id);
                Holder {
                    id,
                    shards,
                    demand: None,
                    is_new: false,
                    reported: None,
                    wants_report: true,
                    delivery: Delivery::default(),
                }
            });
            let has_changed = holder.shards != shards;
            let (is_new, wants_report) =
                (holder.is_new || has_changed, holder.wants_report || has_changed);
            self.holders.insert(member, Holder { shards, is_new, wants_report, ..holder });
        }
        self.gone.extend(before.values().map(|holder| holder.id));
        (self.has_new_supply, self.is_exchange_due) = (true, true);
    }

    /// A batch has come from a lane. `has_changes` means that it has messages about shards.
    pub fn heard_from(&mut self, from: Member, has_changes: bool, now: Millis) {
        if let Some(primary) = self.primaries.get_mut(&from) {
            (primary.has_spoken, primary.silent_since) = (true, now);
            primary.has_sent_changes |= has_changes;
        }
        if let Some(holder) = self.holders.get_mut(&from) {
            holder.wants_report |= has_changes;
        }
    }

    /// A primary has sent a ping. The demand is repeated then, and the primary answers it with its supply.
    pub fn note_probe(&mut self, from: Member) {
        if let Some(primary) = self.primaries.get_mut(&from) {
            (primary.wants_demand, self.is_exchange_due) = (true, true);
        }
    }

    /// Whether no message waits for its time or for an answer.
    pub fn is_calm(&self) -> bool {
        let is_answered =
            |it: &Primary| it.sent.is_none() || (it.supply.is_some() && !it.has_unmet_demand());
        // In the layout `single`, only the first lane has links, and the others never take their changes.
        let has_links = !self.primaries.is_empty() || !self.holders.is_empty();
        (!self.is_exchange_due || !has_links)
            && !self.has_pending_delivery
            && self.primaries.values().all(is_answered)
            && self.holders.values().all(|it| it.demand.is_none() || !it.wants_report)
    }

    pub fn hear(&mut self, from: Member, note: &MemoryNote) -> Result<(), Malformed> {
        let mut reader = Reader::new(&note.0);
        if bool::read(&mut reader)? {
            let supply = read_supply(&mut reader)?;
            if let Some(primary) = self.primaries.get_mut(&from) {
                (primary.supply, self.has_new_supply) = (Some(supply), true);
            }
        } else {
            let demand = read_demand(&mut reader)?;
            if let Some(holder) =
                self.holders.get_mut(&from).filter(|_| holds(Rule::EvictForReplicas))
            {
                (holder.demand, holder.is_new, holder.wants_report) = (Some(demand), true, true);
            }
        }
        self.is_exchange_due = true;
        reader.end()
    }

    /// What a lane has asked for or offered ends with its link.
    pub fn broke(&mut self, member: Member) {
        if let Some(holder) = self.holders.get_mut(&member) {
            self.gone.extend(holder.demand.take().map(|_| holder.id));
            (holder.reported, holder.delivery) = (None, Delivery::default());
        }
        if let Some(primary) = self.primaries.get_mut(&member) {
            *primary = Primary::default();
        }
        (self.has_new_supply, self.is_exchange_due) = (true, true);
    }

    /// Whether a lane has the memory for the next part of a replica.
    pub fn accepts_syncs(&self, member: Member) -> bool {
        let demand = self.holders.get(&member).and_then(|holder| holder.demand);
        !demand.is_some_and(|demand| demand.refuses_syncs) || !holds(Rule::PlaceWhereItFits)
    }

    /// Whether a lane holds back full syncs while its node is nearly full.
    pub fn is_too_full_for_syncs(&self, member: Member) -> bool {
        let demand = self.holders.get(&member).and_then(|holder| holder.demand);
        demand.is_some_and(|demand| demand.refuses_syncs && demand.is_nearly_full)
    }

    /// The supplies of the primaries that can be counted on.
    pub fn supplies(&self, now: Millis) -> impl Iterator<Item = Supply> {
        self.primaries.values().filter_map(move |primary| {
            let is_silent =
                primary.has_unmet_demand() && now.since(primary.silent_since) >= SILENT_MS;
            primary.supply.filter(|_| !is_silent)
        })
    }

    /// Gives the pacer the demands that have arrived.
    pub fn tell_pacer(&mut self, evictor: &mut impl Evictor, lane: &Lane<Group>) {
        if !self.is_exchange_due {
            return;
        }
        for id in self.gone.drain(..) {
            evictor.forget(id);
        }
        for (member, holder) in &mut self.holders {
            if let (true, Some(demand)) = (std::mem::take(&mut holder.is_new), holder.demand)
                && !is_outdated(lane, *member)
            {
                let lag = if demand.is_nearly_full && holder.delivery.is_lagging() {
                    Lag::Lasting
                } else if lane.is_behind(*member) {
                    Lag::Brief
                } else {
                    Lag::None
                };
                evictor.hear(holder.id, holder.shards, demand, lag);
            }
        }
        if std::mem::take(&mut self.has_new_supply) {
            evictor.pacer().request_settling();
        }
    }

    /// The hands have moved, so there may be something to report.
    pub fn note_eviction(&mut self) {
        self.is_exchange_due = true;
    }

    /// The messages that are due, and whether more will be with the next turn.
    pub fn messages(
        &mut self,
        evictor: &mut impl Evictor,
        lane: &Lane<Group>,
        refuses_syncs: bool,
        now: Millis,
    ) -> (Vec<(Member, MemoryNote)>, bool) {
        let mut demand = evictor.pacer().outlook().demand;
        demand.refuses_syncs |= refuses_syncs;
        let is_same =
            self.exchanged.is_some_and(|(it, at)| it == demand && now.since(at) < AGAIN_MS);
        if is_same && !self.is_exchange_due && !self.has_pending_delivery {
            return (Vec::new(), false);
        }
        // The demand does not account for a supply that has just arrived, so a refusal is looked at again.
        let is_settled = !evictor.pacer().must_update_account();
        (self.exchanged, self.is_exchange_due) =
            (Some((demand, now)), demand.refuses_writes && !is_settled);
        self.has_pending_delivery = false;
        let mut messages = Vec::new();
        for (member, primary) in &mut self.primaries {
            if !primary.has_unmet_demand() {
                primary.silent_since = now;
            }
            let refuses_writes = demand.refuses_writes && primary.may_be_refused(is_settled);
            let demand = Demand { refuses_writes, ..demand };
            if primary.is_due(demand, now) {
                (primary.sent, primary.wants_demand) = (Some((demand, now)), false);
                (primary.has_spoken, primary.has_sent_changes) = (false, false);
                messages.push((*member, write_demand(demand)));
            }
        }
        let reviews = now.0.abs_diff(self.reviewed_at.0) >= PROBE_MS;
        if reviews {
            self.reviewed_at = now;
        }
        for (member, holder) in &mut self.holders {
            if !lane.works(*member) || is_outdated(lane, *member) {
                self.gone.extend(holder.demand.take().map(|_| holder.id));
            }
            let Some(done) = evictor.done(holder.id).filter(|_| holder.demand.is_some()) else {
                continue;
            };
            let Holder { delivery, shards, .. } = holder;
            if (holder.demand.is_some_and(|it| it.is_nearly_full) || delivery.is_pending())
                && delivery.check_lag(shards, unsent(lane, *member), now)
            {
                (holder.is_new, self.is_exchange_due) = (true, true);
            }
            let done = delivery.reportable(done, shards, unsent(lane, *member));
            self.has_pending_delivery |= delivery.is_pending();
            // Reports go on while the evictions wait, or the holder would conclude that nothing can be evicted.
            let is_due = holder.reported.is_none_or(|(supply, at)| {
                supply.done != done || (holder.wants_report && now.since(at) >= AGAIN_MS)
            });
            let is_reviewed =
                reviews && holder.reported.is_some_and(|(_, at)| now.since(at) >= PROBE_MS);
            let supply = (is_due || is_reviewed).then(|| evictor.supply(holder.id)).flatten();
            if let Some(supply) = supply.map(|supply| Supply { done, ..supply })
                && (is_due || holder.reported.is_some_and(|(reported, _)| reported != supply))
            {
                (holder.reported, holder.wants_report) = (Some((supply, now)), false);
                messages.push((*member, write_supply(supply)));
            }
        }
        self.is_exchange_due |= !self.gone.is_empty();
        (messages, self.is_exchange_due)
    }
}

/// No eviction reaches such a replica, so if it is full, it would go on asking until the primary is empty.
fn is_outdated(lane: &Lane<Group>, member: Member) -> bool {
    lane.replica(STREAM_ROW).is_some_and(|primary| primary.is_outdated(member))
        && holds(Rule::IgnoreOutdatedDemand)
}

fn unsent(lane: &Lane<Group>, to: Member) -> impl Unsent {
    move |shard| lane.replica(shard)?.unsent(to)
}

impl Primary {
    fn has_unmet_demand(&self) -> bool {
        self.sent.zip(self.supply).is_some_and(|((demand, _), supply)| demand.laps != supply.done)
    }

    /// Whether it has said that it cannot evict. A full node also lacks a supply while its primary is new or silent, and
    /// that must not fail any write.
    fn may_be_refused(&self, is_settled: bool) -> bool {
        self.supply.is_some_and(|it| it.evictable_bytes == 0)
            && (is_settled || self.sent.is_some_and(|(it, _)| it.refuses_writes))
    }

    fn is_due(&self, demand: Demand, now: Millis) -> bool {
        let Some((sent, at)) = self.sent else { return true };
        let is_urgent =
            Demand { room: sent.room, ..demand } != sent || (demand.room == 0) != (sent.room == 0);
        let is_unanswered = self.supply.is_none_or(|supply| supply.done != demand.laps);
        let is_slight = demand.room.abs_diff(sent.room) < demand.room / ROOM_DIVISOR;
        let is_room_due = if is_slight && !demand.is_nearly_full {
            self.has_sent_changes && (demand.room < AMPLE_ROOM_BYTES || now.since(at) >= SLIGHT_MS)
        } else {
            self.has_spoken || (!is_slight && now.since(at) >= PROBE_MS)
        };
        is_urgent
            || self.wants_demand
            || (demand != sent && is_room_due)
            || (is_unanswered && now.since(at) >= AGAIN_MS)
    }
}

fn write_demand(demand: Demand) -> MemoryNote {
    let Demand { laps, room, is_nearly_full, refuses_writes, refuses_syncs, over_share, spilling } =
        demand;
    let mut out = vec![0];
    for number in [laps[0], laps[1], laps[2], room] {
        number.write(&mut out);
    }
    out.extend([is_nearly_full, refuses_writes, refuses_syncs].map(u8::from));
    spilling.write(&mut out);
    if !over_share.is_empty() {
        over_share.0.write(&mut out);
    }
    MemoryNote(out)
}

fn read_demand(from: &mut Reader<'_>) -> Result<Demand, Malformed> {
    Ok(Demand {
        laps: read_per_hand(from)?,
        room: Wire::read(from)?,
        is_nearly_full: Wire::read(from)?,
        refuses_writes: Wire::read(from)?,
        refuses_syncs: Wire::read(from)?,
        spilling: Wire::read(from)?,
        over_share: ClassSet(if from.is_empty() { 0 } else { Wire::read(from)? }),
    })
}

fn write_supply(supply: Supply) -> MemoryNote {
    let mut out = vec![1];
    let per_hand = [supply.done, supply.lap_bytes, supply.lap_bytes_max];
    let rest = [
        supply.evictable_bytes,
        supply.probation_bytes,
        supply.probation_share_bytes,
        supply.spillable_bytes,
        supply.key_bytes,
    ];
    per_hand.iter().flatten().chain(&rest).for_each(|number| number.write(&mut out));
    MemoryNote(out)
}

fn read_supply(from: &mut Reader<'_>) -> Result<Supply, Malformed> {
    Ok(Supply {
        done: read_per_hand(from)?,
        lap_bytes: read_per_hand(from)?,
        lap_bytes_max: read_per_hand(from)?,
        evictable_bytes: Wire::read(from)?,
        probation_bytes: Wire::read(from)?,
        probation_share_bytes: Wire::read(from)?,
        spillable_bytes: Wire::read(from)?,
        key_bytes: Wire::read(from)?,
    })
}

fn read_per_hand(from: &mut Reader<'_>) -> Result<[u64; 3], Malformed> {
    Ok([Wire::read(from)?, Wire::read(from)?, Wire::read(from)?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slight_change_of_ample_room_waits() {
        for (before, after, after_ms, is_due) in [
            (900, 899, 1, false),
            (900, 899, SLIGHT_MS, true),
            (900, 800, 1, true),
            (64, 63, 1, true),
        ] {
            let demand = |mebibytes: u64| Demand { room: mebibytes << 20, ..Demand::default() };
            let primary = Primary {
                sent: Some((demand(before), Millis(0))),
                has_spoken: true,
                has_sent_changes: true,
                supply: Some(Supply::default()),
                ..Primary::default()
            };
            assert_eq!(primary.is_due(demand(after), Millis(after_ms)), is_due, "{before} {after}");
        }
    }

    #[test]
    fn a_primary_that_sends_no_changes_learns_only_of_much_more_or_less_room() {
        for (after, has_spoken, after_ms, is_due) in [
            (899, true, 10 * PROBE_MS, false),
            (800, true, 1, true),
            (800, false, 1, false),
            (800, false, PROBE_MS, true),
        ] {
            let demand = |mebibytes: u64| Demand { room: mebibytes << 20, ..Demand::default() };
            let (sent, supply) = (Some((demand(900), Millis(0))), Some(Supply::default()));
            let primary = Primary { supply, sent, has_spoken, ..Primary::default() };
            assert_eq!(
                primary.is_due(demand(after), Millis(after_ms)),
                is_due,
                "{after} {after_ms}"
            );
        }
    }

    #[test]
    fn the_answer_to_a_demand_causes_no_further_one_unless_the_node_is_nearly_full() {
        for is_nearly_full in [false, true] {
            let demand = |room| Demand { room, is_nearly_full, ..Demand::default() };
            let (sent, supply) = (Some((demand(10_000_000), Millis(0))), Some(Supply::default()));
            let primary = Primary { supply, sent, has_spoken: true, ..Primary::default() };
            assert_eq!(primary.is_due(demand(9_999_000), Millis(1)), is_nearly_full);
        }
    }

    #[test]
    fn only_a_primary_that_cannot_evict_is_told_to_refuse_writes() {
        for (evictable_bytes, is_settled, is_refused) in [
            (None, true, false),
            (Some(1), true, false),
            (Some(0), false, false),
            (Some(0), true, true),
        ] {
            let supply = evictable_bytes
                .map(|evictable_bytes| Supply { evictable_bytes, ..Supply::default() });
            let primary = Primary { supply, ..Primary::default() };
            assert_eq!(
                primary.may_be_refused(is_settled),
                is_refused,
                "{evictable_bytes:?} {is_settled}"
            );
        }
    }

    #[test]
    fn demands_and_supplies_keep_their_bytes() {
        let number = |number: u8| [number, 0, 0, 0, 0, 0, 0, 0];
        let demand = Demand { laps: [1, 2, 3], room: 4, refuses_writes: true, ..Demand::default() };
        let bytes = [&[0][..], &[1, 2, 3, 4].map(number).concat(), &[0, 1, 0, 3]].concat();
        assert_eq!(write_demand(demand).0, bytes);
        assert_eq!(read_demand(&mut Reader::new(&bytes[1..])), Ok(demand));
        let bytes = [vec![1], (1..=14).flat_map(number).collect()].concat();
        let supply = read_supply(&mut Reader::new(&bytes[1..])).unwrap();
        assert_eq!(
            (supply.done, supply.lap_bytes_max, supply.probation_bytes, supply.key_bytes),
            ([1, 2, 3], [7, 8, 9], 11, 14)
        );
        assert_eq!(write_supply(supply).0, bytes);
    }
}
