//! Defines a user, and reads and writes its rules. `check.rs` answers what a user may do.
//!
//! encoding: | format 1 | creating version 8, little-endian | the rules, as ACL LIST shows them |

use std::fmt;
use std::num::NonZeroU64;

use crate::error::{Cause, RuleError, check_limit, shown};
use crate::limits::{LEGACY_PATTERNS_MAX, LEGACY_PERMISSION_BYTES_MAX, LEGACY_SELECTORS_MAX};
use crate::passwords::{Hash, Passwords};
use crate::selector::{Selector, SelectorDescription};
use crate::syntax::{self, Source};
use crate::{NAME_BYTES_MAX, PASSWORD_BYTES_MAX, PERMISSION_BYTES_MAX, SELECTORS_MAX};

/// The name of the user that every table has.
pub const DEFAULT_USER: &[u8] = b"default";

const FORMAT: u8 = 1;
const HEADER_BYTES: usize = 1 + size_of::<u64>();

/// Identifies a user. It follows from the name, so it is the same on all nodes. No two users of a table share one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UserId(pub NonZeroU64);

impl UserId {
    pub const DEFAULT: Self = Self(NonZeroU64::MIN);

    /// 1 for `default`. Otherwise, the first 64 bits of the name's SHA-256 hash, but at least 2.
    pub fn of(name: &[u8]) -> Self {
        if name == DEFAULT_USER {
            return Self::DEFAULT;
        }
        Self::new(Hash::of(name).leading_bits().max(2)).expect("it is not 0")
    }

    pub fn new(number: u64) -> Option<Self> {
        NonZeroU64::new(number).map(Self)
    }

    pub fn get(self) -> u64 {
        self.0.get()
    }
}

/// The fields of ACL GETUSER.
#[derive(Clone, PartialEq, Eq)]
pub struct Description {
    pub flags: Vec<&'static str>,
    /// SHA-256 hashes in hexadecimal.
    pub passwords: Vec<String>,
    /// The rules outside parentheses.
    pub root: SelectorDescription,
    pub selectors: Vec<SelectorDescription>,
}

/// One immutable state of a user.
#[derive(Clone)]
pub struct User {
    name: Box<[u8]>,
    id: UserId,
    created_version: u64,
    is_enabled: bool,
    /// Only listed, because RESTORE always validates its payload.
    sanitizes_payload: bool,
    passwords: Passwords,
    /// The first holds the rules outside parentheses.
    selectors: Vec<Selector>,
    /// This field and the next follow from those above.
    is_unrestricted: bool,
    rules: Vec<u8>,
}

impl User {
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    pub fn id(&self) -> UserId {
        self.id
    }

    /// The version of the table that created it, which tells it from a deleted user of the same name. It is always 0
    /// for `default`.
    pub fn created_version(&self) -> u64 {
        self.created_version
    }

    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Whether it has `nopass`, and so accepts any password.
    pub fn has_no_password(&self) -> bool {
        self.passwords.accepts_any()
    }

    /// Whether this is one of its passwords, regardless of `off` and `nopass`.
    pub fn has_password(&self, password: &[u8]) -> bool {
        Hash::of_attempt(password).is_some_and(|hash| self.passwords.contains(hash))
    }

    /// Whether every check passes. Like the checks, it ignores `off`, which only prevents logins.
    pub fn is_unrestricted(&self) -> bool {
        self.is_unrestricted
    }

    /// The oldest protocol of a cluster whose nodes can all read its rules.
    pub fn protocol(&self) -> u16 {
        let mut patterns = self.selectors.iter().flat_map(|it| [&it.keys, &it.tags, &it.channels]);
        if self.selectors.len() > 1 + LEGACY_SELECTORS_MAX
            || patterns.any(|it| it.len() > LEGACY_PATTERNS_MAX)
            || self.permissions().len() > LEGACY_PERMISSION_BYTES_MAX
        {
            return 6;
        }
        if self.selectors.iter().all(|selector| selector.tags.is_empty()) { 3 } else { 4 }
    }

    /// Its line in ACL LIST and in the ACL file: `user NAME RULES`.
    pub fn line(&self) -> Vec<u8> {
        [b"user", self.name(), self.rules()].join(&b' ')
    }

    /// The rules that make this user, with hashed passwords.
    pub fn rules(&self) -> &[u8] {
        &self.rules
    }

    pub fn describe(&self) -> Description {
        Description {
            flags: self.flags(),
            passwords: self.passwords.describe(),
            root: self.selectors[0].describe(),
            selectors: self.selectors[1..].iter().map(Selector::describe).collect(),
        }
    }

    /// Everything but the name, for the Raft log.
    pub fn encode(&self) -> Vec<u8> {
        [&[FORMAT][..], &self.created_version.to_le_bytes(), &self.rules].concat()
    }

    pub(crate) fn decode(name: &[u8], encoding: &[u8]) -> Result<Self, Cause> {
        let Some(([FORMAT, version @ ..], rules)) = encoding.split_first_chunk::<HEADER_BYTES>()
        else {
            return Err(Cause::Syntax);
        };
        let user = Self::new(name, Source::Encoding)?.created_in(u64::from_le_bytes(*version));
        user.with_rules(&syntax::words(rules).collect::<Vec<_>>(), Source::Encoding)
            .map_err(|error| error.cause)
    }

    /// A user that is disabled and may run no command.
    pub(crate) fn new(name: &[u8], source: Source) -> Result<Self, Cause> {
        check_limit(name.len(), NAME_BYTES_MAX, "bytes in a username")?;
        if !syntax::is_one_word(name) {
            return Err(Cause::SpaceInName);
        }
        let user = Self {
            name: name.into(),
            id: UserId::of(name),
            created_version: 0,
            is_enabled: false,
            sanitizes_payload: true,
            passwords: Passwords::default(),
            selectors: vec![Selector::new(source)],
            is_unrestricted: false,
            rules: Vec::new(),
        };
        user.completed()
    }

    /// The user `default`, before anything has changed it.
    pub(crate) fn initial() -> Self {
        let user = Self::new(DEFAULT_USER, Source::Encoding).expect("the name is valid");
        user.with_rules(&["on", "nopass", "~*", "&*", "+@all"], Source::Encoding)
            .expect("the rules are valid")
    }

    pub(crate) fn created_in(self, version: u64) -> Self {
        Self { created_version: if self.id == UserId::DEFAULT { 0 } else { version }, ..self }
    }

    pub(crate) fn with_rules(
        mut self,
        words: &[impl AsRef<[u8]>],
        source: Source,
    ) -> Result<Self, RuleError> {
        for (number, rule) in (1..).zip(syntax::rules(words)?) {
            self.apply(&rule, source).map_err(|cause| RuleError::new(cause, number, &rule))?;
        }
        Ok(self.completed()?)
    }

    pub(crate) fn with_passwords(&self, passwords: Passwords) -> Self {
        Self { passwords, ..self.clone() }.completed().expect("the permissions have not grown")
    }

    pub(crate) fn passwords(&self) -> &Passwords {
        &self.passwords
    }

    pub(crate) fn selectors(&self) -> &[Selector] {
        &self.selectors
    }

    /// What it counts toward `TABLE_BYTES_MAX`.
    pub(crate) fn table_bytes(&self) -> usize {
        self.name.len() + HEADER_BYTES + self.rules.len()
    }

    fn apply(&mut self, rule: &[u8], source: Source) -> Result<(), Cause> {
        match &rule.to_ascii_lowercase()[..] {
            b"" => {}
            b"on" => self.is_enabled = true,
            b"off" => self.is_enabled = false,
            b"sanitize-payload" => self.sanitizes_payload = true,
            b"skip-sanitize-payload" => self.sanitizes_payload = false,
            b"nopass" => self.passwords = Passwords::any(),
            b"resetpass" => self.passwords = Passwords::default(),
            b"clearselectors" => self.selectors.truncate(1),
            b"reset" => *self = Self::new(&self.name, source)?.created_in(self.created_version),
            [b'>', ..] => {
                check_limit(rule.len() - 1, PASSWORD_BYTES_MAX, "bytes in a password")?;
                self.passwords.add(Hash::of(&rule[1..]))?;
            }
            [b'<', ..] => self.passwords.remove(Hash::of(&rule[1..]))?,
            [b'#', ..] => self.passwords.add(Hash::parse(&rule[1..])?)?,
            [b'!', ..] => self.passwords.remove(Hash::parse(&rule[1..])?)?,
            [b'(', .., b')'] => {
                self.selectors.push(Selector::parse(&rule[1..rule.len() - 1], source)?);
                check_limit(self.selectors.len() - 1, SELECTORS_MAX, "selectors")?;
            }
            _ => self.selectors[0].apply(rule, source)?,
        }
        Ok(())
    }

    fn permissions(&self) -> Vec<u8> {
        let mut permissions = self.selectors[0].rules();
        for selector in &self.selectors[1..] {
            permissions.extend([b" (", &selector.rules()[..], b")"].concat());
        }
        permissions
    }

    /// Computes the fields that follow from the others.
    fn completed(mut self) -> Result<Self, Cause> {
        let permissions = self.permissions();
        check_limit(permissions.len(), PERMISSION_BYTES_MAX, "bytes in the permissions of a user")?;
        let mut login = self.flags().join(" ");
        for hash in self.passwords.describe() {
            login.extend([" #", &hash]);
        }
        self.rules = [login.into_bytes(), permissions].join(&b' ');
        self.is_unrestricted = self.selectors.iter().any(Selector::is_unrestricted);
        Ok(self)
    }

    fn flags(&self) -> Vec<&'static str> {
        let mut flags = vec![if self.is_enabled { "on" } else { "off" }];
        flags.extend(self.has_no_password().then_some("nopass"));
        flags.push(if self.sanitizes_payload {
            "sanitize-payload"
        } else {
            "skip-sanitize-payload"
        });
        flags
    }
}

impl PartialEq for User {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
            && self.created_version == other.created_version
            && self.rules == other.rules
    }
}

impl Eq for User {}

/// Leaves the rules out, because they contain the hashes of passwords.
impl fmt::Debug for User {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("User").field("name", &shown(&self.name)).finish_non_exhaustive()
    }
}
