//! This file sends a client's plain commands to the lanes that own their keys, unless a hot copy or a shared request answers
//! them.

use ringlane_base::{LaneId, Shard};
use ringlane_command::{CommandSpec, Flags, Reply, RoutedKey};
use ringlane_message::block::{Header, Record, Words};
use ringlane_message::exec_options::ExecOptions;
use ringlane_message::gather::{Gather, Kind, Recipient, SharedRead};
use ringlane_message::mailer::Mailer;
use ringlane_message::notes::Note;
use ringlane_message::parcel::{Request, ReturnTo};
use ringlane_session::reply::RespReply;
use ringlane_store::{BLOB_BYTES_MIN, Key, Reads, Store};

use super::{Client, ColdChecks, End, GroupResult, needs_dispatch};
use crate::caching::hot_copies::{HotCopies, Read};
use crate::caching::policy::bit_of;
use crate::caching::shared_reads::Sharing;
use crate::clients::connection::Connection;
use crate::execute::batch::{Action, ArgumentBuffer, Planned};
use crate::execute::call::Target;
use crate::nodes::state::Nodes;
use crate::replies::allowance::Depths;

impl<'a> Client<'a> {
    /// Forwards the leading commands that belong to this client and are calls of the command `spec`. The first has passed its
    /// checks, and must travel in a block. With an order, all others must follow it, even those for this lane.
    ///
    /// Their lanes alternate at random, so nothing here branches on a command's lane. Returns None without any effect if the
    /// first cannot be a record.
    #[inline(never)]
    pub(super) fn forward_run(
        &mut self,
        spec: &'static CommandSpec,
        commands: &[Planned],
        room: &mut ArgumentBuffer<'a>,
    ) -> Option<GroupResult> {
        let Action::Command { routed, .. } = commands[0].action else { return None };
        let to = ReturnTo::Place { connection: self.connection.id, sequence: 0 };
        let header = Header::of_request(&Request::unnamed(to, spec, routed, *self.options), 1)?;
        let shares_reads = spec.flags.contains(Flags::USES_HOT_COPIES) && self.lenders > 0;
        let has_checks = self.has_checks || self.cold != ColdChecks::None;
        let (mut here, mut end, mut done) = (0, End::OfGroup, 0);
        self.connection.busy_slots = u64::MAX;
        while let Some(command) = commands.get(done)
            && let Action::Command { spec: its, routed: Some(key), .. } = &command.action
            && std::ptr::eq(*its, spec)
            && command.source == self.source
            && !command.has_blobs()
        {
            let (lane, key) = (self.owners.lane_of(key.slot), *key);
            let words = Words::new(self.batch.small_words(self.input, command));
            let Some(words) = words.filter(|_| self.mailer.is_local(lane)) else { break };
            if has_checks && done > 0 && self.must_dispatch(spec, command, lane, room) {
                end = End::NeedsGeneralPath;
                break;
            }
            if !shares_reads {
                self.copies.shared.close(key.hash);
            }
            if shares_reads && self.may_be_hot() && {
                let bytes = self.batch.small_arguments(self.input, command, room)[1];
                let (RoutedKey { slot, hash, .. }, database) = (key, self.options.database);
                self.share_read(lane, spec, &Key { bytes, slot, hash, database })
            } {
                here |= 1 << done;
            } else {
                let depth = self.depths.behind(self.connection.replies.places_waiting());
                let record = Record { number: self.connection.replies.reserve_place(), depth, key };
                self.mailer.forward_record(lane, &header, record, words);
            }
            done += 1;
            if self.must_stop_forwarding(here) {
                end = End::Interrupted;
                break;
            }
        }
        (done > 0).then_some(GroupResult { done, here, end })
    }

    /// Whether the checks of a client, or those for cold values, send a command for this lane to the general path.
    #[inline(never)]
    fn must_dispatch(
        &mut self,
        spec: &CommandSpec,
        command: &Planned,
        lane: LaneId,
        room: &mut ArgumentBuffer<'a>,
    ) -> bool {
        let Self { store, connection, cold, .. } = self;
        let words = self.batch.small_arguments(self.input, command, room);
        (self.has_checks && needs_dispatch(store.classes(), command, words, connection))
            || cold.needs_dispatch(store, connection, spec, Target::Lane(lane), None, words)
    }

    /// Whether the client awaits enough replies, or has enough output. `here` is a bit mask of the commands that this lane
    /// answers itself.
    #[inline(always)]
    pub(super) fn must_stop_forwarding(&self, here: u64) -> bool {
        let replies = &self.connection.replies;
        replies.places_waiting() >= self.window || (here > 0 && replies.len() >= self.output_max)
    }

    /// Forwards a command and returns false, unless it is a GET that a hot copy answers or that shares its request with
    /// other GETs of the key.
    #[inline(always)]
    pub(super) fn copy_or_forward(
        &mut self,
        lane: LaneId,
        spec: &'static CommandSpec,
        routed: Option<RoutedKey>,
        words: &[&[u8]],
    ) -> bool {
        if spec.flags.contains(Flags::USES_HOT_COPIES)
            && lane.index() < self.lenders
            && let Some(RoutedKey { slot, hash, .. }) = routed
        {
            let key = Key { bytes: words[1], slot, hash, database: self.options.database };
            if self.spread.is_none() {
                if self.may_be_hot() && self.share_read(lane, spec, &key) {
                    return true;
                }
            } else if read_copy(self.copies, self.store, self.mailer, self.connection, lane, &key) {
                self.stats.hot_copy_hits += 1;
                return true;
            }
        } else if let Some(key) = routed {
            self.copies.shared.close(key.hash);
        }
        forward(
            self.mailer,
            self.connection,
            lane,
            self.spread,
            RoutedCommand { spec, routed, depths: self.depths },
            self.options,
            words,
        );
        false
    }

    /// Counts a GET, and returns false if `share_read` has nothing to do for it.
    #[inline(always)]
    fn may_be_hot(&mut self) -> bool {
        !(self.copies.shared.is_empty() && self.copies.sampler.skips_read())
    }

    /// Lets the GETs of a hot key in one turn share a single request to the key's lane. Returns true if this GET takes
    /// part.
    #[inline(never)]
    fn share_read(&mut self, lane: LaneId, spec: &'static CommandSpec, key: &Key<'_>) -> bool {
        let Self { copies, store, connection, mailer, gathers, options, .. } = self;
        let open = match copies.shared.read(key, options, mailer.plain_run()) {
            Sharing::Repeated(open) => open,
            Sharing::First => return false,
            Sharing::NotHot => {
                if copies.sampler.has_become_hot(key) {
                    copies.shared.add(key);
                }
                return false;
            }
        };
        if open.is_none() {
            let class = store.classes().find(key.bytes);
            // A read that waits for a lease, an origin or the disk needs its own request.
            if store.may_fetch()
                || class.is_some_and(|(_, it)| it.origin.is_some() || it.lease_ms > 0)
            {
                return false;
            }
            let read = SharedRead {
                places: Vec::new(),
                key: (*key).into(),
                class: class.map(|it| it.0),
                reply: mailer.fresh_buffer(),
            };
            let gather = gathers.insert(Gather {
                to: Recipient::Nobody,
                version: options.version,
                remaining: 1,
                kind: Kind::Shared(read),
            });
            let routed = Some(RoutedKey::new(1, key.slot, key.hash));
            let request = Request::new(ReturnTo::Part { gather, part: 0 }, spec, routed, **options);
            mailer.forward(lane, request.sent_by(connection.id), &[request.name, key.bytes]);
            *open = Some(gather);
        }
        if let Some(Kind::Shared(read)) = open.map(|it| &mut gathers.get(it).kind) {
            read.places.push((connection.id, connection.replies.reserve_place()));
        }
        true
    }
}

/// The spec and the hashed key of a command that is forwarded.
#[derive(Clone, Copy)]
pub(super) struct RoutedCommand {
    pub spec: &'static CommandSpec,
    pub routed: Option<RoutedKey>,
    pub depths: Depths,
}

/// Puts a command into the mailer for a lane, and reserves a place for its reply.
#[inline(never)]
pub(super) fn forward(
    mailer: &mut Mailer,
    connection: &mut Connection,
    lane: LaneId,
    spread: Option<&Nodes>,
    RoutedCommand { spec, routed, depths }: RoutedCommand,
    options: &ExecOptions,
    words: &[&[u8]],
) {
    connection.busy_slots =
        busy_slots(connection) | routed.map_or(u64::MAX, |key| bit_of(key.slot));
    let depth = depths.behind(connection.replies.places_waiting());
    let sequence = connection.replies.reserve_place();
    let return_to = ReturnTo::Place { connection: connection.id, sequence };
    let mut request = Request::unnamed(return_to, spec, routed, *options);
    request.depth = depth;
    if let (Some(nodes), Some(RoutedKey { slot, .. })) = (spread, routed) {
        request.epoch = nodes.epoch(slot);
        if spec.may_replicate() {
            connection.session.written.insert(Shard::of(slot));
        }
    }
    mailer.forward(lane, request, words);
}

#[inline]
fn busy_slots(connection: &Connection) -> u64 {
    if connection.replies.places_waiting() == 0 { 0 } else { connection.busy_slots }
}

/// Answers a GET for another lane's key from a hot copy, unless that could overtake an earlier command of its connection.
#[inline]
fn read_copy(
    copies: &mut HotCopies,
    store: &mut Store,
    mailer: &mut Mailer,
    connection: &mut Connection,
    owner: LaneId,
    key: &Key<'_>,
) -> bool {
    match copies.read(key, store.now().steady) {
        Read::Copy(copy) if busy_slots(connection) & bit_of(key.slot) == 0 => {
            store.count_hot_reads(key, copy.class, Reads { hits: 1, misses: 0 });
            let out = connection.replies.reply_target();
            let mark = out.mark();
            let mut reply = RespReply::new(out, connection.session.version);
            if copy.value.len() >= BLOB_BYTES_MIN {
                reply.blob(&copy.value);
            } else {
                reply.bulk(&copy.value);
            }
            connection.replies.reply_written(mark);
            return true;
        }
        Read::Borrow => mailer.post_note(owner, Note::Borrow((*key).into())),
        Read::Copy(_) | Read::Forward => {}
    }
    false
}
