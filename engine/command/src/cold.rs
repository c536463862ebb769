//! Decides whether a command needs cold values, before its handler runs. The caller fetches them. Long compressed
//! values count as cold here, because they too must be made readable (decompressed) before the handler runs, and the
//! same kind of ticket keeps them readable.

use ringlane_base::Database;
use ringlane_store::{Key, Store};

use crate::{Args, CommandError, CommandSpec, Flags, HandlerLimits, Keys, RoutedKey};

pub const TOO_MUCH_COLD_DATA: CommandError = CommandError::Fixed(
    "OOM The command needs more cold data or long compressed values than fit into memory at once. Use fewer keys in one command or transaction.",
);

/// How much of its keys' values a command reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueUse {
    Nothing,
    Size,
    Bytes,
}

/// Returns how a command uses its values, according to the flags of its row. A `NO_VALUE` command still reads the value
/// if an option changes its key flags to `RW`, as the GET option of SET does.
#[inline]
pub fn value_use(spec: &CommandSpec, args: Args<'_>) -> ValueUse {
    if spec.flags.contains(Flags::VALUE_SIZE) {
        ValueUse::Size
    } else if spec.flags.contains(Flags::NO_VALUE)
        && (args.len() == spec.arity.least()
            || spec.key_flags_by.is_none_or(|flags| !flags(args).starts_with("RW")))
    {
        ValueUse::Nothing
    } else {
        ValueUse::Bytes
    }
}

/// Whether a command can run on a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    Readable,
    /// Some values have to be fetched first.
    OnDisk,
    /// The command has to be refused with `TOO_MUCH_COLD_DATA`.
    TooLarge,
}

/// A command, with the context that determines which keys it reads.
#[derive(Clone, Copy)]
pub struct Reading<'a> {
    pub spec: &'a CommandSpec,
    pub args: Args<'a>,
    pub routed: Option<RoutedKey>,
    pub database: Database,
    pub limits: HandlerLimits,
}

impl Reading<'_> {
    /// Visits the keys whose values the command reads. This includes expired keys that `import-mode` hides but keeps.
    #[inline]
    pub fn visit(&self, store: &mut Store, mut visit: impl FnMut(&mut Store, &Key<'_>)) {
        let Self { spec, args, routed, database, limits } = *self;
        if value_use(spec, args) != ValueUse::Bytes {
            return;
        }
        store.with_hidden_keys(|store| match routed {
            // One visit also suffices for MOVE, which only tests whether the key exists in the destination database.
            Some(RoutedKey { slot, hash, .. }) if spec.keys == Keys::First => {
                visit(store, &Key { bytes: &args[1], slot, hash, database });
            }
            Some(_) | None => {
                spec.visit_keys(args, database, limits.databases, &mut |database, bytes| {
                    let key = store.key(database, bytes);
                    visit(store, &key);
                });
            }
        });
    }

    /// Returns the total length of the cold values that the command reads.
    pub fn cold_bytes(&self, store: &mut Store) -> usize {
        let mut bytes = 0;
        self.visit(store, |store, key| bytes += store.fetch_len(key).unwrap_or(0));
        bytes
    }

    pub fn availability(&self, store: &mut Store) -> Availability {
        let (mut bytes, mut is_readable) = (0, true);
        self.visit(store, |store, key| {
            if let Some(length) = store.fetch_len(key) {
                bytes += length;
                is_readable = is_readable && store.is_readable(key);
            }
        });
        if bytes > self.limits.cold_bytes_max {
            // A script is not refused, because each of its calls can fetch its own keys.
            if self.spec.runs_script() { Availability::Readable } else { Availability::TooLarge }
        } else if is_readable {
            Availability::Readable
        } else {
            Availability::OnDisk
        }
    }
}

/// Whether a command on a scratch store would use a stub: a placeholder for a value that has stayed on disk
/// (`Store::export_stub`).
pub fn uses_stub(store: &Store, spec: &CommandSpec, args: Args<'_>, database: Database) -> bool {
    let mut meets = false;
    if value_use(spec, args) != ValueUse::Nothing {
        spec.visit_keys(args, database, store.databases(), &mut |database, bytes| {
            meets |= store.has_stub(&store.key(database, bytes));
        });
    }
    meets
}
