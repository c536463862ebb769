//! This module turns the input of a turn into commands. It parses them, looks them up in the command table, computes
//! slots and hashes, and starts to prefetch memory before anything is executed.

use bytes::Bytes;
use ringlane_base::{KeyHash, LaneId, Slot};
use ringlane_command::{Args, CommandSpec, Flags, FormedKeys, Keys, Merge, RoutedKey, Run, table};
use ringlane_io::listeners::PortKind;
use ringlane_io::ring::{ConnectionId, Ring};
use ringlane_resp::{Arg, Limits, Parser, Step};
use ringlane_store::{Asked, ClassUses, Trace, follow};
use smallvec::SmallVec;

use crate::clients::connection::{Connections, Lists, Phase};
use crate::clients::parked::Reason;
use crate::execute::batch::{
    Action, BATCH_COMMANDS_MAX, Batch, BatchLimits, InputBytes, KeyCollector, Planned, PrefetchKey,
    Source, is_full,
};
use crate::execute::call::Target;
use crate::execute::openings::{CachedOpening, Openings};
use crate::execute::oversized::discard_if_oversized;
use crate::execute::unfinished::{Cut, Unfinished};
use crate::lane::state::LaneState;
use crate::multi::bulk_commands::{KEYS_AT_ONCE_MAX, is_long};

/// Longer fields and members are not prefetched, because hashing them costs more than the cache miss.
const PREFETCHED_MEMBER_BYTES_MAX: usize = 1024;

/// The start of a run of plain commands in one source of a batch.
#[derive(Clone, Copy)]
struct PlainRun<'a> {
    connection: ConnectionId,
    source: u32,
    input: &'a [u8],
    from: usize,
    room: BatchLimits,
    /// The connection reads from replicas of shards that other nodes own.
    reads_replicas: bool,
    /// The connection awaits so many replies that even the commands for this lane travel in a block.
    is_diverted: bool,
}

impl LaneState {
    /// Parses a source from its current position until its input ends, the batch is full, or a command must finish
    /// before the next is parsed.
    #[allow(clippy::too_many_lines, reason = "it is the loop of the parser")]
    pub fn plan(&mut self, batch: &mut Batch, source: u32, ring: &Ring) {
        let Batch { commands, sources, args, blobs, keys, asked, room } = batch;
        let Source { connection: id, ref bytes, mut from, mut starved } = sources[source as usize];
        let input = bytes.of(ring);
        // Planning executes nothing, so these conditions stay valid for the whole source.
        let connection = self.clients.connections.get(id).filter(|it| it.may_execute());
        let Some(connection) = connection else { return };
        let reads_replicas = self.cluster.is_spread && connection.session.reader.is_active();
        let is_diverted = connection.replies.places_waiting() >= self.exchange.mailer.owed_limit();
        let authenticated = connection.session.authenticated;
        let limits = if authenticated { self.config.limits } else { Limits::unauthenticated() };
        // While buffer memory is short, a batch parses only one command of a connection, because no more are likely to
        // run. The same applies to a client that has not authenticated. During a pause, the first command to be held is
        // only known when it is executed.
        let one_by_one =
            connection.is_memory_constrained || !authenticated || self.clients.pause.is_some();
        let first_run = PlainRun {
            connection: id,
            source,
            input,
            from,
            room: *room,
            reads_replicas,
            is_diverted,
        };
        let mut parser = std::mem::take(&mut connection.input.parser);
        while from < input.len() && !is_full(*room, commands, args) {
            let rest = &input[from..];
            let (first_arg, first_blob) = (args.len(), blobs.len());
            let begins = authenticated && parser.is_idle();
            let known = if begins { self.clients.openings.find(rest) } else { None };
            if !one_by_one && known.is_some_and(|known| known.spec.flags.contains(Flags::PLAIN)) {
                let run = PlainRun { from, ..first_run };
                from = self.plan_plain(run, commands, args, keys, asked);
                if from > run.from {
                    continue;
                }
            }
            let step = match known.and_then(|it| it.opening.parse_small(rest, &limits, args)) {
                Some(consumed) => Ok(Step::Command { consumed }),
                None => parser.parse(rest, &limits, args, blobs),
            };
            let (known, start) = (known.map(|known| known.spec), from as u32);
            from += step.as_ref().map_or(0, |step| step.consumed());
            let action = match step {
                Ok(Step::Incomplete { .. }) => {
                    discard_if_oversized(self, &mut parser, input.len() - from);
                    starved = true;
                    break;
                }
                Ok(Step::Empty { .. }) => continue,
                Ok(Step::Command { .. }) => {
                    let (args, blobs) = (&args[first_arg..], &blobs[first_blob..]);
                    let spec = known
                        .or_else(|| find(&mut self.clients.openings, begins, args, rest, blobs));
                    let collector =
                        KeyCollector { keys, command: commands.len() as u32, member: None };
                    self.place(spec, args, rest, blobs, collector)
                }
                Ok(Step::Discarded { .. }) => Action::Discarded,
                Err(error) => Action::Malformed(error),
            };
            commands.push(Planned {
                connection: id,
                source,
                start,
                args: (first_arg as u32, args.len() as u32),
                blobs: (first_blob as u32, blobs.len() as u32),
                action,
            });
            self.store.fetch_first(asked, keys, PrefetchKey::place);
            // A command with long arguments can be retried only if nothing was parsed after it. On a connection that
            // reads from replicas, any command may have to be retried.
            let is_long = blobs.len() > first_blob;
            let may_retry = is_long && reads_replicas;
            if one_by_one || may_retry || self.blocks_later_commands(id, &action, is_long) {
                break;
            }
        }
        let source = &mut sources[source as usize];
        (source.from, source.starved) = (from, starved);
        if let Some(connection) = self.clients.connections.get(id) {
            connection.input.parser = parser;
        }
    }

    /// Plans plain commands while their openings (the bytes up to the end of the name) are cached and their arguments
    /// are small. This covers nearly all commands, and only their keys need to be examined. Returns the offset of the
    /// remaining input.
    #[inline(never)]
    #[allow(clippy::needless_bitwise_bool, reason = "a branch on the lane could not be predicted")]
    fn plan_plain(
        &self,
        run: PlainRun<'_>,
        commands: &mut Vec<Planned>,
        args: &mut Vec<Arg>,
        keys: &mut Vec<PrefetchKey>,
        asked: &mut Asked,
    ) -> usize {
        let PlainRun { connection, source, input, mut from, room, reads_replicas, mut is_diverted } =
            run;
        let is_ordered = self.exchange.mailer.is_ordered();
        while !is_full(room, commands, args)
            && let (rest, first_arg) = (&input[from..], args.len())
            && let Some(&CachedOpening { opening, spec, .. }) = self.clients.openings.find(rest)
            && spec.flags.contains(Flags::PLAIN)
            && let Some(length) = opening.parse_small(rest, &self.config.limits, args)
        {
            let key = args[first_arg + 1].resolve(rest, &[]);
            let mut collector =
                KeyCollector { keys, command: commands.len() as u32, member: spec.member };
            let (lane, routed) = self.find_lane(1, key);
            // The keys in a block are prefetched when it is read.
            let (is_here, is_left_out) = (lane == self.lane, is_diverted & spec.member.is_none());
            is_diverted |= is_ordered & !is_here;
            if (is_here & !is_left_out)
                || (reads_replicas
                    && self.cluster.replica_reads.holder(routed.slot) == Some(self.lane))
            {
                collector.add(routed);
            }
            let target = std::hint::select_unpredictable(is_here, Target::Here, Target::Lane(lane));
            commands.push(Planned {
                connection,
                source,
                start: from as u32,
                args: (first_arg as u32, args.len() as u32),
                blobs: (0, 0),
                action: Action::Command { spec, target, routed: Some(routed) },
            });
            self.store.fetch_first(asked, keys, PrefetchKey::place);
            from += length;
        }
        from
    }

    /// Decides where a command runs. If it runs on this lane, its keys are added to `collector`.
    #[inline]
    fn place(
        &self,
        spec: Option<&'static CommandSpec>,
        args: &[Arg],
        input: &[u8],
        blobs: &[Bytes],
        mut collector: KeyCollector<'_>,
    ) -> Action {
        let Some(spec) = spec else { return Action::Unresolved };
        if args.len() > KEYS_AT_ONCE_MAX.get() && is_long(spec, args.len()) {
            return Action::Command { spec, target: Target::Slices, routed: None };
        }
        collector.member = spec.member;
        let argument = |index: usize| args[index].resolve(input, blobs);
        let (target, routed) = self.route(spec, args.len(), argument, &mut collector);
        Action::Command { spec, target, routed }
    }

    /// Returns the target and the first key of a command with `count` arguments.
    #[inline]
    fn route<'a>(
        &self,
        spec: &CommandSpec,
        count: usize,
        argument: impl Fn(usize) -> &'a [u8] + Copy,
        collector: &mut KeyCollector<'_>,
    ) -> (Target, Option<RoutedKey>) {
        match (spec.keys, spec.merge) {
            (Keys::First, Merge::Single) if is_store(spec) => {
                self.locate(1, argument(1), collector)
            }
            (_, Merge::Single) => {
                match spec.key_positions(count, argument).next().filter(|_| is_store(spec)) {
                    Some(index) => self.locate(index, argument(index), collector),
                    None if self.cluster.nodes.is_some() && spec.is_about_scripts() => {
                        (Target::Several, None)
                    }
                    None => (Target::Here, None),
                }
            }
            (_, Merge::Ordered | Merge::Sum | Merge::Together) => {
                let positions = spec.key_positions(count, argument);
                let named = positions.map(|index| (index, argument(index)));
                let (target, routed) = self.locate_all(named, collector);
                self.reach(spec.formed_keys(count, argument), target, routed)
            }
            _ => (Target::Several, None),
        }
    }

    /// Routes a command that was not planned with a batch.
    #[cold]
    pub fn route_again(&self, spec: &CommandSpec, args: Args<'_>) -> (Target, Option<RoutedKey>) {
        let words = args.from(0);
        let mut collector = KeyCollector { keys: &mut Vec::new(), command: 0, member: None };
        self.route(spec, words.len(), |index| words[index], &mut collector)
    }

    /// Hashes a key and finds its lane. If this lane owns the key, it is added to `collector`.
    #[inline(always)]
    fn locate(
        &self,
        index: usize,
        key: &[u8],
        collector: &mut KeyCollector<'_>,
    ) -> (Target, Option<RoutedKey>) {
        let (lane, routed) = self.find_lane(index, key);
        if lane != self.lane {
            return (Target::Lane(lane), Some(routed));
        }
        collector.add(routed);
        (Target::Here, Some(routed))
    }

    #[inline(always)]
    fn find_lane(&self, index: usize, key: &[u8]) -> (LaneId, RoutedKey) {
        let routed = RoutedKey::new(index, Slot::of(key), KeyHash::of(self.store.hash_seed(), key));
        (self.cluster.owners.lane_of(routed.slot), routed)
    }

    /// Returns the target and the first key if one lane owns all these keys, and otherwise `Target::Several`.
    fn locate_all<'a>(
        &self,
        mut named: impl Iterator<Item = (usize, &'a [u8])>,
        collector: &mut KeyCollector<'_>,
    ) -> (Target, Option<RoutedKey>) {
        let before = collector.keys.len();
        let Some((index, key)) = named.next() else { return (Target::Here, None) };
        let (target, first) = self.locate(index, key, collector);
        if !named.all(|(index, key)| self.locate(index, key, collector).0 == target) {
            // This lane's keys are prefetched later, when the command's parts run.
            collector.keys.truncate(before);
            return (Target::Several, None);
        }
        (target, first)
    }

    /// Adjusts the target of a command that also names keys by patterns (SORT's BY and GET). `target` reflects only its
    /// explicit keys.
    #[inline]
    fn reach(
        &self,
        formed: FormedKeys,
        target: Target,
        routed: Option<RoutedKey>,
    ) -> (Target, Option<RoutedKey>) {
        match (formed, target) {
            // In the layout `spread`, a pattern may only name keys in the command's own slot, so the target does not
            // change.
            _ if self.cluster.is_spread => (target, routed),
            (FormedKeys::None, _) | (FormedKeys::OfItsSlot, Target::Here) => (target, routed),
            (FormedKeys::Any, Target::Here) if self.is_alone() => (target, None),
            (FormedKeys::OfItsSlot | FormedKeys::Any, _) => (Target::Several, None),
        }
    }

    /// Prefetches the fields and members that a planned batch names in large hashes, sets and sorted sets. The keys
    /// themselves are prefetched while the batch runs (`BatchRun::prefetch_from`).
    #[inline]
    pub fn prefetch(&self, batch: &mut Batch, ring: &Ring) {
        let Batch { keys, asked, .. } = batch;
        if keys.len() < 2 {
            return keys.clear(); // Prefetching a single key gains nothing.
        }
        if keys.iter().any(|named| named.member.is_some()) {
            self.store.fetch_rest(asked, keys, PrefetchKey::place);
            self.prefetch_members(batch, ring);
        }
    }

    #[inline(never)]
    fn prefetch_members(&self, batch: &Batch, ring: &Ring) {
        let mut traces = SmallVec::<Trace<'_>, BATCH_COMMANDS_MAX>::new();
        for named in &batch.keys {
            if let Some(trace) = self.trace(batch, named, ring) {
                traces.push(trace);
            }
        }
        follow(&mut traces);
    }

    /// Returns the `Trace` that prefetches the field or member that a command names.
    #[inline]
    fn trace(&self, batch: &Batch, named: &PrefetchKey, ring: &Ring) -> Option<Trace<'_>> {
        let position = u32::from(named.member?.get());
        let command = &batch.commands[named.command as usize];
        let member = batch.argument(command, ring, position)?;
        let (slot, hash) = named.place();
        (member.len() <= PREFETCHED_MEMBER_BYTES_MAX)
            .then(|| self.store.trace(slot, hash, member))?
    }

    /// Whether later commands of the connection must wait until this one has been answered.
    #[inline]
    fn blocks_later_commands(&mut self, id: ConnectionId, action: &Action, is_long: bool) -> bool {
        let Action::Command { spec, target, .. } = *action else {
            return matches!(action, Action::Malformed(_) | Action::Discarded);
        };
        if spec.flags.contains(Flags::PLAIN) || target == Target::Slices {
            return target == Target::Slices
                || (is_long
                    && (!self.cluster.role_check.admits_all()
                        || self.storage.disk.restricts()
                        || self.cluster.lag.do_writes_wait()
                        || self.watchers.backpressure.is_on()
                        || self.budget.is_node_full
                        || self.store.encodes_values()
                        || self.store.classes().uses(ClassUses::FILLS)));
        }
        if is_long {
            return true; // Retrying a command with long arguments requires that nothing was parsed after it.
        }
        if spec.flags.contains(Flags::RUNS_QUEUED) {
            // With one lane, or on a lane port, a transaction normally runs at once, so planning continues. If it has
            // to wait after all, the commands after it are planned again.
            let port_kind =
                self.clients.connections.get(id).map(|connection| connection.session.port_kind);
            return !self.is_alone() && port_kind != Some(PortKind::Lane);
        }
        match spec.run {
            Run::Store(_) if spec.flags.intersects(Flags::BLOCKING | Flags::JOB) => true,
            Run::Store(_) => match spec.merge {
                Merge::Together | Merge::Single => target == Target::Several,
                Merge::BroadcastJoin | Merge::Cursor | Merge::Pick | Merge::BroadcastOk => true,
                // Across several nodes, the command may have to restart.
                Merge::BroadcastSum => self.cluster.is_spread,
                Merge::Ordered | Merge::Sum => false,
            },
            Run::Serve(_) => !spec.flags.intersects(Flags::NO_BARRIER | Flags::ANSWERS_BY_PUSH),
        }
    }

    /// Returns unparsed and unexecuted input to the connections, and prepares them for the next batch.
    pub fn finish_batch(
        &mut self,
        batch: &mut Batch,
        unfinished: &mut Unfinished,
        ring: &mut Ring,
    ) {
        for (index, begun) in unfinished.bulk_calls.drain(..) {
            self.start_bulk(begun, batch.take_command(index, ring));
        }
        take_back_cuts(&mut unfinished.cuts, &mut self.clients.connections, batch, ring);
        for source in batch.sources.drain(..) {
            let connection = self.clients.connections.get(source.connection);
            match source.bytes {
                InputBytes::Received { buffer, length } => {
                    if let Some(connection) = connection
                        && connection.phase == Phase::Open
                        && source.from < length
                    {
                        let rest = &ring.received(buffer, length)[source.from..];
                        connection.input.bytes.extend_from_slice(rest);
                        let len = connection.input.bytes.len();
                        connection.input.seen = if source.starved { len } else { 0 };
                    }
                    ring.recycle(buffer);
                }
                InputBytes::Kept(bytes) => {
                    let Some(connection) = connection else { continue };
                    connection.input.take_back(bytes, source.from, source.starved);
                }
            }
            let connection = self.clients.connections.get(source.connection);
            if connection.is_some_and(|it| it.input.take_from_backlog()) || !source.starved {
                self.mark_ready(source.connection);
            }
            if let Some(connection) = self.clients.connections.get(source.connection) {
                connection.lists.remove(Lists::BATCH);
                if connection.parked.has(Reason::InputFull) || connection.input.ended {
                    self.clients.resume.push(source.connection);
                }
            }
            self.clients.count_input(source.connection);
            self.clients.park_if_over_budget(source.connection, ring);
        }
        batch.clear();
    }
}

/// Looks up a command's spec and checks its arity. If the command `begins` at the start of `input`, its first bytes are
/// cached in `openings`.
fn find(
    openings: &mut Openings,
    begins: bool,
    args: &[Arg],
    input: &[u8],
    blobs: &[Bytes],
) -> Option<&'static CommandSpec> {
    let mut spec = table::lookup(args[0].resolve(input, blobs))?;
    if let (false, Some(name)) = (spec.subcommands.is_empty(), args.get(1)) {
        spec = spec.subcommand(name.resolve(input, blobs))?;
    }
    spec.check_arity(args.len()).ok()?;
    if begins {
        openings.note(input, args, spec);
    }
    Some(spec)
}

fn is_store(spec: &CommandSpec) -> bool {
    matches!(spec.run, Run::Store(_))
}

/// Returns the commands that were planned but not executed to their connections' input, as if they had not been parsed.
fn take_back_cuts(
    cuts: &mut Vec<Cut>,
    connections: &mut Connections,
    batch: &mut Batch,
    ring: &mut Ring,
) {
    for cut in cuts.drain(..) {
        let source = &mut batch.sources[cut.source as usize];
        if !cut.again.is_empty() {
            let bytes = [&cut.again, &source.bytes.of(ring)[source.from..]].concat();
            let before = std::mem::replace(&mut source.bytes, InputBytes::Kept(bytes));
            if let InputBytes::Received { buffer, .. } = before {
                ring.recycle(buffer);
            }
            source.from = 0;
            continue;
        }
        let Some(from) = cut.from else { continue };
        source.from = from as usize;
        source.starved = false;
        if let Some(connection) = connections.get(source.connection) {
            // The parser may hold the beginning of a command from the returned bytes.
            connection.input.parser = Parser::new();
        }
    }
}
