//! This module implements `CLIENT PAUSE`, which holds commands back until the pause ends.

use std::sync::atomic::Ordering;

use ringlane_command::{Args, CommandSpec, Flags};
use ringlane_io::clock;
use ringlane_io::ring::ConnectionId;
use ringlane_message::exec_options::Slices;
use ringlane_script::writes_nothing;
use ringlane_store::Store;

use crate::access::login;
use crate::clients::connection::Connections;
use crate::clients::parked::Reason;
use crate::execute::batch::OwnedCommand;
use crate::execute::call::{Call, Dispatched, Stop, Target};
use crate::execute::checks::ClientChecks;
use crate::execute::held::HeldCommand;
use crate::execute::replica_reads;
use crate::execute::role_check::check_role;
use crate::execute::stale_reads;
use crate::lane::state::{LaneClients, LaneState};
use crate::shared::state::Shared;

impl LaneState {
    /// Runs some of the commands whose pause is over.
    pub fn run_unpaused(&mut self) {
        let begun = clock::ticks();
        while let Some((id, held)) = self.clients.unpaused.0.pop_front() {
            self.resume_after_pause(id, held);
            if clock::ticks().wrapping_sub(begun) > self.config.slice_ticks() {
                return;
            }
        }
    }

    fn resume_after_pause(&mut self, id: ConnectionId, all: Vec<HeldCommand>) {
        if self.clients.pause.is_some() {
            // Another pause has begun.
            return all.into_iter().for_each(|held| self.clients.hold_again(held));
        }
        if let Some(connection) = self.clients.connections.get(id) {
            connection.parked.end_pause();
        }
        for held in all {
            let Some(connection) = self.clients.connections.get(id) else { return };
            // An earlier command may be waiting for a helper thread, or for the locks of a transaction.
            if connection.parked.has(Reason::Command) {
                self.tasks.offloads.hold_back(held);
            } else {
                self.run_held(&held);
            }
        }
    }

    /// Runs a command that was held back.
    pub fn run_held(&mut self, held: &HeldCommand) {
        let HeldCommand { connection: id, spec, target, routed, .. } = *held;
        login::refresh(self, id);
        if !self.clients.is_open(id) {
            return;
        }
        let slices: Slices<'_> = held.args.iter().map(|arg| &arg[..]).collect();
        let connection = self.clients.connections.get(id).expect("is open");
        connection.parked.remove(Reason::Command);
        let args = Args::new(&slices, &held.args);
        let (target, routed) = if self.cluster.nodes.is_some() && target != Target::Slices {
            self.route_again(spec, args) // Its keys may have moved meanwhile.
        } else {
            (target, routed)
        };
        let call = Call { connection: id, spec, target, routed, args };
        let Ok(stale) = stale_reads::judge(self, &call) else { return self.mark_ready(id) };
        let call = Call { target: stale.unwrap_or(target), ..call };
        match check_role(self, &call, true) {
            Ok(()) => {}
            Err(Stop::Parked) => return self.tasks.offloads.hold_back_first(held.clone()),
            Err(Stop::Refused) => return self.mark_ready(id),
        }
        let connection = self.clients.connections.get(id).expect("is open");
        let begun = clock::ticks();
        let queued = connection.queues(spec);
        let is_muted = ClientChecks::of(connection).is_muted;
        let dispatched = self.execute_now(&call, is_muted);
        replica_reads::finish(&mut self.clients.connections, id);
        if let Dispatched::Bulk(begun) = dispatched {
            self.start_bulk(*begun, OwnedCommand::copy_of(args));
        } else if !queued && dispatched.is_counted_now(call.target) {
            self.observe(id, spec, clock::ticks().wrapping_sub(begun), &slices);
        }
        self.mark_ready(id);
    }
}

impl LaneClients {
    /// Holds a command back until the pause is over. Its connection waits.
    #[cold]
    pub fn hold_for_pause(&mut self, call: &Call<'_>) {
        let Call { connection: id, spec, target, routed, args } = *call;
        let Some(connection) = self.connections.get(id) else { return };
        connection.parked.add(Reason::Pause);
        let held = HeldCommand { connection: id, spec, target, routed, args: args.to_shared() };
        self.pause.as_mut().expect("checked by the caller").held.entry(id).or_default().push(held);
    }

    /// Begins, changes or ends this lane's pause to match the state that all lanes share.
    pub fn refresh_pause(&mut self, store: &Store, shared: &Shared) {
        let until = shared.pause_until_ms.load(Ordering::Acquire);
        if until > store.now().steady.0 {
            let writes_only = shared.pause_writes_only.load(Ordering::Acquire);
            self.pause.get_or_insert_default().writes_only = writes_only;
            return;
        }
        if let Some(pause) = self.pause.take() {
            self.unpaused.0.extend(pause.held);
        }
    }

    /// Returns the number of connections whose commands are paused, or were paused and have not resumed yet.
    pub fn clients_in_pause(&self) -> usize {
        self.pause.as_ref().map_or(0, |pause| pause.held.len()) + self.unpaused.0.len()
    }

    /// Adds a command that was held back for another reason to the current pause.
    pub fn hold_again(&mut self, held: HeldCommand) {
        if let Some(connection) = self.connections.get(held.connection) {
            connection.parked.add(Reason::Pause);
            let held_by = &mut self.pause.get_or_insert_default().held;
            held_by.entry(held.connection).or_default().push(held);
        }
    }

    /// Whether the pause holds this command.
    #[cold]
    pub fn is_paused(&mut self, store: &mut Store, shared: &Shared, call: &Call<'_>) -> bool {
        let Some(pause) = &self.pause else { return false };
        let Call { connection, spec, args, .. } = *call;
        if spec.flags.contains(Flags::PASSES_PAUSE) {
            false
        } else if !pause.writes_only {
            true
        } else if spec.flags.contains(Flags::RUNS_QUEUED) {
            transaction_writes(&mut self.connections, store, shared, connection)
        } else {
            may_write(store, shared, spec, args)
        }
    }
}

/// Whether the connection's transaction may change data.
fn transaction_writes(
    connections: &mut Connections,
    store: &mut Store,
    shared: &Shared,
    id: ConnectionId,
) -> bool {
    let connection = connections.get(id);
    let Some(transaction) = connection.and_then(|it| it.transaction.take()) else {
        return false;
    };
    let writes = transaction
        .writing()
        .any(|(spec, slices)| may_write(store, shared, spec, Args::new(&slices, &[])));
    connections.get(id).expect("looked up above").transaction = Some(transaction);
    writes
}

/// Whether a command may change data. A script may, unless it is declared read-only.
fn may_write(store: &mut Store, shared: &Shared, spec: &CommandSpec, args: Args<'_>) -> bool {
    spec.may_replicate() && !writes_nothing(&shared.scripts, spec, args, store)
}
