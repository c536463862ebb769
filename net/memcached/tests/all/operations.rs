//! Tests what operators' tools and monitors send: statistics, listings and delayed flushes.

use ringlane_memcached::{Flush, KEY_BYTES_MAX, Keyspace};

use crate::support::{Connection, NOW, Setup, wire};

const SCAN: &str = "MATCH * COUNT 256 TYPE string";

fn stats(connection: &mut Connection, group: &str, info: &str) -> String {
    assert_eq!(connection.send(&wire(&format!("stats {group}|"))).len(), 1);
    connection.reply(&format!("${}|{info}|", wire(info).len()))
}

#[track_caller]
fn assert_stats(output: &str, expected: &[&str]) {
    for stat in expected {
        assert!(output.contains(&format!("STAT {stat}|")), "{stat}: {output}");
    }
}

#[test]
fn stats_come_from_info_the_options_and_the_replies() {
    let mut connection = Setup::open().connect();
    connection.send(&wire("get a b|touch a 1|set a 0 0 1 noreply|v|add a 0 0 1|v|set a 0 0 1|v|"));
    connection.reply("$1|v|$-1|+s1|+OK|+S|-OOM full|");
    let info = "db0:keys=3,expires=1|";
    let expected = ["pid 0", "curr_items 3", "cmd_get 2", "get_hits 1", "touch_hits 1"];
    assert_stats(&stats(&mut connection, "", info), &expected);
    let expected = ["cmd_set 2", "total_items 1", "store_no_memory 1"];
    assert_stats(&stats(&mut connection, "", info), &expected);
    assert_eq!(connection.send(&wire("stats|stats settings|")).len(), 1);
    let output = connection.reply("$0||");
    assert!(
        output.contains("|END|STAT maxbytes 99|STAT maxconns 9|STAT item_size_max 16|"),
        "{output}"
    );
    assert_stats(&stats(&mut connection, "items", info), &["items:1:number 3"]);
    assert_eq!(stats(&mut connection, "items", ""), "END|");
}

#[test]
fn a_reset_applies_only_to_the_process_that_answered_it() {
    let mut connection = Setup::open().connect();
    assert_eq!(stats(&mut connection, "reset", "run_id:a|evicted_keys:5|"), "RESET|");
    assert_stats(&stats(&mut connection, "", "run_id:a|evicted_keys:7|"), &["evictions 2"]);
    assert_stats(&stats(&mut connection, "", "run_id:b|evicted_keys:7|"), &["evictions 7"]);
}

#[test]
fn a_listing_follows_the_cursor_and_holds_back_later_requests() {
    let script = format!(
        "SCAN 0 {SCAN} => *2|$1|7|*0|; SCAN 7 {SCAN} => *2|$1|0|*3|$1|a|$4|gone|$3|b c|; \
         MC.GET b c cthnusm => +s1c5t9h1l2b64f3|; MC.GET gone cthnusm => $-1|; \
         MC.GET a cthnusm => -NOPERM No permissions to access a key|; DEL z => :1|"
    );
    let item = format!("exp={} la={} cas=5 fetch=yes cls=1 size=64 flags=3", NOW + 9, NOW - 2);
    Setup::open().check_rows(&[
        (
            "lru_crawler metadump all|delete z|",
            &script,
            &format!("key=b%20c {item} \nEND|DELETED|"),
        ),
        ("lru_crawler mgdump 1,2|delete z|", &script, "mg YiBj b|EN|DELETED|"),
    ]);
}

#[test]
fn a_listing_leaves_out_what_is_no_item_and_stops_at_its_limit() {
    let long = format!("p:{}", "k".repeat(KEY_BYTES_MAX + 1));
    let script = format!(
        "SCAN 0 MATCH \\p\\:* COUNT 256 TYPE string => \
         *2|$1|7|*5|$2|p:|${}|{long}|$5|p:a b|$3|p:a|$3|p:b|; \
         MC.GET p:b cthnusm => +s4|; MC.GET p:a cthnusm => +s1|",
        long.len()
    );
    Setup::with_class().check_rows(&[("stats cachedump 1 1|", &script, "ITEM b [4 b; 0 s]|END|")]);
}

#[test]
fn no_listing_leaves_its_client_waiting() {
    let denied = format!("SCAN 0 {SCAN} => -NOPERM no scan|");
    let down = format!("SCAN 0 {SCAN} => *2|$1|0|*1|$1|a|; MC.GET a cthnusm => -CLUSTERDOWN x|");
    Setup::open().check_rows(&[
        ("stats cachedump 2 0|lru_crawler mgdump 2|", "", "END|EN|"),
        ("stats cachedump 64 0|", "", "CLIENT_ERROR Illegal slab id|"),
        ("stats cachedump 1|", "", "CLIENT_ERROR bad command line|"),
        ("lru_crawler metadump 0|lru_crawler crawl all|", "", "BADCLASS invalid class id|OK|"),
        ("lru_crawler metadump all|", &denied, "SERVER_ERROR NOPERM no scan|<closed>"),
        ("lru_crawler metadump all|", &down, "SERVER_ERROR CLUSTERDOWN x|<closed>"),
    ]);
    Setup::with_keyspace(Keyspace::Unavailable("no class".into())).check_rows(&[(
        "stats cachedump 1 0|",
        "",
        "SERVER_ERROR no class|<closed>",
    )]);
}

#[test]
fn the_last_accepted_flush_is_reported() {
    let date = format!("flush_all {}|", NOW + 5);
    for (may_flush, requests, replies, output, flush) in [
        (true, "flush_all 9|", "+PONG|", "OK|", Some(Flush::Delayed(9))),
        (true, "flush_all 9 noreply|", "-NOPERM no ping|", "", Some(Flush::Delayed(9))),
        (true, &date, "+PONG|", "OK|", Some(Flush::Delayed(5))),
        (true, "flush_all 9|flush_all|", "+PONG|+OK|", "OK|OK|", Some(Flush::Done)),
        (true, "flush_all|", "-ERR no|", "SERVER_ERROR no|", None),
        (false, "flush_all 9 noreply|", "+PONG|", "", None),
    ] {
        let mut connection = Setup { may_flush, ..Setup::open() }.connect();
        connection.send(&wire(requests));
        assert_eq!(connection.reply(replies), output, "{requests}");
        assert_eq!(connection.translator.take_flush(), flush, "{requests}");
    }
}

#[test]
fn older_nodes_get_only_what_they_know() {
    const STAMP: u64 = 1 << 60;
    let mut setup = Setup::open();
    let read = format!("MC.GET k c => *2|+c{STAMP}|$1|v|");
    let fitted = (1 << 52) + STAMP % ((1 << 52) - 47);
    setup.check_rows(&[
        ("gets k|", &read, &format!("VALUE k 0 1 {fitted}|v|END|")),
        ("ms k 1 ME|v|", "MC.STORE k v Eo => +OK|", "HD|"),
    ]);
    setup.options.is_upgraded = false;
    let short = (STAMP >> 8) % 4_000_000_007 + 2;
    setup.check_rows(&[
        ("gets k|", &read, &format!("VALUE k 0 1 {short}|v|END|")),
        ("ms k 1 ME|v|", "MC.STORE k v E => +OK|", "HD|"),
    ]);
}

#[test]
fn a_long_value_that_is_refused_on_arrival_outdates_the_old_one() {
    const FULL: &str = "SERVER_ERROR out of memory storing object|";
    let mut setup = Setup::open();
    setup.options.refusable_bytes_min = 2;
    let removal = "MC.STORE k vv => -OOM|; MC.TOUCH k T2592001n => +s1|";
    setup.check_rows(&[
        ("set k 0 0 2|vv|get k|", &format!("{removal}; MC.GET k => $-1|"), &format!("{FULL}END|")),
        ("set k 0 0 2 noreply|vv|", removal, ""),
        ("set k 0 0 2|vv|delete l|", "MC.STORE k vv => +OK|; DEL l => :1|", "STORED|DELETED|"),
        ("append k 0 0 2|vv|", "MC.STORE k vv AL16 => -OOM|", FULL),
    ]);
}
