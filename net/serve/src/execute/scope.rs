//! This module says which node answers a command in the layout `single`.

use ringlane_command::{CommandSpec, Flags, Group, Run, ServeCommand};

/// The subcommands of CLIENT that only use state which moves with a relayed session.
const OF_SESSION: &[&str] = &[
    "after",
    "capa",
    "consistency",
    "getname",
    "no-evict",
    "no-touch",
    "reads",
    "setinfo",
    "setname",
    "token",
];
/// The subcommands of CLIENT that manage other clients.
const OF_CLIENTS: &[&str] = &["kill", "list", "pause", "unblock", "unpause"];

/// The state that a command concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Its session, or the node that the client has connected to. That node answers it.
    Node,
    /// Other clients, or the list of classes. It goes to the primary if there is one, but only from the main port.
    Clients,
    /// Keys, channels, scripts, or state that the connection has at the primary.
    Primary,
}

impl Scope {
    pub fn of(spec: &CommandSpec) -> Self {
        use ServeCommand as On;
        let Run::Serve(command) = spec.run else {
            let is_local = matches!(spec.group, Group::Connection | Group::Cluster)
                || spec.name.split('|').next() == Some("command")
                || spec.short_name() == "help";
            return if is_local { Self::Node } else { Self::Primary };
        };
        match command {
            On::Client if OF_SESSION.contains(&spec.short_name()) => Self::Node,
            On::Client if OF_CLIENTS.contains(&spec.short_name()) => Self::Clients,
            On::Class if spec.flags.contains(Flags::ADMIN) => Self::Primary,
            On::Class if spec.short_name() == "list" => Self::Clients,
            On::Acl
            | On::Class
            | On::Asking
            | On::Auth
            | On::BgRewriteAof
            | On::BgSave
            | On::LastSave
            | On::ReplConf
            | On::ReplicaOf
            | On::Save
            | On::Sync
            | On::Cluster
            | On::Config
            | On::Debug
            | On::Discard
            | On::Echo
            | On::Hello
            | On::HotKeys
            | On::Info
            | On::Latency
            | On::Memory
            | On::Module
            | On::Mrc
            | On::Ping
            | On::Quit
            | On::ReadOnly
            | On::ReadWrite
            | On::Reset
            | On::Role
            | On::Select
            | On::Shutdown
            | On::Slowlog => Self::Node,
            On::Client
            | On::Exec
            | On::Function
            | On::Monitor
            | On::Multi
            | On::Psubscribe
            | On::Publish
            | On::Pubsub
            | On::Punsubscribe
            | On::Region
            | On::Script
            | On::Spublish
            | On::Ssubscribe
            | On::Subscribe
            | On::Sunsubscribe
            | On::Time
            | On::Unsubscribe
            | On::Unwatch
            | On::Wait
            | On::WaitAof
            | On::Watch
            | On::With => Self::Primary,
        }
    }
}
