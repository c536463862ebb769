//! Defines the table of all users, and authenticates against it.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::error::{AclError, Cause, check_limit, shown};
use crate::passwords::{Hash, Passwords};
use crate::syntax::{PubsubDefault, Source};
use crate::{
    DEFAULT_USER, Declarations, TABLE_BYTES_MAX, TOKEN_BYTES_MIN, USER_BYTES_MAX, USERS_MAX, User,
    UserId,
};

/// An immutable table of users. A change returns a table of the next version, which shares the unchanged users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Users {
    version: u64,
    /// Sorted by id, so `default` is the first.
    by_id: Vec<Arc<User>>,
    /// The users of `by_id`, sorted by name.
    by_name: Vec<Arc<User>>,
    /// The sum of `User::table_bytes`.
    bytes: usize,
}

impl Default for Users {
    /// Version 0, in which `default` is unrestricted and needs no password.
    fn default() -> Self {
        let users = vec![Arc::new(User::initial())];
        Self { version: 0, bytes: users[0].table_bytes(), by_id: users.clone(), by_name: users }
    }
}

impl Users {
    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn get(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.name_position(name).ok().map(|at| &self.by_name[at])
    }

    pub fn by_id(&self, id: UserId) -> Option<&Arc<User>> {
        self.id_position(id).ok().map(|at| &self.by_id[at])
    }

    /// The current state of a user. None if it was deleted, even if its name is in use again.
    pub fn successor(&self, user: &User) -> Option<&Arc<User>> {
        self.by_id(user.id()).filter(|current| current.created_version() == user.created_version())
    }

    pub fn default_user(&self) -> &Arc<User> {
        &self.by_id[0]
    }

    /// All users, sorted by name.
    pub fn iter(&self) -> std::slice::Iter<'_, Arc<User>> {
        self.by_name.iter()
    }

    /// The user of this name, if it is enabled and accepts the password. An unknown name takes the same work.
    pub fn authenticate(&self, name: &[u8], password: &[u8]) -> Option<&Arc<User>> {
        let user = self.get(name);
        let is_accepted = user.unwrap_or(self.default_user()).passwords().accepts(password);
        let is_accepted = std::hint::black_box(is_accepted);
        user.filter(|user| is_accepted && user.is_enabled())
    }

    /// The user of a bearer token: the only one that has it as a password of at least `TOKEN_BYTES_MIN`, or else
    /// `default` if that accepts it. None if that user is disabled.
    pub fn by_token(&self, token: &[u8]) -> Option<&Arc<User>> {
        let hash = Hash::of_attempt(token);
        let has_token =
            |user: &&Arc<User>| hash.is_some_and(|hash| user.passwords().contains(hash));
        let mut owners = self.iter().filter(has_token);
        let owner = if token.len() >= TOKEN_BYTES_MIN {
            owners.next().filter(|_| owners.count() == 0)
        } else {
            None
        };
        let default =
            Some(self.default_user()).filter(|user| has_token(user) || user.has_no_password());
        owner.or(default).filter(|user| user.is_enabled())
    }

    /// Creates or changes a user, as ACL SETUSER does.
    ///
    /// # Errors
    /// The name or a rule is invalid, or a limit is exceeded.
    pub fn with_rules(
        &self,
        name: &[u8],
        rules: &[impl AsRef<[u8]>],
        pubsub: PubsubDefault,
    ) -> Result<Self, AclError> {
        let (mut next, source) =
            (self.clone().with_version(self.next_version()), Source::Input(pubsub));
        let user = match self.get(name) {
            Some(user) => User::clone(user),
            None => User::new(name, source)?.created_in(next.version),
        };
        let user = user
            .with_rules(rules, source)
            .map_err(|error| error.in_place("ACL SETUSER modifier"))?;
        next.insert(self.share(user))?;
        Ok(next)
    }

    /// Deletes users, as ACL DELUSER does, and also returns how many of them existed.
    ///
    /// # Errors
    /// One of the names is `default`.
    pub fn without(&self, names: &[impl AsRef<[u8]>]) -> Result<(Self, usize), AclError> {
        let deleted: BTreeSet<_> =
            names.iter().filter_map(|name| Some(self.get(name.as_ref())?.id())).collect();
        if deleted.contains(&UserId::DEFAULT) {
            return Err(AclError("The 'default' user cannot be removed".to_owned()));
        }
        let mut next = self.clone().with_version(self.next_version());
        next.by_id.retain(|user| !deleted.contains(&user.id()));
        next.by_name.retain(|user| !deleted.contains(&user.id()));
        next.bytes = next.iter().map(|user| user.table_bytes()).sum();
        Ok((next, deleted.len()))
    }

    /// Makes this the only password of `default`; an empty one means `nopass`. The version stays the same.
    #[must_use]
    pub fn with_requirepass(&self, password: &[u8]) -> Self {
        let passwords =
            if password.is_empty() { Passwords::any() } else { Passwords::only(password) };
        let mut next = self.clone();
        next.place(self.share(self.default_user().with_passwords(passwords)));
        next
    }

    #[must_use]
    pub fn with_version(self, version: u64) -> Self {
        Self { version, ..self }
    }

    /// Replaces all users, as ACL LOAD does. `default` returns to its initial state unless it is declared.
    #[must_use]
    pub fn with_declared(&self, declared: &Declarations) -> Self {
        let mut next = declared.users().clone().with_version(self.next_version());
        for user in declared.users() {
            let created =
                self.get(user.name()).map_or(next.version, |known| known.created_version());
            next.place(self.share(User::clone(user).created_in(created)));
        }
        next
    }

    /// Replaces all users with those of the Raft log, which are given by name and `User::encode`. `default` returns
    /// to its initial state if it is missing. A user that cannot be read has an error, and no access.
    pub fn with_encoded<'a>(
        &self,
        version: u64,
        users: impl IntoIterator<Item = (&'a [u8], &'a [u8])>,
    ) -> (Self, Vec<AclError>) {
        let (mut next, mut errors) = (Self::default().with_version(version), Vec::new());
        next.place(self.share(User::initial()));
        for (name, encoding) in users {
            let mut report = |cause: Cause| {
                errors.push(AclError(format!(
                    "The user '{}' cannot be read, and has no access: {cause}",
                    shown(name)
                )));
            };
            let user = match self.get(name).filter(|known| known.encode() == encoding) {
                Some(known) => Ok(Arc::clone(known)),
                None => User::decode(name, encoding)
                    .or_else(|cause| User::new(name, Source::Encoding).inspect(|_| report(cause)))
                    .map(Arc::new),
            };
            match user.and_then(|user| next.check_id(&user).map(|()| user)) {
                Ok(user) => next.place(user),
                Err(cause) => report(cause),
            }
        }
        (next, errors)
    }

    /// Compares names and rules, but no versions.
    pub fn has_same_rules(&self, other: &Self) -> bool {
        let own = self.iter().map(|user| (user.name(), user.rules()));
        own.eq(other.iter().map(|user| (user.name(), user.rules())))
    }

    /// The text of the ACL file.
    pub fn file_text(&self) -> Vec<u8> {
        let mut text = Vec::new();
        for user in self {
            text.extend(user.line());
            text.push(b'\n');
        }
        text
    }

    /// Adds or replaces a user, if the limits allow it. The largest possible `default` always has room.
    pub(crate) fn insert(&mut self, user: Arc<User>) -> Result<(), Cause> {
        self.check_id(&user)?;
        if user.name() != DEFAULT_USER {
            let replaced = self.by_id(user.id());
            check_limit(self.by_id.len() + usize::from(replaced.is_none()), USERS_MAX, "users")?;
            let freed =
                self.default_user().table_bytes() + replaced.map_or(0, |it| it.table_bytes());
            check_limit(
                USER_BYTES_MAX + self.bytes - freed + user.table_bytes(),
                TABLE_BYTES_MAX,
                "bytes in all users",
            )?;
        }
        self.place(user);
        Ok(())
    }

    fn check_id(&self, user: &User) -> Result<(), Cause> {
        let is_taken = self.by_id(user.id()).is_some_and(|other| other.name() != user.name());
        if is_taken { Err(Cause::IdTaken) } else { Ok(()) }
    }

    fn place(&mut self, user: Arc<User>) {
        self.bytes += user.table_bytes();
        match self.id_position(user.id()) {
            Ok(at) => {
                self.bytes -=
                    std::mem::replace(&mut self.by_id[at], Arc::clone(&user)).table_bytes();
            }
            Err(at) => self.by_id.insert(at, Arc::clone(&user)),
        }
        match self.name_position(user.name()) {
            Ok(at) => self.by_name[at] = user,
            Err(at) => self.by_name.insert(at, user),
        }
    }

    /// Returns this table's allocation for a user that has not changed.
    fn share(&self, user: User) -> Arc<User> {
        self.by_id(user.id())
            .filter(|known| ***known == user)
            .cloned()
            .unwrap_or_else(|| Arc::new(user))
    }

    fn next_version(&self) -> u64 {
        self.version.saturating_add(1)
    }

    fn id_position(&self, id: UserId) -> Result<usize, usize> {
        self.by_id.binary_search_by_key(&id, |user| user.id())
    }

    fn name_position(&self, name: &[u8]) -> Result<usize, usize> {
        self.by_name.binary_search_by(|user| user.name().cmp(name))
    }
}

impl<'a> IntoIterator for &'a Users {
    type Item = &'a Arc<User>;
    type IntoIter = std::slice::Iter<'a, Arc<User>>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}
