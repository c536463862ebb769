//! Reaches each limit of a connection.

use ringlane_memcached::{
    CALL_BYTES_MAX, CREDENTIALS_BYTES_MAX, INFO_BYTES_MAX, KEY_BYTES_MAX, Keyspace, LINE_BYTES_MAX,
    OPAQUE_BYTES_MAX, REPLY_LINE_BYTES_MAX, SPARE_BYTES_MAX, TEXT_VALUE_BYTES_MAX, UNANSWERED_MAX,
    VALUE_BYTES_MAX, WORDS_MAX,
};

use crate::support::{Setup, closing, packet, wire};

const BAD_FORMAT: &str = "CLIENT_ERROR bad command line format|";

fn check_long(setup: &Setup, requests: &str, script: &str, output: &str) {
    setup.check_long(&wire(requests), script, &wire(output));
}

#[test]
fn a_key_is_limited_without_its_prefix() {
    let (setup, key) = (Setup::with_class(), "k".repeat(KEY_BYTES_MAX));
    let script = format!("MC.GET p:a m => $-1|; MC.GET p:{key} m => $-1|");
    check_long(&setup, &format!("get a {key}|"), &script, "END|");
    check_long(&setup, &format!("delete {key}|"), &format!("DEL p:{key} => :1|"), "DELETED|");
    for request in ["get #|", "get a #|", "mg #|", "set # 0 0 4|quit|", "ms # 4|quit|"] {
        check_long(&setup, &request.replace('#', &format!("{key}k")), "", BAD_FORMAT);
    }
    let request = packet(0x14).key(key.as_bytes()).request();
    setup.check_long(&request, &format!("DEL p:{key} => :1|"), b"");
    let request = packet(0x14).key(&[b'k'; KEY_BYTES_MAX + 1]).request();
    setup.check_long(&request, "", &closing(&packet(0x14).value(b"Invalid arguments").response(4)));
}

#[test]
fn only_a_read_may_exceed_the_limit_of_a_line() {
    let (setup, spaces) = (Setup::open(), " ".repeat(LINE_BYTES_MAX - "mn\r\n".len()));
    check_long(&setup, &format!("mn{spaces}|"), "", "MN|");
    check_long(&setup, &format!("mn{spaces} |"), "", "<closed>");
    // The limit falls within the second key.
    let script = "MC.GET a m => $-1|; MC.GET key m => $1|v|";
    check_long(&setup, &format!("get a{}key|", &spaces[3..]), script, "VALUE key 0 1|v|END|");
    check_long(&Setup::with_login(), &format!("get a{spaces}b|"), "", "<closed>");
    let request = format!("get a {} quit|mn|", "k".repeat(LINE_BYTES_MAX));
    check_long(&setup, &request, "MC.GET a m => $-1|", &format!("{BAD_FORMAT}MN|"));
}

#[test]
fn the_words_of_a_meta_command_are_limited() {
    let flags: Vec<_> = "c f h k l q s t u v x I O P L D1 F1 J1 T1".split(' ').collect();
    let line = |words: usize| format!("md k {}|", flags[..words - 2].join(" "));
    Setup::open().check_rows(&[
        (&line(WORDS_MAX), "MC.STORE k  chhstuxID1F1J1K => +OK|", ""),
        (&line(WORDS_MAX + 1), "", "CLIENT_ERROR options flags are too long|"),
    ]);
}

#[test]
fn an_opaque_token_is_limited() {
    let token = "O".repeat(OPAQUE_BYTES_MAX);
    Setup::open().check_rows(&[
        (&format!("md k {token}|"), "DEL k => :1|", &format!("HD {token}|")),
        (&format!("md k {token}O|"), "", "CLIENT_ERROR opaque token too long|"),
    ]);
}

#[test]
fn a_binary_value_is_skipped_up_to_its_limit() {
    let announcing = |value_bytes: usize| {
        let mut request = packet(0x0e).key(b"k").request();
        request[8..12].copy_from_slice(&(1 + value_bytes as u32).to_be_bytes());
        request
    };
    let (setup, response) = (Setup::open(), packet(0x0e));
    setup.check(&announcing(VALUE_BYTES_MAX), "", &response.value(b"Too large.").response(3));
    let output = closing(&response.value(b"Invalid arguments").response(4));
    setup.check(&announcing(VALUE_BYTES_MAX + 1), "", &output);
}

#[test]
fn a_text_value_is_skipped_up_to_its_limit_and_never_read_as_requests() {
    let (most, more) = (TEXT_VALUE_BYTES_MAX, TEXT_VALUE_BYTES_MAX + 1);
    let refused = format!("{BAD_FORMAT}<closed>");
    Setup::open().check_rows(&[
        (&format!("add k 0 0 {most}|flush_all|"), "", "SERVER_ERROR object too large for cache|"),
        (&format!("add k 0 0 {more}|flush_all|"), "", &refused),
        (&format!("add k 0 0 {more} noreply|flush_all|"), "", "<closed>"),
        (&format!("ms k {more}|flush_all|"), "", &refused),
        (&format!("ms k {}0|flush_all|", u64::MAX), "", &refused),
    ]);
    let request = format!("add k 0 0 {more}|set a 0 0 3|u p|");
    Setup::with_login().check_rows(&[(&request, "", "CLIENT_ERROR unauthenticated|<closed>")]);
}

#[test]
fn input_waits_while_too_many_requests_are_unanswered() {
    let count = UNANSWERED_MAX + 2;
    for requests in ["get k|".repeat(count), format!("get{}|", " k".repeat(count))] {
        let mut connection = Setup::open().connect();
        assert_eq!(connection.send(&wire(&requests)).len(), UNANSWERED_MAX);
        assert!(!connection.translator.can_resume());
        connection.reply("$-1|");
        assert!(connection.translator.can_resume());
        assert_eq!(connection.send(b"").len(), 1);
    }
}

#[test]
fn requests_without_a_command_count_as_unanswered() {
    let mut connection = Setup::open().connect();
    assert_eq!(connection.send(&wire(&"mn|".repeat(UNANSWERED_MAX + 1))).len(), 1);
    assert_eq!(connection.reply("+PONG|"), "MN|".repeat(UNANSWERED_MAX));
    assert_eq!(connection.send(b"").len(), 1);
}

#[test]
fn the_request_that_fills_the_queue_still_gets_its_value() {
    let requests = "get k|".repeat(UNANSWERED_MAX - 1) + "set k 0 0 1|v|";
    assert_eq!(Setup::open().connect().send(&wire(&requests)).len(), UNANSWERED_MAX);
}

#[test]
fn credentials_are_limited() {
    let (setup, password) = (Setup::with_login(), "p".repeat(CREDENTIALS_BYTES_MAX - 3));
    let text =
        |user: &str| format!("set a 0 0 {}|{user} {password}|", user.len() + 1 + password.len());
    check_long(&setup, &text("me"), &format!("AUTH me {password} => +OK|"), "STORED|");
    check_long(&setup, &text("you"), "", "CLIENT_ERROR auth token too long|");
    let sasl = |user| {
        packet(0x21).key(b"PLAIN").value(format!("\0{user}\0{password}").as_bytes()).request()
    };
    let output = packet(0x21).value(b"Authenticated").response(0);
    setup.check_long(&sasl("u"), &format!("AUTH u {password} => +OK|"), &output);
    setup.check_long(&sasl("me"), "", &packet(0x21).value(b"Auth failure.").response(0x20));
}

#[test]
fn one_call_reads_a_limited_amount() {
    let (mut setup, value) = (Setup::open(), "v".repeat(3 * CALL_BYTES_MAX));
    setup.options.item_bytes_max = value.len();
    let mut connection = setup.connect();
    let mut commands = connection.send(&wire(&format!("set k 0 0 {}|{value}|", value.len())));
    for calls_left in (0..3).rev() {
        assert_eq!(connection.translator.waiting_bytes(), calls_left * CALL_BYTES_MAX + 2);
        assert!(commands.is_empty() && connection.translator.can_resume());
        commands = connection.send(b"");
    }
    assert!(commands[0][2] == value.as_bytes());
}

#[test]
fn one_call_writes_a_limited_amount() {
    let prefix = vec![b'p'; CALL_BYTES_MAX / 4];
    let mut connection =
        Setup::with_keyspace(Keyspace::Class { name: "c".into(), prefix }).connect();
    assert_eq!(connection.send(&wire("get a b c d e f|")).len(), 4);
    assert!(connection.translator.can_resume());
    assert_eq!(connection.send(b"").len(), 2);
}

#[test]
fn a_long_error_is_cut() {
    let message = "e".repeat(REPLY_LINE_BYTES_MAX - "-".len());
    let output = format!("SERVER_ERROR {message}|MN|");
    check_long(&Setup::open(), "get k|mn|", &format!("MC.GET k => -{message}rest|"), &output);
}

#[test]
fn stats_ignore_the_rest_of_a_long_info() {
    let info = format!("{}\nlanes:12345", "#".repeat(INFO_BYTES_MAX - "\nlanes:12".len()));
    let mut connection = Setup::open().connect();
    connection.send(&wire("stats|mn|"));
    let output = connection.reply(&format!("${}|{info}|", info.len()));
    assert!(output.contains("|STAT threads 12|") && output.ends_with("|END|MN|"), "{output}");
}

#[test]
fn an_idle_connection_gives_its_memory_back() {
    let (mut connection, line) = (Setup::open().connect(), format!("get {}|", "k".repeat(99)));
    let (requests, replies) = (line.repeat(2 * UNANSWERED_MAX), "$-1|".repeat(UNANSWERED_MAX));
    connection.send(&wire(&requests));
    assert!(connection.translator.memory_bytes() > 20 * SPARE_BYTES_MAX);
    connection.reply(&replies);
    connection.send(b"");
    connection.reply(&replies);
    // The input, the queue and the keys in it each have a buffer.
    assert!(connection.translator.memory_bytes() < 3 * SPARE_BYTES_MAX + 1024);
}

#[test]
fn a_queue_that_never_empties_does_not_grow() {
    let (mut connection, key) = (Setup::open().connect(), "k".repeat(99));
    connection.send(&wire(&format!("get {key}0|")));
    for number in 0..1000 {
        connection.send(&wire(&format!("get {key}{}|", number + 1)));
        assert_eq!(connection.reply("$1|v|"), format!("VALUE {key}{number} 0 1|v|END|"));
    }
    assert!(connection.translator.memory_bytes() < SPARE_BYTES_MAX);
}
