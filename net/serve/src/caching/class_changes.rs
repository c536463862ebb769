//! This file follows the classes in a cluster's table, and keeps the changes that clients of this lane wait for. The Raft log
//! replaces the whole set if its version matches, so a change is proposed until a newer version contains it.

use ringlane_base::Millis;
use ringlane_command::CommandError;
use ringlane_resp::Version;
use ringlane_store::{Class, Classes, Store};

use crate::message::gather::Recipient;

/// A proposal has no answer, and is repeated after this time.
const REPEAT_MS: u64 = 250;

const NOT_CONFIRMED: CommandError = CommandError::Fixed(
    "UNKNOWN The Raft leader has not confirmed the change of classes. It is safe to repeat the command.",
);

pub enum Change {
    Set(Box<Class>),
    Delete(Vec<u8>),
}

pub struct Pending {
    pub(super) to: Recipient,
    pub(super) protocol: Version,
    /// The reply to a deletion.
    pub(super) count: Option<i64>,
    change: Change,
    deadline: Millis,
    /// The version on which the last proposal was based, and its time.
    proposed: Option<(u64, Millis)>,
}

pub enum Next {
    Wait,
    Propose(Classes),
    Finish(Result<(), CommandError>),
}

impl Pending {
    pub fn new(change: Change, to: Recipient, protocol: Version, deadline: Millis) -> Self {
        Self { to, protocol, count: None, change, deadline, proposed: None }
    }

    /// Returns these classes with the change.
    pub fn apply(&mut self, classes: &Classes) -> Result<Classes, String> {
        match &self.change {
            Change::Set(class) => classes.with((**class).clone()),
            Change::Delete(name) => {
                self.count = self.count.max(Some(classes.named(name).is_some().into()));
                Ok(classes.without(name))
            }
        }
    }

    pub fn next(&mut self, version: u64, classes: &Classes, now: Millis) -> Next {
        if self
            .proposed
            .is_some_and(|(based_on, at)| based_on == version && now.since(at) < REPEAT_MS)
        {
            return Next::Wait;
        }
        // A change that seems needless is proposed too, because this lane's table may be old.
        let is_newer =
            self.proposed.replace((version, now)).is_some_and(|(based_on, _)| based_on != version);
        match self.apply(classes) {
            Err(reason) => Next::Finish(Err(refusal(&reason))),
            Ok(changed) if is_newer && changed == *classes => Next::Finish(Ok(())),
            Ok(_) if now >= self.deadline => Next::Finish(Err(NOT_CONFIRMED)),
            Ok(changed) => Next::Propose(changed),
        }
    }
}

pub fn refusal(reason: &str) -> CommandError {
    CommandError::Text(format!("ERR {}", reason.replace(['\r', '\n'], " ")))
}

#[derive(Default)]
pub struct ClassChanges {
    /// Each client has at most one.
    pub(super) pending: Vec<Pending>,
    version: u64,
    encoded: Vec<u8>,
}

impl ClassChanges {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// The version of the lane's classes. It is 0 on a standalone server.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Gives the store the classes of a table. Returns whether they are new.
    pub fn adopt(&mut self, (version, encoded): (u64, &[u8]), store: &mut Store) -> bool {
        self.version = version;
        if self.encoded == encoded {
            return false;
        }
        self.encoded = encoded.to_vec();
        match if version == 0 { Ok(Classes::default()) } else { Classes::decode(encoded) } {
            Ok(classes) => store.set_classes(&classes),
            Err(error) => tracing::error!(
                ?error,
                "The cluster's classes cannot be read, so this lane keeps its own."
            ),
        }
        true
    }
}
