//! Tests that keys and values stay data, whatever protocol text they contain.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use crate::support::{Command, Setup, Split, packet, wire};

const FRAGMENTS: &[&[u8]] = &[
    b"\r\n",
    b"\n",
    b"\r",
    b" ",
    b"\0",
    b"flush_all\r\n",
    b"quit",
    b"noreply",
    b"HTTP/1.1",
    b"set k 0 0 1\r\n",
    b"*1\r\n$7\r\nFLUSHDB\r\n",
    b"$-1",
    b"\x80\x08\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0",
];

fn hostile_bytes() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(select(FRAGMENTS), 1..6).prop_map(|it| it.concat())
}

/// Requires these commands and this output, wherever the requests are cut.
fn check(requests: &[u8], item_bytes_max: usize, expected: &[&[&[u8]]], output: &[u8], cut: usize) {
    let mut setup = Setup::open();
    setup.options.item_bytes_max = item_bytes_max;
    let commands: Vec<Command> =
        expected.iter().map(|it| it.iter().map(|word| word.to_vec()).collect()).collect();
    for split in [Split::Never, Split::Everywhere, Split::At(cut % requests.len())] {
        assert_eq!(setup.exchange(requests, &[], split), (commands.clone(), output.to_vec()));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::with_cases(100) })]

    #[test]
    fn text_keys_and_values_stay_data(key in hostile_bytes(), value in hostile_bytes(), cut: usize) {
        // These two bytes end a key, so no client can send them in one.
        let key: Vec<u8> = key.iter().map(|it| if b" \n".contains(it) { b'_' } else { *it }).collect();
        let set = |flags: &str| {
            let numbers = wire(&format!(" {flags} 0 {}|", value.len()));
            [b"set ", &key[..], &numbers, &value, b"\r\n"].concat()
        };
        check(&set("0"), value.len(), &[&[b"MC.STORE", &key, &value, b""]], b"STORED\r\n", cut);
        check(&set("x"), value.len(), &[], b"CLIENT_ERROR bad command line format\r\n", cut);
        let refusal = b"SERVER_ERROR object too large for cache\r\n";
        check(&set("0"), value.len() - 1, &[&[b"MC.TOUCH", &key, b"T2592001n"]], refusal, cut);
        let read: &[&[u8]] = &[b"MC.GET", &key, b"m"];
        check(&[b"get ", &key[..], b" ", &key, b"\r\n"].concat(), 0, &[read, read], b"END\r\n", cut);
    }

    #[test]
    fn meta_keys_and_values_stay_data(key in hostile_bytes(), value in hostile_bytes(), cut: usize) {
        let set = |flag: &str| {
            let line = format!("ms {} {} b {flag}|", STANDARD.encode(&key), value.len());
            [&wire(&line), &value[..], b"\r\n"].concat()
        };
        check(&set("q"), value.len(), &[&[b"MC.STORE", &key, &value, b""]], b"", cut);
        check(&set("Y"), value.len(), &[], b"CLIENT_ERROR invalid flag\r\n", cut);
    }

    #[test]
    fn binary_keys_and_values_stay_data(key in hostile_bytes(), value in hostile_bytes(), cut: usize) {
        let add = packet(0x12).extras(&[0; 8]).key(&key).value(&value).request();
        check(&add, value.len(), &[&[b"MC.STORE", &key, &value, b"E"]], b"", cut);
        check(&add, value.len() - 1, &[], &packet(0x12).value(b"Too large.").response(3), cut);
    }
}
