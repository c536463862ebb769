//! Declares the commands about connections, settings and the server as a whole.

use super::subcommands::{
    ACL, CLIENT, CLUSTER, COMMAND, CONFIG, HOTKEYS, LATENCY, MEMORY, MODULE, SLOWLOG,
};
use crate::spec::ServeCommand as On;
use crate::{introspect, lolwut};

commands! { SERVER;
    // Connection
    "asking" Exactly(1) Neither None Single => Serve(On::Asking), ""
        [FAST NO_BARRIER] [CONNECTION] [] []
        Cluster "3.0.0" "O(1)" "Has no effect, because Ringlane never sends an ASK redirection.";
    "auth" AtLeast(2) Neither None Single => Serve(On::Auth), "[username] password"
        [NOSCRIPT LOADING STALE FAST NO_AUTH ALLOW_BUSY] [CONNECTION] [] []
        Connection "1.0.0" "O(1)" "Authenticates the connection.", hides All;
    "client" AtLeast(2) Neither None Single => Serve(On::Client), "subcommand [argument ...]"
        [] [] [] []
        Connection "2.4.0" "Depends on the subcommand" "Inspects and manages client connections."
        of CLIENT;
    "echo" Exactly(2) Neither None Single => Serve(On::Echo), "message"
        [LOADING STALE FAST NO_BARRIER] [CONNECTION] [] []
        Connection "1.0.0" "O(1)" "Returns the given message.";
    "hello" AtLeast(1) Neither None Single => Serve(On::Hello),
        "[protover [AUTH username password] [SETNAME clientname]]"
        [NOSCRIPT LOADING STALE FAST NO_AUTH ALLOW_BUSY SELECTS_PROTOCOL] [CONNECTION] [] []
        Connection "6.0.0" "O(1)"
        "Selects the protocol version and returns information about the server.", hides OfHello;
    "ping" AtLeast(1) Neither None Single => Serve(On::Ping), "[message]"
        [FAST NO_BARRIER WHILE_SUBSCRIBED] [CONNECTION] [] [ALL_SHARDS SUCCEEDED]
        Connection "1.0.0" "O(1)" "Returns PONG, or the given message.";
    "quit" AtLeast(1) Neither None Single => Serve(On::Quit), ""
        [NOSCRIPT LOADING STALE FAST NO_AUTH ALLOW_BUSY RUNS_IN_MULTI WHILE_SUBSCRIBED]
        [CONNECTION] [] []
        Connection "1.0.0" "O(1)" "Closes the connection.", instead "7.2.0" "closing the connection";
    "readonly" Exactly(1) Neither None Single => Serve(On::ReadOnly), ""
        [LOADING STALE FAST NO_BARRIER] [CONNECTION] [] []
        Cluster "3.0.0" "O(1)" "Lets replicas answer this connection's reads.";
    "readwrite" Exactly(1) Neither None Single => Serve(On::ReadWrite), ""
        [LOADING STALE FAST NO_BARRIER] [CONNECTION] [] []
        Cluster "3.0.0" "O(1)" "Reverses READONLY.";
    "reset" Exactly(1) Neither None Single => Serve(On::Reset), ""
        [NOSCRIPT LOADING STALE FAST NO_AUTH ALLOW_BUSY RUNS_IN_MULTI ENDS_MULTI WHILE_SUBSCRIBED]
        [CONNECTION] [] []
        Connection "6.2.0" "O(1)" "Resets the connection to its initial state.";
    "select" Exactly(2) Neither None Single => Serve(On::Select), "index"
        [LOADING STALE FAST SELECTS_DATABASE] [CONNECTION] [] []
        Connection "1.0.0" "O(1)" "Selects the connection's database.",
        needs NamedDatabases;

    // Server
    "acl" AtLeast(2) Neither None Single => Serve(On::Acl), "subcommand [argument ...]"
        [] [] [] []
        Server "6.0.0" "Depends on the subcommand" "Manages users and their permissions." of ACL;
    "cluster" AtLeast(2) Neither None Single => Serve(On::Cluster), "subcommand [argument ...]"
        [] [] [] []
        Cluster "3.0.0" "Depends on the subcommand" "Returns information about the cluster and its slots." of CLUSTER;
    "command" AtLeast(1) Neither None Single => Store(introspect::command), "[subcommand [argument ...]]"
        [LOADING STALE] [CONNECTION] [] [UNORDERED]
        Server "2.8.13" "O(N) in the commands" "Returns information about all commands." of COMMAND;
    "bgrewriteaof" Exactly(1) Neither None Single => Serve(On::BgRewriteAof), ""
        [ADMIN NOSCRIPT NO_ASYNC_LOADING] [] [] []
        Server "1.0.0" "O(1)" "Rewrites the journal in the background.";
    "bgsave" AtLeast(1) Neither None Single => Serve(On::BgSave), "[SCHEDULE | CANCEL]"
        [ADMIN NOSCRIPT NO_ASYNC_LOADING] [] [] []
        Server "1.0.0" "O(1)" "Saves an RDB file in the background.";
    "config" AtLeast(2) Neither None Single => Serve(On::Config), "subcommand [argument ...]"
        [] [] [] []
        Server "2.0.0" "Depends on the subcommand" "Reads and changes settings." of CONFIG;
    "debug" AtLeast(2) Neither None Single => Serve(On::Debug), "subcommand [argument ...]"
        [ADMIN NOSCRIPT LOADING STALE] [] [] []
        Server "1.0.0" "Depends on the subcommand" "Returns an error, because no subcommand is supported.";
    "hotkeys" AtLeast(2) Neither None Single => Serve(On::HotKeys), "subcommand [argument ...]"
        [] [] [] []
        Server "8.6.0" "Depends on the subcommand"
        "Finds the keys that use the most CPU time and network traffic." of HOTKEYS;
    "info" AtLeast(1) Neither None Single => Serve(On::Info), "[section ...]"
        [LOADING STALE] [DANGEROUS] [] [VARIES ALL_SHARDS SPECIAL]
        Server "1.0.0" "O(1)" "Returns information and statistics about the server.";
    "lastsave" Exactly(1) Neither None Single => Serve(On::LastSave), ""
        [LOADING STALE FAST] [ADMIN DANGEROUS] [] [VARIES]
        Server "1.0.0" "O(1)" "Returns the Unix time of the last successful save.";
    "latency" AtLeast(2) Neither None Single => Serve(On::Latency), "subcommand [argument ...]"
        [] [] [] []
        Server "2.8.13" "Depends on the subcommand" "Inspects the latency of commands and events." of LATENCY;
    "lolwut" AtLeast(1) Read None Single => Store(lolwut::lolwut), "[VERSION version]"
        [FAST] [] [] []
        Server "5.0.0" "O(1)" "Returns a picture and the server's version.";
    "memory" AtLeast(2) Neither None Single => Serve(On::Memory), "subcommand [argument ...]"
        [] [] [] []
        Server "4.0.0" "Depends on the subcommand" "Inspects memory usage." of MEMORY;
    "module" AtLeast(2) Neither None Single => Serve(On::Module), "subcommand [argument ...]"
        [] [] [] []
        Server "4.0.0" "Depends on the subcommand" "Lists modules, which are not supported." of MODULE;
    "monitor" Exactly(1) Neither None Single => Serve(On::Monitor), ""
        [ADMIN NOSCRIPT LOADING STALE] [] [] []
        Server "1.0.0" "O(1)" "Streams every command that the server processes.",
        needs ReadAllKeys;
    "mrc" Exactly(1) Neither None Single => Serve(On::Mrc), ""
        [LOADING STALE] [DANGEROUS] [] [VARIES ALL_SHARDS SPECIAL]
        Server "1.0.0" "O(1)" "Returns the estimated hit ratio at other memory sizes (the miss ratio curve).";
    "replconf" AtLeast(1) Neither None Single => Serve(On::ReplConf), "[option value ...]"
        [ADMIN NOSCRIPT LOADING STALE ALLOW_BUSY] [] [] []
        Server "3.0.0" "O(1)" "Accepts the options that redis-cli sends before SYNC.";
    "replicaof" Exactly(3) Neither None Single => Serve(On::ReplicaOf), "host port"
        [ADMIN NOSCRIPT STALE NO_ASYNC_LOADING] [] [] []
        Server "5.0.0" "O(1)" "Copies and follows a Redis or Valkey server, or stops doing so with NO ONE.";
    "role" Exactly(1) Neither None Single => Serve(On::Role), ""
        [NOSCRIPT LOADING STALE FAST] [ADMIN DANGEROUS] [] []
        Server "2.8.12" "O(1)" "Returns the role, with the nodes that replicate from this one or the server that it follows.";
    "save" Exactly(1) Neither None Single => Serve(On::Save), ""
        [ADMIN NOSCRIPT NO_MULTI NO_ASYNC_LOADING] [] [] []
        Server "1.0.0" "O(N) in the keys" "Saves an RDB file, and answers when it is on disk.";
    "shutdown" AtLeast(1) Neither None Single => Serve(On::Shutdown),
        "[NOSAVE | SAVE] [NOW] [FORCE] [ABORT]"
        [ADMIN NOSCRIPT LOADING STALE NO_MULTI ALLOW_BUSY PASSES_PAUSE] [] [] []
        Server "1.0.0" "O(1)" "Saves if that is configured or asked for, and stops the server.";
    "slaveof" Exactly(3) Neither None Single => Serve(On::ReplicaOf), "host port"
        [ADMIN NOSCRIPT STALE NO_ASYNC_LOADING] [] [] []
        Server "1.0.0" "O(1)" "Copies and follows a Redis or Valkey server.", instead "5.0.0" "`REPLICAOF`";
    "slowlog" AtLeast(2) Neither None Single => Serve(On::Slowlog), "subcommand [argument ...]"
        [] [] [] []
        Server "2.2.12" "Depends on the subcommand" "Inspects the slow log." of SLOWLOG;
    "sync" Exactly(1) Neither None Single => Serve(On::Sync), ""
        [ADMIN NOSCRIPT NO_MULTI NO_ASYNC_LOADING] [] [] []
        Server "1.0.0" "O(N) in the keys" "Sends a new RDB file, and closes the connection.",
        needs ReadAllKeys;
    "time" Exactly(1) Neither None Single => Serve(On::Time), ""
        [LOADING STALE FAST NO_BARRIER] [] [] [VARIES]
        Server "2.6.0" "O(1)" "Returns the server's time.";
}
