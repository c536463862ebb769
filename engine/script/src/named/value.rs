//! Defines what the analysis knows about the value of an expression, and what a script may do with such a value.
//! `None` means that the script may use an undeclared key.

use ringlane_command::spec::Keys;
use ringlane_command::{Flags, table};

use super::lexer::is_plain_integer;

/// More arguments than any call can have.
const UNBOUNDED: usize = usize::MAX / 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    Unknown,
    /// Any number of unknown values, from a call or from `...`.
    Several,
    Literal(&'a [u8]),
    /// A declared key, or nil.
    Key,
    /// Any number of declared keys, from `unpack(KEYS)`.
    SeveralKeys,
    /// The function `unpack`.
    Unpack,
    /// The function `ipairs` or `pairs`.
    Pairs,
    /// `KEYS`, or the first parameter of a library's function.
    KeyTable,
    /// The results of `ipairs(KEYS)`, which include the table.
    KeyIterator,
    /// The table `redis`.
    Api,
    /// `redis.call` or `redis.pcall`.
    Call,
    /// `redis.register_function`.
    Register,
    /// A function whose first parameter is taken for the table of keys, or a table that holds one.
    Callback,
}

impl Value<'_> {
    pub fn of_global(name: &[u8], is_library: bool) -> Option<Self> {
        Some(match name {
            b"KEYS" if !is_library => Self::KeyTable,
            b"redis" | b"server" => Self::Api,
            b"unpack" => Self::Unpack,
            b"ipairs" | b"pairs" => Self::Pairs,
            // Through these, a script could call commands or change KEYS unseen.
            b"_G" | b"load" | b"loadstring" | b"getfenv" | b"setfenv" | b"rawset" | b"rawget"
            | b"setmetatable" => return None,
            _ => Self::Unknown,
        })
    }

    /// Lets the value go where the analysis does not follow it.
    pub fn escape(self) -> Option<Self> {
        match self {
            Self::Unknown
            | Self::Several
            | Self::Literal(_)
            | Self::Key
            | Self::SeveralKeys
            | Self::Unpack
            | Self::Pairs => Some(Self::Unknown),
            Self::KeyTable
            | Self::KeyIterator
            | Self::Api
            | Self::Call
            | Self::Register
            | Self::Callback => None,
        }
    }

    /// Returns what is known of a local variable that begins with this value, or of the value in parentheses.
    pub fn stored(self) -> Option<Self> {
        if matches!(self, Self::Key | Self::Unpack | Self::Pairs | Self::Callback) {
            return Some(self);
        }
        self.escape()
    }

    /// Allows an assignment to the variable or field that has this value, if nothing is assumed about it.
    pub fn assign(self) -> Option<()> {
        (self == Self::Unknown).then_some(())
    }

    /// `value.name`, or `value[…]` without a name.
    pub fn index(self, name: Option<&[u8]>) -> Option<Self> {
        match (self, name) {
            (Self::KeyTable, None) => Some(Self::Key),
            (Self::Api, Some(b"call" | b"pcall")) => Some(Self::Call),
            (Self::Api, Some(b"register_function")) => Some(Self::Register),
            (Self::Api, Some(_)) => Some(Self::Unknown),
            _ => self.escape(),
        }
    }

    pub fn call(self, arguments: &[Self]) -> Option<Self> {
        match (self, arguments) {
            (Self::Unpack, [Self::KeyTable]) => return Some(Self::SeveralKeys),
            (Self::Pairs, [Self::KeyTable]) => return Some(Self::KeyIterator),
            (Self::Register, [others @ .., Self::Callback] | others) => escape_all(others)?,
            (Self::Call, _) => {
                escape_all(arguments).filter(|()| has_only_declared_keys(arguments))?;
            }
            _ => self.escape().and(escape_all(arguments))?,
        }
        Some(Self::Several)
    }
}

pub fn escape_all(values: &[Value<'_>]) -> Option<()> {
    values.iter().try_for_each(|value| value.escape().map(drop))
}

/// Returns whether the command with these arguments, including its name, takes all its keys from KEYS.
fn has_only_declared_keys(arguments: &[Value<'_>]) -> bool {
    let [Value::Literal(name), ..] = arguments else { return false };
    // An unknown command accesses no key.
    let Some(mut spec) = table::lookup(name) else { return true };
    let word = |position: usize| {
        if let Some(Value::Literal(text)) = arguments.get(position) { *text } else { &b"\0"[..] }
    };
    if !spec.subcommands.is_empty() {
        let Some(found) = spec.subcommand(word(1)) else { return false };
        spec = found;
    }
    let has_static_positions = match spec.keys {
        Keys::None | Keys::First | Keys::FirstTwo | Keys::Second | Keys::All | Keys::From(_) => {
            true
        }
        Keys::Counted(at) => is_plain_integer(word(at)),
        Keys::ToCounted => is_plain_integer(word(2)),
        Keys::Pairs
        | Keys::AllButLast
        | Keys::CountedPairs(_)
        | Keys::Streams
        | Keys::AndStore
        | Keys::AndStoreDist => false,
    };
    // In another database, a declared name refers to a different key.
    let leaves_database =
        spec.flags.contains(Flags::SELECTS_DATABASE) || spec.second_database.is_some();
    if !has_static_positions
        || leaves_database
        || spec.formed_keys.is_some()
        || spec.is_on_databases()
    {
        return false;
    }
    // Lua expands the last argument, which then fills all later positions.
    let last = arguments.len() - 1;
    let expands = matches!(arguments[last], Value::Several | Value::SeveralKeys);
    spec.key_positions(if expands { UNBOUNDED } else { arguments.len() }, word)
        .take(arguments.len())
        .all(|position| matches!(arguments[position.min(last)], Value::Key | Value::SeveralKeys))
}
