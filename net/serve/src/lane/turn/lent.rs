//! This module defines the form in which a sleeping lane is lent to other threads, and checks that this is sound.

use ringlane_message::loan::Lent;

use super::Lane;
use crate::lane::state::{LaneClients, LaneState, LaneTasks, LaneWatchers};

/// A lane without its ring.
#[repr(transparent)]
pub(super) struct LentLane(Lane);

// SAFETY: the compiler checks below that all parts of a lane are `Send`, except for these:
// - `ring` is empty, as `of` asserts.
// - `connections` has pointers into the buffers of its own pending sends, which only the kernel reads.
// - `locks`, `slot_access`, `scripts`, `pubsub`, `monitors` and `tracking` have `Rc`s. All their clones are within the lane,
//   which only one thread has at a time.
// - `scripts`, `coordinators` and `offloads` have interpreters and suspended stacks, which may hold the addresses of
//   thread-local variables. A borrower touches none of them, because it checks `Lane::admits_guest` first, and reads no block
//   with a script.
unsafe impl Send for LentLane {}

impl LentLane {
    #[inline]
    pub(super) fn of(lane: &mut Lane) -> &mut Self {
        assert!(lane.is_lent(), "the owner keeps the ring");
        // SAFETY: the type is transparent, and the borrow keeps its lifetime.
        unsafe { &mut *std::ptr::from_mut(lane).cast() }
    }

    #[inline]
    pub(super) fn open(lent: &mut Lent) -> Option<&mut Lane> {
        lent.downcast_mut::<Self>().map(|it| &mut it.0)
    }
}

/// Compiles only if the two lists have all fields of a struct, and those of the first are `Send`.
macro_rules! send_fields {
    ($value:expr, $name:ident { $($field:ident),* } except { $($other:ident),* }) => {{
        fn is_send(_: &impl Send) {}
        let $name { $($field,)* $($other: _,)* } = $value;
        $(is_send($field);)*
    }};
}

const _: fn(&Lane) = |lane| {
    send_fields!(lane, Lane { guests, moves, listeners, peers, inbound, doorbell, inbox, clock, budget_us, catch_up, completions, arrivals, deferred, push_barrier, held_sends, batch, unfinished, tried, tls, translation, relays, rest, spare_memory, dials, couriers, link_sends, waiting_subscribers, withheld, withheld_long, released, store_is_due, due_tick_activities, next_tick_activity, next_upkeep, paused_listeners, shutdown, next_idle_check } except { state, ring });
    send_fields!(&lane.state, LaneState { lane, shared, store, config, exchange, cluster, storage, budget, metrics, light_load } except { clients, tasks, watchers });
    send_fields!(&lane.state.clients, LaneClients { parked, logins, ready, dirty, closing, resume, leaving, pause, unpaused, openings, intake, client_memory, offers, wide_reads } except { connections });
    send_fields!(&lane.state.tasks, LaneTasks { deferred, returned_transactions, bulk_commands, split_transactions, script_queue, jobs, disk_jobs, random } except { locks, slot_access, coordinators, offloads, scripts });
    send_fields!(&lane.state.watchers, LaneWatchers { long_watches, blocked, key_watchers, watches, backpressure, late_writes } except { pubsub, monitors, tracking });
};
