//! Keeps apart what the scripts of different users leave in one interpreter. The globals are read-only, so only these
//! outlive a run: the variables of function libraries, the options of cjson, the state of `math.random`, and the last
//! KEYS and ARGV. Each restricted user has its own set of them, and all unrestricted users share one.

use std::collections::VecDeque;

use ringlane_access::{User, UserId};

use crate::functions::LaneFunctions;
use crate::vm::{LibraryState, Vm};

/// The most users whose state an interpreter keeps while another user's scripts run. Beyond that, the restricted user
/// that has been idle longest starts afresh.
pub const IDLE_USERS_MAX: usize = 64;

/// Identifies whose state it is: a restricted user's id and `User::created_version`, which tells a recreated user from
/// the deleted one. `None` stands for all unrestricted users.
type Owner = Option<(UserId, u64)>;

struct Idle {
    owner: Owner,
    functions: LaneFunctions,
    state: LibraryState,
}

#[derive(Default)]
pub struct Isolation {
    current: Owner,
    /// The state of the other users, with the most recently active one last.
    idle: VecDeque<Idle>,
}

impl Isolation {
    #[inline]
    pub fn is_current(&self, user: Option<&User>) -> bool {
        self.current == owner(user)
    }

    /// Puts the current user's state aside, and installs this user's. `seed` starts a new user's random numbers.
    pub fn switch(
        &mut self,
        user: Option<&User>,
        seed: u64,
        vm: &mut Vm,
        functions: &mut LaneFunctions,
    ) {
        let owner = owner(user);
        let known = self.idle.iter().rposition(|it| it.owner == owner);
        let next = known.and_then(|at| self.idle.remove(at)).unwrap_or_else(|| Idle {
            owner,
            functions: LaneFunctions::default(),
            state: LibraryState::seeded(seed),
        });
        self.idle.push_back(Idle {
            owner: std::mem::replace(&mut self.current, owner),
            functions: std::mem::replace(functions, next.functions),
            state: vm.replace_state(next.state),
        });
        if self.idle.len() > IDLE_USERS_MAX
            && let Some(at) = self.idle.iter().position(|it| it.owner.is_some())
            && let Some(oldest) = self.idle.remove(at)
        {
            oldest.functions.release(vm);
        }
    }
}

#[inline]
fn owner(user: Option<&User>) -> Owner {
    user.map(|user| (user.id(), user.created_version()))
}
