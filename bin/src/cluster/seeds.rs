//! This module compares the *seeds* with what a cluster has. These are the settings that only a new cluster takes from
//! its nodes: the classes, the users, `requirepass`, `copies` and `layout`. The status warns of the differences, and
//! `ringlane cluster apply` removes them.

use std::collections::{BTreeMap, BTreeSet};

use ringlane_settings::Settings;
use ringlane_store::Class;
use sha2::{Digest, Sha256};

pub const DEFAULT_USER: &[u8] = b"default";

const OTHER_PASSWORD: &str =
    "a requirepass that is not the password in force, and is applied only with --change-password";

/// A warning names at most this many classes or users.
const NAMES_MAX: usize = 6;

/// What follows the name of a class or a user in CLASS SET or ACL SETUSER.
pub type Words = Vec<Vec<u8>>;

type Definitions = BTreeMap<Vec<u8>, Words>;

/// A kind that the settings do not mention is empty or None, and is not compared.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Seeds {
    classes: Definitions,
    users: Definitions,
    /// The rule that gives a user the password of `requirepass`, unless `users` define `default`.
    password: Option<Vec<u8>>,
    copies: Option<String>,
    layout: Option<String>,
}

pub struct Differences {
    pub classes: Vec<Difference>,
    pub users: Vec<Difference>,
    /// The rule for `requirepass`, if `default` is on and does not have that password.
    pub password: Option<Vec<u8>>,
    pub copies: Option<Values>,
    pub layout: Option<Values>,
}

/// A class or a user in which the two sides differ. None means that this side lacks it.
pub struct Difference {
    pub name: Vec<u8>,
    pub configured: Option<Words>,
    pub in_cluster: Option<Words>,
}

pub struct Values {
    pub configured: String,
    pub in_cluster: String,
}

impl Seeds {
    /// Reads settings that have just been loaded, before a cluster has replaced any of them.
    pub fn configured(settings: &Settings) -> Self {
        let live = settings.live();
        let declares_default = settings.declares_default_user();
        let users = live.users.iter().filter(|it| declares_default || it.name() != DEFAULT_USER);
        let given = |name: &[u8]| settings.get(&[name]).pop().map(|(_, value)| value);
        let password = live.requirepass.as_ref().filter(|_| !declares_default);
        let seeds = Self::new(
            live.classes.all(),
            users.map(|user| user.line()),
            given(b"copies").filter(|_| settings.was_copies_given()),
            given(b"layout").filter(|_| settings.was_layout_given()),
        );
        Self { password: password.map(|it| password_rule(it.reveal())), ..seeds }
    }

    /// `users` are the lines of ACL LIST.
    pub fn new(
        classes: &[Class],
        users: impl IntoIterator<Item = Vec<u8>>,
        copies: Option<String>,
        layout: Option<String>,
    ) -> Self {
        let class = |class: &Class| {
            (class.name().into(), class.words().into_iter().skip(1).map(Vec::from).collect())
        };
        let user = |line: Vec<u8>| {
            let mut words = line.split(|byte| *byte == b' ').skip(1).map(Vec::from);
            Some((words.next()?, words.collect()))
        };
        let users = users.into_iter().filter_map(user).collect();
        Self { classes: classes.iter().map(class).collect(), users, password: None, copies, layout }
    }

    /// Whether there is nothing but perhaps a password.
    pub fn is_empty(&self) -> bool {
        *self == Self { password: self.password.clone(), ..Self::default() }
    }

    pub fn has_password(&self) -> bool {
        self.password.is_some()
    }

    /// The configured password, if the cluster's default user has others beside it.
    pub fn password_among_others(&self, cluster: &Self) -> Option<Vec<u8>> {
        let passwords =
            cluster.users.get(DEFAULT_USER)?.iter().filter(|rule| rule.starts_with(b"#"));
        self.password.clone().filter(|_| passwords.count() > 1)
    }

    pub fn differences(&self, cluster: &Self) -> Differences {
        let values = |configured: &Option<String>, in_cluster: &Option<String>| {
            let (configured, in_cluster) = configured.clone().zip(in_cluster.clone())?;
            (configured != in_cluster).then_some(Values { configured, in_cluster })
        };
        let mut users = compare(&self.users, &cluster.users);
        // Settings that omit this user leave it as it is.
        users.retain(|it| it.name != DEFAULT_USER || it.configured.is_some());
        let default = cluster.users.get(DEFAULT_USER).filter(|it| it.iter().any(|it| it == b"on"));
        Differences {
            password: self
                .password
                .clone()
                .filter(|it| default.is_some_and(|all| !all.contains(it))),
            classes: compare(&self.classes, &cluster.classes),
            users,
            copies: values(&self.copies, &cluster.copies),
            layout: values(&self.layout, &cluster.layout),
        }
    }
}

impl Differences {
    /// Returns a text for each kind that differs, which completes the words "is configured with".
    pub fn summaries(&self) -> Vec<String> {
        let kinds = [("classes", &self.classes), ("users", &self.users)].into_iter();
        let kinds = kinds.filter(|(_, all)| !all.is_empty()).map(|(kind, all)| {
            let names = all.iter().take(NAMES_MAX).map(|it| it.name.escape_ascii().to_string());
            let more =
                (all.len() > NAMES_MAX).then(|| format!("and {} more", all.len() - NAMES_MAX));
            let names: Vec<String> = names.chain(more).collect();
            format!("{kind} that differ from the cluster's ({})", names.join(", "))
        });
        let values = [("copies", &self.copies), ("layout", &self.layout)].into_iter();
        let values = values.filter_map(|(name, values)| {
            let Values { configured, in_cluster } = values.as_ref()?;
            Some(format!("{name} {configured} instead of the cluster's {in_cluster}"))
        });
        let password = self.password.as_ref().map(|_| OTHER_PASSWORD.to_owned());
        kinds.chain(password).chain(values).collect()
    }
}

fn password_rule(password: &str) -> Vec<u8> {
    let digest = Sha256::digest(password);
    digest.iter().fold("#".to_owned(), |text, byte| format!("{text}{byte:02x}")).into_bytes()
}

fn compare(configured: &Definitions, in_cluster: &Definitions) -> Vec<Difference> {
    if configured.is_empty() {
        return Vec::new();
    }
    let names: BTreeSet<&Vec<u8>> = configured.keys().chain(in_cluster.keys()).collect();
    let differing = names.into_iter().filter(|name| configured.get(*name) != in_cluster.get(*name));
    differing
        .map(|name| Difference {
            name: name.clone(),
            configured: configured.get(name).cloned(),
            in_cluster: in_cluster.get(name).cloned(),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seeds(classes: &[&str], users: &[&str], copies: Option<&str>) -> Seeds {
        let class = |line: &&str| Class::parse(&line.split(' ').collect::<Vec<_>>()).unwrap();
        let classes: Vec<Class> = classes.iter().map(class).collect();
        let users = users.iter().map(|line| format!("user {line}").into_bytes());
        Seeds::new(&classes, users, copies.map(str::to_owned), None)
    }

    #[test]
    fn only_what_the_settings_mention_is_compared() {
        let cluster = seeds(&["a a:", "b b: ttl 2s", "d d:"], &["default on", "app on"], Some("3"));
        let many = ["1 on", "2 on", "3 on", "4 on", "5 on", "6 on", "7 on"];
        for (configured, expected) in [
            (seeds(&[], &[], None), ""),
            (seeds(&["d d:", "a a:", "b b: ttl 2000ms"], &["app on"], Some("3")), ""),
            (
                seeds(&["a a:", "b b: ttl 1s", "c c:"], &[], None),
                "classes that differ from the cluster's (b, c, d)",
            ),
            (
                seeds(&[], &["default off"], Some("2")),
                "users that differ from the cluster's (app, default); copies 2 instead of the cluster's 3",
            ),
            (
                seeds(&[], &many, None),
                "users that differ from the cluster's (1, 2, 3, 4, 5, 6, and 2 more)",
            ),
        ] {
            assert_eq!(configured.differences(&cluster).summaries().join("; "), expected);
        }
    }
}
