//! Tests the text dialect, and what all dialects share.

use ringlane_memcached::Keyspace;

use crate::support::{Setup, wire};

#[test]
fn reads_become_one_command_for_each_key() {
    Setup::open().check_rows(&[
        ("get k|", "MC.GET k => $1|v|", "VALUE k 0 1|v|END|"),
        ("  get  k \n", "MC.GET k => $-1|", "END|"),
        ("get k|", "MC.GET k => $0||", "VALUE k 0 0||END|"),
        ("get k|", "MC.GET k => $6|-ERR||", "VALUE k 0 6|-ERR||END|"),
        ("gets k|", "MC.GET k c => *2|+f5c7|$1|v|", "VALUE k 5 1 7|v|END|"),
        ("gets k|", "MC.GET k c => $1|v|", "VALUE k 0 1 1|v|END|"),
        ("gat 9 k|", "MC.TOUCH k T9 => $1|v|", "VALUE k 0 1|v|END|"),
        ("gats 0 a b |", "MC.TOUCH a cT0m => $-1|; MC.TOUCH b cT0m => $-1|", "END|"),
        (
            "get a b c|",
            "MC.GET a m => *2|+f5|$1|x|; MC.GET b m => $-1|; MC.GET c m => $1|z|",
            "VALUE a 5 1|x|VALUE c 0 1|z|END|",
        ),
    ]);
}

#[test]
fn writes_report_their_outcome() {
    Setup::open().check_rows(&[
        ("set k 0 0 1|v|", "MC.STORE k v => +OK|", "STORED|"),
        ("set k 5 60 0||", "MC.STORE k  F5T60 => +OK|", "STORED|"),
        ("set k 0 -1 1|v|", "MC.STORE k v T2592001 => +OK|", "STORED|"),
        ("add k 0 0 1|v|", "MC.STORE k v E => +S|", "NOT_STORED|"),
        ("replace k 0 0 1|v|", "MC.STORE k v X => +OK|", "STORED|"),
        ("append k 0 0 1|v|", "MC.STORE k v AL16 => +OK|", "STORED|"),
        ("prepend k 0 0 1|v|", "MC.STORE k v PL16 => +S|", "NOT_STORED|"),
        ("cas k 0 0 1 7|v|", "MC.STORE k v C7 => +E|", "EXISTS|"),
        ("cas k 0 0 1 0|v|", "MC.STORE k v C0 => $-1|", "NOT_FOUND|"),
        ("delete a|delete b 0|", "DEL a => :1|; DEL b => :0|", "DELETED|NOT_FOUND|"),
        ("incr k 2|", "MC.COUNT k D2 => +n18446744073709551615|", "18446744073709551615|"),
        ("decr k 2|", "MC.COUNT k D2d => $-1|", "NOT_FOUND|"),
        (
            "incr k 1|",
            "MC.COUNT k D1 => +V|",
            "CLIENT_ERROR cannot increment or decrement non-numeric value|",
        ),
        ("touch k 9|", "MC.TOUCH k T9n => +s1|", "TOUCHED|"),
        ("flush_all|flush_all 0|", "FLUSHDB => +OK|; FLUSHDB => +OK|", "OK|OK|"),
    ]);
}

#[test]
fn the_translators_own_answers_keep_their_place() {
    Setup::open().check_rows(&[
        (
            "version|delete k|verbosity 1|stats conns|",
            "DEL k => :1|",
            "VERSION 1.6.45|DELETED|OK|END|",
        ),
        ("delete k|quit|delete l|", "DEL k => :1|", "DELETED|<closed>"),
        ("POST / HTTP/1.1|flush_all|", "", "<closed>"),
        ("Host: a|flush_all|", "", "<closed>"),
    ]);
}

#[test]
fn bad_requests_are_refused_and_their_values_skipped() {
    const BAD_FORMAT: &str = "CLIENT_ERROR bad command line format|";
    const TOO_LARGE: &str = "SERVER_ERROR object too large for cache|";
    Setup::open().check_rows(&[
        ("watch|GET k|stats nothing|", "", "ERROR|ERROR|ERROR|"),
        ("|", "", BAD_FORMAT),
        ("get|", "", BAD_FORMAT),
        ("set k 0 0 -1|", "", BAD_FORMAT),
        ("set k 4294967296 0 9|flush_all|", "", BAD_FORMAT),
        ("set k 0 x 9|flush_all|", "", BAD_FORMAT),
        ("cas k 0 0 9|flush_all|", "", BAD_FORMAT),
        ("delete a b c d|", "", BAD_FORMAT),
        ("gat x k|", "", "CLIENT_ERROR invalid exptime argument|"),
        ("incr k -1|", "", "CLIENT_ERROR invalid numeric delta argument|"),
        ("set k 5 0 1|vxx", "MC.STORE k v Q => +S|", "CLIENT_ERROR bad data chunk|"),
        ("set k 0 0 1|vxx", "MC.STORE k v Q => -OOM|", "CLIENT_ERROR bad data chunk|"),
        ("set k 0 0 16|flush_all|quit.|", "MC.STORE k flush_all|quit. => +OK|", "STORED|"),
        ("set k 0 0 17|flush_all|quit||", "MC.TOUCH k T2592001n => $-1|", TOO_LARGE),
        ("add k 0 0 17|flush_all|quit||", "", TOO_LARGE),
    ]);
}

#[test]
fn noreply_silences_even_errors() {
    Setup::open().check_rows(&[
        ("set k 0 0 1 noreply|v|delete k|", "MC.STORE k v => -OOM|; DEL k => :0|", "NOT_FOUND|"),
        ("delete k noreply|mn|", "DEL k => :1|", "MN|"),
        ("delete noreply|", "DEL noreply => :1|", "DELETED|"),
        ("delete noreply noreply|", "DEL noreply => :1|", ""),
        ("incr k 1 noreply|", "MC.COUNT k D1 => +V|", ""),
        ("touch k 1 noreply|", "MC.TOUCH k T1n => +s1|", ""),
        ("flush_all noreply|", "FLUSHDB => +OK|", ""),
        ("flush_all 9 noreply|verbosity 1 noreply|incr k x noreply|mn|", "", "MN|"),
        ("set k 0 0 1 noreply|vxx", "MC.STORE k v Q => +S|", ""),
        ("set k 0 0 17 noreply|flush_all|quit||", "MC.TOUCH k T2592001n => +s1|", ""),
    ]);
}

#[test]
fn the_servers_errors_are_reworded() {
    Setup::open().check_rows(&[
        (
            "set k 0 0 1|v|",
            "MC.STORE k v => -OOM no|",
            "SERVER_ERROR out of memory storing object|",
        ),
        ("get k|mn|", "MC.GET k => -ERR no|", "SERVER_ERROR no|MN|"),
        ("get k|mn|", "MC.GET k => -NOPERM no|", "SERVER_ERROR NOPERM no|MN|"),
        ("get k|", "MC.GET k => -NOAUTH no|", "CLIENT_ERROR unauthenticated|"),
        ("get k|mn|", "MC.GET k => *2|+f5|-ERR no|", "SERVER_ERROR no|MN|"),
        ("get a b|", "MC.GET a m => -CLUSTERDOWN|; MC.GET b m => $1|v|", "VALUE b 0 1|v|END|"),
        (
            "get a b|mn|",
            "MC.GET a m => $1|v|; MC.GET b m => -NOPERM no|",
            "VALUE a 0 1|v|SERVER_ERROR NOPERM no|<closed>",
        ),
    ]);
}

#[test]
fn a_read_of_many_keys_counts_its_failures_and_ends_at_a_denial() {
    let mut connection = Setup::open().connect();
    connection.send(&wire("get a b c|"));
    assert_eq!(connection.reply("-CLUSTERDOWN|-NOPERM no|$1|v|"), "SERVER_ERROR NOPERM no|");
    assert_eq!([(); 2].map(|()| connection.translator.take_failed_reads()), [1, 0]);
    assert_eq!(connection.send(&wire("flush_all|")).len(), 0);
}

#[test]
fn an_unsolicited_error_closes_the_connection_and_answers_no_request() {
    let mut connection = Setup::open().connect();
    assert_eq!(connection.reply("+OK|*2|:1|$1|v|-ERR go"), "");
    connection.send(&wire("delete k noreply|"));
    assert_eq!(connection.reply("odbye|:1|"), "SERVER_ERROR goodbye|");
    assert!(connection.translator.is_finished());
}

#[test]
fn the_first_set_is_a_login() {
    Setup::with_login().check_rows(&[
        ("set a 0 0 5|u p q|get k|", "AUTH u p q => +OK|; MC.GET k => $-1|", "STORED|END|"),
        (
            "set a 0 0 3|u p|get k|",
            "AUTH u p => -WRONGPASS no|",
            "CLIENT_ERROR authentication failure|CLIENT_ERROR unauthenticated|",
        ),
        ("add k 0 0 4|quit|", "", "CLIENT_ERROR unauthenticated|"),
        ("ms k 4|quit|", "", "CLIENT_ERROR unauthenticated|"),
        ("set a 0 0 1|u|", "", "CLIENT_ERROR bad authentication token format|"),
        ("set a 0 0 3|u pxx", "", "CLIENT_ERROR bad command line termination|"),
        ("GET / HTTP/1.1|", "", "<closed>"),
    ]);
}

#[test]
fn a_class_gives_keys_a_prefix_that_clients_never_see() {
    Setup::with_class().check_rows(&[
        ("get a b|", "MC.GET p:a m => $1|v|; MC.GET p:b m => $-1|", "VALUE a 0 1|v|END|"),
        ("set k 0 0 1|v|delete k|", "MC.STORE p:k v => +OK|; DEL p:k => :1|", "STORED|DELETED|"),
        ("mg k k|", "MC.GET p:k wn => +s1|", "HD kk|"),
        ("flush_all|", "INVALIDATE CLASS c => +OK|", "OK|"),
    ]);
}

#[test]
fn without_its_class_each_request_for_data_fails_once() {
    let setup = Setup::with_keyspace(Keyspace::Unavailable("no\nclass".into()));
    for request in
        ["get k|", "get a b quit|", "set k 0 0 4|quit|", "mg k k q|", "md k I|", "flush_all|"]
    {
        setup.check_rows(&[(
            &format!("{request}delete k noreply|mn|"),
            "",
            "SERVER_ERROR no class|MN|",
        )]);
    }
}
