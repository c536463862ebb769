//! Defines the errors that a command can return. The messages are those of Redis, because clients match them.

use std::borrow::Cow;
use std::fmt;

use ringlane_base::Millis;
use ringlane_store::{EditError, OutOfMemory, WrongType};

/// The conditions under which a blocked command is woken.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wait {
    /// The deadline on the steady clock, or `None` to block indefinitely.
    pub until: Option<Millis>,
    /// The time on the steady clock at which the command is retried even if no key has changed, as XREADGROUP with
    /// CLAIM needs.
    pub again: Option<Millis>,
    /// Replacement arguments for the retry, in which relative positions such as the `$` of XREAD are resolved. `None`
    /// keeps the original arguments.
    pub arguments: Option<Vec<Vec<u8>>>,
}

/// The error of a command. Unless a variant says otherwise, the store is unchanged and the connection stays open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandError {
    /// The key holds another type.
    WrongType,
    /// The destination key has the wrong type. Unlike `WrongType`, this error ends a blocked command.
    WrongDestination,
    Syntax,
    NotAnInteger,
    NotAFloat,
    /// An increment or decrement would leave the range of 64 bits.
    Overflow,
    /// An INCRBYFLOAT would give NaN or infinity.
    NotFinite,
    NoSuchKey,
    /// The source and the destination of COPY or MOVE are the same.
    SameObject,
    /// The value would exceed `proto-max-bulk-len`.
    StringTooLong,
    /// A key of more than 16 MiB.
    KeyTooLong,
    OffsetOutOfRange,
    /// An expiry is not positive, or overflows. The field is the command's name in lower case.
    InvalidExpire(&'static str),
    DatabaseOutOfRange,
    /// `maxmemory` is reached and nothing can be evicted.
    OutOfMemory,
    /// The number of arguments is wrong. The field is the command's name in lower case.
    WrongArity(&'static str),
    /// There are more than `CommandSpec::arguments_max` arguments. The field is the command's name in lower case.
    TooManyArguments(&'static str),
    /// Not a failure: the command has found no data, and `Context::waiting` allows it to block. It runs again when one
    /// of its keys changes.
    Blocked(Box<Wait>),
    /// Not a failure: the command would take too long for one turn (`HandlerLimits::claim`). It has made no change and
    /// written no reply, and runs again on a helper thread without that limit.
    Offload,
    /// Not a failure: the command needs the values of the keys in `Context::lookups`. It has made no change and written
    /// no reply, and runs again once the caller has looked them up.
    LooksUp,
    /// Any other constant message, including its error code (`ERR …`).
    Fixed(&'static str),
    /// Any other message, including its error code (`ERR …`). It must not contain line breaks.
    Text(String),
    /// A message that quotes a client's raw bytes. It must not contain line breaks.
    Bytes(Vec<u8>),
}

impl CommandError {
    /// Returns the message that is sent to the client.
    pub fn text(&self) -> Cow<'_, [u8]> {
        match self {
            Self::Bytes(text) => Cow::Borrowed(text),
            error => Cow::Owned(error.to_string().into_bytes()),
        }
    }
}

impl fmt::Display for CommandError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::WrongType | Self::WrongDestination => {
                "WRONGTYPE Operation against a key holding the wrong kind of value"
            }
            Self::Syntax => "ERR syntax error",
            Self::NotAnInteger => "ERR value is not an integer or out of range",
            Self::NotAFloat => "ERR value is not a valid float",
            Self::Overflow => "ERR increment or decrement would overflow",
            Self::NotFinite => "ERR increment would produce NaN or Infinity",
            Self::NoSuchKey => "ERR no such key",
            Self::SameObject => "ERR source and destination objects are the same",
            Self::StringTooLong => "ERR string exceeds maximum allowed size (proto-max-bulk-len)",
            Self::KeyTooLong => "ERR key exceeds the maximum allowed size of 16 MiB",
            Self::OffsetOutOfRange => "ERR offset is out of range",
            Self::InvalidExpire(name) => {
                return write!(formatter, "ERR invalid expire time in '{name}' command");
            }
            Self::DatabaseOutOfRange => "ERR DB index is out of range",
            Self::OutOfMemory => "OOM command not allowed when used memory > 'maxmemory'.",
            Self::WrongArity(name) => {
                return write!(formatter, "ERR wrong number of arguments for '{name}' command");
            }
            Self::TooManyArguments(name) => {
                let most = crate::table::find(name.as_bytes())
                    .map_or(crate::spec::SERVER_ARGUMENTS_MAX, crate::CommandSpec::arguments_max);
                return write!(
                    formatter,
                    "ERR too many arguments for '{name}' command, which takes {most}"
                );
            }
            Self::Blocked(_) => "ERR the command would wait",
            Self::Offload => "ERR the command would take too long here",
            Self::LooksUp => "ERR the command reads other keys",
            Self::Fixed(text) => text,
            Self::Text(text) => text,
            Self::Bytes(text) => &String::from_utf8_lossy(text),
        };
        formatter.write_str(text)
    }
}

impl From<OutOfMemory> for CommandError {
    fn from(_: OutOfMemory) -> Self {
        Self::OutOfMemory
    }
}

impl From<WrongType> for CommandError {
    fn from(_: WrongType) -> Self {
        Self::WrongType
    }
}

impl From<EditError> for CommandError {
    fn from(error: EditError) -> Self {
        match error {
            EditError::WrongType => Self::WrongType,
            EditError::OutOfMemory => Self::OutOfMemory,
        }
    }
}

impl std::error::Error for CommandError {}
