//! This module starts the fetches of an offloaded transaction, script or SORT. Its slots are locked, so a value
//! that it holds stays readable. Each new fetch releases the earlier values, which bounds the memory of a long one.

use ringlane_base::{Database, Slot};
use ringlane_command::cold::{Availability, Reading};
use ringlane_command::{Args, HandlerLimits};
use ringlane_script::PausedScript;
use ringlane_store::Store;

use crate::cold::hold::{Hold, READ_AHEAD_BYTES_MAX, READ_AHEAD_MAX, is_on_disk};
use crate::offload::offloads::Offload;

impl Offload {
    /// Checks the next command of a transaction, and starts its fetches and those of the commands behind it. The limit
    /// applies to the replies and to the changed values, which both stay in memory until the end. Each has its own
    /// count, so that long replies never make a write fail.
    pub(super) fn fetch_next(&mut self, store: &mut Store, limits: HandlerLimits) -> Availability {
        let Self { commands, next, replies, .. } = self;
        let (availability, bytes) = commands
            .with_reading(*next, limits, |it| (it.availability(store), it.cold_bytes(store)));
        let spec = commands.requests[*next].spec;
        let writes = spec.may_change_keys();
        let taken =
            if writes { commands.cold_bytes } else { commands.earlier_reply_bytes + replies.len() };
        if bytes > 0 && taken + if spec.runs_script() { 0 } else { bytes } > limits.cold_bytes_max {
            return Availability::TooLarge;
        }
        if availability != Availability::OnDisk {
            commands.cold_bytes += if writes { bytes } else { 0 };
            return availability;
        }
        let mut hold = Hold::default();
        for position in (*next..commands.requests.len()).take(READ_AHEAD_MAX.get()) {
            commands.with_reading(position, limits, |reading| {
                if position == *next
                    || (hold.may_read_ahead(store)
                        && reading.cold_bytes(store) <= READ_AHEAD_BYTES_MAX.get())
                {
                    hold.add_command(store, reading);
                }
            });
        }
        self.replace_hold(hold, store);
        availability
    }

    /// Starts the fetches for the command that the paused script has called.
    pub(super) fn fetch_call(&mut self, store: &mut Store, limits: HandlerLimits) {
        let mut hold = Hold::default();
        if let Some(call) = self.paused_script().and_then(PausedScript::heavy) {
            let words = call.words();
            let args = Args::new(&words, &[]);
            hold.add_command(
                store,
                &Reading { spec: call.spec, args, routed: None, database: call.database, limits },
            );
        }
        self.replace_hold(hold, store);
    }

    /// Starts the fetches for the next keys that the patterns name. Returns false if the first needs none.
    pub(super) fn fetch_lookups(
        &mut self,
        store: &mut Store,
        is_own: impl Fn(Slot) -> bool,
    ) -> bool {
        let Some((lookups, next)) = self.lookups.as_ref().and_then(|it| Some((it, it.next()?)))
        else {
            return false;
        };
        let names = (next..lookups.total()).map(|index| {
            let mut name = Vec::new();
            lookups.name(index, &mut name);
            name
        });
        // A script's pattern may name a key of another lane, which is refused when its turn comes.
        let mut names = names.take_while(|name| is_own(Slot::of(name))).peekable();
        let database = self.database();
        let first = names.peek().map(|name| store.key(database, name));
        if !first.is_some_and(|key| is_on_disk(store, &key)) {
            return false;
        }
        let mut hold = Hold::default();
        hold.add_some(store, database, names);
        self.replace_hold(hold, store);
        true
    }

    fn paused_script(&self) -> Option<&PausedScript> {
        Some(&self.script.as_ref()?.paused)
    }

    /// The database of the next command, or of the one that its script has called.
    fn database(&self) -> Database {
        let call = self.paused_script().and_then(PausedScript::heavy);
        call.map_or(self.commands.requests[self.next].database, |call| call.database)
    }

    /// The old hold is released last, so that a value in both holds is not read again.
    fn replace_hold(&mut self, hold: Hold, store: &mut Store) {
        std::mem::replace(&mut self.hold, hold).release(store);
    }
}
