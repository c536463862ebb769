//! Every command reaches its lane's store through this module, whether it comes from a client's batch, another lane's
//! parcel, a transaction, a script or a blocked command. Only the fast paths (`plain`, `forwarded`) bypass it. It does the
//! lane's bookkeeping before and after the command, so that callers need not: memory for long values, the author of a
//! change, errors and timings, key watchers and client tracking. `run` executes the command in between.

use bytes::Bytes;
use ringlane_base::{LaneId, Now};
use ringlane_command::lookups::look_up;
use ringlane_command::{Args, CommandSpec, HandlerLimits};
use ringlane_io::clock;
use ringlane_io::reply_buffer::{Mark, ReplyBuffer};
use ringlane_message::exec_options::{ExecOptions, Outcome};
use ringlane_message::notes::Writer;
use ringlane_message::parcel::Request;
use ringlane_message::slots::Returned;
use ringlane_store::{AccessOptions, Effects, Key, Store};
use ringlane_tracking::Trackings;

use crate::execute::call::Call;
use crate::execute::counted::Counted;
use crate::execute::rights::{carried_user, report_denials};
use crate::execute::run::{Host, run_here};
use crate::lane::state::LaneState;
use crate::offload::offloads::give_back;
use crate::replies::owner;

/// One command, with the details that the lane's bookkeeping needs.
#[derive(Clone, Copy)]
pub struct Visit<'a> {
    /// The lane of the client.
    pub from: LaneId,
    pub spec: &'static CommandSpec,
    pub args: Args<'a>,
    pub options: ExecOptions,
    pub counted: Counted<'a>,
    /// The depth whose allowance the copied part of the reply must keep to, or else be discarded. 0 allows any length.
    pub depth: u8,
}

impl<'a> Visit<'a> {
    /// Creates the visit for a request from the lane `from`, which is counted as a whole command.
    #[inline]
    pub fn of(from: LaneId, request: &'a Request, args: Args<'a>, limits: HandlerLimits) -> Self {
        let options = request.options(limits);
        Self { from, spec: request.spec, args, options, counted: Counted::Whole(request), depth: 0 }
    }
}

impl LaneState {
    /// Runs a local client's command, and writes the reply straight into its output. The caller records the duration,
    /// including the time for dispatch.
    #[inline]
    pub fn execute_here(&mut self, call: &Call<'_>, options: ExecOptions) -> Outcome {
        let Call { connection: id, spec, routed, args, .. } = *call;
        let visit =
            Visit { from: self.lane, spec, args, options, counted: Counted::Error, depth: 0 };
        self.enter(&visit);
        let user = carried_user(self, self.lane, options.user);
        let connection = self.clients.connections.running(id);
        let out = connection.replies.reply_target();
        let from = out.mark();
        let ran = run_here(
            &mut self.store,
            spec,
            args,
            routed,
            &options,
            Some(&mut Host { scripts: &mut self.tasks.scripts, user }),
            out,
        );
        match ran {
            Outcome::Fine => {}
            Outcome::Failed => {
                self.metrics.stats.failed(spec.id, &out.bytes[from.bytes_before()..]);
            }
            Outcome::Offload => {
                leave_unanswered(&mut self.watchers.tracking, &mut self.store);
                return ran;
            }
        }
        self.metrics.stats.slot_sampler().note_unsplit();
        let script_reply_bytes = spec.runs_script().then(|| out.len_since(from));
        connection.replies.answer_written(from);
        connection.mark_dirty(&mut self.clients.dirty);
        if let Some(bytes) = script_reply_bytes {
            connection.reply_bytes = bytes;
            owner::note_script_reply(self, &args[1], bytes);
        }
        if options.user.is_some() {
            report_denials(self, self.lane, Some(id));
        }
        if self.leave(&visit) && !self.watchers.key_watchers.is_held() {
            // Invalidations for the client's own changes are sent after this reply and before the next.
            self.send_invalidations();
        }
        ran
    }

    /// Calls `run` with the store for one command. The command appends its reply to `out`, unless it returns
    /// `Outcome::Offload`. `ticks` holds the command's start time and is set to its end time.
    #[inline]
    pub fn visit_store(
        &mut self,
        visit: &Visit<'_>,
        out: &mut ReplyBuffer,
        ticks: &mut u64,
        run: impl FnOnce(&mut Store, &mut Host<'_>, &mut ReplyBuffer) -> Outcome,
    ) -> Outcome {
        self.enter(visit);
        let from = out.mark();
        let user = carried_user(self, visit.from, visit.options.user);
        let mut ran =
            run(&mut self.store, &mut Host { scripts: &mut self.tasks.scripts, user }, out);
        if self.tasks.deferred.exceeds(out.bytes.len() - from.bytes_before(), visit.depth) {
            let bytes = out.len_since(from);
            if owner::discard_reply(&mut self.store, visit.spec, out, from) {
                self.tasks.deferred.note_discarded(bytes);
                ran = Outcome::Offload;
            }
        }
        let begun = std::mem::replace(ticks, clock::ticks());
        self.end_visit(visit, ran, out, from, ticks.wrapping_sub(begun));
        ran
    }

    /// Finishes the bookkeeping that `enter` began, for a command that took `ticks`.
    #[inline]
    pub fn end_visit(
        &mut self,
        visit: &Visit<'_>,
        ran: Outcome,
        out: &ReplyBuffer,
        from: Mark,
        ticks: u64,
    ) {
        if ran == Outcome::Offload {
            return leave_unanswered(&mut self.watchers.tracking, &mut self.store);
        }
        if let (Some(_), Counted::Whole(request)) = (visit.options.user, visit.counted) {
            report_denials(self, visit.from, request.return_to.connection());
        }
        self.count_run(visit, ran, out, from, ticks);
        self.leave(visit);
    }

    /// Counts a command that has been answered, on whichever store it has run. Its reply begins at `from` in `out`.
    #[inline]
    pub fn count_run(
        &mut self,
        visit: &Visit<'_>,
        ran: Outcome,
        out: &ReplyBuffer,
        from: Mark,
        ticks: u64,
    ) {
        match visit.counted {
            Counted::Whole(request) => {
                let args = visit.args.from(0);
                if visit.spec.runs_script() {
                    owner::note_script_reply(self, args[1], out.len_since(from));
                }
                self.observe_request(visit.from, request, ticks, args, Some((out, from)));
            }
            Counted::Error => {}
            Counted::Part => {
                let (costs, args) = (&self.shared.slot_costs, visit.args.from(0));
                self.metrics.stats.slot_sampler().count(costs, visit.spec, ticks, args);
                // Without ordering across lanes, a part on the client's own lane runs at once, so its time is already
                // included in that of the whole command.
                if visit.from != self.lane || self.exchange.mailer.is_ordered() {
                    self.metrics.stats.add_time(visit.spec, ticks);
                }
            }
            Counted::Nothing => return,
        }
        if ran == Outcome::Failed {
            self.metrics.stats.failed(visit.spec.id, &out.bytes[from.bytes_before()..]);
        }
    }

    /// Prepares the store for a command. Any check of whether this lane may write at all should be added here.
    #[inline]
    pub fn enter(&mut self, visit: &Visit<'_>) {
        if !self.watchers.key_watchers.is_held() {
            self.store.begin_command();
        }
        self.claim_room(visit.from, visit.spec, visit.args);
        self.store.set_replica_full(self.lacks_replica_memory(visit.spec, visit.args));
        self.watchers
            .tracking
            .set_writer(visit.options.mark.map(|mark| (visit.from, mark.connection)));
        self.watchers.pubsub.set_tracked(visit.options.mark.is_some());
        self.store.set_access_options(visit.options.access_options);
    }

    /// Finishes a command that has been answered, and returns true if its client uses tracking. Its changes form one
    /// group, unless they belong to a larger one (`visit_as_one`).
    #[inline]
    fn leave(&mut self, visit: &Visit<'_>) -> bool {
        self.store.set_replica_full(false);
        self.end_access(if let Counted::Whole(request) = visit.counted {
            Some(request)
        } else {
            None
        });
        let Some(mark) = visit.options.mark else { return false };
        self.watchers.tracking.set_writer(None);
        self.remember_reads(visit.from, mark, visit.options.database, visit.spec, visit.args);
        true
    }

    /// Ends a client's access to the store, and notifies the watchers of the keys that it has changed.
    #[inline]
    pub(super) fn end_access(&mut self, request: Option<&Request>) {
        self.store.set_access_options(AccessOptions::default());
        self.notify_changes_by(request);
    }

    /// Runs commands as one unit: key watchers receive all changes as one group at the end. `checked` means that the
    /// memory limit was checked for the whole unit, so that no single command is refused for lack of memory.
    pub fn visit_as_one<T>(
        &mut self,
        writer: Writer,
        checked: bool,
        run: impl FnOnce(&mut Self) -> T,
    ) -> T {
        self.store.begin_command();
        self.watchers.key_watchers.hold();
        self.store.set_passes_limit(checked);
        let outcome = run(self);
        self.store.set_passes_limit(false);
        self.watchers.key_watchers.release();
        self.notify_key_changes_of(writer);
        outcome
    }

    /// Puts back values that were checked out to a command elsewhere, with its changes. These count as changes of this
    /// store, and watchers are notified when the slots are free.
    pub fn take_values(&mut self, values: Vec<Returned>, effects: &Effects) {
        give_back(&mut self.store, values);
        self.notify_key_changes(); // Keys may have been evicted to make room.
        self.store.record_effects(effects);
    }

    /// Looks up a key that a BY or GET pattern of SORT names.
    pub fn look_up_pattern_key(
        &mut self,
        access_options: AccessOptions,
        now: Option<Now>,
        key: &Key<'_>,
        field: Option<&[u8]>,
    ) -> Option<Bytes> {
        self.store.set_access_options(access_options);
        let found = self.at_time(now, |state| look_up(&mut state.store, key, field));
        self.end_access(None); // The key may have been found to have expired.
        found
    }
}

/// Finishes a command that will run again, on a helper thread or when it is unblocked. It may have removed expired
/// keys, and a script may have changed some. Watchers are not notified until the command holds its slots or waits,
/// because a watcher may need the same slots.
#[cold]
fn leave_unanswered(tracking: &mut Trackings, store: &mut Store) {
    store.set_replica_full(false);
    store.set_access_options(AccessOptions::default());
    tracking.set_writer(None);
}
