//! Writes the replies to SENTINEL and INFO from a view, with the fields of Valkey's Sentinel in their order.

use std::time::Instant;

use ringlane_resp::Writer;
use ringlane_serve::REDIS_VERSION;

use super::view::{Contact, Instance, Primary, Replica, View};

/// Some clients compare this text.
const NO_SUCH_NAME: &[u8] = b"ERR No such master with that name";
const UNKNOWN_SUBCOMMAND: &[u8] = b"ERR unknown subcommand or wrong number of arguments: SENTINEL supports \
    GET-MASTER-ADDR-BY-NAME, MASTER, MASTERS, REPLICAS, SENTINELS, CKQUORUM and MYID. Use `ringlane cluster` to \
    manage the cluster";

/// Redis's default. A replica with 0 is never promoted.
const PRIORITY: u8 = 100;

/// A subcommand of SENTINEL.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Query {
    Address,
    Primary,
    Primaries,
    Replicas,
    Sentinels,
    CheckQuorum,
    MyId,
}

impl Query {
    /// Returns `None` if the subcommand is unknown, or has the wrong number of arguments.
    pub fn of(args: &[Vec<u8>]) -> Option<Self> {
        Some(match (&args.first()?.to_ascii_lowercase()[..], args.len() - 1) {
            (b"get-master-addr-by-name" | b"get-primary-addr-by-name", 1) => Self::Address,
            (b"master" | b"primary", 1) => Self::Primary,
            (b"masters" | b"primaries", 0) => Self::Primaries,
            (b"replicas" | b"slaves", 1) => Self::Replicas,
            (b"sentinels", 1) => Self::Sentinels,
            (b"ckquorum", 1) => Self::CheckQuorum,
            (b"myid", 0) => Self::MyId,
            _ => return None,
        })
    }

    pub fn names_primary(self) -> bool {
        matches!(self, Self::Address | Self::Primary | Self::Primaries)
    }

    /// Whether the reply has the flags of a primary or a replica.
    pub fn has_flags(self) -> bool {
        matches!(self, Self::Primary | Self::Primaries | Self::Replicas)
    }
}

/// Answers SENTINEL.
pub fn sentinel(args: &[Vec<u8>], names: &[String], view: &View, out: &mut Writer<'_>) {
    let Some(query) = Query::of(args) else { return out.error(UNKNOWN_SUBCOMMAND) };
    let name = names.iter().find(|name| args.get(1).is_some_and(|it| it == name.as_bytes()));
    match (query, name, view.named()) {
        (Query::MyId, ..) => out.bulk(view.own_id.as_bytes()),
        (Query::Address, Some(_), Some(Primary { instance, .. })) => {
            out.array(2);
            out.bulk(instance.place.host.as_bytes());
            out.bulk(instance.place.port.to_string().as_bytes());
        }
        (Query::Address, ..) => out.null_array(),
        (Query::Primaries, _, Some(primary)) => {
            out.array(names.len());
            for name in names {
                Fields::of_primary(name, primary, view).write(out);
            }
        }
        (Query::Primaries, _, None) => out.array(0),
        (Query::Primary, Some(name), Some(it)) => Fields::of_primary(name, it, view).write(out),
        (Query::Replicas, Some(_), _) => match &view.primary {
            Some(primary) => {
                out.array(view.replicas.len());
                view.replicas
                    .values()
                    .for_each(|it| Fields::of_replica(it, primary, view).write(out));
            }
            None => out.array(0),
        },
        (Query::Sentinels, Some(_), _) => {
            out.array(view.sentinels.len());
            view.sentinels.values().for_each(|it| Fields::of_sentinel(it, view).write(out));
        }
        (Query::CheckQuorum, Some(_), _) => check_quorum(view, out),
        (Query::Primary | Query::Replicas | Query::Sentinels | Query::CheckQuorum, ..) => {
            out.error(NO_SUCH_NAME);
        }
    }
}

/// Answers INFO for these sections.
pub fn info(sections: &[Vec<u8>], names: &[String], view: &View, out: &mut Writer<'_>) {
    let is_wanted = |section: &str| {
        let is_asked =
            |word: &str| sections.iter().any(|it| it.eq_ignore_ascii_case(word.as_bytes()));
        sections.is_empty() || [section, "all", "default", "everything"].into_iter().any(is_asked)
    };
    let mut parts = Vec::new();
    if is_wanted("server") {
        parts.push(format!(
            "# Server\r\nredis_version:{REDIS_VERSION}\r\nredis_mode:sentinel\r\nrun_id:{}\r\n",
            view.own_id
        ));
    }
    if is_wanted("sentinel") {
        let state = view.named().map_or_else(|| "odown".to_owned(), state_of);
        let counts =
            format!("slaves={},sentinels={}", view.replicas.len(), view.sentinels.len() + 1);
        let line =
            |(number, name)| format!("master{number}:name={name},status={state},{counts}\r\n");
        let lines = names.iter().enumerate().map(line).collect::<Vec<_>>().concat();
        parts.push(format!(
            "# Sentinel\r\nsentinel_masters:{}\r\nsentinel_tilt:0\r\n{lines}",
            names.len()
        ));
    }
    out.verbatim(&parts.join("\r\n"));
}

fn state_of(Primary { instance, deposed_at, .. }: &Primary) -> String {
    let status = match (deposed_at, instance.is_up()) {
        (Some(_), _) => "odown",
        (None, false) => "sdown",
        (None, true) => "ok",
    };
    format!("{status},address={}", instance.place.name())
}

/// A node with a lease reaches a majority of the Raft voters, which is what a failover takes.
fn check_quorum(view: &View, out: &mut Writer<'_>) {
    let usable = format!("{} usable Sentinels", view.usable_sentinels());
    if view.contact == Contact::Leased {
        let text = format!("OK {usable}. Quorum and failover authorization can be reached");
        out.status(text.as_bytes());
    } else {
        let text = format!(
            "NOQUORUM {usable}. This node cannot reach a majority of the Raft voters: see `ringlane cluster status`"
        );
        out.error(text.as_bytes());
    }
}

/// The description of one instance. Clients ignore the fields about Sentinel's own links and elections, but some expect
/// them to exist.
struct Fields {
    now: Instant,
    list: Vec<(&'static str, String)>,
}

impl Fields {
    fn of_primary(name: &str, primary: &Primary, view: &View) -> Self {
        let Primary { instance, named_at, deposed_at, .. } = primary;
        let mut fields = Self::of_instance(name, "master", instance, *deposed_at, view);
        fields.add_role("master", instance, *named_at);
        fields.add("config-epoch", &view.epoch);
        fields.add("num-slaves", &view.replicas.len());
        fields.add("num-other-sentinels", &view.sentinels.len());
        fields.add("quorum", &view.quorum());
        fields.add("failover-timeout", &view.failure_timeout.as_millis());
        fields.add("parallel-syncs", &view.replicas.len().max(1));
        fields
    }

    fn of_replica(replica: &Replica, primary: &Primary, view: &View) -> Self {
        let Replica { instance, is_linked, is_promotable, offset } = replica;
        let mut fields = Self::of_instance(&instance.place.name(), "slave", instance, None, view);
        fields.add_role("slave", instance, primary.named_at);
        let unlinked_since = instance.down_since.or(primary.instance.down_since);
        fields.add_age("master-link-down-time", unlinked_since.unwrap_or(view.at));
        fields.add("master-link-status", &if *is_linked { "ok" } else { "err" });
        fields.add("master-host", &primary.instance.place.host);
        fields.add("master-port", &primary.instance.place.port);
        fields.add("slave-priority", &if *is_promotable { PRIORITY } else { 0 });
        fields.add("slave-repl-offset", offset);
        fields.add("replica-announced", &1);
        fields
    }

    fn of_sentinel(instance: &Instance, view: &View) -> Self {
        let mut fields = Self::of_instance(&instance.id, "sentinel", instance, None, view);
        fields.add_age("last-hello-message", instance.answered_at);
        fields.add("voted-leader", &"?");
        fields.add("voted-leader-epoch", &0);
        fields
    }

    /// The fields that all kinds of instances begin with.
    fn of_instance(
        name: &str,
        kind: &str,
        instance: &Instance,
        deposed_at: Option<Instant>,
        view: &View,
    ) -> Self {
        let Instance { id, place, answered_at, down_since, is_disconnected } = instance;
        let flags = [
            down_since.map(|_| "s_down"),
            deposed_at.map(|_| "o_down"),
            Some(kind),
            is_disconnected.then_some("disconnected"),
        ];
        let mut fields = Self { now: view.at, list: Vec::new() };
        fields.add("name", &name);
        fields.add("ip", &place.host);
        fields.add("port", &place.port);
        fields.add("runid", id);
        fields.add("flags", &flags.into_iter().flatten().collect::<Vec<_>>().join(","));
        fields.add("link-pending-commands", &0);
        fields.add("link-refcount", &1);
        fields.add_age("last-ping-sent", if *is_disconnected { *answered_at } else { view.at });
        fields.add_age("last-ok-ping-reply", *answered_at);
        fields.add_age("last-ping-reply", *answered_at);
        // rueidis looks for the first of these, and not at the flags.
        for (field, since) in [("s-down-time", *down_since), ("o-down-time", deposed_at)] {
            if let Some(since) = since {
                fields.add_age(field, since);
            }
        }
        fields.add("down-after-milliseconds", &view.failure_timeout.as_millis());
        fields
    }

    fn add_role(&mut self, role: &str, instance: &Instance, since: Instant) {
        self.add_age("info-refresh", instance.answered_at);
        self.add("role-reported", &role);
        self.add_age("role-reported-time", since);
    }

    fn add_age(&mut self, name: &'static str, since: Instant) {
        self.add(name, &self.now.saturating_duration_since(since).as_millis());
    }

    fn add(&mut self, name: &'static str, value: &dyn ToString) {
        self.list.push((name, value.to_string()));
    }

    fn write(&self, out: &mut Writer<'_>) {
        out.map(self.list.len());
        for (name, value) in &self.list {
            out.bulk(name.as_bytes());
            out.bulk(value.as_bytes());
        }
    }
}
