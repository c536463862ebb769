//! This module lays out the page of `ringlane top`: a line for each metric with its recent history, followed by lanes,
//! commands, key patterns, the largest keys and the slow log. It removes control characters from text that clients
//! supplied, and truncates lines to fit.

use std::cmp::Reverse;
use std::collections::{HashMap, VecDeque};
use std::time::Instant;

use console::truncate_str;

use super::contents::{Contents, LargeKey, Pattern};
use crate::info::Info;

/// The number of samples in a metric's history.
const PAST_MAX: usize = 120;
/// Columns for the name and the value of a number.
const NAME: usize = 12;
const VALUE: usize = 36;
const LANES_MAX: usize = 16;
const COMMANDS_MAX: usize = 6;
const PATTERNS_MAX: usize = 10;
const LARGEST_KEYS_MAX: usize = 5;
/// In a low terminal, a list keeps its heading and its first row.
const LIST_LINES_MIN: usize = 2;
const LEVELS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// What is known of a server.
pub struct Page {
    server: String,
    now: Option<Info>,
    before: Option<Info>,
    past: [VecDeque<f64>; 7],
    pub slow: Vec<Slow>,
    pub steps: Vec<Step>,
    /// What the cache holds, or why that is unknown.
    pub contents: Result<Contents, String>,
    /// When the server was last asked for `contents`.
    pub contents_at: Option<Instant>,
    /// The error that prevented the last update.
    pub error: Option<String>,
}

pub struct Slow {
    pub took_us: u64,
    pub command: String,
}

/// What part of reads would hit with this many times the memory.
pub struct Step {
    pub factor: f64,
    pub bytes: f64,
    pub hit_ratio: f64,
}

/// A number with its past.
struct Row {
    name: &'static str,
    /// What is drawn.
    level: fn(&Info, &Info) -> f64,
    text: fn(&Info, &Info) -> String,
}

const ROWS: [Row; 7] = [
    Row {
        name: "commands",
        level: |now, before| now.rate(before, "total_commands_processed"),
        text: |now, _| format!("{}/s", count(now.number("instantaneous_ops_per_sec"))),
    },
    Row {
        name: "hit ratio",
        level: |now, before| now.hit_ratio(Some(before)).unwrap_or(0.0),
        text: |now, before| {
            let percent = |ratio: Option<f64>| {
                ratio
                    .map_or_else(|| "no reads".to_owned(), |ratio| format!("{:.1}%", ratio * 100.0))
            };
            format!(
                "{}, {} total",
                percent(now.hit_ratio(Some(before))),
                percent(now.hit_ratio(None))
            )
        },
    },
    Row {
        name: "memory",
        // `maxmemory` limits the resident memory.
        level: |now, _| now.number("used_memory_rss"),
        text: |now, _| match now.number("maxmemory") {
            0.0 => size(now.number("used_memory_rss")),
            most => format!("{} of {}", size(now.number("used_memory_rss")), size(most)),
        },
    },
    Row {
        name: "evicted",
        level: |now, before| now.rate(before, "evicted_keys"),
        text: |now, before| grown(now, before, "evicted_keys"),
    },
    Row {
        name: "expired",
        level: |now, before| now.rate(before, "expired_keys"),
        text: |now, before| grown(now, before, "expired_keys"),
    },
    Row {
        name: "clients",
        level: |now, _| now.number("connected_clients"),
        text: |now, _| {
            let [all, blocked] = ["connected_clients", "blocked_clients"].map(|it| now.number(it));
            format!("{}, {} blocked", count(all), count(blocked))
        },
    },
    Row {
        name: "network",
        level: |now, before| now.rate(before, "total_net_output_bytes"),
        text: |now, before| {
            let [input, output] = ["total_net_input_bytes", "total_net_output_bytes"]
                .map(|name| size(now.rate(before, name)));
            format!("{input}/s in, {output}/s out")
        },
    },
];

impl Page {
    pub fn new(server: String) -> Self {
        let past = Default::default();
        Self {
            server,
            now: None,
            before: None,
            past,
            slow: Vec::new(),
            steps: Vec::new(),
            contents: Ok(Contents::default()),
            contents_at: None,
            error: None,
        }
    }

    pub fn add(&mut self, info: Info) {
        // Another start of the server counts anew.
        let earlier = self.now.take().filter(|now| now.text("run_id") == info.text("run_id"));
        if let Some(earlier) = &earlier {
            for (past, row) in self.past.iter_mut().zip(&ROWS) {
                past.push_back((row.level)(&info, earlier));
                if past.len() > PAST_MAX {
                    past.pop_front();
                }
            }
        }
        self.before = earlier;
        self.now = Some(info);
    }

    /// The page in so many lines at most, none of them wider than `columns`.
    pub fn lines(&self, rows: usize, columns: usize) -> Vec<String> {
        let Some(now) = &self.now else { return Vec::new() };
        let before = self.before.as_ref().unwrap_or(now);
        let mut lines = vec![self.title(now)];
        lines.extend(self.error.iter().map(|error| format!("! {error}")));
        let notice_at = lines.len();
        lines.push(String::new());
        for (row, past) in ROWS.iter().zip(&self.past) {
            let room = columns.saturating_sub(NAME + VALUE);
            let text = (row.text)(now, before);
            lines.push(format!("{:NAME$}{text:VALUE$}{}", row.name, drawn(past, room)));
        }
        lines.extend(spaced(&[
            cold(now, before),
            compression(now),
            memory(&self.steps),
            cluster(now),
        ]));
        let (by_pattern, by_key) = match &self.contents {
            Ok(contents) => (patterns(&contents.patterns), largest_keys(&contents.largest_keys)),
            Err(reason) => (vec![format!("no key patterns: {reason}")], Vec::new()),
        };
        let mut lists = [lanes(now), commands(now, before), by_pattern, by_key, slow(&self.slow)];
        let filled = |lines: &[String]| lines.iter().filter(|line| !line.is_empty()).count();
        let wanted = filled(&lines) + filled(&spaced(&lists));
        shorten(&mut lists, rows.saturating_sub(lines.len()));
        lines.extend(spaced(&lists));
        lines.truncate(rows);
        let hidden = wanted - filled(&lines);
        if let Some(notice) = lines.get_mut(notice_at).filter(|_| hidden > 0) {
            let what = if hidden == 1 { "row is" } else { "rows are" };
            *notice = format!("{hidden} {what} hidden; enlarge the terminal, or use --once");
        }
        lines.iter().map(|line| truncate_str(&printable(line), columns, "…").into_owned()).collect()
    }

    fn title(&self, now: &Info) -> String {
        let uptime = now.number("uptime_in_seconds") as u64;
        let (days, hours, minutes) = (uptime / 86400, uptime / 3600 % 24, uptime / 60 % 60);
        let version = now.text("ringlane_version");
        format!("ringlane {version} at {}, up {days} d {hours} h {minutes} min", self.server)
    }
}

/// The lines of all parts, with an empty line before each part.
fn spaced(parts: &[Vec<String>]) -> Vec<String> {
    let shown = parts.iter().filter(|part| !part.is_empty());
    shown.flat_map(|part| std::iter::once(String::new()).chain(part.iter().cloned())).collect()
}

/// Takes rows from the longest lists, so that the first lists do not push the others off the screen.
fn shorten(lists: &mut [Vec<String>], rows: usize) {
    for _ in rows..spaced(lists).len() {
        let long = lists.iter_mut().filter(|list| list.len() > LIST_LINES_MIN);
        let Some(longest) = long.max_by_key(|list| list.len()) else { return };
        longest.pop();
    }
}

fn cold(now: &Info, before: &Info) -> Vec<String> {
    let status = now.text("cold_status");
    if matches!(status, "" | "off") {
        return Vec::new();
    }
    let total = |name| count(now.number(name));
    let rate = |name| count(now.rate(before, name));
    let [live, used, capacity] = ["cold_bytes", "cold_file_used_bytes", "cold_file_bytes"]
        .map(|name| size(now.number(name)));
    let [p50, p99] = ["cold_fetch_p50_us", "cold_fetch_p99_us"].map(|name| time(now.number(name)));
    vec![
        format!(
            "{:NAME$}{} keys, {live}; file {used} of {capacity}; disk {status}",
            "cold values",
            total("cold_keys")
        ),
        format!(
            "{:NAME$}{} in memory ({}/s), {} on disk ({}/s)",
            "  hits",
            total("memory_hits"),
            rate("memory_hits"),
            total("cold_hits"),
            rate("cold_hits")
        ),
        format!(
            "{:NAME$}p50 {p50}, p99 {p99}; {} checksum failures",
            "  reads",
            total("cold_checksum_failures")
        ),
        format!(
            "{:NAME$}{} for space, {} not spilled, {} unreadable",
            "  evicted",
            total("cold_evicted_for_space"),
            total("cold_evicted_unspilled"),
            total("cold_evicted_unreadable")
        ),
    ]
}

/// The ratio of everything that compression has made smaller.
fn compression(now: &Info) -> Vec<String> {
    let totals = [
        ("values", "compression_ratio"),
        ("node links", "node_link_compression_ratio"),
        ("region links", "region_link_compression_ratio"),
    ];
    let totals = totals.map(|(title, name)| (title.to_owned(), now.number(name)));
    let classes = now.of_each("class_", "compression_ratio").into_iter();
    let all =
        totals.into_iter().chain(classes.map(|(name, ratio)| (format!("class {name}"), ratio)));
    let texts: Vec<String> = all
        .filter(|(_, ratio)| *ratio > 1.0)
        .map(|(title, ratio)| format!("{title} {ratio:.2}×"))
        .collect();
    if texts.is_empty() {
        texts
    } else {
        vec![format!("{:NAME$}{}", "compression", texts.join(", "))]
    }
}

/// What more or less memory would change.
fn memory(steps: &[Step]) -> Vec<String> {
    let wanted = steps.iter().filter(|step| [0.5, 1.0, 2.0, 4.0].contains(&step.factor));
    let texts = wanted.map(|Step { factor, bytes, hit_ratio }| {
        format!(
            "{:.1}% with {}{}",
            hit_ratio * 100.0,
            size(*bytes),
            if (factor - 1.0).abs() < 0.01 { " (now)" } else { "" }
        )
    });
    let texts: Vec<String> = texts.collect();
    if texts.is_empty() {
        Vec::new()
    } else {
        vec![format!("estimated hit ratio: {}", texts.join(", "))]
    }
}

fn cluster(now: &Info) -> Vec<String> {
    if now.number("cluster_nodes") == 0.0 {
        return Vec::new();
    }
    let field = |name: &str| count(now.number(name));
    let absent = match now.number("cluster_nodes_missing") + now.number("cluster_links_broken") {
        0.0 => String::new(),
        nodes => format!(" ({} down or joining)", count(nodes)),
    };
    vec![format!(
        "cluster of {} nodes{absent}: {} primary shards here; {} without a primary, {} under-replicated, {} syncing or moving",
        field("cluster_nodes"),
        field("cluster_shards_led"),
        field("cluster_shards_without_primary"),
        field("cluster_shards_short_of_copies"),
        field("cluster_shards_moving"),
    )]
}

fn lanes(now: &Info) -> Vec<String> {
    let mut lines = vec![format!(
        "{:<6}{:>12}{:>14}{:>12}{:>12}{:>9}{:>10}",
        "lane", "commands/s", "longest turn", "keys", "memory", "clients", "evicted"
    )];
    let all: Vec<HashMap<&str, &str>> = now.rows("lane").collect();
    for (number, lane) in all.iter().take(LANES_MAX).enumerate() {
        let field = |name: &str| lane.get(name).and_then(|text| text.parse().ok()).unwrap_or(0.0);
        lines.push(format!(
            "{number:<6}{:>12}{:>14}{:>12}{:>12}{:>9}{:>10}",
            count(field("ops_per_sec")),
            time(field("longest_turn_us")),
            count(field("keys")),
            size(field("memory")),
            count(field("connections")),
            count(field("evictions")),
        ));
    }
    if all.len() > LANES_MAX {
        lines.push(format!("{LANES_MAX} of {} lanes", all.len()));
    }
    lines
}

/// Commands by the time that they have taken of late.
fn commands(now: &Info, before: &Info) -> Vec<String> {
    let seconds = now.at.duration_since(before.at).as_secs_f64();
    let mut busy: Vec<_> = now
        .commands()
        .filter_map(|(name, calls, usec)| {
            let (calls_before, usec_before) = before.command(name).unwrap_or_default();
            let (calls, usec) = (calls - calls_before, usec - usec_before);
            (calls > 0.0 && seconds > 0.0).then(|| (name, calls / seconds, usec / calls, usec))
        })
        .collect();
    busy.sort_by_key(|(.., usec)| Reverse(*usec as u64));
    let lines = busy.iter().take(COMMANDS_MAX).map(|(name, calls, each, _)| {
        let percentiles = now.text(&format!("latency_percentiles_usec_{name}"));
        format!(
            "{name:<18}{:>12}/s{:>12} each  {}",
            count(*calls),
            time(*each),
            percentiles.replace(',', " ")
        )
    });
    headed("commands by total time, with latency percentiles in µs since the start", lines)
}

fn patterns(all: &[Pattern]) -> Vec<String> {
    let share = |part: f64, whole: f64| {
        if whole > 0.0 { format!("{:.1}%", part / whole * 100.0) } else { "-".to_owned() }
    };
    let lines = all.iter().take(PATTERNS_MAX).map(|pattern| {
        format!(
            "{:<3}{:>9}{:>8}{:>11}{:>9}{:>11}  {}",
            pattern.database,
            size(pattern.bytes),
            count(pattern.keys),
            share(pattern.hits, pattern.hits + pattern.misses),
            count(pattern.evictions),
            share(pattern.keys_without_expiry, pattern.keys),
            pattern.glob
        )
    });
    headed("db    memory    keys  hit ratio  evicted  no expiry  key patterns (estimated)", lines)
}

fn largest_keys(all: &[LargeKey]) -> Vec<String> {
    let lines = all.iter().take(LARGEST_KEYS_MAX).map(|key| {
        format!("{:<3}{:>9}{:>8}  {}", key.database, size(key.bytes), key.kind, key.name)
    });
    headed("db    memory    type  largest keys", lines)
}

fn slow(commands: &[Slow]) -> Vec<String> {
    let lines =
        commands.iter().map(|slow| format!("{:>10}  {}", time(slow.took_us as f64), slow.command));
    headed("slow commands, newest first", lines)
}

/// A list below its heading, or nothing if it is empty.
fn headed(heading: &str, rows: impl Iterator<Item = String>) -> Vec<String> {
    let mut lines: Vec<String> = rows.collect();
    if !lines.is_empty() {
        lines.insert(0, heading.to_owned());
    }
    lines
}

fn grown(now: &Info, before: &Info, name: &str) -> String {
    format!("{}/s, {} total", count(now.rate(before, name)), count(now.number(name)))
}

/// A past as a row of bars, the latest at the right, against its own highest.
fn drawn(past: &VecDeque<f64>, columns: usize) -> String {
    let highest = past.iter().copied().fold(0.0, f64::max);
    let shown = past.iter().skip(past.len().saturating_sub(columns));
    let level = |value: &f64| {
        let height = if highest > 0.0 { value / highest } else { 0.0 };
        LEVELS[((height * LEVELS.len() as f64) as usize).min(LEVELS.len() - 1)]
    };
    shown.map(level).collect()
}

/// Replaces control characters. Keys and values come from clients, and a terminal would interpret them.
fn printable(line: &str) -> String {
    line.chars().map(|one| if one.is_control() { '·' } else { one }).collect()
}

fn count(value: f64) -> String {
    match value {
        value if value >= 1e9 => format!("{:.2}G", value / 1e9),
        value if value >= 1e6 => format!("{:.2}M", value / 1e6),
        value if value >= 1e5 => format!("{:.0}k", value / 1e3),
        value => format!("{value:.0}"),
    }
}

/// As INFO writes sizes: a kilobyte has 1024 bytes.
fn size(mut bytes: f64) -> String {
    for unit in ["B", "KB", "MB", "GB"] {
        if bytes < 1000.0 {
            return if unit == "B" {
                format!("{bytes:.0} B")
            } else {
                format!("{bytes:.1} {unit}")
            };
        }
        bytes /= 1024.0;
    }
    format!("{bytes:.1} TB")
}

fn time(us: f64) -> String {
    match us {
        us if us >= 1e6 => format!("{:.2} s", us / 1e6),
        us if us >= 1e3 => format!("{:.2} ms", us / 1e3),
        us => format!("{us:.1} µs"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn page() -> Page {
        let begin = Instant::now();
        let info = |calls: u32, seconds: u64| {
            let text = format!(
                "# Server\r\nrun_id:a\r\nringlane_version:1\r\ntotal_commands_processed:{calls}\r\n\
                 instantaneous_ops_per_sec:50\r\nkeyspace_hits:{calls}\r\nkeyspace_misses:0\r\n\
                 used_memory_rss:2097152\r\nmaxmemory:4194304\r\n\
                 cmdstat_get:calls={calls},usec={calls},usec_per_call=1.00\r\n\
                 lane0:port=1,slots=0-1,5,ops_per_sec=50,longest_turn_us=1500,keys=7\r\n"
            );
            Info::read(&text, begin + Duration::from_secs(seconds))
        };
        let mut page = Page::new("here:1".to_owned());
        page.add(info(0, 0));
        page.add(info(100, 2));
        page
    }

    #[test]
    fn the_page_shows_the_values_of_info() {
        let text = page().lines(60, 120).join("\n");
        for part in [
            "at here:1",
            "50/s",
            "100.0%",
            "2.0 MB of 4.0 MB",
            "1.50 ms",
            "get",
            "1.0 µs each",
            "█",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }

    #[test]
    fn cold_values_and_compression_appear_only_where_they_are_used() {
        let mut page = page();
        let text = page.lines(60, 120).join("\n");
        assert!(!text.contains("cold") && !text.contains("compression"), "{text}");
        let info = "cold_status:full\nmemory_hits:7\ncold_hits:3\ncompression_ratio:2.50\n\
                    class_a:keys=1,compression_ratio=1.00\nclass_b:keys=1,compression_ratio=3.00";
        page.add(Info::read(info, Instant::now()));
        let text = page.lines(60, 120).join("\n");
        for part in ["disk full", "7 in memory", "3 on disk", "values 2.50×, class b 3.00×\n"] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }

    #[test]
    fn the_lists_share_a_low_terminal() {
        let mut page = page();
        let key = |database| LargeKey {
            database,
            name: "big".to_owned(),
            kind: "set".to_owned(),
            bytes: 1.0,
        };
        page.contents =
            Ok(Contents { patterns: Vec::new(), largest_keys: (0..5).map(key).collect() });
        page.slow = vec![Slow { took_us: 1, command: "KEYS *".to_owned() }];
        let text = page.lines(23, 80).join("\n");
        assert!(text.contains("big") && text.ends_with("KEYS *"), "{text}");
    }

    #[test]
    fn the_page_fits_any_terminal_and_has_no_control_characters() {
        let mut page = page();
        page.slow = vec![Slow {
            took_us: 1,
            command: "SET \x1b[2J ключ 漢字漢字漢字漢字".to_owned(),
        }];
        for (rows, columns) in [(0, 0), (1, 1), (5, 20), (60, 30), (200, 500)] {
            let lines = page.lines(rows, columns);
            assert!(lines.len() <= rows);
            for line in lines {
                assert!(console::measure_text_width(&line) <= columns, "{line}");
                assert!(!line.contains('\x1b'));
            }
        }
    }
}
