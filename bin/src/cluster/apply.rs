//! This module implements `ringlane cluster apply`, which gives a running cluster the seeds of a node's settings. It sends
//! the commands that an operator would, so each change is checked as usual, and running it again continues after a failure.

use std::time::Duration;

use clap::{Arg, ArgAction, Command};
use ringlane_client::{accepted, bytes, elements};
use ringlane_cluster_control::Question;
use ringlane_settings::Settings;

use super::command::{Action, Asking};
use super::seeds::{DEFAULT_USER, Difference, Differences, Seeds, Values, Words};
use crate::locator::{Access, Locator, Session};

const AFTER_HELP: &str = "\
If the settings define any class, the cluster's other classes are removed, and the same goes for users except default. \
Whatever the settings do not mention stays as it is. The login needs the right to run INFO, CONFIG, CLASS and ACL.";

const OTHER_PASSWORD: &str = "Note: the node has another requirepass, which this command changes only with \
    --change-password (docs/security.md#users-of-a-cluster).\n";

/// The timeout for connecting and for each reply. A change of the Raft log gives up sooner.
const REPLY_MAX: Duration = Duration::from_secs(15);

/// How long a change of the layout waits for the cluster to settle after the other changes, and for the replicas that a
/// change of `copies` has added.
const SETTLING_MAX: Duration = Duration::from_secs(30);
const REPLICATION_MAX: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug, Default)]
pub struct Apply {
    is_dry_run: bool,
    changes_layout: bool,
    changes_password: bool,
}

impl Apply {
    pub fn command(name: &'static str) -> Command {
        let flag = |name, help| Arg::new(name).long(name).action(ArgAction::SetTrue).help(help);
        let command = Command::new(name)
            .about("Give the cluster the classes, users, copies and layout of a node's settings")
            .arg(flag("dry-run", "Only show the differences"))
            .arg(flag("change-layout", "Allow a change of the layout, which is refused otherwise"))
            .arg(flag(
                "change-password",
                "Make requirepass the only password of the user default; log in with the old one",
            ));
        Locator::complete(command, "cluster apply", AFTER_HELP)
    }

    /// Takes a flag of this subcommand. Returns false for any other word.
    pub fn flag(&mut self, word: &str) -> bool {
        match word {
            "--dry-run" => self.is_dry_run = true,
            "--change-layout" => self.changes_layout = true,
            "--change-password" => self.changes_password = true,
            _ => return false,
        }
        true
    }

    /// Prints the differences and removes them. Returns the last line to print.
    ///
    /// # Errors
    /// The cluster cannot be reached or refuses a change. The changes before that one have been made.
    pub fn run(self, locator: &Locator, settings: &Settings) -> Result<String, String> {
        let configured = Seeds::configured(settings);
        if configured.is_empty() && !(self.changes_password && configured.has_password()) {
            return Err(
                "the settings have no class, user, copies or layout: name the node's settings file, or add \
                 --change-password to apply requirepass"
                    .to_owned(),
            );
        }
        let access = Access::new(locator, settings, REPLY_MAX)?;
        let mut session = access.open()?;
        let mut config = session.config()?;
        let target = access.node_port(&config).ok_or_else(|| {
            format!(
                "{} is a standalone server, which reads its settings when it restarts",
                session.endpoint()
            )
        })?;
        let (users, classes) = (session.users()?, session.classes()?);
        let mut layout = config.remove("layout");
        // A node's settings show a new layout only after a moment.
        if settings.was_layout_given()
            && let Ok(status) = target.ask(Question::Status)
        {
            layout = status.layout.or(layout);
        }
        let cluster = Seeds::new(&classes, users, config.remove("copies"), layout);
        let mut differences = configured.differences(&cluster);
        if differences.password.take_if(|_| !self.changes_password).is_some() {
            crate::print(OTHER_PASSWORD)?;
        } else if self.changes_password && differences.password.is_none() {
            differences.password = configured.password_among_others(&cluster);
        }
        let lines = describe(&differences);
        if lines.is_empty() {
            return Ok("The cluster already has these settings.\n".to_owned());
        }
        crate::print(&(lines.join("\n") + "\n"))?;
        check_origins(&mut session, settings)?;
        if self.is_dry_run {
            return Ok("Nothing was changed.\n".to_owned());
        }
        let Differences { classes, users, password, copies, layout } = differences;
        if layout.is_some() && !self.changes_layout {
            return Err(
                "nothing was changed, because another layout affects which programs work: add \
                 --change-layout if you mean it (see docs/cluster.md#layouts)"
                    .to_owned(),
            );
        }
        change_classes(&mut session, &classes)?;
        // The layout `single` needs the same nodes to hold every shard, so the layout changes while there are more copies.
        let (more, fewer): (Vec<_>, Vec<_>) =
            copies.into_iter().partition(|it| it.configured > it.in_cluster);
        change_copies(&mut session, &more)?;
        if let Some(Values { configured, .. }) = layout {
            let run =
                |action| Asking { target: Box::new(target.clone()), json: false, action }.run();
            let wait = if more.is_empty() { SETTLING_MAX } else { REPLICATION_MAX };
            run(Action::Status { wait: Some(wait) })?;
            run(Action::Layout { layout: Some(configured) })?;
            // The change may have closed the connection.
            session = access.open()?;
        }
        change_copies(&mut session, &fewer)?;
        if let Some(rule) = password {
            send(&mut session, "ACL", &[b"SETUSER", DEFAULT_USER, b"resetpass", &rule], &[])?;
        }
        change_users(&mut session, users)?;
        Ok("The cluster now has these settings.\n".to_owned())
    }
}

/// Returns a line for each difference. The rules of users are left out, because they contain the hashes of passwords.
fn describe(differences: &Differences) -> Vec<String> {
    let line = |kind: &str, difference: &Difference| {
        let verb = match (&difference.in_cluster, &difference.configured) {
            (None, _) => "add",
            (_, None) => "remove",
            _ => "change",
        };
        format!("{verb} {kind} {}", difference.name.escape_ascii())
    };
    let text =
        |words: &Words| String::from_utf8_lossy(&words.join(&b' ')).escape_debug().to_string();
    let classes = differences.classes.iter().map(|class| {
        let sides: Vec<String> =
            class.in_cluster.iter().chain(&class.configured).map(text).collect();
        format!("{}: {}", line("class", class), sides.join(" -> "))
    });
    let values = [("copies", &differences.copies), ("layout", &differences.layout)].into_iter();
    let values = values.filter_map(|(name, values)| {
        let Values { configured, in_cluster } = values.as_ref()?;
        Some(format!("change {name}: {in_cluster} -> {configured}"))
    });
    let users = differences.users.iter().map(|user| line("user", user));
    let password = differences.password.iter().map(|_| "change requirepass".to_owned());
    classes.chain(users).chain(password).chain(values).collect()
}

/// Refuses classes whose origins the running node lacks, before any other class has been removed.
fn check_origins(session: &mut Session<'_>, settings: &Settings) -> Result<(), String> {
    let names = |reply| elements(reply)?.into_iter().step_by(2).map(bytes).collect();
    let known: Vec<Vec<u8>> = session.call("CLASS", &[b"ORIGINS"], names)?;
    let live = settings.live();
    let mut origins = live.classes.all().iter().filter_map(|class| class.origin.as_deref());
    match origins.find(|origin| !known.iter().any(|name| name == origin.as_bytes())) {
        Some(origin) => Err(format!(
            "nothing was changed, because the nodes lack the origin {origin}: restart them with these settings first"
        )),
        None => Ok(()),
    }
}

fn change_classes(session: &mut Session<'_>, classes: &[Difference]) -> Result<(), String> {
    // A class cannot change its prefix, and no two classes can have the same one.
    let prefix = |words: &Option<Words>| words.as_ref().and_then(|it| it.first().cloned());
    let mut freed = Vec::new();
    for Difference { name, configured, in_cluster } in classes {
        if in_cluster.is_some() && prefix(in_cluster) != prefix(configured) {
            send(session, "CLASS", &[b"DEL", name], &[])?;
            freed.push(prefix(in_cluster));
        }
    }
    // The keys of a renamed class have no policy until it is set again, so that must not wait for a change that may fail.
    let mut classes: Vec<&Difference> = classes.iter().collect();
    classes.sort_by_key(|class| !freed.contains(&prefix(&class.configured)));
    for Difference { name, configured, .. } in classes {
        if let Some(words) = configured {
            send(session, "CLASS", &[b"SET", name], words)?;
        }
    }
    Ok(())
}

fn change_copies(session: &mut Session<'_>, changes: &[Values]) -> Result<(), String> {
    changes.iter().try_for_each(|it| {
        send(session, "CONFIG", &[b"SET", b"copies", it.configured.as_bytes()], &[])
    })
}

fn change_users(session: &mut Session<'_>, mut users: Vec<Difference>) -> Result<(), String> {
    if users.is_empty() {
        return Ok(());
    }
    // The user of this connection comes last, because its change may take away the right to make the others.
    let own = session.call("ACL", &[b"WHOAMI"], bytes)?;
    users.sort_by_key(|user| (user.name == own, user.configured.is_none()));
    for Difference { name, configured, .. } in &users {
        match configured {
            Some(rules) => send(session, "ACL", &[b"SETUSER", name, b"reset"], rules)?,
            None => send(session, "ACL", &[b"DELUSER", name], &[])?,
        }
    }
    Ok(())
}

/// Sends a command whose arguments are a subcommand, a name and perhaps more, followed by `words`.
fn send(
    session: &mut Session<'_>,
    command: &'static str,
    first: &[&[u8]],
    words: &[Vec<u8>],
) -> Result<(), String> {
    let arguments: Vec<&[u8]> =
        first.iter().copied().chain(words.iter().map(Vec::as_slice)).collect();
    let reply = session.call(command, &arguments, accepted);
    reply.map(drop).map_err(|error| {
        format!(
            "stopped at {}, after which --dry-run shows what remains: {error}",
            first[1].escape_ascii()
        )
    })
}
