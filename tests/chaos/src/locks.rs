//! This module runs clients that compete for locks, and checks their fencing tokens.
//!
//! Locks are quorum writes, and no fault of a run may lose those, so the check holds throughout. It uses only the
//! tokens that clients received. It does not check mutual exclusion, because a holder may outlive its lock.

use std::{collections::BTreeMap, fmt};

use ringlane_perf::{client::Reply, zipf::Random};

use crate::{
    cache,
    connection::{Connection, command},
    failures::Cause,
    history::Level,
};

/// There are few enough locks for clients to contend, and enough for every node to be the primary of some.
const LOCKS: u64 = 16;
const EXPIRY_MS_MAX: u64 = 200;
const WAIT_MS: u64 = 50;
/// One in this many locks is left to expire.
const ABANDONED_ONE_IN: u64 = 4;

/// A LOCK that returned a token. Times are nanoseconds since the run began.
#[derive(Clone, Copy, Debug)]
struct Grant {
    lock: u64,
    token: u64,
    called_at: u64,
    answered_at: u64,
}

impl fmt::Display for Grant {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [called, answered] = [self.called_at, self.answered_at].map(|at| at as f64 / 1e6);
        write!(
            out,
            "token {} was requested at {called:.3} ms and received at {answered:.3} ms",
            self.token
        )
    }
}

/// What the lock clients saw in one round.
#[derive(Debug, Default)]
pub struct LockHistory {
    grants: Vec<Grant>,
    /// Whether the server is an older release without the LOCK command.
    is_unsupported: bool,
    last_error: Option<String>,
}

impl LockHistory {
    pub fn add(&mut self, other: Self) {
        self.grants.extend(other.grants);
        self.is_unsupported |= other.is_unsupported;
        self.last_error = other.last_error.or(self.last_error.take());
    }

    pub fn tokens(&self) -> usize {
        self.grants.len()
    }

    pub fn is_unsupported(&self) -> bool {
        self.is_unsupported
    }

    fn note_error(&mut self, cause: &Cause) {
        let error = self.last_error.insert(cause.to_string());
        self.is_unsupported |= error.starts_with("ERR unknown command");
    }

    /// Describes a violation, if there is one. The tokens of a lock must differ, and each must be greater than all that
    /// were received before it was requested. Overlapping requests and different locks may have any order.
    pub fn fault(&self) -> Option<String> {
        if self.grants.is_empty() && !self.is_unsupported {
            let error = self.last_error.as_deref().unwrap_or("none");
            return Some(format!("no LOCK succeeded in a whole round; last error: {error}"));
        }
        let mut grants = BTreeMap::new();
        for grant in &self.grants {
            if let Some(other) = grants.insert((grant.lock, grant.token), grant) {
                return Some(format!(
                    "lock:{} gave out a fencing token twice:\n{other}\n{grant}",
                    grant.lock
                ));
            }
        }
        // For each lock, this is the grant that was requested last among those with smaller tokens.
        let mut latest = BTreeMap::new();
        for grant in grants.into_values() {
            let smaller = latest.entry(grant.lock).or_insert(grant);
            if grant.answered_at < smaller.called_at {
                return Some(format!(
                    "the fencing token of lock:{} went back:\n{grant}\n{smaller}",
                    grant.lock
                ));
            }
            if grant.called_at > smaller.called_at {
                *smaller = grant;
            }
        }
        None
    }
}

/// Tries to take a lock, and usually releases it.
pub fn take_and_release(connection: &mut Connection, random: &mut Random) {
    if connection.history.locks.is_unsupported {
        return cache::ping(connection);
    }
    let (lock, expiry_ms) = (random.below(LOCKS), 1 + random.below(EXPIRY_MS_MAX));
    let wait = if random.below(2) == 0 { format!(" WAIT {WAIT_MS}") } else { String::new() };
    let called_at = connection.clock.now();
    let reply =
        connection.call(Level::Quorum, command(&format!("LOCK lock:{lock} {expiry_ms}{wait}")));
    let (answered_at, history) = (connection.clock.now(), &mut connection.history);
    let Some(reply) = reply else {
        history.locks.note_error(&history.failures.last().expect("the call has failed").cause);
        history.failures.pop_if(|_| history.locks.is_unsupported);
        return;
    };
    let Some(token) = reply.text().and_then(|text| text.parse().ok()) else {
        if reply != Reply::Nil {
            history.nonsense.push(format!("LOCK lock:{lock} was answered {reply:?}"));
        }
        return;
    };
    history.locks.grants.push(Grant { lock, token, called_at, answered_at });
    if random.below(ABANDONED_ONE_IN) > 0
        && let Some(reply) =
            connection.call(Level::Quorum, command(&format!("UNLOCK lock:{lock} {token}")))
        && !matches!(reply, Reply::Integer(0 | 1))
    {
        connection.history.nonsense.push(format!("UNLOCK lock:{lock} was answered {reply:?}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault(grants: &[[u64; 4]]) -> Option<String> {
        let grants = grants.iter().map(|&[lock, token, called_at, answered_at]| Grant {
            lock,
            token,
            called_at,
            answered_at,
        });
        LockHistory { grants: grants.collect(), ..LockHistory::default() }.fault()
    }

    #[test]
    fn overlapping_requests_and_different_locks_may_have_any_order() {
        assert_eq!(fault(&[[0, 7, 10, 20], [0, 8, 30, 40]]), None);
        assert_eq!(fault(&[[0, 8, 10, 30], [0, 7, 30, 40]]), None);
        assert_eq!(fault(&[[0, 8, 10, 20], [1, 7, 30, 40], [1, 8, 50, 60]]), None);
    }

    #[test]
    fn a_token_that_goes_back_or_repeats_is_found() {
        let behind_a_slow_request = [[0, 6, 1, 2], [0, 9, 10, 20], [0, 8, 5, 90], [0, 7, 30, 40]];
        assert!(fault(&behind_a_slow_request).unwrap().contains("went back"));
        assert!(fault(&[[0, 7, 10, 40], [0, 7, 20, 30]]).unwrap().contains("twice"));
    }

    #[test]
    fn a_round_without_tokens_passes_only_if_the_server_has_no_locks() {
        for (reply, passes) in [("ERR unknown command 'LOCK'", true), ("TRYAGAIN later", false)] {
            let mut history = LockHistory::default();
            history.note_error(&Cause::Reply(reply.to_owned()));
            assert_eq!(history.fault().is_none(), passes, "{reply}");
        }
    }
}
