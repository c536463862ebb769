//! This module sends each planned command to where it runs: this lane, the lane that owns its key, or several lanes.
//! The command's handler decides what it does, and its row in the command table decides how the replies are merged.

use bytes::Bytes;
use ringlane_base::{ClientId, LaneId, Slot};
use ringlane_cluster_copies::Level;
use ringlane_command::{
    Args, CommandError, CommandSpec, Flags, FormedKeys, HandlerLimits, Keys, Merge, Run,
    ServeCommand, Waiting,
};
use ringlane_io::clock;
use ringlane_io::listeners::PortKind;
use ringlane_io::reply_buffer::{ReplyBuffer, Stretch};
use ringlane_io::ring::{ConnectionId, Ring};
use ringlane_locks::Waiter;
use ringlane_message::exec_options::{ExecOptions, Mark, Outcome, Slices};
use ringlane_message::gather::{Broadcast, Gather, Kind, Recipient};
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::parcel::{Parcel, Request, ReturnTo, SlotTurn, client_id};
use ringlane_message::scan;
use ringlane_resp::ProtocolError;
use ringlane_session::relayed_session::restore_sender;
use ringlane_session::reply::RespReply;
use ringlane_session::{ReplyMode, Session};
use ringlane_store::ClassUses;

use crate::access::{login, waiting};
use crate::caching::policy::{is_scattered, may_take_lease};
use crate::clients::connection::{Connection, Phase, ScriptPace};
use crate::clients::parked::Reason;
use crate::execute::admission::{check_refusals, check_waits, route_to_replica};
use crate::execute::alone::run_alone;
use crate::execute::batch::{Action, ArgumentBuffer, Batch};
use crate::execute::call::{Admission, BulkCall, Call, Dispatched, Stop, Target};
use crate::execute::checks::{ClientChecks, LaneChecks};
use crate::execute::cold;
use crate::execute::counted::Counted;
use crate::execute::forwarded::{self, InParcel};
use crate::execute::obstacles::{Candidate, Obstacle};
use crate::execute::overtaking::{has_several_slots, may_be_overtaken};
use crate::execute::plain::BatchRun;
use crate::execute::refusals::{refuse_discarded, reject};
use crate::execute::replica_reads;
use crate::execute::run::{run_here, run_part};
use crate::execute::served::{Step, session};
use crate::execute::stale_reads;
use crate::execute::unfinished::Unfinished;
use crate::execute::visit::Visit;
use crate::lane::state::{LaneClients, LaneExchange, LaneState, LaneTasks};
use crate::nodes::work::Work;
use crate::offload::offloads::Offload;
use crate::replies::allowance::AWAITED_DEPTH;
use crate::replies::owner;
use crate::wait::lease_tasks::LeaseTask;

impl LaneState {
    /// Runs the commands of a batch in order, and returns the elapsed clock ticks.
    pub fn execute_batch(
        &mut self,
        batch: &Batch,
        unfinished: &mut Unfinished,
        ring: &Ring,
    ) -> u64 {
        let (mut run, mut next) = (BatchRun::new(batch, unfinished, ring), 0);
        loop {
            next = self.run_plain(&mut run, next);

            if next == batch.commands.len() {
                self.end_run();
                return run.taken();
            }
            run.prefetch_from(&self.store, next);
            self.run_any(&mut run, next);
            next += 1;
        }
    }

    /// Runs the batch's command at `index` on the general path, which handles every kind of command.
    fn run_any(&mut self, run: &mut BatchRun<'_>, index: usize) {
        let BatchRun { batch, ring, .. } = *run;
        let command = &batch.commands[index];
        if run.unfinished.is_cut(command) {
            return;
        }
        if self.watchers.pubsub.has_run() && !joins_run(&command.action) {
            self.end_run();
        }
        // The user is rechecked only for known commands. A relay's request to switch to another client is not one, so
        // it works even if the previous client's user has been deleted.
        if matches!(command.action, Action::Command { .. }) {
            login::refresh(self, command.connection);
        }
        let Some(connection) = self.clients.connections.get(command.connection) else { return };
        if connection.phase != Phase::Open {
            return;
        }
        if self.store.classes().uses(ClassUses::LEASES)
            && note_for_leases(connection, &command.action)
        {
            self.watchers.blocked.lease_tasks().push(LeaseTask::Review(command.connection));
        }
        // A bulk command reads its arguments slice by slice, so only the first few are listed here, unless MONITOR, a
        // class, a pause or MULTI needs all of them now.
        let later = command.is_in_slices()
            && connection.transaction.is_none()
            && self.clients.pause.is_none()
            && !self.store.classes().uses(ClassUses::CONSISTENCY)
            && !self.watchers.monitors.any();
        let mut room = ArgumentBuffer::new();
        let (slices, blobs) = if later {
            (batch.first_arguments(command, ring, &mut room), &[][..])
        } else {
            batch.arguments(command, ring, &mut room)
        };
        let args = Args::new(slices, blobs);
        match command.action {
            Action::Command { spec, target, routed } => {
                let call = Call { connection: command.connection, spec, target, routed, args };
                let admission = route_to_replica(self, &call).and_then(|replica| {
                    let call = Call { target: replica.unwrap_or(target), ..call };
                    let admission = self.run_command(run, index, &call);
                    if replica.is_some() {
                        replica_reads::finish(&mut self.clients.connections, call.connection);
                    }
                    admission
                });
                if admission == Err(Stop::Parked) {
                    run.unfinished.cut_before(command, batch, ring);
                }
            }
            Action::Unresolved if restore_sender(slices, &mut connection.session) => {
                run.forget();
            }
            Action::Unresolved => self.refuse_unresolved(command.connection, args),
            Action::Malformed(error @ ProtocolError::TooManyArguments) => {
                reject(self, command.connection, None, CommandError::Text(format!("ERR {error}")));
            }
            Action::Malformed(error) => self.refuse_malformed(command.connection, error),
            Action::Discarded => refuse_discarded(self, command.connection),
        }
    }

    /// Runs a command of a batch if it may begin, and decides whether later ones of its connection may follow.
    fn run_command(&mut self, run: &mut BatchRun<'_>, index: usize, call: &Call<'_>) -> Admission {
        let Call { connection: id, spec, target, args, .. } = *call;
        let command = &run.batch.commands[index];
        check_waits(self, call)?;
        let connection = self.clients.connections.running(id);
        let is_queued = connection.queues(spec);
        if connection.replies.orders_invalidations() {
            self.note_unsent(call);
        }
        if !spec.flags.contains(Flags::PLAIN) {
            run.forget();
        }
        let is_awaited =
            spec.runs_script() && !is_queued && self.clients.connections.running(id).begin_script();
        let dispatched = self.execute(call);
        let ticks = run.end_command();
        let is_deferred = matches!(dispatched, Dispatched::Deferred);
        if (is_deferred
            || spec.flags.contains(Flags::RUNS_QUEUED)
            || self.storage.disk.is_ending_snapshot())
            && self.clients.connections.get(id).is_some_and(|it| it.parked.has(Reason::Command))
        {
            run.unfinished.cut_behind(command);
        }
        if !is_queued {
            if is_awaited {
                self.clients.connections.running(id).script_pace = ScriptPace::ByLastReply;
            }
            if (is_awaited || may_be_overtaken(&self.tasks, spec, target, is_deferred, args))
                && self.clients.connections.get(id).is_some_and(Connection::await_replies)
            {
                run.unfinished.cut_behind(command);
            }
            if dispatched.is_counted_now(target) {
                self.observe(id, spec, ticks, args.from(0));
            }
        }
        if let Dispatched::Bulk(begun) = dispatched {
            run.unfinished.bulk_calls.push((index, *begun));
        }
        if self.clients.must_pause(id) || run.taken() > self.config.batch_ticks {
            run.unfinished.cut_for_time(command, &mut self.metrics.stats);
        }
        self.clients.connections.running(id).replies.end_command(None);
        Ok(())
    }

    /// Replies with a protocol error and stops reading from the connection.
    #[cold]
    fn refuse_malformed(&mut self, id: ConnectionId, error: ProtocolError) {
        self.metrics.stats.protocol_errors += 1;
        self.metrics.stats.query_limit_closed += u64::from(error == ProtocolError::TooBigCommand);
        self.clients.mute(id);
        self.refuse(id, &CommandError::Text(format!("ERR Protocol error: {error}")));
        self.clients.unmute(id);
        self.drain(id);
    }

    /// Counts and runs one command of a connection.
    #[inline]
    fn execute(&mut self, call: &Call<'_>) -> Dispatched {
        let connection = self.clients.connections.running(call.connection);
        let session = &mut connection.session;
        session.commands += 1;
        session.last_command = Some(call.spec.id);
        let is_muted = ClientChecks::of(connection).is_muted;
        self.execute_now(call, is_muted)
    }

    /// Runs one command that need not wait. A muted client does not receive the reply.
    #[inline]
    pub fn execute_now(&mut self, call: &Call<'_>, is_muted: bool) -> Dispatched {
        if is_muted {
            self.clients.mute(call.connection);
        }
        let dispatched = self.admit(call).map(|options| self.dispatch(call, options));
        if LaneChecks::of(self).has_monitors && dispatched.is_some() {
            self.show_command(call.connection, call.spec, call.args);
            self.show_called();
        }
        if is_muted {
            self.clients.unmute(call.connection);
        }
        dispatched.unwrap_or(Dispatched::CountedLater)
    }

    /// Returns the options with which a command runs now, or None if it has been refused or queued for EXEC.
    #[inline]
    fn admit(&mut self, call: &Call<'_>) -> Option<ExecOptions> {
        let Call { connection: id, spec, .. } = *call;
        let connection = self.clients.connections.running(id);
        connection.busy_slots = u64::MAX;
        let ClientChecks { in_transaction, is_tracking, .. } = ClientChecks::of(connection);
        let tracking = connection.tracking.as_mut().filter(|_| is_tracking);
        let mark = tracking.map(|tracking| Mark {
            number: connection.replies.command_number(in_transaction),
            ..tracking.mark(id, spec, in_transaction)
        });
        let mut options = options_of(connection, self.lane, mark, self.config.handler_limits);
        stale_reads::restrict(&mut options, in_transaction);
        match check_refusals(self, call, &mut options) {
            Err(error) => self.reject_command(id, spec, error),
            Ok(()) if in_transaction && spec.is_queued() => self.queue_command(call, options),
            Ok(()) => return Some(options),
        }
        None
    }

    /// Chooses how and where a command runs.
    #[inline]
    fn dispatch(&mut self, call: &Call<'_>, options: ExecOptions) -> Dispatched {
        let Call { connection: id, spec, target, args, .. } = *call;
        if spec.flags.contains(Flags::BLOCKING) {
            self.begin_blocking(id, if let Target::Lane(lane) = target { lane } else { self.lane });
            session(self, id).blocked_command.get_or_insert_default().begin(spec, args.from(0));
        }
        if spec.flags.contains(Flags::LONG_POLL) {
            session(self, id).has_pulled = true;
        }
        match (spec.run, target) {
            (Run::Serve(command), _) => self.serve(id, spec, command, args),
            (Run::Store(_), Target::Slices) => {
                begin_bulk(self.clients.connections.running(id), spec, options)
            }
            (Run::Store(_), _)
                if is_scattered(self.store.classes(), spec, args, options.database) =>
            {
                self.forward_in_parts(call, options);
                Dispatched::Done
            }
            // The parts of such a write could fall on both sides of the snapshot's end.
            (Run::Store(_), _)
                if self.storage.disk.is_ending_snapshot()
                    && spec.merge.is_by_key()
                    && spec.may_replicate()
                    && spec.keys == Keys::All
                    && has_several_slots(spec, args)
                    && !self.cluster.is_spread =>
            {
                self.begin_coordinator(call, options, self.is_alone())
            }
            (Run::Store(_), Target::Here) => execute_own(self, call, options),
            (Run::Store(_), Target::Lane(lane)) => {
                self.forward(call, lane, options);
                Dispatched::Done
            }
            (Run::Store(_), Target::Several) => self.execute_on_several(call, options),
        }
    }

    /// Refuses a command. If the client is in a transaction, the transaction is aborted too.
    #[cold]
    pub(super) fn reject_command(
        &mut self,
        id: ConnectionId,
        spec: &CommandSpec,
        error: CommandError,
    ) {
        self.metrics.stats.rejected(spec.id);
        let error = self.spoil_transaction(id, Some(spec), error);
        self.refuse(id, &error);
    }

    /// Offloads a command that would hold the lane for too long. Its connection waits for it.
    #[cold]
    fn execute_offloaded(&mut self, call: &Call<'_>, options: ExecOptions) -> Dispatched {
        if formed_keys(call) != FormedKeys::None {
            return self.execute_under_locks(call, options);
        }
        let connection = self.clients.connections.running(call.connection);
        connection.parked.add(Reason::Command);
        let alone = alone(connection, call, options);
        self.begin_offload(Offload::of_request(self.lane, alone, Some(call.connection)));
        Dispatched::Deferred
    }

    /// Handles a command on this lane's keys like a forwarded request, because another command has locked one of its
    /// slots, or because the command itself may wait or be deferred.
    #[cold]
    fn execute_here_later(&mut self, call: &Call<'_>, options: ExecOptions) -> Dispatched {
        if formed_keys(call) == FormedKeys::Any {
            return self.execute_under_locks(call, options);
        }
        let depth = depth_of(self, call.connection, 1);
        let connection = self.clients.connections.running(call.connection);
        let mut alone = alone(connection, call, options);
        alone.requests[0].depth = depth;
        self.park_or_run(Waiter::Request(self.lane, alone));
        if call.spec.flags.contains(Flags::BLOCKING) {
            Dispatched::Done
        } else {
            Dispatched::Deferred
        }
    }

    /// Runs a command that names keys by patterns (SORT's BY and GET) under a coordinator, which locks their slots
    /// first. Its connection waits.
    #[cold]
    fn execute_under_locks(&mut self, call: &Call<'_>, options: ExecOptions) -> Dispatched {
        self.begin_coordinator(call, options, true);
        self.notify_key_changes(); // Some keys may have been found to have expired.
        Dispatched::Deferred
    }

    /// Sends the command to the lane that owns its key, and reserves a place for the reply.
    #[inline]
    fn forward(&mut self, call: &Call<'_>, lane: LaneId, options: ExecOptions) {
        let Call { connection: id, spec, routed, args, .. } = *call;
        // With one request per key, no key waits for another key's slot while later commands overtake it. A request to
        // another node must also be confined to one slot.
        let in_parts = matches!(spec.merge, Merge::Ordered | Merge::Sum)
            || spec.merge == Merge::Together && self.cluster.is_spread;
        if in_parts && has_several_slots(spec, args) {
            return self.forward_in_parts(call, options);
        }
        let depth = depth_of(self, id, 1);
        let connection = self.clients.connections.running(id);
        let return_to =
            ReturnTo::Place { connection: id, sequence: connection.replies.reserve_place() };
        // Long arguments count as in transit until the connection has no outstanding replies. A connection that
        // long-polls always has some, so its arguments are not counted.
        let bytes = args
            .blobs()
            .iter()
            .filter(|_| !spec.flags.contains(Flags::LONG_POLL))
            .map(Bytes::len)
            .sum();
        connection.forwarded += bytes;
        self.clients.intake.forward(bytes);
        let mut request = Request::new(return_to, spec, routed, options).named(&args[0]);
        request.depth = depth;
        self.request(lane, request, args.from(1), args.blobs());
    }

    /// Sends a command to other lanes as one request per key. It is counted here, because no other lane sees all of it.
    fn forward_in_parts(&mut self, call: &Call<'_>, options: ExecOptions) {
        let begun = clock::ticks();
        if call.spec.overwrites_pairs() {
            self.scatter_pairs(call, options);
        } else {
            self.scatter_keys(call, options);
        }
        let ticks = clock::ticks().wrapping_sub(begun);
        if let Target::Lane(_) = call.target {
            self.observe(call.connection, call.spec, ticks, call.args.from(0));
        }
    }

    /// Runs a command over several lanes, in the way that `CommandSpec::merge` specifies.
    fn execute_on_several(&mut self, call: &Call<'_>, options: ExecOptions) -> Dispatched {
        if stale_reads::walk(self, call, options) {
            return Dispatched::Done;
        }
        let Call { connection: id, spec, args, .. } = *call;
        let connection = self.clients.connections.running(id);
        let lane_port = connection.session.port_kind == PortKind::Lane;
        let is_job = spec.flags.contains(Flags::JOB);
        if is_job && !self.cluster.is_spread {
            let to = self.clients.reserve(id, true);
            self.broadcast(to, spec, options, args, self.lanes_concerned(false));
            return Dispatched::Done;
        }
        if is_job || (self.cluster.is_spread && !lane_port) || spec.merge == Merge::Single {
            self.execute_on_nodes(call, options);
            return Dispatched::Done;
        }
        // The replication stream records a flush or SWAPDB for all lanes at once, so it must run on all of them, even
        // if it came through a lane port.
        let is_for_all = spec.merge == Merge::BroadcastOk && self.cluster.stream.is_on();
        let lane_alone = (lane_port && !is_for_all) || self.is_alone();
        match spec.merge {
            Merge::Ordered | Merge::Sum => self.scatter_keys(call, options),
            Merge::BroadcastSum | Merge::Pick if lane_alone => {
                self.execute_here(call, options);
            }
            Merge::Cursor if lane_alone && !self.cluster.is_spread && !scan::is_long(args) => {
                self.execute_here(call, options);
            }
            // A change of whole databases must not run between the parts of a command that holds slots.
            Merge::BroadcastOk if lane_alone && !self.tasks.locks.any() => {
                self.execute_here(call, options);
            }
            // The explicit keys are in one slot, but the keys that the patterns form may not be, so the handler refuses
            // the command.
            Merge::Together if lane_port => {
                self.execute_here(call, options);
            }
            Merge::Together | Merge::BroadcastOk => {
                return self.begin_coordinator(call, options, lane_alone);
            }
            Merge::BroadcastJoin => {
                let to = self.clients.reserve(id, true);
                self.broadcast(to, spec, options, args, self.lanes_concerned(lane_alone));
            }
            Merge::Cursor => {
                let to = self.clients.reserve(id, true);
                self.begin_scan(to, spec, options, args, lane_alone);
            }
            Merge::BroadcastSum | Merge::Pick => {
                let to = self.clients.reserve(id, spec.merge == Merge::Pick);
                self.broadcast(to, spec, options, args, self.lanes_concerned(false));
            }
            Merge::Single => unreachable!("a command of one key has one lane"),
        }
        Dispatched::Done
    }

    /// Runs a command on lanes of all nodes. No slots are locked, and each lane runs its part immediately.
    fn execute_on_nodes(&mut self, call: &Call<'_>, options: ExecOptions) {
        let Call { connection: id, spec, args, .. } = *call;
        match spec.merge {
            Merge::Ordered | Merge::Sum => self.scatter_keys(call, options),
            Merge::Together => self.scatter_pairs(call, options),
            Merge::Single => self.execute_for_all_nodes(call, options),
            Merge::Cursor => {
                let to = self.clients.reserve(id, true);
                self.begin_scan(to, spec, options, args, false);
            }
            Merge::BroadcastJoin => {
                let to = self.clients.reserve(id, true);
                self.begin_keys(to, options, &args[1]);
            }
            Merge::BroadcastOk | Merge::BroadcastSum | Merge::Pick => {
                // The command may be delayed, and the client's next commands must not overtake it.
                let to = self.clients.reserve(id, true);
                let args = args.from(0).iter().map(|arg| arg.to_vec()).collect();
                self.run_everywhere(Box::new(Broadcast { to, spec, options, args, since: None }));
            }
        }
    }

    /// Returns the lanes that a command on whole databases affects: only this lane, or all of them.
    pub fn lanes_concerned(&self, lane_alone: bool) -> Vec<LaneId> {
        if lane_alone {
            vec![self.lane]
        } else if self.cluster.is_spread {
            self.cluster.owners.lanes()
        } else {
            (0..self.shared.lanes() as u16).map(LaneId).collect()
        }
    }

    /// Sends the same request to each of these lanes.
    pub fn broadcast(
        &mut self,
        to: Recipient,
        spec: &'static CommandSpec,
        options: ExecOptions,
        args: Args<'_>,
        lanes: Vec<LaneId>,
    ) {
        let gather = self.exchange.begin_gather(to, spec, options.version, lanes.len());
        for (part, lane) in lanes.into_iter().enumerate() {
            let return_to = ReturnTo::Part { gather, part: part as u32 };
            let request = Request::new(return_to, spec, None, options);
            if lane == self.lane
                && (!self.exchange.mailer.is_ordered() || options.at_replica.is_some())
            {
                self.run_parcel(self.lane, Parcel::of_one(request, args));
            } else {
                self.exchange.mailer.request(lane, request, args.from(1), args.blobs());
            }
        }
    }

    /// Runs a command about connections or the server.
    pub fn serve(
        &mut self,
        id: ConnectionId,
        spec: &'static CommandSpec,
        command: ServeCommand,
        args: Args<'_>,
    ) -> Dispatched {
        if !spec.flags.contains(Flags::PUBLISHES) {
            self.end_run();
        }
        match self.run_served(id, spec, command, args) {
            Ok(Step::Done) => {}
            Ok(Step::Wrapped(dispatched)) => return dispatched,
            Err(error) => {
                self.metrics.stats.note_failed(spec.id);
                self.refuse(id, &error);
            }
            Ok(Step::Ask(question, finish)) => {
                let Some(connection) = self.clients.connections.get(id) else {
                    return Dispatched::Done;
                };
                let version = connection.session.version;
                let lanes = self.shared.lanes();
                let searches_connections = question.searches_connections();
                if searches_connections {
                    self.shared.census.begin_search();
                }
                let gather = Gather {
                    to: self.clients.reserve(id, true),
                    version,
                    remaining: lanes,
                    kind: Kind::Answers {
                        searches_connections,
                        answers: (0..lanes).map(|_| Vec::new()).collect(),
                        finish,
                        args: args.from(0).iter().map(|arg| arg.to_vec()).collect(),
                    },
                };
                let gather = self.exchange.gathers.insert(gather);
                for part in 0..lanes as u32 {
                    let to = LaneId(part as u16);
                    if to != self.lane {
                        let question = Box::new(question.clone());
                        self.exchange.mailer.post(to, LaneMessage::Ask { gather, part, question });
                    }
                }
                let answer = self.answer_question(&question);
                self.on_answer(gather, u32::from(self.lane.0), answer);
            }
        }
        Dispatched::Done
    }

    /// Runs the requests of a parcel on this lane's store and sends or delivers the answers.
    pub fn run_parcel(&mut self, from: LaneId, mut parcel: Box<Parcel>) {
        self.exchange.command_time.advance(self.store.now().steady);
        self.at_time(parcel.now.take(), |it| it.run_requests(from, parcel, 0, from != it.lane));
    }

    /// Runs the requests of a parcel from `next` on. With `may_cut`, it stops when a batch's time budget is used up.
    /// The rest is then kept for later, and further messages from that lane wait for it.
    pub fn run_requests(
        &mut self,
        from: LaneId,
        mut parcel: Box<Parcel>,
        next: usize,
        may_cut: bool,
    ) {
        if std::mem::take(&mut parcel.has_waited) && waiting::refuse(self, from, &mut parcel) {
            return self.return_answers(from, parcel);
        }
        let replies = std::mem::take(&mut parcel.replies);
        let answers = std::mem::take(&mut parcel.answers);
        let may_fetch = self.store.encodes_values() && !std::mem::take(&mut parcel.is_fetched);
        let mut requests = InParcel::new(&parcel, next, replies, answers);
        let begun = clock::ticks();
        let mut ticks = begun;
        while requests.next < parcel.requests.len()
            && (!may_cut || ticks.wrapping_sub(begun) <= self.config.batch_ticks)
        {
            if !(forwarded::is_open(self)
                && forwarded::run_group(self, from, &mut requests, &mut ticks))
            {
                requests.prefetch(&self.store);
                run_or_defer(self, from, &parcel, may_fetch, &mut requests, &mut ticks);
                requests.next += 1;
            }
        }
        let InParcel { next, replies, answers, .. } = requests;
        (parcel.replies, parcel.answers) = (replies, answers);
        if next < parcel.requests.len() {
            self.metrics.stats.parcels_cut += 1;
            self.exchange.cut_parcels.push((from, parcel, next));
            return;
        }
        self.return_answers(from, parcel);
    }

    fn return_answers(&mut self, from: LaneId, mut parcel: Box<Parcel>) {
        parcel.clear_requests();
        if from == self.lane {
            self.on_answers(parcel);
        } else if parcel.answers.is_empty() {
            self.exchange.mailer.recycle(parcel);
        } else {
            self.exchange.mailer.post_answers(from, parcel);
        }
    }

    /// Tells a lane that the reply to this request will not arrive with its parcel, and may be delayed.
    #[cold]
    pub fn announce_late_reply(&mut self, from: LaneId, return_to: ReturnTo) {
        if from == self.lane {
            self.expect_late(return_to);
        } else {
            self.exchange.mailer.post(from, LaneMessage::Late(return_to));
        }
    }

    /// Records that a reply is delayed, so that earlier replies of its connection are sent without waiting for it.
    pub fn expect_late(&mut self, return_to: ReturnTo) {
        let connection = match return_to {
            ReturnTo::Place { connection, .. } => connection,
            ReturnTo::Part { gather, .. } => {
                match self.exchange.gathers.find(gather).map(|it| it.to) {
                    Some(Recipient::Place { connection, .. }) => connection,
                    Some(
                        Recipient::Step { .. }
                        | Recipient::Script(_)
                        | Recipient::Round(_)
                        | Recipient::Nobody,
                    )
                    | None => {
                        return;
                    }
                }
            }
            // Earlier replies are never withheld for a slice of a bulk command.
            ReturnTo::Slice { .. } => return,
        };
        if let Some(connection) = self.clients.connections.get(connection)
            && connection.replies.places_waiting() > 0
        {
            connection.replies.late = true;
            connection.mark_dirty(&mut self.clients.dirty);
        }
    }

    /// Continues a lane's parcel that ran out of time earlier, if there is one. Returns false if it runs out of time
    /// again; no further message from that lane may then be read before the next turn.
    pub fn finish_cut_parcel(&mut self, from: LaneId) -> bool {
        if let Some(at) = self.exchange.cut_parcels.iter().position(|(of, ..)| *of == from) {
            let (from, parcel, next) = self.exchange.cut_parcels.remove(at);
            self.run_requests(from, parcel, next, true);
        }
        !self.exchange.has_cut_parcel(from)
    }

    /// Runs one request of a parcel. `ticks` holds the start time and is set to the end time.
    pub fn run_request(
        &mut self,
        from: LaneId,
        request: &Request,
        args: Args<'_>,
        replies: &mut ReplyBuffer,
        ticks: &mut u64,
    ) -> Outcome {
        let visit = Visit::of(from, request, args, self.config.handler_limits);
        self.run_visit(visit, request, replies, ticks)
    }

    fn run_visit(
        &mut self,
        visit: Visit<'_>,
        request: &Request,
        replies: &mut ReplyBuffer,
        ticks: &mut u64,
    ) -> Outcome {
        let (Request { spec, routed, return_to, .. }, Visit { from, args, .. }) = (*request, visit);
        // `key_watchers` is on hold while a transaction runs, and the commands of a transaction must not block.
        let waiting =
            if self.watchers.key_watchers.is_held() { Waiting::Never } else { Waiting::Later };
        let waiting = stale_reads::waiting(&visit.options, waiting);
        let is_anonymous = waiting == Waiting::Never || matches!(return_to, ReturnTo::Slice { .. });
        let client = if is_anonymous { ClientId::NOBODY } else { request.client_at(from) };
        let options = ExecOptions { waiting, client, ..visit.options };
        match return_to {
            ReturnTo::Place { .. } => {
                self.visit_store(&visit, replies, ticks, |store, host, out| {
                    if spec.flags.contains(Flags::DENYOOM)
                        && !spec.flags.contains(Flags::CHECKS_MEMORY)
                        && store.refuses_writes()
                    {
                        RespReply::new(out, options.version).error_line(&CommandError::OutOfMemory);
                        return Outcome::Failed;
                    }
                    run_here(store, spec, args, routed, &options, Some(host), out)
                })
            }
            ReturnTo::Part { .. } | ReturnTo::Slice { .. } => {
                let visit = Visit { counted: Counted::Part, ..visit };
                // In a cluster, the client's lane does not know whether this lane has free memory.
                let is_spread = self.cluster.is_spread;
                let is_refused = is_spread && spec.flags.contains(Flags::DENYOOM);
                self.watchers
                    .tracking
                    .begin_part(spec.merge == Merge::BroadcastOk && !self.cluster.is_spread);
                let ran = self.visit_store(&visit, replies, ticks, |store, host, out| {
                    if is_refused && store.refuses_writes() {
                        RespReply::new(out, options.version).error_line(&CommandError::OutOfMemory);
                        return Outcome::Failed;
                    }
                    // A bulk command may lock so many slots that little can be evicted, so its writes may exceed the
                    // memory limit.
                    let holds = matches!(return_to, ReturnTo::Slice { holds: true, .. });
                    let mut context = store.context();
                    // Outside the layout `spread`, or in a transaction, the command passed the memory check before it
                    // was split, so its parts are not refused.
                    context.is_admitted = context.passes_limit || !is_spread;
                    context.passes_limit |= holds;
                    store.with_context(context, |store| {
                        run_part(store, spec, args, routed, &options, host, out)
                    })
                });
                self.watchers.tracking.end_part();
                ran
            }
        }
    }

    /// Parks a copy of a request whose slot is locked.
    #[cold]
    fn park_copy(&mut self, from: LaneId, request: &Request, args: Args<'_>) {
        self.park_or_run(Waiter::Request(from, Parcel::of_one(*request, args)));
    }

    /// Returns an answered parcel to the lane that sent its requests.
    pub fn deliver(&mut self, from: LaneId, parcel: Box<Parcel>) {
        if parcel.required_acks.is_some() {
            return self.hold_answers(from, parcel);
        }
        if from == self.lane {
            self.on_answers(parcel);
        } else {
            self.exchange.mailer.post_answers(from, parcel);
        }
    }

    /// Delivers a parcel of replies to this lane's requests.
    pub fn on_answers(&mut self, mut parcel: Box<Parcel>) {
        let replies = std::mem::take(&mut parcel.replies);
        for (return_to, stretch) in parcel.answers.drain(..) {
            self.on_reply(return_to, &replies, stretch);
        }
        parcel.replies = replies;
        self.exchange.mailer.recycle(parcel);
    }

    /// Delivers a reply to whatever waits for it: a connection, a `Gather` that collects partial replies, or a bulk
    /// command.
    #[inline]
    pub fn on_reply(&mut self, return_to: ReturnTo, replies: &ReplyBuffer, stretch: Stretch) {
        self.clients.client_memory.note_replies(1);
        if !self.clients.offers.is_empty() {
            self.clients.offers.remove(return_to);
        }
        if self.budget.credit.is_closed() {
            // A short command may get a long reply from another lane, so that reply counts towards the lane's memory
            // use too.
            self.budget.credit.note_short_commands(replies.len_of(stretch));
        }
        match return_to {
            ReturnTo::Place { connection, sequence } => {
                self.fill_place(connection, sequence, replies, stretch);
            }
            ReturnTo::Part { gather, part } => {
                if self.store.may_fetch()
                    && let Some(refusal) = cold::refusal_of_part(self, gather)
                {
                    self.exchange.gathers.get(gather).add_reply(part, &refusal, refusal.whole());
                } else {
                    self.exchange.gathers.get(gather).add_reply(part, replies, stretch);
                }
                self.finish_gather(gather);
            }
            ReturnTo::Slice { bulk, part, .. } => {
                self.on_slice_answer(bulk, part, replies, stretch);
            }
        }
    }
}

impl LaneExchange {
    /// Whether a parcel from the lane `from` has run only partly.
    #[inline]
    pub fn has_cut_parcel(&self, from: LaneId) -> bool {
        self.cut_parcels.iter().any(|(of, ..)| *of == from)
    }
}

impl LaneClients {
    /// Suppresses the reply to the next request if the client has asked for that (`CLIENT REPLY`).
    #[cold]
    pub fn mute(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get(id) else { return };
        let mode = &mut connection.session.reply_mode;
        connection.replies.muted = *mode != ReplyMode::On;
        if *mode == ReplyMode::Skip {
            *mode = ReplyMode::On; // SKIP applies to this request only.
        }
    }

    /// Ends `mute` after the request has been dispatched. A reply that arrives later is still suppressed.
    #[cold]
    pub fn unmute(&mut self, id: ConnectionId) {
        if let Some(connection) = self.connections.get(id) {
            connection.replies.muted = false;
        }
    }
}

impl LaneTasks {
    /// Returns the first locked slot that the command may access.
    pub fn held_slot_of(&self, spec: &CommandSpec, words: &[&[u8]]) -> Option<Slot> {
        // SORT's BY and GET patterns may name keys in any slot. Scripts are not covered here, because they check slots
        // as they run.
        if spec.formed_keys(words.len(), |index| words[index]) == FormedKeys::Any {
            return self.locks.first_closed();
        }
        spec.key_positions(words.len(), |index| words[index])
            .map(|index| Slot::of(words[index]))
            .find(|slot| self.locks.is_closed(*slot))
    }
}

#[inline]
pub(super) fn options_of(
    connection: &Connection,
    lane: LaneId,
    mark: Option<Mark>,
    limits: HandlerLimits,
) -> ExecOptions {
    let (session, is_anonymous) = (&connection.session, connection.transaction.is_some());
    let Session { database, version, access_options, level, at_replica, .. } = *session;
    ExecOptions {
        database,
        version,
        access_options,
        level,
        at_replica,
        mark,
        user: None,
        sender: session.user.as_ref().map(|user| user.id()),
        limits,
        waiting: Waiting::Later,
        client: if is_anonymous { ClientId::NOBODY } else { client_id(lane, connection.id) },
        is_read_only: session.is_of_replica(),
    }
}

/// Records a command in the connection's lease state. Returns true if it follows a GET that waits for the connection's
/// own lease. That GET must then stop waiting, or the connection could deadlock.
#[inline]
pub(super) fn note_for_leases(connection: &mut Connection, action: &Action) -> bool {
    let read_key = match action {
        Action::Command { spec, routed, .. } => routed.filter(|_| may_take_lease(spec)),
        Action::Unresolved | Action::Malformed(_) | Action::Discarded => None,
    };
    connection.leases.note_command(read_key.map(|key| key.hash), connection.replies.next_place())
}

/// Answers the next request of a parcel, unless it has to wait, run separately or be returned to its sender.
/// `may_fetch` says whether it may have to wait for cold values.
fn run_or_defer(
    state: &mut LaneState,
    from: LaneId,
    parcel: &Parcel,
    may_fetch: bool,
    InParcel { next, replies, answers, .. }: &mut InParcel<'_>,
    ticks: &mut u64,
) {
    let (request, mut slices) = (&parcel.requests[*next], Slices::new());
    parcel.slices(request, &mut slices);
    let (args, start) = (Args::new(&slices, &parcel.blobs), replies.mark());
    if state.cluster.nodes.is_some() && !state.may_run_here(from, request, args.from(0)) {
        let mut alone = Parcel::of_one(*request, args);
        (alone.held_since, alone.left_ms) = (parcel.held_since, parcel.left_ms);
        return state.turn_away(from, Work::Request(alone));
    }
    if request.level != Level::Async
        && let Some(error) = state.cluster.refusal_of(request, args, &state.store)
    {
        RespReply::new(replies, request.version).error_line(&error);
        return answers.push((request.return_to, Stretch { from: start, to: replies.mark() }));
    }
    let holds = matches!(request.return_to, ReturnTo::Slice { holds: true, .. });
    let candidate = Candidate::of(request, args);
    if state.tasks.locks.any()
        && !holds
        && parcel.turn.is_none()
        && candidate.needs_locked_slot(&state.tasks)
    {
        state.park_copy(from, request, args);
        return state.announce_late_reply(from, request.return_to);
    }
    if may_fetch && !holds && cold::queue_request(state, from, request, args, parcel.left_ms) {
        return;
    }
    if candidate.has_delayed_reply(state.store.classes()) {
        run_alone(state, from, request, args, parcel.left_ms);
        *ticks = clock::ticks();
        return;
    }
    let may_defer = owner::may_defer(state, from, request);
    if may_defer
        && let Some(bytes) =
            owner::long_script_bytes(state, request, args.get(1).unwrap_or_default())
    {
        return owner::defer(state, from, request, args, bytes);
    }
    if matches!(parcel.turn, Some(SlotTurn::Forced(_)))
        && owner::is_worth_copying(state, request, args)
    {
        return offload_alone(state, from, request, args, Some(SlotTurn::Copying));
    }
    let mut visit = Visit::of(from, request, args, state.config.handler_limits);
    if may_defer && owner::is_repeatable(request.spec) {
        visit.depth = request.depth;
    }
    if state.run_visit(visit, request, replies, ticks) != Outcome::Offload {
        if let Some(SlotTurn::Forced(slot)) = parcel.turn {
            state.tasks.deferred.share_forced_reply(slot, request, replies);
        }
        answers.push((request.return_to, Stretch { from: start, to: replies.mark() }));
        if request.is_unwanted() {
            owner::drop_reply(request, replies, answers);
        }
    } else if let Some(bytes) = state.tasks.deferred.take_discarded() {
        owner::defer(state, from, request, args, bytes);
    } else if request.spec.flags.contains(Flags::AWAITS_FILL) {
        run_alone(state, from, request, args, parcel.left_ms);
    } else if may_defer && let Some(bytes) = owner::offloaded_bytes(state, request) {
        owner::defer(state, from, request, args, bytes);
    } else {
        offload_alone(state, from, request, args, parcel.turn);
    }
}

#[cold]
fn offload_alone(
    state: &mut LaneState,
    from: LaneId,
    request: &Request,
    args: Args<'_>,
    turn: Option<SlotTurn>,
) {
    let mut alone = Parcel::of_one(*request, args);
    alone.turn = turn;
    state.begin_offload(Offload::of_request(from, alone, None));
    state.announce_late_reply(from, request.return_to);
}

/// Returns the depth for the requests of a connection's next command.
#[inline]
pub(super) fn depth_of(state: &mut LaneState, id: ConnectionId, requests: usize) -> u8 {
    let depths =
        state.clients.client_memory.depths(state.exchange.mailer.requests_made(), requests);
    let connection = state.clients.connections.running(id);
    if connection.script_pace == ScriptPace::Awaited {
        return AWAITED_DEPTH;
    }
    depths.behind(connection.replies.places_waiting())
}

/// Whether the command publishes a message, which may be batched with the preceding messages.
fn joins_run(action: &Action) -> bool {
    match action {
        Action::Command { spec, .. } => spec.flags.contains(Flags::PUBLISHES),
        Action::Unresolved | Action::Malformed(_) | Action::Discarded => false,
    }
}

/// Returns which slots the keys named by the command's patterns (SORT's BY and GET) may be in.
fn formed_keys(call: &Call<'_>) -> FormedKeys {
    let words = call.args.from(0);
    call.spec.formed_keys(words.len(), |index| words[index])
}

/// Puts the command into its own parcel, and reserves a place for its reply.
fn alone(connection: &mut Connection, call: &Call<'_>, options: ExecOptions) -> Box<Parcel> {
    let sequence = connection.replies.reserve_place();
    let return_to = ReturnTo::Place { connection: call.connection, sequence };
    Parcel::of_one(Request::new(return_to, call.spec, call.routed, options), call.args)
}

/// Runs a command whose keys this lane owns. If it could overtake an earlier command, the lane sends it to itself in a
/// block instead, so that it runs in sequence-number order.
#[inline]
fn execute_own(state: &mut LaneState, call: &Call<'_>, options: ExecOptions) -> Dispatched {
    let Call { spec, args, routed, .. } = *call;
    let candidate =
        Candidate { spec, args, routed, database: options.database, level: options.level };
    let owed = state.clients.connections.running(call.connection).replies.places_waiting();
    if owed >= state.exchange.mailer.owed_limit()
        && options.at_replica.is_none()
        && (call.routed.is_some() || spec.runs_script())
    {
        state.forward(call, state.lane, options);
        let is_in_parts = spec.merge.is_by_key() && has_several_slots(spec, args);
        if is_in_parts || spec.flags.contains(Flags::BLOCKING) {
            Dispatched::Done
        } else {
            Dispatched::Deferred
        }
    } else if matches!(
        // A command without memory gets here only if it checks that itself.
        candidate.obstacle(&mut state.store, &state.tasks),
        Some(Obstacle::DelayedReply | Obstacle::LockedSlot)
    ) || (state.clients.client_memory.is_spent() && may_be_long(call))
    {
        state.execute_here_later(call, options)
    } else if state.store.encodes_values()
        && let Some(queued) = cold::queue_call(state, call, options)
    {
        queued
    } else if state.execute_here(call, options) != Outcome::Offload {
        Dispatched::Done
    } else if spec.flags.contains(Flags::AWAITS_FILL)
        || (state.tasks.offloads.len() > 0 && !spec.runs_script() && may_be_long(call))
    {
        state.execute_here_later(call, options)
    } else {
        state.execute_offloaded(call, options)
    }
}

/// Whether a command on this lane's keys may have to be deferred for the length of its reply.
fn may_be_long(call: &Call<'_>) -> bool {
    call.spec.runs_script()
        || (call.routed.is_some()
            && owner::is_repeatable(call.spec)
            && formed_keys(call) == FormedKeys::None)
}

/// Begins a command that runs in slices. Its connection waits.
#[cold]
fn begin_bulk(
    connection: &mut Connection,
    spec: &'static CommandSpec,
    options: ExecOptions,
) -> Dispatched {
    connection.parked.add(Reason::Command);
    let sequence = connection.replies.reserve_place();
    Dispatched::Bulk(Box::new(BulkCall { connection: connection.id, sequence, spec, options }))
}
