//! This module holds the commands that a client has queued since MULTI, and what they imply about where and how the
//! transaction will run.

use std::sync::Arc;

use ringlane_access::User;
use ringlane_base::{Database, LaneId, Slot, number};
use ringlane_cluster_copies::Level;
use ringlane_command::{Args, CommandSpec, Flags, Merge, Run, parse};
use ringlane_hooks::threshold::Threshold;
use ringlane_message::exec_options::Slices;
use ringlane_message::parcel::Parcel;
use ringlane_message::scan;
use ringlane_resp::Version;

use crate::execute::call::{Call, Target};

/// A transaction with more keys than this always runs under locks and in slices. This many short commands take one lane
/// about 100 µs.
const LIGHT_KEYS_MAX: Threshold = Threshold::new(512, 5);

/// The lanes that own keys of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lanes {
    None,
    One(LaneId),
    Several,
}

impl Lanes {
    pub(super) fn add(&mut self, lane: LaneId) {
        *self = match *self {
            Self::None => Self::One(lane),
            Self::One(one) if one == lane => return,
            Self::One(_) | Self::Several => Self::Several,
        };
    }
}

/// The commands that a client has queued since MULTI.
#[allow(clippy::struct_excessive_bools, reason = "independent facts about the queue")]
pub struct Transaction {
    /// The highest consistency level that the classes of its keys require.
    pub level: Level,
    /// The client's user at MULTI, if it was restricted.
    pub checked_for: Option<Arc<User>>,
    pub(super) commands: Box<Parcel>,
    /// The total length of the long arguments, which `commands` references instead of copying.
    pub(super) value_bytes: usize,
    /// A command was refused: EXEC will refuse the whole transaction.
    pub(super) spoiled: bool,
    /// The database that the next queued command will use, after any earlier SELECT. `version` tracks HELLO likewise.
    pub database: Database,
    pub(super) version: Version,
    pub(super) lanes: Lanes,
    /// On a lane port or in a cluster: the slot of the first key, and whether there are keys of other slots.
    pub(super) slot: Option<Slot>,
    pub(super) several_slots: bool,
    /// Some of the commands are on whole databases.
    pub(super) on_databases: bool,
    /// A command scans all keys, and so runs in slices: KEYS, or SCAN with a large COUNT.
    pub(super) scans_all_keys: bool,
    /// A command may need memory.
    needs_memory: bool,
    /// Some of the commands are about the connection or the server.
    pub(super) serves: bool,
    pub(super) publishes: bool,
    pub(super) scripts: bool,
    /// How many keys the commands name.
    keys: usize,
    /// A command has very many keys.
    pub(super) wide: bool,
}

impl Transaction {
    /// Creates an empty transaction. `commands` must be an empty parcel.
    pub fn new(database: Database, version: Version, commands: Box<Parcel>) -> Self {
        Self {
            commands,
            checked_for: None,
            value_bytes: 0,
            spoiled: false,
            level: Level::Async,
            database,
            version,
            lanes: Lanes::None,
            slot: None,
            several_slots: false,
            on_databases: false,
            scans_all_keys: false,
            needs_memory: false,
            serves: false,
            publishes: false,
            scripts: false,
            keys: 0,
            wide: false,
        }
    }

    pub fn is_spoiled(&self) -> bool {
        self.spoiled
    }

    /// Whether the transaction has keys of several slots, on a lane port or in a cluster.
    pub fn spans_slots(&self) -> bool {
        self.several_slots
    }

    /// Whether EXEC is refused while memory is full.
    pub fn needs_memory(&self) -> bool {
        self.needs_memory
    }

    /// Returns the queued commands that may change data according to the command table.
    pub fn writing(&self) -> impl Iterator<Item = (&'static CommandSpec, Slices<'_>)> {
        let requests = self.commands.requests.iter().filter(|it| it.spec.may_replicate());
        requests.map(|request| {
            let mut slices = Slices::new();
            self.commands.slices(request, &mut slices);
            (request.spec, slices)
        })
    }

    pub fn commands_mut(&mut self) -> &mut Parcel {
        &mut self.commands
    }

    /// Returns the number of queued commands.
    pub fn len(&self) -> usize {
        self.commands.requests.len()
    }

    /// Returns the total length of the queued commands' arguments.
    pub fn bytes(&self) -> usize {
        self.commands.request_bytes() + self.value_bytes
    }

    /// Whether the transaction would occupy a lane for longer than a turn may take.
    pub(super) fn is_heavy(&self) -> bool {
        self.wide || self.keys > LIGHT_KEYS_MAX.get()
    }

    /// Marks the transaction as refused, and drops its commands, since none will run.
    pub(super) fn spoil(&mut self) {
        self.spoiled = true;
        self.value_bytes = 0;
        *self.commands = Parcel::default();
    }

    /// Notes where the command, queued at lane `here`, will have to run, and what it needs.
    pub(super) fn add(&mut self, call: &Call<'_>, here: LaneId) {
        let Call { spec, target, routed, args, .. } = *call;
        self.keys += spec.keys_of(args).len();
        self.scripts |= spec.runs_script();
        self.publishes |= spec.flags.contains(Flags::PUBLISHES);
        self.needs_memory |= spec.flags.contains(Flags::DENYOOM);
        match spec.run {
            Run::Serve(_) => self.serves = true,
            Run::Store(_) if spec.is_on_databases() => {
                self.on_databases = true;
                self.scans_all_keys |= spec.merge == Merge::BroadcastJoin
                    || spec.merge == Merge::Cursor && scan::is_long(args);
            }
            Run::Store(_) => match target {
                Target::Here if routed.is_none() && spec.merge == Merge::Single => {}
                Target::Here => self.lanes.add(here),
                Target::Lane(lane) => self.lanes.add(lane),
                Target::Several => self.lanes = Lanes::Several,
                // The lanes are determined later, when the slots of the keys are computed.
                Target::Slices => self.wide = true,
            },
        }
    }

    /// Tracks how a queued SELECT or HELLO changes the database or protocol for the following commands.
    pub(super) fn track_selection(&mut self, spec: &CommandSpec, args: Args<'_>, databases: u8) {
        if spec.flags.contains(Flags::SELECTS_DATABASE) {
            self.database = parse::database(&args[1], databases).unwrap_or(self.database);
        } else if spec.flags.contains(Flags::SELECTS_PROTOCOL) {
            match args.get(1).and_then(number::parse_integer) {
                Some(2) => self.version = Version::Resp2,
                Some(3) => self.version = Version::Resp3,
                Some(_) | None => {}
            }
        }
    }
}
