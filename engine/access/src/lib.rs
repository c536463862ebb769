//! This crate defines ACL users, their rules, and the check of a command against them. It has no sockets, files,
//! threads or clocks. The rules are those of Redis 7 and Valkey 9.1: <https://valkey.io/topics/acl/>.
//!
//! ```text
//! Users ── User ─┬─ Passwords
//!                └─ Selector ─┬─ Commands   a bitmap by `CommandSpec::id`
//!                             ├─ Patterns   one list each for keys, tags and channels
//!                             └─ Databases
//! ```

mod users;

mod check;
mod user;

mod commands;
mod databases;
mod passwords;
mod patterns;
mod selector;

mod declarations;
mod denial;
mod error;
mod limits;
mod log;
mod syntax;

pub use declarations::Declarations;
pub use denial::{Denial, Reason};
pub use error::AclError;
pub use limits::*;
pub use log::{AclLog, LogContext, LogEntry, LogEvent};
pub use selector::SelectorDescription;
pub use syntax::PubsubDefault;
pub use user::{DEFAULT_USER, Description, User, UserId};
pub use users::Users;
