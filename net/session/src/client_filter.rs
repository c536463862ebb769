//! This module selects the connections for CLIENT LIST and CLIENT KILL. It supports the filters of Redis and of Valkey,
//! including their negations (`NOT-ADDR`). It neither closes connections nor writes replies.

use ringlane_access::Users;
use ringlane_base::{Millis, number};
use ringlane_command::{Args, CommandError, parse};
use ringlane_io::address::Address;

use crate::reply::quoted;
use crate::session::Session;

/// Every letter that Valkey accepts for `flags`, including those that no connection has here.
const FLAG_LETTERS: &[u8] = b"AbBcdeEiIMNOPrRStTuUx";
/// Every letter that Valkey accepts for `CLIENT CAPA`.
const CAPABILITY_LETTERS: &[u8] = b"r";

/// The classes of connections that filters know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Normal,
    /// Subscribed to a channel or a pattern.
    Pubsub,
    /// A primary or a replica. No client connection has this type, because nodes replicate over their own links.
    Other,
}

impl Kind {
    fn parse(name: &[u8]) -> Result<Self, CommandError> {
        if parse::is(name, "normal") {
            return Ok(Self::Normal);
        }
        if parse::is(name, "pubsub") {
            return Ok(Self::Pubsub);
        }
        if ["master", "primary", "replica", "slave"].iter().any(|other| parse::is(name, other)) {
            return Ok(Self::Other);
        }
        let name = quoted(name);
        Err(CommandError::Text(format!("ERR Unknown client type '{name}'")))
    }
}

/// An address that a condition names.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Wanted {
    Ip(Address),
    /// Any other text: the address of a Unix socket, or text that matches no connection.
    Text(Vec<u8>),
}

impl Wanted {
    fn parse(text: &[u8]) -> Self {
        let parsed = std::str::from_utf8(text).ok().and_then(|text| text.parse().ok());
        parsed.map_or_else(|| Self::Text(text.to_vec()), Self::Ip)
    }

    fn is(&self, found: Address) -> bool {
        match self {
            Self::Ip(wanted) => *wanted == found,
            Self::Text(text) => found.is_unix() && found.to_string().as_bytes() == text,
        }
    }
}

/// A condition on connections.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Condition {
    /// Client ids in ascending order.
    Ids(Vec<u64>),
    Type(Kind),
    Peer(Wanted),
    Local(Wanted),
    Ip(Vec<u8>),
    User(Vec<u8>),
    Name(Vec<u8>),
    LibraryName(Vec<u8>),
    LibraryVersion(Vec<u8>),
    Database(i64),
    /// The connection has all of these flags.
    Flags(Vec<u8>),
    /// `CLIENT CAPA`: never true, since the capabilities of clients are not kept.
    Capable,
    /// Connected for at least this many seconds.
    Age(u64),
    /// Idle for at least this many seconds.
    Idle(u64),
}

/// Selects the connections that meet all of its conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// Conditions, each with whether it must hold or must not.
    conditions: Vec<(Condition, bool)>,
    /// The id of the calling client, if `SKIPME` excludes it.
    skip: Option<u64>,
    /// The id of the calling client. `kill_matching` leaves closing it to the command itself.
    pub asking: u64,
}

/// Which command reads the conditions.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reader {
    List,
    Kill,
}

/// The calling client, and the server's number of databases.
#[derive(Clone, Copy, Debug)]
pub struct Asking {
    pub client: u64,
    pub databases: u8,
}

impl Filter {
    /// Reads the options of `CLIENT LIST`.
    pub fn of_list(args: Args<'_>, asking: Asking) -> Result<Self, CommandError> {
        let mut filter = Self { asking: asking.client, ..Self::default() };
        filter.read(args.from(2), Reader::List, asking.databases)?;
        Ok(filter)
    }

    /// Reads the conditions of `CLIENT KILL`, or its old form, a single address.
    pub fn of_kill(args: Args<'_>, asking: Asking) -> Result<Self, CommandError> {
        let mut filter = Self { asking: asking.client, ..Self::default() };
        match args.from(2) {
            [peer] => filter.conditions.push((Condition::Peer(Wanted::parse(peer)), true)),
            conditions => {
                filter.skip = Some(asking.client);
                filter.read(conditions, Reader::Kill, asking.databases)?;
            }
        }
        Ok(filter)
    }

    fn read(
        &mut self,
        mut rest: &[&[u8]],
        reader: Reader,
        databases: u8,
    ) -> Result<(), CommandError> {
        while let [name, value, after @ ..] = rest {
            rest = after;
            if parse::is(name, "skipme") {
                let (yes, no) = (parse::is(value, "yes"), parse::is(value, "no"));
                if !yes && !no {
                    return Err(CommandError::Syntax);
                }
                self.skip = yes.then_some(self.asking);
                continue;
            }
            let (name, holds) = match name.split_at_checked(4) {
                Some((not, name)) if parse::is(not, "not-") => (name, false),
                Some(_) | None => (*name, true),
            };
            let condition = if parse::is(name, "id") {
                let more = after.iter().take_while(|word| is_number(word)).count();
                rest = &after[more..];
                Condition::of_ids(value, &after[..more], reader)?
            } else if parse::is(name, "db") {
                Condition::of_database(value, databases)?
            } else {
                Condition::parse(name, value, holds)?
            };
            self.add(condition, holds);
        }
        if rest.is_empty() { Ok(()) } else { Err(CommandError::Syntax) }
    }

    /// Refuses a filter that names an unknown user.
    pub fn check_users(self, users: &Users) -> Result<Self, CommandError> {
        for (condition, _) in &self.conditions {
            if let Condition::User(name) = condition
                && users.get(name).is_none()
            {
                return Err(CommandError::Text(format!("ERR No such user '{}'", quoted(name))));
            }
        }
        Ok(self)
    }

    /// Adds a condition, replacing an earlier one of the same kind and polarity.
    fn add(&mut self, condition: Condition, holds: bool) {
        let kind = std::mem::discriminant(&condition);
        self.conditions.retain(|(it, held)| *held != holds || std::mem::discriminant(it) != kind);
        self.conditions.push((condition, holds));
    }

    /// Whether the filter matches the connection; `flags` gives its letters.
    pub fn matches(
        &self,
        session: &Session,
        kind: Kind,
        flags: impl Fn() -> String,
        now: Millis,
    ) -> bool {
        let met = |(condition, holds): &(Condition, bool)| {
            condition.is_met(session, kind, &flags, now) == *holds
        };
        self.skip != Some(session.id) && self.conditions.iter().all(met)
    }
}

fn is_number(word: &[u8]) -> bool {
    number::parse_integer(word).is_some()
}

impl Condition {
    fn of_ids(first: &[u8], more: &[&[u8]], reader: Reader) -> Result<Self, CommandError> {
        let refusal = match reader {
            Reader::List => "ERR Invalid client ID",
            Reader::Kill => "ERR client-id should be greater than 0",
        };
        let mut ids = vec![positive(first, refusal, refusal)?];
        for word in more {
            ids.push(positive(word, refusal, refusal)?);
        }
        ids.sort_unstable();
        Ok(Self::Ids(ids))
    }

    fn of_database(value: &[u8], databases: u8) -> Result<Self, CommandError> {
        let refusal = CommandError::Fixed("ERR DB is not an integer or out of range");
        let number = number::parse_integer(value).ok_or(refusal)?;
        if !(0..i64::from(databases)).contains(&number) {
            let last = databases - 1;
            let text = format!("ERR DB number should be between 0 and {last}");
            return Err(CommandError::Text(text));
        }
        Ok(Self::Database(number))
    }

    /// Parses the condition with this name. `holds` is false if it had the prefix `NOT-`.
    fn parse(name: &[u8], value: &[u8], holds: bool) -> Result<Self, CommandError> {
        let named = |wanted| parse::is(name, wanted);
        Ok(if named("type") {
            Self::Type(Kind::parse(value)?)
        } else if named("addr") {
            Self::Peer(Wanted::parse(value))
        } else if named("laddr") {
            Self::Local(Wanted::parse(value))
        } else if named("ip") {
            Self::Ip(value.to_vec())
        } else if named("user") {
            Self::User(value.to_vec())
        } else if named("name") {
            Self::Name(value.to_vec())
        } else if named("lib-name") {
            Self::LibraryName(value.to_vec())
        } else if named("lib-ver") {
            Self::LibraryVersion(value.to_vec())
        } else if named("flags") {
            check_letters(value, FLAG_LETTERS, "flags")?;
            Self::Flags(value.to_vec())
        } else if named("capa") {
            check_letters(value, CAPABILITY_LETTERS, "capa")?;
            Self::Capable
        } else if named("maxage") && holds {
            let (small, none) = (
                "ERR maxage should be greater than 0",
                "ERR maxage is not an integer or out of range",
            );
            Self::Age(positive(value, small, none)?)
        } else if named("idle") && holds {
            let (small, none) =
                ("ERR idle should be greater than 0", "ERR idle is not an integer or out of range");
            Self::Idle(positive(value, small, none)?)
        } else {
            return Err(CommandError::Syntax);
        })
    }

    fn is_met(
        &self,
        session: &Session,
        kind: Kind,
        flags: &impl Fn() -> String,
        now: Millis,
    ) -> bool {
        let seconds_since = |ms| now.since(Millis(ms)) / 1000;
        match self {
            Self::Ids(ids) => ids.binary_search(&session.id).is_ok(),
            Self::Type(wanted) => *wanted == kind,
            Self::Peer(wanted) => wanted.is(session.client()),
            Self::Local(wanted) => wanted.is(session.local),
            Self::Ip(wanted) => {
                let client = session.client();
                !client.is_unix() && client.ip().to_string().as_bytes() == wanted
            }
            Self::User(wanted) => session.user_name() == wanted,
            Self::Name(wanted) => session.name == *wanted,
            Self::LibraryName(wanted) => session.library_name == *wanted,
            Self::LibraryVersion(wanted) => session.library_version == *wanted,
            Self::Database(wanted) => i64::from(session.database.0) == *wanted,
            Self::Flags(wanted) => {
                let flags = flags();
                wanted.iter().all(|letter| flags.as_bytes().contains(letter))
            }
            Self::Capable => false,
            Self::Age(least) => seconds_since(session.connected_ms) >= *least,
            Self::Idle(least) => seconds_since(session.active_ms) >= *least,
        }
    }
}

fn check_letters(value: &[u8], known: &[u8], what: &str) -> Result<(), CommandError> {
    if value.iter().all(|letter| known.contains(letter)) {
        return Ok(());
    }
    let value = quoted(value);
    Err(CommandError::Text(format!("ERR Unknown {what} found in the provided filter: {value}")))
}

/// Parses a positive integer. `small` is the error for zero or less, and `none` the error for a non-integer.
fn positive(text: &[u8], small: &'static str, none: &'static str) -> Result<u64, CommandError> {
    match number::parse_integer(text) {
        Some(number @ 1..) => Ok(number as u64),
        Some(_) => Err(CommandError::Fixed(small)),
        None => Err(CommandError::Fixed(none)),
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::Database;
    use ringlane_io::listeners::PortKind;

    use super::*;

    fn a_session(id: u64, peer: &str, connected_ms: u64) -> Session {
        let local = "127.0.0.1:6379".parse().expect("an address");
        Session::new(id, PortKind::Main, peer.parse().expect("an address"), local, connected_ms)
    }

    /// Three clients, 10, 20 and 30 seconds old, that have been silent ever since.
    fn sessions() -> [Session; 3] {
        let mut sessions = [
            a_session(1, "10.0.0.1:1", 30_000),
            a_session(2, "[::ffff:10.0.0.2]:2", 20_000),
            a_session(3, "[::1]:3", 10_000),
        ];
        sessions[0].name = b"worker".to_vec();
        sessions[1].library_name = b"redis-py".to_vec();
        sessions[1].library_version = b"7.0".to_vec();
        sessions[2].database = Database(4);
        sessions[2].access_options.marks_used = false;
        sessions
    }

    /// Returns the clients that match when client 2 sends `CLIENT LIST` or `CLIENT KILL` with these arguments.
    fn meant(list: bool, words: &[&str]) -> Result<Vec<u64>, String> {
        let mut args: Vec<&[u8]> = vec![b"client", b"verb"];
        args.extend(words.iter().map(|word| word.as_bytes()));
        let args = Args::new(&args, &[]);
        let asking = Asking { client: 2, databases: 16 };
        let filter =
            if list { Filter::of_list(args, asking) } else { Filter::of_kill(args, asking) }
                .and_then(|it| it.check_users(&Users::default()));
        let filter = filter.map_err(|error| error.to_string())?;
        let flags = |session: &Session| {
            if session.access_options.marks_used { "N" } else { "T" }.to_owned()
        };
        let matches =
            |it: &&Session| filter.matches(it, Kind::Normal, || flags(it), Millis(40_000));
        Ok(sessions().iter().filter(matches).map(|it| it.id).collect())
    }

    #[test]
    fn kill_means_the_clients_that_all_conditions_hold_for() {
        for (words, clients) in [
            (&["10.0.0.1:1"][..], &[1][..]),
            (&["10.0.0.2:2"], &[2]),
            (&["10.0.0.9:1"], &[]),
            (&["ID", "3"], &[3]),
            (&["id", "2"], &[]),
            (&["id", "2", "skipme", "no"], &[2]),
            (&["id", "1", "2", "3", "addr", "10.0.0.1:1"], &[1]),
            (&["id", "1", "id", "3"], &[3]),
            (&["type", "normal"], &[1, 3]),
            (&["type", "normal", "skipme", "NO"], &[1, 2, 3]),
            (&["type", "pubsub", "skipme", "no"], &[]),
            (&["maxage", "20", "skipme", "no"], &[2, 3]),
            (&["addr", "[::1]:3", "user", "default"], &[3]),
            (&["addr", "[::1]:3", "id", "1"], &[]),
            (&["laddr", "127.0.0.1:6379"], &[1, 3]),
            (&["laddr", "127.0.0.1:1"], &[]),
            (&["not-addr", "[::1]:3"], &[1]),
        ] {
            assert_eq!(meant(false, words), Ok(clients.to_vec()), "{words:?}");
        }
        for (words, error) in [
            (&["id", "abc"][..], "ERR client-id should be greater than 0"),
            (&["id", "0"], "ERR client-id should be greater than 0"),
            (&["maxage", "-1"], "ERR maxage should be greater than 0"),
            (&["maxage", "x"], "ERR maxage is not an integer or out of range"),
            (&["foo", "bar"], "ERR syntax error"),
            (&["skipme", "maybe"], "ERR syntax error"),
            (&["addr", "1:1", "laddr"], "ERR syntax error"),
            (&["type", "foo"], "ERR Unknown client type 'foo'"),
            (&["user", "foo"], "ERR No such user 'foo'"),
        ] {
            assert_eq!(meant(false, words), Err(error.to_owned()), "{words:?}");
        }
    }

    #[test]
    fn lists_are_filtered_by_every_condition() {
        for (words, clients) in [
            (&[][..], &[1, 2, 3][..]),
            (&["id", "9", "2", "1"], &[1, 2]),
            (&["not-id", "2"], &[1, 3]),
            (&["skipme", "yes"], &[1, 3]),
            (&["name", "worker"], &[1]),
            (&["not-name", "worker", "maxage", "25"], &[3]),
            (&["lib-name", "redis-py", "lib-ver", "7.0"], &[2]),
            (&["not-lib-name", "redis-py"], &[1, 3]),
            (&["db", "4"], &[3]),
            (&["not-db", "4"], &[1, 2]),
            (&["flags", "T"], &[3]),
            (&["not-flags", "T"], &[1, 2]),
            (&["ip", "10.0.0.2"], &[2]),
            (&["not-ip", "::1"], &[1, 2]),
            (&["idle", "20"], &[2, 3]),
            (&["capa", "r"], &[]),
            (&["not-capa", "r", "not-type", "pubsub", "user", "default"], &[1, 2, 3]),
            (&["not-user", "default"], &[]),
        ] {
            assert_eq!(meant(true, words), Ok(clients.to_vec()), "{words:?}");
        }
        for (words, error) in [
            (&["type"][..], "ERR syntax error"),
            (&["id"], "ERR syntax error"),
            (&["foo", "bar"], "ERR syntax error"),
            (&["not-maxage", "5"], "ERR syntax error"),
            (&["id", "a"], "ERR Invalid client ID"),
            (&["id", "1", "0"], "ERR Invalid client ID"),
            (&["type", "foo"], "ERR Unknown client type 'foo'"),
            (&["flags", "ZZ"], "ERR Unknown flags found in the provided filter: ZZ"),
            (&["db", "a"], "ERR DB is not an integer or out of range"),
            (&["db", "16"], "ERR DB number should be between 0 and 15"),
            (&["not-db", "-1"], "ERR DB number should be between 0 and 15"),
            (&["capa", "rz"], "ERR Unknown capa found in the provided filter: rz"),
            (&["idle", "a"], "ERR idle is not an integer or out of range"),
            (&["idle", "0"], "ERR idle should be greater than 0"),
        ] {
            assert_eq!(meant(true, words), Err(error.to_owned()), "{words:?}");
        }
    }
}
