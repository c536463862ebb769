//! Tests the binary dialect.

use crate::support::{Packet, Setup, closing, packet};

const FLAGS: &[u8] = &[0, 0, 0, 5];
const EXPIRY: &[u8] = &[0, 0, 0, 9];
const FLAGS_AND_EXPIRY: &[u8] = &[0, 0, 0, 5, 0, 0, 0, 9];
const HIT: &str = "*2|+f5c7|$1|v|";

fn keyed(opcode: u8) -> Packet<'static> {
    packet(opcode).key(b"k")
}

fn storing(opcode: u8) -> Packet<'static> {
    keyed(opcode).extras(FLAGS_AND_EXPIRY).value(b"v")
}

fn failure(opcode: u8, status: u8, message: &str) -> Vec<u8> {
    packet(opcode).value(message.as_bytes()).response(status)
}

/// A `NOOP` follows each request, to show that it has ended in the right place.
fn check_rows(setup: &Setup, rows: &[(Packet<'_>, &str, Vec<u8>)]) {
    for (request, script, output) in rows {
        let requests = [request.request(), packet(0x0a).request()].concat();
        setup.check(&requests, script, &[&output[..], &packet(0x0a).response(0)].concat());
    }
}

#[test]
fn reads_return_flags_and_cas_values() {
    let hit = |opcode| packet(opcode).extras(FLAGS).value(b"v").cas(7);
    check_rows(
        &Setup::open(),
        &[
            (keyed(0x00), &format!("MC.GET k c => {HIT}"), hit(0x00).response(0)),
            (keyed(0x00), "MC.GET k c => $-1|", failure(0x00, 1, "Not found")),
            (keyed(0x09), "MC.GET k cm => $-1|", vec![]),
            (keyed(0x0c), "MC.GET k c => $-1|", keyed(0x0c).response(1)),
            (keyed(0x0d), &format!("MC.GET k cm => {HIT}"), hit(0x0d).key(b"k").response(0)),
            (
                keyed(0x1d).extras(EXPIRY),
                &format!("MC.TOUCH k T9c => {HIT}"),
                hit(0x1d).response(0),
            ),
            (keyed(0x24).extras(EXPIRY), "MC.TOUCH k T9cm => $-1|", vec![]),
            (
                keyed(0x1c).extras(EXPIRY),
                "MC.TOUCH k cT9n => +f5c7s1|",
                hit(0x1c).value(b"").response(0),
            ),
        ],
    );
    check_rows(
        &Setup::with_class(),
        &[(keyed(0x0c), &format!("MC.GET p:k c => {HIT}"), hit(0x0c).key(b"k").response(0))],
    );
}

#[test]
fn writes_report_their_outcome() {
    let extras = |expiry: u32| {
        [&2_u64.to_be_bytes()[..], &3_u64.to_be_bytes(), &expiry.to_be_bytes()].concat()
    };
    let (creating, existing, counter) = (extras(9), extras(u32::MAX), 3_u64.to_be_bytes());
    check_rows(
        &Setup::open(),
        &[
            (storing(0x01), "MC.STORE k v F5T9c => +c7|", packet(0x01).cas(7).response(0)),
            (storing(0x11).value(b""), "MC.STORE k  F5T9 => +OK|", vec![]),
            (storing(0x12), "MC.STORE k v F5T9E => +S|", failure(0x12, 2, "Data exists for key.")),
            (
                storing(0x02).cas(6),
                "MC.STORE k v F5T9cC6 => +E|",
                failure(0x02, 2, "Data exists for key."),
            ),
            (storing(0x03), "MC.STORE k v F5T9cX => +S|", failure(0x03, 1, "Not found")),
            (keyed(0x0e).value(b"v"), "MC.STORE k v cAL16 => +S|", failure(0x0e, 5, "Not stored.")),
            (keyed(0x1a).value(b"v"), "MC.STORE k v PL16 => +OK|", vec![]),
            (keyed(0x04), "DEL k => :1|", packet(0x04).response(0)),
            (keyed(0x14).cas(6), "MC.STORE k  C6K => $-1|", failure(0x14, 1, "Not found")),
            (
                keyed(0x05).extras(&creating),
                "MC.COUNT k D2J3N9c => +n3c7|",
                packet(0x05).value(&counter).cas(7).response(0),
            ),
            (keyed(0x16).extras(&existing), "MC.COUNT k D2J3cd => +n3c7|", vec![]),
            (packet(0x08), "FLUSHDB => +OK|", packet(0x08).response(0)),
        ],
    );
}

#[test]
fn errors_reach_even_quiet_requests() {
    check_rows(
        &Setup::open(),
        &[
            (storing(0x11), "MC.STORE k v F5T9 => -OOM no|", failure(0x11, 0x82, "Out of memory")),
            (keyed(0x0d), "MC.GET k cm => -NOPERM no|", failure(0x0d, 0x20, "NOPERM no")),
            (keyed(0x09), "MC.GET k cm => -CLUSTERDOWN|", failure(0x09, 0x84, "CLUSTERDOWN")),
            (
                storing(0x11).value(&[0x80; 17]),
                "MC.TOUCH k T2592001n => $-1|",
                failure(0x11, 3, "Too large."),
            ),
            (
                keyed(0x7f).value(&packet(0x08).request()),
                "",
                failure(0x7f, 0x81, "Unknown command"),
            ),
        ],
    );
}

#[test]
fn the_translator_answers_some_requests_itself() {
    check_rows(
        &Setup::open(),
        &[
            (packet(0x0b), "", packet(0x0b).value(b"1.6.45").response(0)),
            (packet(0x10).key(b"conns"), "", packet(0x10).response(0)),
            (packet(0x10).key(b"nothing"), "", failure(0x10, 1, "Not found")),
        ],
    );
}

#[test]
fn quitting_and_malformed_packets_close_the_connection() {
    let mut short_body = keyed(0x00).request();
    short_body[11] = 0;
    for (request, output) in [
        (packet(0x07).request(), packet(0x07).response(0)),
        (packet(0x17).request(), vec![]),
        (packet(0x00).request(), failure(0x00, 4, "Invalid arguments")),
        (keyed(0x01).request(), failure(0x01, 4, "Invalid arguments")),
        (short_body, failure(0x00, 0x81, "Unknown command")),
        ([packet(0x0a).request(), packet(0x08).response(0)].concat(), packet(0x0a).response(0)),
    ] {
        Setup::open().check(&[request, packet(0x08).request()].concat(), "", &closing(&output));
    }
}

#[test]
fn an_unsolicited_error_is_a_packet() {
    let (mut connection, mut output) = (Setup::open().connect(), Vec::new());
    connection.send(&[0x80]);
    connection.translate_replies(b"-ERR no\r\n", &mut output);
    assert_eq!((output[0], output[7], &output[24..]), (0x81, 0x84, &b"ERR no"[..]));
    assert!(connection.translator.is_finished());
}

#[test]
fn sasl_is_a_login() {
    let (setup, login) = (Setup::with_login(), packet(0x21).key(b"PLAIN").value(b"other\0u\0p"));
    check_rows(
        &setup,
        &[(login, "AUTH u p => +OK|", packet(0x21).value(b"Authenticated").response(0))],
    );
    let refused = |opcode| failure(opcode, 0x20, "Auth failure.");
    for (request, script, output) in [
        (packet(0x20), "", packet(0x20).value(b"PLAIN").response(0)),
        (login, "AUTH u p => -WRONGPASS no|", refused(0x21)),
        (login.key(b"CRAM-MD5"), "", refused(0x21)),
        (login.value(b"u\0p"), "", refused(0x21)),
    ] {
        let requests = [request.request(), keyed(0x00).request()].concat();
        setup.check(&requests, script, &closing(&[output, refused(0x00)].concat()));
    }
}
