//! Answers `stats`. Requests are counted for this node's memcached clients, and the other figures come from `INFO`. All
//! items are reported as slab class 1.

use crate::packet::{Head, Status};
use crate::pending::Form;
use crate::statistics::Counter::{
    self, CasBadValues, CasHits, CasMisses, DecrementHits, DecrementMisses, DeleteHits,
    DeleteMisses, Examinations, FailedLogins, Flushes, GetHits, GetMisses, IncrementHits,
    IncrementMisses, Logins, NoMemory, Sets, Stored, TooLarge, TouchHits, TouchMisses,
};
use crate::{Host, KEY_BYTES_MAX, Keyspace, Options, VERSION, put_all};
use Source::{Computed, Constant, Counted, Field, Number};

pub const SECTIONS: [&[u8]; 7] =
    [b"server", b"clients", b"memory", b"stats", b"cpu", b"keyspace", b"classes"];

/// The size of memcached's slab pages.
const PAGE_BYTES: u64 = 1 << 20;

enum Source {
    Constant(&'static str),
    /// A field of `INFO`, as it is.
    Field(&'static str),
    /// A field of `INFO`, less its value at the last `stats reset`.
    Number(&'static str),
    /// The sum of these counters.
    Counted(&'static [Counter]),
    Computed(fn(&Figures<'_>) -> String),
}

type Group = &'static [(&'static str, Source)];

const GENERAL: Group = &[
    ("pid", Field("process_id")),
    ("uptime", Field("uptime_in_seconds")),
    ("time", Computed(|it| (it.number("server_time_usec") / 1_000_000).to_string())),
    ("version", Constant(VERSION)),
    ("ringlane_version", Field("ringlane_version")),
    ("pointer_size", Field("arch_bits")),
    ("rusage_user", Field("used_cpu_user")),
    ("rusage_system", Field("used_cpu_sys")),
    ("max_connections", Field("maxclients")),
    ("curr_connections", Field("connected_clients")),
    ("total_connections", Number("total_connections_received")),
    ("rejected_connections", Number("rejected_connections")),
    ("connection_structures", Field("connected_clients")),
    ("cmd_get", Counted(&[GetHits, GetMisses])),
    ("cmd_set", Counted(&[Sets])),
    ("cmd_flush", Counted(&[Flushes])),
    ("cmd_touch", Counted(&[TouchHits, TouchMisses])),
    ("cmd_meta", Counted(&[Examinations])),
    ("get_hits", Counted(&[GetHits])),
    ("get_misses", Counted(&[GetMisses])),
    ("delete_misses", Counted(&[DeleteMisses])),
    ("delete_hits", Counted(&[DeleteHits])),
    ("incr_misses", Counted(&[IncrementMisses])),
    ("incr_hits", Counted(&[IncrementHits])),
    ("decr_misses", Counted(&[DecrementMisses])),
    ("decr_hits", Counted(&[DecrementHits])),
    ("cas_misses", Counted(&[CasMisses])),
    ("cas_hits", Counted(&[CasHits])),
    ("cas_badval", Counted(&[CasBadValues])),
    ("touch_hits", Counted(&[TouchHits])),
    ("touch_misses", Counted(&[TouchMisses])),
    ("store_too_large", Counted(&[TooLarge])),
    ("store_no_memory", Counted(&[NoMemory])),
    ("auth_cmds", Counted(&[Logins])),
    ("auth_errors", Counted(&[FailedLogins])),
    ("bytes_read", Number("total_net_input_bytes")),
    ("bytes_written", Number("total_net_output_bytes")),
    ("limit_maxbytes", Field("maxmemory")),
    ("accepting_conns", Constant("1")),
    ("listen_disabled_num", Constant("0")),
    ("threads", Field("lanes")),
    ("conn_yields", Constant("0")),
    ("bytes", Computed(|it| it.bytes().to_string())),
    ("curr_items", Computed(|it| it.items().to_string())),
    ("total_items", Counted(&[Stored])),
    ("evictions", Number("evicted_keys")),
    ("reclaimed", Number("expired_keys")),
];

const ITEMS: Group = &[
    ("items:1:number", Computed(|it| it.items().to_string())),
    // The two ages are not measured, but memcached-tool needs them.
    ("items:1:age", Constant("0")),
    ("items:1:evicted_time", Constant("0")),
    ("items:1:mem_requested", Computed(|it| it.bytes().to_string())),
    ("items:1:evicted", Number("evicted_keys")),
    ("items:1:outofmemory", Counted(&[NoMemory])),
    ("items:1:tailrepairs", Constant("0")),
    ("items:1:reclaimed", Number("expired_keys")),
];

const SLABS: Group = &[
    ("1:chunk_size", Computed(|it| it.mean_item_bytes().to_string())),
    ("1:chunks_per_page", Computed(|it| (PAGE_BYTES / it.mean_item_bytes()).max(1).to_string())),
    ("1:total_pages", Computed(|it| it.bytes().div_ceil(PAGE_BYTES).to_string())),
    ("1:total_chunks", Computed(|it| it.items().to_string())),
    ("1:used_chunks", Computed(|it| it.items().to_string())),
    ("1:free_chunks", Constant("0")),
    ("1:free_chunks_end", Constant("0")),
    ("1:get_hits", Counted(&[GetHits])),
    ("1:cmd_set", Counted(&[Sets])),
    ("1:delete_hits", Counted(&[DeleteHits])),
    ("1:incr_hits", Counted(&[IncrementHits])),
    ("1:decr_hits", Counted(&[DecrementHits])),
    ("1:cas_hits", Counted(&[CasHits])),
    ("1:cas_badval", Counted(&[CasBadValues])),
    ("1:touch_hits", Counted(&[TouchHits])),
    ("active_slabs", Constant("1")),
    ("total_malloced", Computed(|it| it.bytes().to_string())),
];

const NO_SLABS: Group = &[("active_slabs", Constant("0")), ("total_malloced", Constant("0"))];

/// The reply to `INFO`, and the counters.
struct Figures<'a> {
    fields: Vec<(&'a str, &'a str)>,
    host: &'a Host<'a>,
}

impl Figures<'_> {
    fn field(&self, name: &str) -> &str {
        self.fields.iter().find(|it| it.0 == name).map_or("0", |it| it.1)
    }

    fn number(&self, name: &str) -> u64 {
        self.field(name).parse().unwrap_or(0)
    }

    /// Reads a part of a field such as `keys=5,expires=1`.
    fn part(&self, field: &str, name: &str) -> u64 {
        let mut parts = self.field(field).split(',').filter_map(|it| it.split_once('='));
        parts.find(|it| it.0 == name).and_then(|it| it.1.parse().ok()).unwrap_or(0)
    }

    fn items(&self) -> u64 {
        match &self.host.options.keyspace {
            Keyspace::Whole => self.part("db0", "keys"),
            Keyspace::Class { name, .. } => self.part(&format!("class_{name}"), "keys"),
            Keyspace::Unavailable(_) => 0,
        }
    }

    fn bytes(&self) -> u64 {
        match &self.host.options.keyspace {
            Keyspace::Class { name, .. } => self.part(&format!("class_{name}"), "bytes"),
            Keyspace::Whole | Keyspace::Unavailable(_) => self.number("used_memory_dataset"),
        }
    }

    fn mean_item_bytes(&self) -> u64 {
        (self.bytes() / self.items().max(1)).max(1)
    }

    fn value(&self, source: &Source) -> String {
        let statistics = self.host.statistics;
        match *source {
            Constant(text) => text.to_owned(),
            Field(name) => self.field(name).to_owned(),
            Number(name) => {
                statistics.since_reset(self.field("run_id"), name, self.number(name)).to_string()
            }
            Counted(counters) => {
                counters.iter().map(|it| statistics.get(*it)).sum::<u64>().to_string()
            }
            Computed(compute) => compute(self),
        }
    }
}

/// Whether `put_group` answers `stats` with this argument.
pub fn needs_info(group: &[u8]) -> bool {
    matches!(group, b"" | b"items" | b"slabs" | b"reset")
}

/// Returns the fields of a group that needs no `INFO`, and so is open to every user.
pub fn local_group(group: &[u8], options: &Options) -> Option<Vec<(&'static str, String)>> {
    Some(match group {
        b"settings" => vec![
            ("maxbytes", options.memory_bytes_max.to_string()),
            ("maxconns", options.connections_max.to_string()),
            ("item_size_max", options.item_bytes_max.to_string()),
            ("key_size_max", KEY_BYTES_MAX.to_string()),
            ("client_flags_size", size_of::<u32>().to_string()),
            ("udpport", "0".into()),
            ("evictions", if options.evicts { "on" } else { "off" }.into()),
            ("cas_enabled", "yes".into()),
            ("binding_protocol", "auto-negotiate".into()),
            ("lru_crawler", "no".into()),
        ],
        b"sizes" => vec![("sizes_status", "disabled".into())],
        b"conns" | b"extstore" => Vec::new(),
        _ => return None,
    })
}

pub fn put_fields(form: Form, fields: &[(&str, String)], out: &mut Vec<u8>) {
    for (name, value) in fields {
        put_stat(form, name, value, out);
    }
    put_end(form, out);
}

pub fn put_group(form: Form, group: &[u8], info: &[u8], host: &Host<'_>, out: &mut Vec<u8>) {
    let info = String::from_utf8_lossy(info);
    let fields = info.lines().filter_map(|line| line.split_once(':')).collect();
    let figures = Figures { fields, host };
    let rows = match group {
        b"reset" => {
            host.statistics.reset_at(figures.field("run_id"), |name| figures.number(name));
            if form.packet().is_none() {
                return out.extend_from_slice(b"RESET\r\n");
            }
            &[]
        }
        b"items" if figures.items() == 0 => &[],
        b"items" => ITEMS,
        b"slabs" if figures.items() == 0 => NO_SLABS,
        b"slabs" => SLABS,
        _ => GENERAL,
    };
    for (name, source) in rows {
        put_stat(form, name, &figures.value(source), out);
    }
    put_end(form, out);
}

fn put_end(form: Form, out: &mut Vec<u8>) {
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
