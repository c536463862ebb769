//! This module runs the transactions of this lane's connections. Commands are queued from MULTI on and run together at
//! EXEC. If this lane owns all keys, they run in place without locks. If one other lane owns them all, the whole
//! transaction is sent there. If several lanes own them, or a command is on whole databases, the transaction runs under
//! locks (`coordinator`). Commands about the connection or the server run on this lane after those on data, and all
//! replies keep the order of the commands.

use bytes::Bytes;
use ringlane_base::{LaneId, Slot};
use ringlane_cluster_copies::Level;
use ringlane_command::{Args, CommandError, CommandSpec, Flags, Reply, Run, ServeCommand};
use ringlane_hooks::rule::{self, Rule};
use ringlane_io::clock;
use ringlane_io::listeners::PortKind;
use ringlane_io::reply_buffer::{ReplyBuffer, Stretch};
use ringlane_io::ring::ConnectionId;
use ringlane_locks::Waiter;
use ringlane_message::exec_options::{ExecOptions, Outcome, Slices};
use ringlane_message::gather::{Gather, Kind, Recipient};
use ringlane_message::lane_message::{LaneMessage, RemoteTransaction};
use ringlane_message::parcel::{Parcel, Request, RequiredAcks, ReturnTo};
use ringlane_message::waits::{UNCONFIRMED, WatchId, WatchRequest};
use ringlane_session::Watched;
use ringlane_session::reply::RespReply;

use crate::access::{check, login, waiting};
use crate::clients::connection::Connections;
use crate::clients::parked::Reason;
use crate::execute::call::{Call, Target};
use crate::execute::cold::lacks_values;
use crate::execute::overtaking::has_several_slots;
use crate::execute::refusals::CROSS_SLOT_ON_MAIN_PORT;
use crate::lane::state::LaneState;
use crate::memory::connections::SMALL_BYTES;
use crate::multi::coordinator::coordinators::{Coordinator, Heavy};
use crate::multi::offered::{self, Allowance};
use crate::multi::one_slot::{check_classes, exceeds_reply_limit};
use crate::multi::queue::{Lanes, Transaction};
use crate::multi::split;
use crate::nodes::wire;
use crate::nodes::work::Work;
use crate::offload::offloads::Offload;
use crate::replies::owner::is_repeatable;
use crate::wait::long_watch::{KEYS_PER_ROUND, LongWatch, Round};
use crate::wait::marks::{Watches, bytes_to_watch};

const NOT_ALLOWED: &str = "ERR Command not allowed inside a transaction";
const TOO_LONG: &str = "ERR Transaction is too long: it exceeds transaction-commands-max or \
    transaction-bytes-max";

/// How far the commands of a transaction have run.
enum Ran {
    All,
    /// The command at this position needs a cold value, or more time than is left.
    Before(usize),
    /// Only reads have run, and their replies do not fit into this allowance.
    Beyond(Allowance),
}

/// Returns the EXECABORT error for an EXEC that is refused because of `error`.
pub(super) fn discarded(error: &CommandError) -> CommandError {
    let text = error.to_string();
    let reason = text.strip_prefix("ERR ").unwrap_or(&text);
    CommandError::Text(format!("EXECABORT Transaction discarded because of: {reason}"))
}

impl LaneState {
    /// Queues a command until EXEC.
    #[cold]
    pub fn queue_command(&mut self, call: &Call<'_>, options: ExecOptions) {
        let Call { connection: id, spec, routed, args, .. } = *call;
        if spec.flags.contains(Flags::NO_MULTI) {
            let error = self.spoil_transaction(id, Some(spec), CommandError::Fixed(NOT_ALLOWED));
            return self.refuse(id, &error);
        }
        let databases = self.config.handler_limits.databases;
        let connection = self.clients.connections.running(id);
        let port_kind = connection.session.port_kind;
        let transaction = connection.transaction.as_mut().expect("checked by the caller");
        if !transaction.spoiled {
            let bytes: usize = args.from(1).iter().map(|arg| arg.len()).sum();
            if transaction.bytes() + bytes > SMALL_BYTES
                && !self.clients.client_memory.has_room_to_queue(&self.shared.memory, 0)
            {
                transaction.spoil();
                self.metrics.stats.rejected(spec.id);
                return self.refuse(id, &CommandError::OutOfMemory);
            }
            if transaction.len() >= self.config.live.transaction_commands_max
                || transaction.bytes() + bytes > self.config.live.transaction_bytes_max
            {
                transaction.spoil();
                self.metrics.stats.transactions_too_long += 1;
                return self.refuse(id, &CommandError::Fixed(TOO_LONG));
            }
            // The command uses the database and protocol that the earlier queued commands will have selected.
            let Transaction { database, version, .. } = **transaction;
            let options = ExecOptions { database, version, ..options };
            let return_to = ReturnTo::Place { connection: id, sequence: 0 };
            let request = Request::new(return_to, spec, routed, options).named(&args[0]);
            transaction.commands.push(request, args.from(1), args.blobs());
            transaction.value_bytes += args.blobs().iter().map(Bytes::len).sum::<usize>();
            transaction.track_selection(spec, args, databases);
            transaction.add(call, self.lane);
            if (port_kind == PortKind::Lane || self.cluster.is_spread)
                && let Some(index) = spec.keys_of(args).next()
            {
                // Any other command with keys in several slots has been refused.
                let slot = Slot::of(&args[index]);
                transaction.several_slots |= *transaction.slot.get_or_insert(slot) != slot
                    || (spec.is_divisible() && has_several_slots(spec, args));
            }
            if transaction.bytes() > connection.counted.total() + SMALL_BYTES {
                self.clients.client_memory.count(connection);
            }
        }
        self.clients.reply(id, |reply| reply.simple("QUEUED"));
    }

    /// Marks the connection's transaction, if any, as aborted after a request was refused. A refused EXEC also ends the
    /// transaction. Returns the error for the client.
    #[cold]
    pub fn spoil_transaction(
        &mut self,
        id: ConnectionId,
        spec: Option<&CommandSpec>,
        error: CommandError,
    ) -> CommandError {
        let connection = self.clients.connections.running(id);
        if let Some(transaction) = &mut connection.transaction {
            transaction.spoil();
        }
        if !spec.is_some_and(|spec| spec.flags.contains(Flags::RUNS_QUEUED)) {
            return error;
        }
        self.leave_transaction(id);
        discarded(&error)
    }

    /// Discards the queued commands and unwatches all keys, on DISCARD, RESET or disconnection.
    pub fn leave_transaction(&mut self, id: ConnectionId) {
        if let Some(connection) = self.clients.connections.get(id) {
            connection.transaction = None;
            self.end_watching(id);
        }
    }

    /// Runs the connection's queued commands.
    pub fn run_transaction(&mut self, id: ConnectionId, transaction: Transaction) {
        if self.cluster.is_spread && transaction.spans_slots() {
            return split::begin(self, id, transaction);
        }
        if self.cluster.is_spread {
            return self.run_at_slot_owner(id, transaction);
        }
        let (watch, watched) =
            take_watched(&mut self.clients.connections, &mut self.watchers.watches, id);
        let (mut lanes, slots) = (transaction.lanes, watched.slots());
        for slot in slots {
            lanes.add(self.cluster.owners.lane_of(*slot));
        }
        let alone = self.is_alone();
        let connection = self.clients.connections.get(id).expect("its command is running");
        // The replication stream records a flush or SWAPDB for all lanes at once, so the transaction must lock all of
        // them.
        let locks_all = transaction.on_databases && self.cluster.stream.is_on();
        let lane_alone = (connection.session.port_kind == PortKind::Lane || alone) && !locks_all;
        let lane = if let Lanes::One(lane) = lanes { lane } else { self.lane };
        let of_one_lane = lane_alone || lanes != Lanes::Several;
        let in_place = if transaction.on_databases {
            lane_alone && !transaction.scans_all_keys && !self.cluster.stream.is_recording()
        } else {
            of_one_lane && lane == self.lane
        };
        let has_undeclared_keys =
            transaction.scripts && self.tasks.any_allows_undeclared_keys(&transaction.commands);
        let in_place = in_place && !has_undeclared_keys && self.may_begin_at(self.lane);
        if in_place && self.may_run_in_place(&transaction) {
            if watch.is_some_and(|watch| self.unwatch(watch)) {
                self.metrics.stats.transactions_touched += 1;
                return self.clients.reply(id, |reply| reply.null_array());
            }
            self.metrics.stats.transactions_executed += 1;
            return self.run_in_place(id, transaction, slots);
        }
        self.show_transaction(id, &transaction.commands, 0);
        let connection = self.clients.connections.get(id).expect("its command is running");
        connection.parked.add(Reason::Command);
        let sequence = connection.replies.reserve_place();
        let (wide, on_databases) = (transaction.wide, transaction.on_databases);
        let heavy = transaction.is_heavy().then(|| Box::new(Heavy::new(wide, on_databases, slots)));
        let mut coordinator = Coordinator::new(id, sequence, transaction.commands);
        coordinator.is_transaction = true;
        coordinator.serves = transaction.serves;
        coordinator.watch = watch;
        coordinator.heavy = heavy;
        if has_undeclared_keys {
            coordinator.allow_undeclared_keys();
        }
        // The transaction's PUBLISH commands run on this lane after those on data. Its keys must stay locked until
        // then, so that messages follow the order of the writes.
        let publishes = transaction.publishes
            && (lane != self.lane || transaction.scripts)
            && rule::holds(Rule::PublishWithRelease);
        if transaction.on_databases
            || publishes
            || !of_one_lane
            || coordinator.heavy.is_some()
            || has_undeclared_keys
        {
            return self.lock_and_run(coordinator, &watched, lane_alone);
        }
        let remote_transaction = Box::new(self.begin_remote_transaction(coordinator));
        self.send_to_owner(lane, remote_transaction);
    }

    /// Whether a transaction on this lane's keys needs no coordinator. A spent client budget may make it wait.
    #[inline]
    fn may_run_in_place(&self, transaction: &Transaction) -> bool {
        !(self.tasks.locks.any()
            || transaction.serves
            || transaction.is_heavy()
            || self.clients.client_memory.is_spent())
    }

    fn begin_remote_transaction(&mut self, mut coordinator: Coordinator) -> RemoteTransaction {
        let (watch, commands) = (coordinator.watch, std::mem::take(&mut coordinator.commands));
        let coordinator = self.tasks.coordinators.under_way.insert(coordinator);
        let mut transaction = RemoteTransaction::new(coordinator, watch, commands);
        offered::limit(self, &mut transaction);
        transaction
    }

    /// Sends a transaction to the lane that owns all its keys, or begins it at once if that is this one.
    pub fn send_to_owner(&mut self, lane: LaneId, transaction: Box<RemoteTransaction>) {
        if self.may_begin_at(lane) {
            self.on_remote_transaction(lane, transaction);
        } else if self.cluster.is_spread {
            self.send_remote_transaction(lane, transaction);
        } else {
            self.exchange.mailer.post(lane, LaneMessage::RemoteTransaction(transaction));
        }
    }

    /// Runs a single-slot transaction on the lane that owns the slot, which may be on another node.
    fn run_at_slot_owner(&mut self, id: ConnectionId, transaction: Transaction) {
        let connection = self.clients.connections.get(id).expect("its command is running");
        let touched = connection.session.watch_touched;
        let level = connection.session.level.max(transaction.level);
        let (watch, watched) =
            take_watched(&mut self.clients.connections, &mut self.watchers.watches, id);
        let slots = watched.slots();
        let slot = transaction.slot.or(slots.first().copied());
        let is_across = slots.iter().any(|other| Some(*other) != slot);
        if is_across || touched {
            for lane in self.cluster.owners.lanes_of(slots) {
                if let Some(watch) = watch {
                    self.post_unwatch(lane, watch);
                }
            }
            if is_across {
                self.metrics.stats.cross_slots += 1;
                return self.refuse(id, &CommandError::Fixed(CROSS_SLOT_ON_MAIN_PORT));
            }
            self.metrics.stats.transactions_touched += 1;
            return self.clients.reply(id, |reply| reply.null_array());
        }
        let lane = slot.map_or(self.lane, |slot| self.cluster.owners.lane_of(slot));
        if lane == self.lane && level == Level::Async && self.may_run_in_place(&transaction) {
            if watch.is_some_and(|watch| self.unwatch(watch)) {
                self.metrics.stats.transactions_touched += 1;
                return self.clients.reply(id, |reply| reply.null_array());
            }
            self.metrics.stats.transactions_executed += 1;
            return self.run_in_place(id, transaction, slots);
        }
        self.show_transaction(id, &transaction.commands, 0);
        let connection = self.clients.connections.get(id).expect("its command is running");
        connection.parked.add(Reason::Command);
        let sequence = connection.replies.reserve_place();
        let mut coordinator = Coordinator::new(id, sequence, transaction.commands);
        coordinator.is_transaction = true;
        coordinator.serves = transaction.serves;
        coordinator.watch = watch;
        let remote_transaction = Box::new(self.begin_remote_transaction(coordinator));
        if lane == self.lane {
            self.on_remote_transaction(lane, remote_transaction);
        } else {
            self.send_remote_transaction(lane, remote_transaction);
        }
    }

    /// Shows the commands from `next` on to monitors (MONITOR), just before they run.
    pub(super) fn show_transaction(&mut self, id: ConnectionId, commands: &Parcel, next: usize) {
        if !self.watchers.monitors.any() {
            return;
        }
        // A queued EXEC stands for a command that `recheck` has refused.
        for request in commands.requests[next..].iter().filter(|it| it.spec.is_queued()) {
            let mut slices = Slices::new();
            commands.slices(request, &mut slices);
            self.show_command(id, request.spec, Args::new(&slices, &commands.blobs));
        }
    }

    /// Runs a transaction in place, and writes the replies straight into the connection's output. This lane must own
    /// all keys, no slot may be locked, and all commands must be on data.
    fn run_in_place(&mut self, id: ConnectionId, transaction: Transaction, watched: &[Slot]) {
        let commands = transaction.commands;
        let connection = self.clients.connections.get(id).expect("its command is running");
        let version = connection.session.version;
        let out = connection.replies.reply_target();
        let from = out.mark();
        RespReply::new(out, version).array_header(commands.requests.len());
        connection.replies.answer_written(from);
        connection.mark_dirty(&mut self.clients.dirty);
        self.visit_as_one(commands.writer(self.lane), true, |state| {
            match state.run_some_in_place(id, &commands) {
                // The slots of the remaining commands are locked before any watcher is notified of the changes so far.
                Some(next) => state.offload_remainder(id, commands, next, watched),
                None => state.exchange.mailer.recycle(commands),
            }
        });
    }

    /// Runs the commands until one needs a cold value, or more time than is left. Returns that command's position.
    fn run_some_in_place(&mut self, id: ConnectionId, commands: &Parcel) -> Option<usize> {
        let (slice_begun, slice_ticks) = (clock::ticks(), self.config.slice_ticks());
        let mut begun = slice_begun;
        for (position, request) in commands.requests.iter().enumerate() {
            if begun.wrapping_sub(slice_begun) > slice_ticks {
                return Some(position);
            }
            let mut slices = Slices::new();
            commands.slices(request, &mut slices);
            let args = Args::new(&slices, &commands.blobs);
            let Request { spec, routed, .. } = *request;
            let call = Call { connection: id, spec, target: Target::Here, routed, args };
            if (self.store.may_fetch()
                && lacks_values(
                    &mut self.store,
                    &request.reading(args, self.config.handler_limits),
                ))
                || self.execute_here(&call, request.options(self.config.handler_limits))
                    == Outcome::Offload
            {
                return Some(position);
            }
            if self.watchers.monitors.any() {
                self.show_command(id, spec, args);
                self.show_called();
            }
            let ended = clock::ticks();
            self.observe(id, spec, ended.wrapping_sub(begun), &slices);
            begun = ended;
        }
        None
    }

    /// Offloads the rest of a transaction that has used up its time slice, or has reached a long-running command. The
    /// connection waits for it.
    #[cold]
    fn offload_remainder(
        &mut self,
        id: ConnectionId,
        commands: Box<Parcel>,
        next: usize,
        watched: &[Slot],
    ) {
        self.show_transaction(id, &commands, next);
        let connection = self.clients.connections.get(id).expect("its command is running");
        connection.parked.add(Reason::Command);
        let sequence = connection.replies.reserve_place();
        self.begin_offload(
            Offload::of_rest(self.lane, id, sequence, commands, next).watching(watched),
        );
    }

    /// Runs a transaction whose keys all belong to this lane. It waits if one of their slots is locked.
    pub fn on_remote_transaction(
        &mut self,
        from: LaneId,
        remote_transaction: Box<RemoteTransaction>,
    ) {
        if remote_transaction.share.is_some() {
            self.tasks.begin_share(from, remote_transaction);
        } else if self.cluster.nodes.is_some()
            && !self.cluster.is_remote_transaction_at_home(from, &remote_transaction)
        {
            self.turn_away(from, Work::RemoteTransaction(remote_transaction));
        } else {
            self.park_or_run(Waiter::RemoteTransaction(from, remote_transaction));
        }
    }

    /// Runs a transaction whose slots are free.
    pub(super) fn on_free_remote_transaction(
        &mut self,
        from: LaneId,
        mut remote_transaction: Box<RemoteTransaction>,
    ) {
        // Its shard may have moved while it waited.
        if self.cluster.nodes.is_some()
            && !self.cluster.is_remote_transaction_at_home(from, &remote_transaction)
        {
            return self.turn_away(from, Work::RemoteTransaction(remote_transaction));
        }
        let watched = self.watchers.watches.slots_of(remote_transaction.watch).to_vec();
        remote_transaction.touched =
            remote_transaction.watch.is_some_and(|watch| self.unwatch(watch));
        if remote_transaction.touched {
            return self.return_remote_transaction(from, remote_transaction);
        }
        if self.lacks_memory_for(&remote_transaction.commands) {
            self.store.note_refused();
            remote_transaction.is_refused = !self.cluster.is_spread;
            return self.refuse_remote_transaction(
                from,
                remote_transaction,
                &CommandError::OutOfMemory,
            );
        }
        let commands = &remote_transaction.commands;
        if let Some(first) = commands.requests.first().filter(|it| it.is_part_in_slot())
            && let Some(error) = self
                .cluster
                .cannot_acknowledge(first)
                .or_else(|| check_classes(commands, &self.store).err())
                .or_else(|| {
                    let mut parts = commands.requests.iter().filter(|_| commands.has_waited);
                    parts.find_map(|it| waiting::check(self, from, commands, it).err())
                })
        {
            return self.refuse_remote_transaction(from, remote_transaction, &error);
        }
        self.run_remote_transaction(from, remote_transaction, &watched);
    }

    /// Whether a command of a transaction needs memory that this node or a replica lacks. The lane of the client may be on
    /// another node, or may have admitted the transaction before others filled the memory.
    fn lacks_memory_for(&mut self, commands: &Parcel) -> bool {
        let mut needy =
            commands.requests.iter().filter(|it| it.spec.flags.contains(Flags::DENYOOM));
        needy.next().is_some_and(|request| {
            let mut words = Slices::new();
            commands.slices(request, &mut words);
            self.store.refuses_writes()
                || self.lacks_replica_memory(request.spec, Args::new(&words, &[]))
        })
    }

    /// Answers every command of a transaction with an error. None of them runs.
    fn refuse_remote_transaction(
        &mut self,
        from: LaneId,
        mut remote_transaction: Box<RemoteTransaction>,
        error: &CommandError,
    ) {
        let on_data: Vec<Request> = wire::on_data(&remote_transaction.commands).copied().collect();
        for request in on_data {
            remote_transaction.commands.refuse(request.return_to, request.version, error);
        }
        self.send_remote_transaction_back(from, remote_transaction);
    }

    /// Runs the data commands of a transaction whose keys all belong to this lane and are unlocked.
    fn run_remote_transaction(
        &mut self,
        from: LaneId,
        mut remote_transaction: Box<RemoteTransaction>,
        watched: &[Slot],
    ) {
        let writer = remote_transaction.commands.writer(from);
        let ended = self.visit_as_one(writer, true, |state| {
            let next = match state.run_some(from, &mut remote_transaction.commands) {
                Ran::All => return Some(remote_transaction),
                Ran::Before(next) => next,
                Ran::Beyond(allowance) => {
                    let bytes = allowance.take_back(state, &mut remote_transaction.commands);
                    remote_transaction.offered_bytes = Some(bytes);
                    return Some(remote_transaction);
                }
            };
            // Its slots are held before any watcher is notified of the changes so far.
            state.begin_offload(
                Offload::of_remote_transaction(from, remote_transaction, next).watching(watched),
            );
            None
        });
        if let Some(remote_transaction) = ended {
            self.return_remote_transaction(from, remote_transaction);
        }
    }

    /// Runs a parcel's data commands as far as is possible at once.
    fn run_some(&mut self, from: LaneId, commands: &mut Parcel) -> Ran {
        let mut allowance = Allowance::of(self, from, commands);
        let mut replies = std::mem::take(&mut commands.replies);
        let mut answers = std::mem::take(&mut commands.answers);
        let mut ticks = clock::ticks();
        let begun = ticks;
        let mut ran = Ran::All;
        for (position, request) in commands.requests.iter().enumerate() {
            if matches!(request.spec.run, Run::Serve(_)) {
                continue;
            }
            let mut slices = Slices::new();
            commands.slices(request, &mut slices);
            let args = Args::new(&slices, &commands.blobs);
            let start = replies.mark();
            if ticks.wrapping_sub(begun) > self.config.slice_ticks()
                || exceeds_reply_limit(request, replies.len(), &self.store)
                || (self.store.may_fetch()
                    && lacks_values(
                        &mut self.store,
                        &request.reading(args, self.config.handler_limits),
                    ))
            {
                ran = Ran::Before(position);
                break;
            }
            allowance = allowance.filter(|_| is_repeatable(request.spec));
            if self.run_request(from, request, args, &mut replies, &mut ticks) == Outcome::Offload {
                ran = allowance.map_or(Ran::Before(position), Ran::Beyond);
                break;
            }
            answers.push((request.return_to, Stretch { from: start, to: replies.mark() }));
            if let Some(allowance) = allowance.filter(|it| it.is_exceeded(self, &replies)) {
                ran = Ran::Beyond(allowance);
                break;
            }
        }
        commands.replies = replies;
        commands.answers = answers;
        ran
    }

    /// Sends a transaction back to its client's lane, with its replies if it has run.
    pub fn return_remote_transaction(
        &mut self,
        from: LaneId,
        remote_transaction: Box<RemoteTransaction>,
    ) {
        if !remote_transaction.touched
            && remote_transaction.offered_bytes.is_none()
            && let Some(required_acks) = strictest_acks(&remote_transaction.commands)
        {
            return self.hold_remote_transaction(from, required_acks, remote_transaction);
        }
        self.send_remote_transaction_back(from, remote_transaction);
    }

    pub fn send_remote_transaction_back(
        &mut self,
        from: LaneId,
        remote_transaction: Box<RemoteTransaction>,
    ) {
        if from == self.lane {
            self.remote_transaction_done(from, *remote_transaction);
        } else {
            self.exchange.mailer.post(from, LaneMessage::RemoteTransactionDone(remote_transaction));
        }
    }

    /// Handles a transaction that the lane of its keys has returned, with its replies if it has run.
    pub fn remote_transaction_done(
        &mut self,
        owner: LaneId,
        mut remote_transaction: RemoteTransaction,
    ) {
        if let Some(bytes) = remote_transaction.offered_bytes.take() {
            return offered::on_offer(self, owner, remote_transaction, bytes);
        }
        if let Some(share) = remote_transaction.share {
            return self.on_share(share, remote_transaction);
        }
        if remote_transaction.is_unknown {
            return self.fail_remote_transaction(&remote_transaction, &UNCONFIRMED);
        }
        if remote_transaction.is_refused
            && self.tasks.coordinators.under_way.get(remote_transaction.coordinator).bulk.is_none()
        {
            let error = discarded(&CommandError::OutOfMemory);
            return self.fail_remote_transaction(&remote_transaction, &error);
        }
        let mut coordinator =
            self.tasks.coordinators.under_way.remove(remote_transaction.coordinator);
        if let Some(index) = coordinator.bulk {
            return self.tasks.bulk_commands.on_outcome(index, Ok(remote_transaction.commands));
        }
        if let Some(part) = coordinator.split {
            return split::on_outcome(self, part, Ok(remote_transaction.commands));
        }
        coordinator.commands = remote_transaction.commands;
        coordinator.touched = remote_transaction.touched;
        coordinator.replies = std::mem::take(&mut coordinator.commands.replies);
        let answers = std::mem::take(&mut coordinator.commands.answers);
        coordinator.stretches = answers.into_iter().map(|(_, stretch)| stretch).collect();
        let (connection, sequence) = (coordinator.connection, coordinator.sequence);
        self.answer_coordinator(coordinator);
        offered::end_offer(self, connection, sequence);
    }

    /// Answers a transaction with an error, because the lane of its keys has provided no replies.
    pub fn fail_remote_transaction(
        &mut self,
        remote_transaction: &RemoteTransaction,
        error: &CommandError,
    ) {
        let coordinator = self.tasks.coordinators.under_way.remove(remote_transaction.coordinator);
        if let Some(index) = coordinator.bulk {
            return self.tasks.bulk_commands.on_outcome(index, Err(error));
        }
        if let Some(part) = coordinator.split {
            return split::on_outcome(self, part, Err(error));
        }
        let (connection, sequence) = (coordinator.connection, coordinator.sequence);
        offered::end_offer(self, connection, sequence);
        let Some(client) = self.clients.connections.get(connection) else { return };
        let mut out = ReplyBuffer::default();
        RespReply::new(&mut out, client.session.version).error_line(error);
        self.fill(Recipient::Place { connection, sequence, barrier: true }, &out, out.whole());
    }

    /// Answers a command or transaction that has run elsewhere or under locks.
    pub fn answer_coordinator(&mut self, mut coordinator: Coordinator) {
        if let Some(origin) = coordinator.take_origin() {
            return self.answer_origin(origin, coordinator);
        }
        let (id, sequence) = (coordinator.connection, coordinator.sequence);
        if coordinator.is_transaction {
            let stats = &mut self.metrics.stats;
            stats.transactions_touched += u64::from(coordinator.touched);
            stats.transactions_executed += u64::from(!coordinator.touched);
        }
        let connection = self.clients.connections.get(id);
        let Some(connection) = connection.filter(|it| it.lingers_until.is_none()) else {
            // The client has disconnected, so the commands about its connection are skipped.
            self.publish_without_client(&coordinator);
            let nothing = ReplyBuffer::default();
            self.fill_place(id, sequence, &nothing, nothing.whole());
            return self.lift_barrier(id);
        };
        let commands = &coordinator.commands.requests;
        let mut out = ReplyBuffer::default();
        let mut reply = RespReply::new(&mut out, connection.session.version);
        if coordinator.touched {
            reply.null_array();
        } else if coordinator.is_transaction {
            reply.array_header(commands.len());
            if coordinator.serves {
                connection.parked.remove(Reason::Command);
                self.deliver_in_pieces(&coordinator, &out.bytes);
                self.clients.settle_forwarded(id);
                return self.lift_barrier(id);
            }
        }
        if out.is_empty() {
            out = coordinator.replies;
        } else {
            out.append_all(&mut coordinator.replies);
        }
        self.fill_place(id, sequence, &out, out.whole());
        self.exchange.mailer.recycle(coordinator.commands);
        self.lift_barrier(id);
    }

    /// Publishes the messages of a transaction whose client has gone, because its writes have taken effect.
    fn publish_without_client(&mut self, coordinator: &Coordinator) {
        let mut published = coordinator.published.iter().peekable();
        for (position, request) in coordinator.commands.requests.iter().enumerate() {
            while let Some((_, message)) = published.next_if(|(of, _)| *of == position) {
                self.publish_for_script(message.clone());
            }
            if !coordinator.touched {
                let mut slices = Slices::new();
                coordinator.commands.slices(request, &mut slices);
                self.publish_queued(request.spec, Args::new(&slices, &coordinator.commands.blobs));
            }
        }
    }

    /// Runs the commands about the connection or the server, and interleaves their replies with those of the data
    /// commands.
    fn deliver_in_pieces(&mut self, coordinator: &Coordinator, header: &[u8]) {
        let (id, sequence) = (coordinator.connection, coordinator.sequence);
        let Some(connection) = self.clients.connections.get(id) else { return };
        connection.replies.begin_group(sequence);
        let mut stretches = coordinator.stretches.iter();
        let mut published = coordinator.published.iter().peekable();
        for (position, request) in coordinator.commands.requests.iter().enumerate() {
            while let Some((_, message)) = published.next_if(|(of, _)| *of == position) {
                self.publish_for_script(message.clone());
            }
            match request.spec.run {
                Run::Store(_) => {
                    let stretch = stretches.next().expect("one for each command on data");
                    let Some(connection) = self.clients.connections.get(id) else { return };
                    let out = connection.replies.reply_target();
                    let from = out.mark();
                    out.append(&coordinator.replies, *stretch);
                    connection.replies.answer_written(from);
                }
                Run::Serve(command) => {
                    let begun = clock::ticks();
                    let mut slices = Slices::new();
                    coordinator.commands.slices(request, &mut slices);
                    let args = Args::new(&slices, &coordinator.commands.blobs);
                    // The user may have changed since EXEC, even through this transaction.
                    login::refresh(self, id);
                    let verdict = if matches!(command, ServeCommand::Exec) {
                        Err(CommandError::Bytes(slices[1].to_vec()))
                    } else {
                        check::queued(self, id, request.spec, &slices, request.database)
                    };
                    if let Err(error) = verdict {
                        self.refuse(id, &error);
                        continue;
                    }
                    self.serve(id, request.spec, command, args);
                    let ticks = clock::ticks().wrapping_sub(begun);
                    self.observe(id, request.spec, ticks, &slices);
                }
            }
        }
        if let Some(connection) = self.clients.connections.get(id) {
            connection.replies.end_group(sequence, header);
            connection.mark_dirty(&mut self.clients.dirty);
        }
    }
}

type KeysByLane = Vec<(LaneId, Vec<Box<[u8]>>)>;

/// The part of WATCH that runs on the client's lane.
impl LaneState {
    /// Asks the keys' lanes to watch them. The connection waits until all lanes have confirmed.
    pub fn begin_watching(&mut self, id: ConnectionId, keys: &[&[u8]]) {
        let session = &self.clients.connections.running(id).session;
        let (database, watch) =
            (session.database, WatchId { client: session.id, round: session.watch_round });
        if session.watched.is_empty() {
            self.watchers.watches.note_begun();
        }
        let (keys, rest) = keys.split_at(keys.len().min(KEYS_PER_ROUND));
        let requests = self.note_watched(id, keys.iter().copied().map(Box::from));
        if !rest.is_empty() {
            self.watchers.long_watches.add(watch, LongWatch::new(rest));
        } else if let [(lane, _)] = requests[..]
            && self.may_begin_at(lane)
            && !self.tasks.locks.any()
        {
            self.watch(watch, (lane, id), database, keys.iter().copied());
            return self.clients.reply(id, |reply| reply.simple("OK"));
        }
        let to = self.clients.reserve(id, true);
        self.send_watches(id, watch, to, requests);
    }

    /// Sends the next keys of a WATCH with very many.
    pub fn continue_watching(&mut self) {
        if let Some(Round { id, to, keys }) = self.watchers.long_watches.next_round()
            && let Recipient::Place { connection, .. } = to
        {
            if self.clients.connections.get(connection).is_none() {
                self.watchers.long_watches.cancel(id);
                return self.watching_began(to, id);
            }
            let requests = self.note_watched(connection, keys.into_iter());
            self.send_watches(connection, id, to, requests);
        }
    }

    /// Adds keys to those that a session watches, and groups them by their lanes.
    fn note_watched(
        &mut self,
        id: ConnectionId,
        keys: impl Iterator<Item = Box<[u8]>>,
    ) -> KeysByLane {
        let connection = self.clients.connections.running(id);
        let (session, mut requests) = (&mut connection.session, KeysByLane::new());
        for bytes in keys {
            let key = self.store.key(session.database, &bytes);
            let before = session.watched.len();
            session.watched.add(&key);
            if session.watched.len() == before {
                connection.watch_bytes -= bytes_to_watch(&bytes);
            }
            let lane = self.cluster.owners.lane_of(key.slot);
            if lane == LaneId::NOBODY {
                // The key counts as changed, so EXEC will fail. It has no owner now, and its next owner will not know
                // of the changes made before it takes over.
                session.watch_touched = true;
                continue;
            }
            match requests.iter_mut().find(|(of, _)| *of == lane) {
                Some((_, keys)) => keys.push(bytes),
                None => requests.push((lane, vec![bytes])),
            }
        }
        requests
    }

    fn send_watches(
        &mut self,
        id: ConnectionId,
        watch: WatchId,
        to: Recipient,
        requests: KeysByLane,
    ) {
        let session = &self.clients.connections.running(id).session;
        let (database, version) = (session.database, session.version);
        let kind = Kind::Watched(watch);
        let gather =
            self.exchange.gathers.insert(Gather { to, version, remaining: requests.len(), kind });
        if requests.is_empty() {
            self.finish_gather(gather);
        }
        for (lane, keys) in requests {
            let request =
                Box::new(WatchRequest { gather, connection: id, id: watch, database, keys });
            if lane == self.lane && !self.exchange.mailer.is_ordered() {
                self.on_watch_request(lane, request);
            } else {
                self.exchange.mailer.post(lane, LaneMessage::Watch(request));
            }
        }
    }

    /// Watches keys of this lane for a client. If a command holds the slot of one, they are watched
    /// once it has made its changes.
    pub fn on_watch_request(&mut self, from: LaneId, request: Box<WatchRequest>) {
        self.park_or_run(Waiter::Watch(from, request));
    }

    pub(super) fn watch_free_keys(&mut self, from: LaneId, request: &WatchRequest) {
        let client = (from, request.connection);
        self.watch(request.id, client, request.database, request.keys.iter().map(|key| &**key));
        if from == self.lane {
            self.on_watched(request.gather);
        } else {
            self.exchange.mailer.post(from, LaneMessage::Watched { gather: request.gather });
        }
    }

    /// Handles a lane's confirmation of a WATCH.
    pub fn on_watched(&mut self, gather: u32) {
        self.exchange.gathers.get(gather).add_confirmation();
        self.finish_gather(gather);
    }

    /// Finishes a WATCH after all lanes have registered its keys. If the client has disconnected meanwhile, its unwatch
    /// message may have arrived too early to remove them, so it is sent again.
    pub fn watching_began(&mut self, to: Recipient, watch: WatchId) {
        let Recipient::Place { connection, .. } = to else { return };
        if self.clients.connections.get(connection).is_none() {
            for lane in 0..self.shared.lanes() as u16 {
                self.post_unwatch(LaneId(lane), watch);
            }
        }
    }

    /// Unwatches all keys of the connection.
    pub fn end_watching(&mut self, id: ConnectionId) {
        let (Some(watch), watched) =
            take_watched(&mut self.clients.connections, &mut self.watchers.watches, id)
        else {
            return;
        };
        self.watchers.long_watches.cancel(watch);
        for lane in self.cluster.owners.lanes_of(watched.slots()) {
            self.post_unwatch(lane, watch);
        }
    }

    /// Makes a lane stop watching a client's keys.
    pub fn post_unwatch(&mut self, lane: LaneId, watch: WatchId) {
        if lane == self.lane {
            self.unwatch(watch);
        } else if lane != LaneId::NOBODY {
            self.exchange.mailer.post(lane, LaneMessage::Unwatch(watch));
        }
    }
}

/// Clears the connection's watched keys, and returns them with the ID of the watch. The next WATCH gets a new ID.
fn take_watched(
    connections: &mut Connections,
    watches: &mut Watches,
    id: ConnectionId,
) -> (Option<WatchId>, Watched) {
    let Some(connection) = connections.get(id).filter(|it| !it.session.watched.is_empty()) else {
        return Default::default();
    };
    connection.watch_bytes = 0;
    let session = &mut connection.session;
    let watch = WatchId { client: session.id, round: session.watch_round };
    session.watch_round += 1;
    session.watch_touched = false;
    watches.note_ended();
    (Some(watch), std::mem::take(&mut session.watched))
}

/// Returns the acknowledgements required by the first command with the highest consistency level.
fn strictest_acks(commands: &Parcel) -> Option<RequiredAcks> {
    let all = commands.requests.iter().filter_map(|it| Some((it.level, it.required_acks()?)));
    all.min_by_key(|it| std::cmp::Reverse(it.0)).map(|it| it.1)
}
