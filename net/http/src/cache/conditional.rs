//! Runs an operation on a key if the request's preconditions hold, with no write between the check and the operation.
//!
//! SET and DELEX check a single condition themselves. Everything else watches the key, checks its digest here, and
//! tries again if the key changes before EXEC. A write-through cannot use a transaction, so it makes the digest that
//! was checked its condition instead.

use axum::http::StatusCode;
use ringlane_resp::Value;

use crate::cache::backing::Backing;
use crate::cache::maps::{bytes, text};
use crate::cache::metadata;
use crate::cache::numbers::{Delta, Stamp};
use crate::cache::operation::{
    Condition, Found, Level, Operation, Options, Told, Write, Written, at_level, deleted, found,
    incremented, missing, read_value, refused, run_command, written,
};
use crate::cache::queries::WriteQuery;
use crate::conditions::{Preconditions, Versions, digest_of};
use crate::problem::Problem;
use crate::state::State;

/// How often an operation is tried while other clients keep changing its key.
const ATTEMPTS_MAX: usize = 100;

/// The key of a request, and what the request demands of it.
pub struct Target {
    pub key: Vec<u8>,
    pub options: Options,
    pub preconditions: Preconditions,
}

/// What an operation does with a key that does not exist.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfAbsent {
    Create,
    /// 404 takes precedence over 412 (RFC 9110, section 13.2.1).
    NotFound,
}

impl Target {
    pub async fn read_value(&self, state: &State) -> Result<Vec<u8>, Problem> {
        // GETEX does not fill a miss.
        let needs_fill = self.options.ttl.is_some() && Backing::of(state, &self.key).fills_misses;
        if self.preconditions.is_empty() && !needs_fill {
            return read_value(state, &self.key, self.options).await;
        }
        Ok(Box::pin(self.read_entry(state)).await?.value)
    }

    pub async fn read_entry(&self, state: &State) -> Result<Found, Problem> {
        let told = Told::Entry.extended(metadata::is_available(state, [&self.key[..]]).await?);
        let loaded = if Backing::of(state, &self.key).fills_misses {
            Some(self.load(state).await?.ok_or_else(missing)?)
        } else {
            None
        };
        let read = if loaded.is_some() && told == Told::Metadata && self.options.ttl.is_none() {
            Operation::inspect(&self.key, self.level())
        } else {
            Operation::read(&self.key, self.options, told)
        };
        match (self.run(state, &read, IfAbsent::NotFound).await.and_then(found), loaded) {
            // The value has left the cache since it was loaded.
            (Err(problem), Some(value)) if problem.status == StatusCode::NOT_FOUND => {
                self.check(Some(digest_of(&value).as_bytes()), IfAbsent::NotFound)?;
                Ok(Found { value, ..Found::default() })
            }
            (result, _) => result,
        }
    }

    /// Sends a GET by itself, which waits for the origin or for the holder of a lease.
    async fn load(&self, state: &State) -> Result<Option<Vec<u8>>, Problem> {
        let reply = run_command(state, self.level(), &[b"GET", &self.key]).await?;
        Ok(if let Value::Bulk(value) = reply { Some(value) } else { None })
    }

    pub async fn write(
        &self,
        state: &State,
        value: &[u8],
        query: &WriteQuery,
        told: Told,
    ) -> Result<Written, Problem> {
        query.check(self.options.ttl, &self.preconditions)?;
        let backing = Backing::of(state, &self.key);
        if backing.has_origin && !self.preconditions.is_empty() {
            // The preconditions also apply to a value that only the origin has.
            self.load(state).await?;
        }
        let told = told.extended(metadata::is_available(state, [&self.key[..]]).await?);
        let write = Write { value, query, backing, told };
        match self.store(state, write).await {
            // The primary may learn of the cluster's upgrade later than this node, and refuse VERSIONED until then.
            Err(problem) if told == Told::Version && problem.text().starts_with("TRYAGAIN ") => {
                self.store(state, Write { told: Told::Value, ..write }).await
            }
            result => result,
        }
    }

    async fn store(&self, state: &State, write: Write<'_>) -> Result<Written, Problem> {
        self.change(
            state,
            write.query.if_version.as_ref(),
            write.backing,
            IfAbsent::Create,
            |condition| Operation::write(&self.key, write, self.options, condition),
            written,
        )
        .await
    }

    pub async fn delete(&self, state: &State, version: Option<&Stamp>) -> Result<(), Problem> {
        if self.single_condition() == Some(Condition::Absent) {
            // Such a request deletes nothing, so the lanes see only auxiliary commands.
            state.require(&[b"DEL", &self.key])?;
        }
        let backing = Backing::of(state, &self.key);
        if backing.has_origin && !self.preconditions.is_empty() {
            self.load(state).await?.ok_or_else(missing)?;
        }
        self.change(
            state,
            version,
            backing,
            IfAbsent::NotFound,
            |condition| Operation::delete(&self.key, self.level(), condition, backing),
            |results, condition| deleted(results, condition, backing),
        )
        .await
    }

    /// Runs the write or deletion that `make` returns for a condition, and lets `interpret` read its replies.
    async fn change<T>(
        &self,
        state: &State,
        version: Option<&Stamp>,
        backing: Backing,
        if_absent: IfAbsent,
        make: impl Fn(Condition<'_>) -> Operation,
        interpret: impl Fn(&[Value], Condition<'_>) -> Result<T, Problem>,
    ) -> Result<T, Problem> {
        if let Some(condition) = version.map(Condition::Version).or_else(|| self.single_condition())
        {
            return interpret(&make(condition).run(state).await?, condition);
        }
        if !backing.writes_through() {
            let results = self.run(state, &make(Condition::None), if_absent).await?;
            return interpret(&results, Condition::None);
        }
        Box::pin(state.pool.in_time(async {
            for _ in 0..ATTEMPTS_MAX {
                let digest =
                    text(&run_command(state, self.level(), &[b"DIGEST", &self.key]).await?);
                self.check(digest.as_deref().map(str::as_bytes), if_absent)?;
                let condition = digest.as_deref().map_or(Condition::Absent, Condition::Digest);
                match interpret(&make(condition).run(state).await?, condition) {
                    Err(problem) if problem.status == StatusCode::PRECONDITION_FAILED => {}
                    result => return result,
                }
            }
            Err(contended())
        }))
        .await
    }

    /// Checks the preconditions for a value with this digest, or for a key that does not exist.
    fn check(&self, digest: Option<&[u8]>, if_absent: IfAbsent) -> Result<(), Problem> {
        if digest.is_none() && if_absent == IfAbsent::NotFound {
            return Err(missing());
        }
        if self.preconditions.hold_for(digest) { Ok(()) } else { Err(refused()) }
    }

    /// Returns the new number, and the milliseconds until the key expires.
    pub async fn increment(&self, state: &State, by: Delta) -> Result<(i64, Option<u64>), Problem> {
        let increment = Operation::increment(&self.key, by, self.options);
        // The request is valid, so an error must be caused by the key's value.
        incremented(
            &self.run(state, &increment, IfAbsent::Create).await.map_err(Problem::of_state)?,
        )
    }

    fn level(&self) -> Level {
        self.options.consistency_level
    }

    /// The preconditions as an option of SET or DELEX, if one expresses them.
    fn single_condition(&self) -> Option<Condition<'_>> {
        match (&self.preconditions.if_match, &self.preconditions.if_none_match) {
            (None, None) => Some(Condition::None),
            (Some(Versions::Any), None) => Some(Condition::Present),
            (None, Some(Versions::Any)) => Some(Condition::Absent),
            (Some(Versions::Digests(digests)), None) if digests.len() == 1 => {
                Some(Condition::Digest(&digests[0]))
            }
            (None, Some(Versions::Digests(digests))) if digests.len() == 1 => {
                Some(Condition::OtherDigest(&digests[0]))
            }
            (Some(_), _) | (None, Some(_)) => None,
        }
    }

    async fn run(
        &self,
        state: &State,
        operation: &Operation,
        if_absent: IfAbsent,
    ) -> Result<Vec<Value>, Problem> {
        if self.preconditions.is_empty() {
            return operation.run(state).await;
        }
        // Boxed, so that requests without preconditions do not carry its state.
        Box::pin(state.pool.in_time(self.run_watched(state, operation, if_absent))).await
    }

    async fn run_watched(
        &self,
        state: &State,
        operation: &Operation,
        if_absent: IfAbsent,
    ) -> Result<Vec<Value>, Problem> {
        let mut check = at_level(self.level());
        check.push(&[b"WATCH", &self.key]);
        check.push(&[b"DIGEST", &self.key]);
        let mut connection = state.pool.open().await?;
        for _ in 0..ATTEMPTS_MAX {
            let answers = connection.exchange(&check, &state.memory).await?;
            if answers.is_cut_short() {
                connection = state.pool.open().await?;
                continue;
            }
            let digest = answers.success(check.commands())?;
            self.check(bytes(&digest), if_absent)?;
            if let Some(results) = operation.run_watched(state, &mut connection).await? {
                return Ok(results);
            }
        }
        Err(contended())
    }
}

fn contended() -> Problem {
    Problem::busy("other clients kept changing the key while its preconditions were checked")
}
