//! This table lists all of a lane's work. Each row is an activity, with the bound of one slice, a test whether a slice
//! is due, and the function that runs it. The event loop follows the table, and a lane sleeps when no row is due.
//! Deferred work therefore needs a row, or the lane would sleep while it is pending. The work itself is done in other
//! files. A lane without traffic has few ticks, so `rest.rs` must also know of any work with a deadline.
//!
//! | Section | When the next slice comes |
//! |---|---|
//! | `each turn` | with the next turn, in the order of the rows |
//! | `each tick` | with the next tick of the clock; with the next turn, if a slice leaves more to do |
//! | `between turns` | when requests have had their turn, for as long as it is due |

use ringlane_cluster_copies::{SLICE_BYTES, TURN_MS_MAX};
use ringlane_message::mailer::MAILBOX_BLOCKS_MAX;
use ringlane_message::scan::SLICE_KEYS;
use ringlane_metrics::consumers::Consumer;
use ringlane_metrics::report::Activity;
use ringlane_pubsub::monitor::CALLED_BYTES_MAX;
use ringlane_pubsub::{CHANGES_PER_TURN, DELIVERIES_PER_SLICE, ROUTED_NOTICES_MAX};
use ringlane_script::vm::GARBAGE_KIBIBYTES;
use ringlane_store::{Budget, COLD_JOBS_MAX};
use ringlane_tracking::{INVALIDATIONS_PER_SLICE, KEYS_PER_SLICE};

use super::guests::VISITS_US_MAX;
use super::inbox::MESSAGES_PER_SLICE;
use super::moves::HANDED_OVER_PER_TICK;
use super::{CLOSED_PER_TURN, LISTENERS_PER_TURN_MAX, Lane, TURN_BUDGET_US, UPKEEP_UNITS};
use crate::access::review;
use crate::admin::client::CONNECTIONS_PER_SLICE;
use crate::admin::mrc::REFERENCES_PER_SLICE;
use crate::caching::adapter::{self as caching, CACHING_SLICE_US};
use crate::cold::adapter as cold;
use crate::disk::adapter as disk;
use crate::documents::barrier;
use crate::execute::pause::{self, RESUMED_PER_SLICE};
use crate::execute::stale_reads;
use crate::lane::clients::IDLE_CHECKS_PER_TICK;
use crate::lane::state::SLICE_US;
use crate::memory::budget::{self, EVICTION_UNITS};
use crate::memory::client_memory::CLIENTS_LOOKED_AT;
use crate::memory::trainer;
use crate::memory::waiting::{self, ADMITTED_PER_TURN_MAX};
use crate::multi::bulk::SLICE_KEYS_MAX;
use crate::multi::bulk_replies;
use crate::multi::coordinator::grants::{GRANTED_KEYS_MAX, send_grants};
use crate::multi::{offered, split};
use crate::nodes::adapter::revoked::review_sent;
use crate::nodes::adapter::{leaving, repeat_unconfirmed_reads};
use crate::offload::commands::begin_queued_script;
use crate::offload::helpers::ORDERS_MAX;
use crate::offload::jobs::JOB_UNITS;
use crate::pubsub::{backpressure, subscribing};
use crate::regions::adapter as regions;
use crate::regions::slice::STEP_US;
use crate::replies::wide_reads::{self, ROOM_BYTES_MAX};
use crate::replies::{fetch, owner};
use crate::tracking::late_writes::{self, LATE_KEYS_MAX};
use crate::wait::blocked::ENDED_PER_SLICE;
use crate::wait::cancel;
use crate::wait::leases::{self, LEASES_SLICE_US};
use crate::wait::long_watch::KEYS_PER_ROUND;
use crate::wait::marks::MARKS_PER_SLICE;
use crate::wait::revoked;
use crate::wait::wake_order::WOKEN_PER_SLICE;

/// An activity of the section `each tick`.
pub(super) struct TickActivity {
    pub(super) activity: Activity,
    /// Runs one slice. Returns true if there is more to do.
    pub(super) slice: fn(&mut Lane) -> bool,
}

/// An activity of the section `between turns`.
pub(super) struct Upkeep {
    pub(super) activity: Activity,
    pub(super) is_due: fn(&Lane) -> bool,
    pub(super) slice: fn(&mut Lane),
}

macro_rules! first {
    ($first:expr $(, $second:expr)?) => {
        $first
    };
}

/// Defines the table. A row has the form `"name" within BOUND "unit", due PREDICATE, slice FUNCTION`. The activities of
/// each turn expand to straight-line calls, since every request pays for them. An activity that needs the ring adds
/// `guest FUNCTION`, which a guest runs instead. A guest wakes the lane if any row is still due.
macro_rules! activities {
    (
        each turn { $($turn:literal within $turn_most:tt $turn_unit:literal,
            due $turn_due:expr, slice $turn_slice:expr $(, guest $guest:expr)?;)* }
        each tick { $($tick:literal within $tick_most:tt $tick_unit:literal, slice $tick_slice:expr;)* }
        between turns { $($name:literal within $most:tt $unit:literal, due $due:expr, slice $slice:expr;)* }
    ) => {
        // The activities of each turn enforce their own bounds. This only checks that each declares one.
        $(const _: () = assert!($turn_most > 0, concat!($turn, " takes no ", $turn_unit));)*

        pub(super) const EACH_TICK: &[TickActivity] = &[$(TickActivity {
            activity: Activity { name: $tick, most: $tick_most as u64, unit: $tick_unit },
            slice: $tick_slice,
        }),*];

        pub(super) const BETWEEN_TURNS: &[Upkeep] = &[$(Upkeep {
            activity: Activity { name: $name, most: $most as u64, unit: $unit },
            is_due: $due,
            slice: $slice,
        }),*];

        impl Lane {
            /// Runs a slice of each activity of a turn.
            #[inline]
            pub(super) fn work_on_turn(&mut self) {
                $(($turn_slice as fn(&mut Self))(self);)*
            }

            /// Like `work_on_turn`, on the thread of a guest.
            #[inline]
            pub(super) fn work_as_guest(&mut self) {
                $((first!($($guest,)? $turn_slice) as fn(&mut Self))(self);)*
            }

            /// Whether a turn has left something for the next.
            #[inline]
            pub(super) fn is_turn_due(&self) -> bool {
                $(($turn_due as fn(&Self) -> bool)(self))||*
            }

            /// Whether an activity is due between turns.
            #[inline]
            pub fn is_upkeep_due(&self) -> bool {
                $(($due as fn(&Self) -> bool)(self))||*
            }
        }
    };
}

/// The `due` function of an activity that always finishes within its turn.
fn never(_: &Lane) -> bool {
    false
}

/// The `guest` function of an activity that only the lane's own thread runs.
fn skip(_: &mut Lane) {}

activities! {
    each turn {
        "disk_orders" within 1 "check", due never, slice |lane| disk::begin_turn(&mut lane.state);
        "cold_completions" within COLD_JOBS_MAX "jobs", due |lane| cold::has_completions(&lane.state.store, &lane.state.shared, lane.state.lane),
            slice |lane| if cold::has_completions(&lane.state.store, &lane.state.shared, lane.state.lane) { lane.store_is_due |= cold::take_completions(&mut lane.state.store, &lane.state.shared, lane.state.lane) };
        // This runs before any command, because shard ownership must not change within a turn.
        "table" within 1 "check",
            due |lane| lane.state.cluster.nodes.as_ref().is_some_and(|nodes| nodes.is_due()),
            slice |lane| {
                lane.state.look_at_table();
                repeat_unconfirmed_reads(&mut lane.state);
                stale_reads::begin_turn(&mut lane.state);
            };
        "stream" within TURN_BUDGET_US "microseconds", due Lane::is_stream_due, slice Lane::read_stream;
        "gate" within 1 "check per waiting connection", due Lane::is_role_review_due, slice Lane::follow_role, guest skip;
        "cold_reads" within SLICE_US "microseconds", due |lane| cold::can_resume(&lane.state.tasks, &lane.state.storage, &lane.state.store),
            slice |lane| if lane.state.store.encodes_values() { cold::resume(&mut lane.state) };
        // This runs before "requests", which then gets the rest of the turn's time, and at least one batch.
        "regions" within STEP_US "microseconds",
            due |lane| regions::is_due(&lane.state), slice |lane| regions::turn(&mut lane.state);
        "backpressure" within 1 "check per waiting connection", due |lane| backpressure::is_due(&lane.state.watchers),
            slice |lane| if backpressure::begin_turn(&mut lane.state) { lane.store_is_due = true };
        // Commands of connections, and messages from other lanes.
        "requests" within TURN_BUDGET_US "microseconds", due Lane::has_requests, slice Lane::serve,
            guest Lane::serve_as_guest;
        "deferred" within SLICE_US "microseconds", due |lane| owner::is_due(&lane.state),
            slice |lane| if owner::is_due(&lane.state) { owner::work(&mut lane.state) }, guest skip;
        "returned_transactions" within SLICE_US "microseconds", due |lane| offered::is_due(&lane.state),
            slice |lane| if offered::is_due(&lane.state) { offered::work(&mut lane.state) }, guest skip;
        "split_transactions" within SLICE_US "microseconds", due |lane| lane.state.tasks.split_transactions.is_due(),
            slice |lane| if lane.state.tasks.split_transactions.is_due() { split::work(&mut lane.state) }, guest skip;
        "blocked" within (WOKEN_PER_SLICE.usual()) "commands", due |lane| lane.state.watchers.blocked.wakes().is_due(),
            slice |lane| if lane.state.watchers.blocked.wakes().is_due() { lane.state.work_on_wakes() };
        "locks" within 1 "check",
            due |lane| lane.state.tasks.locks.has_freed(),
            slice |lane| if lane.state.tasks.locks.has_freed() { lane.state.resume_lock_waiters() };
        // A grant answers a coordinator's lock request. Reading its values may remove expired keys, so this runs before
        // "copies", which must number those changes for replication before the grants leave.
        "grants" within (GRANTED_KEYS_MAX.usual()) "keys", due |lane| lane.state.tasks.coordinators.has_grants(),
            slice |lane| if lane.state.tasks.coordinators.has_grants() { send_grants(&mut lane.state) };
        "caching" within CACHING_SLICE_US "microseconds for each kind of work",
            due |lane| caching::is_due(&lane.state),
            slice |lane| caching::turn(&mut lane.state);
        // This runs after the turn's commands, so that a GET which stops waiting for a lease sees a SET that was queued
        // behind it.
        "leases" within LEASES_SLICE_US "microseconds",
            due |lane| leases::is_due(&lane.state.watchers, &lane.state.store),
            slice |lane| if leases::is_due(&lane.state.watchers, &lane.state.store) { leases::work(&mut lane.state) };
        // This runs before the turn's changes are sent as notifications and to replicas.
        "eviction" within EVICTION_UNITS "entries",
            due |lane| lane.state.budget.pacer.is_due(&lane.state.store), slice |lane| lane.state.evict_at_pace();
        // A failed fetch evicts its key, so this too runs before changes are sent. Disk jobs that later rows create
        // make this row due again in the next turn.
        "cold_jobs" within COLD_JOBS_MAX "jobs", due |lane| cold::has_jobs(&lane.state.store, &lane.state.shared, lane.state.lane),
            slice |lane| if lane.state.store.cold().is_on() { cold::submit_jobs(&mut lane.state) };
        "permit" within 1 "command",
            due |lane| lane.state.tasks.has_permit_to_pass(), slice |lane| lane.state.pass_permit_on();
        "notices" within (ROUTED_NOTICES_MAX.usual()) "notices",
            due |lane| lane.state.tasks.has_notices(&lane.state.store), slice |lane| lane.state.publish_notices();
        "monitor" within CALLED_BYTES_MAX "bytes",
            due |lane| lane.state.watchers.monitors.has_called(), slice |lane| lane.state.show_called();
        "late_writes" within LATE_KEYS_MAX "keys", due |lane| lane.state.watchers.late_writes.any(),
            slice |lane| if lane.state.watchers.late_writes.any() { late_writes::review(&mut lane.state) };
        "invalidations" within INVALIDATIONS_PER_SLICE "connections",
            due |lane| lane.state.watchers.tracking.has_work(), slice |lane| lane.state.send_invalidations();
        "subscriptions" within (CHANGES_PER_TURN.usual()) "channels", due |lane| subscribing::is_due(&lane.state),
            slice |lane| if !lane.state.watchers.pubsub.agenda().is_idle() { subscribing::work(&mut lane.state) };
        "messages" within (DELIVERIES_PER_SLICE.usual()) "connections",
            due |lane| lane.state.watchers.pubsub.has_work(), slice |lane| lane.state.deliver_more();
        // Sends this turn's changes to the replicas.
        "copies" within TURN_MS_MAX "milliseconds",
            due |lane| lane.state.cluster.nodes.as_ref().is_some_and(|nodes| nodes.replication_is_due()),
            slice |lane| { lane.state.flush_replication(); stale_reads::end_turn(&mut lane.state); };
        "disk" within 1 "task",
            due |lane| disk::is_due(&lane.state),
            slice |lane| if lane.state.storage.disk.is_active() { disk::pass_changes(&mut lane.state) };
        "compression" within 1 "turn's allowance",
            due |lane| lane.state.store.is_compression_turn_due(),
            slice |lane| if lane.state.store.end_compression_turn() { trainer::wake(&lane.state.shared) };
        // This runs before blocks are sent, because their recipients check whether this lane's memory is full.
        "memory" within 1 "check", due |lane| lane.state.budget.pacer.must_update_account(), slice Lane::enforce_memory_limit;
        "offers" within 1 "check per connection with news", due |lane| fetch::is_due(&lane.state.clients),
            slice |lane| if fetch::is_due(&lane.state.clients) { fetch::work(&mut lane.state) }, guest skip;
        "demands" within 1 "message per lane", due never, slice |lane| lane.state.exchange_demands();
        "letters" within MAILBOX_BLOCKS_MAX "blocks per lane", due Lane::can_send, slice Lane::send_blocks;
        "links" within 1 "send per link", due Lane::has_link_output, slice Lane::drive_links, guest skip;
        "relays" within 1 "send per relay", due |lane| !lane.relays.due.is_empty(), slice Lane::drive_relays, guest skip;
        "replies" within LISTENERS_PER_TURN_MAX "subscribed connections",
            due Lane::has_replies, slice Lane::send_replies, guest skip;
        "disk_waits" within 1 "check per waiting connection",
            due never,
            slice |lane| if lane.state.storage.disk.is_active() { lane.end_disk_turn() },
            guest |lane| if lane.state.storage.disk.is_active() { disk::end_turn(&mut lane.state) };
        "client_budget" within ADMITTED_PER_TURN_MAX "connections", due |lane| waiting::is_due(&lane.state),
            slice |lane| waiting::end_turn(&mut lane.state), guest skip;
        "wide_reads" within ROOM_BYTES_MAX "bytes of admitted reads", due |lane| wide_reads::is_due(&lane.state.clients),
            slice |lane| wide_reads::end_turn(&mut lane.state);
        "shortcuts" within 1 "wake-up per HTTP thread",
            due |lane| !lane.couriers.is_empty(), slice Lane::wake_couriers;
        "connections" within CLOSED_PER_TURN "closing connections",
            due Lane::has_changing_connections, slice Lane::close_connections, guest skip;
        "room" within 1 "wake-up per lane", due never, slice |lane| backpressure::end_turn(&mut lane.state);
        // A guest skips this, and instead inherits the lane's list of sleeping lanes to run or wake.
        "sleepers" within VISITS_US_MAX "microseconds", due |lane| lane.state.light_load.owes() && !lane.is_lent(),
            slice |lane| if lane.state.light_load.owes() { lane.visit_sleepers() }, guest skip;
    }
    each tick {
        // This must be the first row: when another thread signals a message, the lane sets `READ_INBOX`, the bit of row
        // 0.
        "inbox" within MESSAGES_PER_SLICE "messages", slice Lane::read_inbox;
        "settings" within 1 "check", slice |lane| { lane.state.refresh_settings(); false };
        "user_changes" within CONNECTIONS_PER_SLICE "connections",
            slice |lane| review_sent(&mut lane.state) || barrier::tick(&mut lane.state);
        "refused_waits" within SLICE_US "microseconds", slice |lane| {
            cancel::repeat(&mut lane.state);
            revoked::end_reads(&mut lane.state)
        };
        "timeouts" within ENDED_PER_SLICE "commands", slice |lane| lane.state.expire_blocked();
        "caching" within CACHING_SLICE_US "microseconds", slice |lane| {
            caching::tick(&mut lane.state);
            false
        };
        "disk" within 1 "check", slice |lane| { disk::tick(&mut lane.state); false };
        "regions" within 1 "check per session", slice |lane| { regions::tick(&mut lane.state); false };
        "pause" within 1 "check", slice |lane| { pause::refresh(&mut lane.state); false };
        // Another lane's command may have freed space in the queue of the helper threads.
        "helpers" within (ORDERS_MAX.usual()) "commands", slice |lane| { lane.state.send_waiting_orders(); false };
        "numbers" within 1 "check", slice |lane| { lane.state.publish(); lane.state.sample_rates(); false };
        "client_memory" within CLIENTS_LOOKED_AT "connections",
            slice |lane| {
                lane.state.keep_clients_within_bound();
                lane.state.disconnect_stalled_clients();
                waiting::tick(&mut lane.state);
                wide_reads::tick(&mut lane.state);
                owner::tick(&mut lane.state);
                false
            };
        "pools" within 1 "check", slice |lane| {
            budget::tick(&mut lane.state);
            lane.state.budget.ring_bytes[Consumer::Relays] = lane.ring.channels_mut().trim();
            lane.state.budget.ring_bytes[Consumer::Clients] = lane.ring.buffer_bytes();
            false
        };
        "spare_memory" within 1 "kind of memory", slice Lane::return_spare_memory;
        "doors" within 1 "check", slice Lane::resume_paused_listeners;
        "spreading" within HANDED_OVER_PER_TICK "connections", slice Lane::spread_connections;
        "idle_clients" within IDLE_CHECKS_PER_TICK "connections", slice Lane::check_idle_clients;
        "withheld" within 1 "check", slice |lane| { lane.withheld_long.append(&mut lane.withheld); false };
        "links" within 1 "question per link", slice Lane::tick_links;
        "shutdown" within 1 "check", slice |lane| { leaving::tick(&mut lane.state); lane.drain_if_requested() };
    }
    between turns {
        // This covers expiry, background eviction and flushes.
        "store" within UPKEEP_UNITS "entries", due |lane| lane.store_is_due, slice Lane::work_on_store;
        "compression" within UPKEEP_UNITS "entries", due |lane| lane.state.store.has_compression_work(), slice |lane| {
            lane.state.store.work_on_compression(Budget { units: UPKEEP_UNITS });
            // The memory of the uncompressed values is free now, so the store can reclaim it.
            lane.store_is_due = true;
        };
        "disk_copy" within SLICE_BYTES "bytes",
            due |lane| lane.state.cluster.stream.is_copy_due(&lane.state.store) && !lane.is_stream_congested(),
            slice |lane| {
                disk::copy_slice(&mut lane.state.cluster, &mut lane.state.store, &lane.state.shared);
                lane.spare_memory.note_copy();
            };
        "users" within SLICE_US "microseconds",
            due |lane| lane.state.clients.logins.is_review_due(), slice |lane| { review::slice(&mut lane.state); };
        "unpaused" within RESUMED_PER_SLICE "connections",
            due |lane| lane.state.clients.unpaused > 0, slice |lane| pause::resume_slice(&mut lane.state);
        "tracking" within KEYS_PER_SLICE "keys",
            due |lane| lane.state.watchers.tracking.needs_upkeep(&lane.state.shared.tracking), slice |lane| lane.state.tend_tracking();
        "watches" within KEYS_PER_ROUND "keys",
            due |lane| lane.state.watchers.long_watches.is_due(), slice |lane| lane.state.continue_watching();
        "unwatched" within (MARKS_PER_SLICE.usual()) "keys and clients",
            due |lane| lane.state.watchers.watches.has_work(), slice |lane| lane.state.tend_watches();
        "key_walks" within JOB_UNITS "entries",
            due |lane| !lane.state.tasks.jobs.is_empty(), slice |lane| lane.state.work_on_jobs();
        "client_lists" within CONNECTIONS_PER_SLICE "connections",
            due |lane| !lane.state.exchange.own_questions.is_empty(), slice |lane| lane.state.work_on_own_questions();
        "scans" within SLICE_KEYS "keys",
            due |lane| !lane.state.exchange.own_scans.is_empty(), slice |lane| lane.state.work_on_own_scans();
        "many_keys" within SLICE_KEYS_MAX "keys",
            due |lane| lane.state.tasks.bulk_commands.is_due() || bulk_replies::can_resume(&lane.state.clients.connections, &lane.state.tasks.bulk_commands),
            slice |lane| { bulk_replies::resume(&mut lane.state); lane.state.work_on_bulk_commands() };
        "held_slots" within SLICE_US "microseconds",
            due |lane| lane.state.tasks.offloads.is_due(), slice |lane| lane.state.work_on_offloads();
        "waiting_scripts" within SLICE_US "microseconds",
            due |lane| lane.state.tasks.script_queue.is_due(&lane.state.tasks.scripts),
            slice |lane| begin_queued_script(&mut lane.state);
        "several_lanes" within SLICE_US "microseconds",
            due |lane| lane.state.tasks.coordinators.is_due(), slice |lane| lane.state.work_on_coordinators();
        "curve" within REFERENCES_PER_SLICE "references",
            due |lane| lane.state.has_sampled(), slice |lane| lane.state.learn_sampled();
        "script_garbage" within GARBAGE_KIBIBYTES "kibibytes",
            due |lane| lane.state.tasks.scripts.has_garbage(), slice |lane| lane.state.tasks.scripts.collect_some();
    }
}
