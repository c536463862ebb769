//! Answers `stats` from the fields of `INFO`. The figures are those of this node, for all protocols together.

use crate::packet::{Head, Status};
use crate::pending::Form;
use crate::{KEY_BYTES_MAX, Options, VERSION, put_all};
use Source::{Constant, Field, Seconds, Sum};

pub const SECTIONS: [&[u8]; 7] =
    [b"server", b"clients", b"memory", b"stats", b"cpu", b"keyspace", b"commandstats"];

enum Source {
    Constant(&'static str),
    Field(&'static str),
    /// The field counts microseconds.
    Seconds(&'static str),
    /// The first numbers of these fields are added, such as the 5 of `calls=5,usec=9`.
    Sum(&'static [&'static str]),
}

const GENERAL: &[(&str, Source)] = &[
    ("pid", Field("process_id")),
    ("uptime", Field("uptime_in_seconds")),
    ("time", Seconds("server_time_usec")),
    ("version", Constant(VERSION)),
    ("ringlane_version", Field("ringlane_version")),
    ("pointer_size", Field("arch_bits")),
    ("rusage_user", Field("used_cpu_user")),
    ("rusage_system", Field("used_cpu_sys")),
    ("max_connections", Field("maxclients")),
    ("curr_connections", Field("connected_clients")),
    ("total_connections", Field("total_connections_received")),
    ("rejected_connections", Field("rejected_connections")),
    ("cmd_get", Sum(&["keyspace_hits", "keyspace_misses"])),
    ("cmd_set", Sum(&["cmdstat_mc.store"])),
    ("cmd_flush", Sum(&["cmdstat_flushdb", "cmdstat_invalidate|class"])),
    ("cmd_touch", Sum(&["cmdstat_mc.touch"])),
    ("get_hits", Field("keyspace_hits")),
    ("get_misses", Field("keyspace_misses")),
    // These are not counted, but Prometheus's exporter reports a server without them as down.
    ("cas_hits", Constant("0")),
    ("cas_misses", Constant("0")),
    ("cas_badval", Constant("0")),
    ("bytes_read", Field("total_net_input_bytes")),
    ("bytes_written", Field("total_net_output_bytes")),
    ("limit_maxbytes", Field("maxmemory")),
    ("accepting_conns", Constant("1")),
    ("threads", Field("lanes")),
    ("bytes", Field("used_memory_dataset")),
    ("curr_items", Sum(&["db0"])),
    ("total_items", Sum(&["cmdstat_mc.store"])),
    ("evictions", Field("evicted_keys")),
    ("reclaimed", Field("expired_keys")),
];

pub fn put_general(form: Form, info: &[u8], out: &mut Vec<u8>) {
    let info = String::from_utf8_lossy(info);
    let fields: Vec<_> = info.lines().filter_map(|line| line.split_once(':')).collect();
    let field = |name: &str| fields.iter().find(|it| it.0 == name).map_or("0", |it| it.1);
    let number =
        |name| field(name).split(['=', ',']).find_map(|it| it.parse::<u64>().ok()).unwrap_or(0);
    for (name, source) in GENERAL {
        let value = match *source {
            Constant(text) => text.to_owned(),
            Field(name) => field(name).to_owned(),
            Seconds(name) => (number(name) / 1_000_000).to_string(),
            Sum(names) => {
                names.iter().copied().map(number).fold(0, u64::saturating_add).to_string()
            }
        };
        put_stat(form, name, &value, out);
    }
    put_end(form, out);
}

pub fn put_settings(form: Form, options: &Options, out: &mut Vec<u8>) {
    for (name, value) in [
        ("maxconns", options.connections_max),
        ("item_size_max", options.item_bytes_max),
        ("key_size_max", KEY_BYTES_MAX),
        ("client_flags_size", size_of::<u32>()),
        ("udpport", 0),
    ] {
        put_stat(form, name, &value.to_string(), out);
    }
    for (name, value) in
        [("cas_enabled", "yes"), ("binding_protocol", "auto-negotiate"), ("lru_crawler", "no")]
    {
        put_stat(form, name, value, out);
    }
    put_end(form, out);
}

pub fn put_end(form: Form, out: &mut Vec<u8>) {
    match form.packet() {
        Some(packet) => packet.put_status(Status::Success, out),
        None => out.extend_from_slice(b"END\r\n"),
    }
}

fn put_stat(form: Form, name: &str, value: &str, out: &mut Vec<u8>) {
    let (key, value) = (name.as_bytes(), value.as_bytes());
    if let Some(packet) = form.packet() {
        packet.put_head(
            Status::Success,
            Head { key, value_bytes: value.len(), ..Head::default() },
            out,
        );
        out.extend_from_slice(value);
    } else {
        put_all(out, [b"STAT ", key, b" ", value, b"\r\n"]);
    }
}
