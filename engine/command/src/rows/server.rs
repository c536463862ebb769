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
        "Selects the protocol version and returns information about the server.", hides Behind("auth", 2);
    "ping" AtLeast(1) Neither None Single => Serve(On::Ping), "[message]"
        [FAST NO_BARRIER WHILE_LISTENING] [CONNECTION] [] [ALL_SHARDS SUCCEEDED]
        Connection "1.0.0" "O(1)" "Returns PONG, or the given message.";
    "quit" AtLeast(1) Neither None Single => Serve(On::Quit), ""
        [NOSCRIPT LOADING STALE FAST NO_AUTH ALLOW_BUSY RUNS_IN_MULTI WHILE_LISTENING]
        [CONNECTION] [] []
        Connection "1.0.0" "O(1)" "Closes the connection.", instead "7.2.0" "closing the connection";
    "readonly" Exactly(1) Neither None Single => Serve(On::ReadOnly), ""
        [LOADING STALE FAST NO_BARRIER] [CONNECTION] [] []
        Cluster "3.0.0" "O(1)" "Lets replicas answer this connection's reads.";
    "readwrite" Exactly(1) Neither None Single => Serve(On::ReadWrite), ""
        [LOADING STALE FAST NO_BARRIER] [CONNECTION] [] []
        Cluster "3.0.0" "O(1)" "Reverses READONLY.";
    "reset" Exactly(1) Neither None Single => Serve(On::Reset), ""
        [NOSCRIPT LOADING STALE FAST NO_AUTH ALLOW_BUSY RUNS_IN_MULTI ENDS_MULTI WHILE_LISTENING]
        [CONNECTION] [] []
        Connection "6.2.0" "O(1)" "Resets the connection to its initial state.";
    "select" Exactly(2) Neither None Single => Serve(On::Select), "index"
        [LOADING STALE FAST SELECTS_DATABASE] [CONNECTION] [] []
        Connection "1.0.0" "O(1)" "Selects the connection's database.";

    // Server
    "acl" AtLeast(2) Neither None Single => Serve(On::Acl), "subcommand [argument ...]"
        [] [] [] []
        Server "6.0.0" "Depends on the subcommand" "Inspects the only user, `default`." of ACL;
    "cluster" AtLeast(2) Neither None Single => Serve(On::Cluster), "subcommand [argument ...]"
        [] [] [] []
        Cluster "3.0.0" "Depends on the subcommand" "Returns information about the cluster and its slots." of CLUSTER;
    "command" AtLeast(1) Neither None Single => Store(introspect::command), "[subcommand [argument ...]]"
        [LOADING STALE] [CONNECTION] [] [UNORDERED]
        Server "2.8.13" "O(N) in the commands" "Returns information about all commands." of COMMAND;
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
        Server "1.0.0" "O(1)" "Streams every command that the server processes.";
    "mrc" Exactly(1) Neither None Single => Serve(On::Mrc), ""
        [LOADING STALE] [DANGEROUS] [] [VARIES ALL_SHARDS SPECIAL]
        Server "1.0.0" "O(1)" "Returns the estimated hit ratio at other memory sizes (the miss ratio curve).";
    "role" Exactly(1) Neither None Single => Serve(On::Role), ""
        [NOSCRIPT LOADING STALE FAST] [ADMIN DANGEROUS] [] []
        Server "2.8.12" "O(1)" "Returns the role, which is always primary, and the nodes that replicate from this one.";
    "shutdown" AtLeast(1) Neither None Single => Serve(On::Shutdown),
        "[NOSAVE | SAVE] [NOW] [FORCE] [ABORT]"
        [ADMIN NOSCRIPT LOADING STALE NO_MULTI ALLOW_BUSY PASSES_PAUSE] [] [] []
        Server "1.0.0" "O(1)" "Stops the server.";
    "slowlog" AtLeast(2) Neither None Single => Serve(On::Slowlog), "subcommand [argument ...]"
        [] [] [] []
        Server "2.2.12" "Depends on the subcommand" "Inspects the slow log." of SLOWLOG;
    "time" Exactly(1) Neither None Single => Serve(On::Time), ""
        [LOADING STALE FAST NO_BARRIER] [] [] [VARIES]
        Server "2.6.0" "O(1)" "Returns the server's time.";
}
