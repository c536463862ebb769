//! This module prints the status of the links as text.

use serde_json::Value as Json;

use crate::columns;

/// The title and the field of each column after the region's name.
const COLUMNS: [(&str, &str); 9] = [
    ("address", "address"),
    ("state", "state"),
    ("synced shards", "shards_synced"),
    ("lag ms", "lag_ms"),
    ("round trip ms", "round_trip_ms"),
    ("clock ms", "clock_offset_ms"),
    ("keys", "keys_received"),
    ("conflicts", "conflicts"),
    ("resets", "resets"),
];
const NUMBERS_FROM: usize = 3;

pub fn page(status: &Json) -> String {
    let Some(name) = status["region"].as_str() else {
        return "This server is in no region. Name one with the setting region.\n".to_owned();
    };
    let dropped = (status["summaries"].as_u64() > Some(0)).then(|| {
        "Some tombstones were folded into summaries for lack of room. A region that has missed them may lose keys of the same classes.\n".to_owned()
    });
    let Some(links) = status["links"].as_object().filter(|links| !links.is_empty()) else {
        return format!("The region {name} has no links. Add one with `ringlane region add`.\n")
            + &dropped.unwrap_or_default();
    };
    let number = |field| status[field].as_f64().unwrap_or(0.0);
    let mut summary = format!(
        "The region {name} {}. Links up: {} of {}. Tombstones: {}, in {:.0}% of their room.\n",
        if status["ready"] == 1 { "is ready" } else { "waits for its first sync" },
        links.values().filter(|link| link["state"] == "up").count(),
        links.len(),
        status["tombstones"],
        100.0 * number("tombstone_bytes") / number("tombstone_bytes_max").max(1.0),
    );
    if let Some(seconds) = status["outage_seconds_max"].as_u64() {
        summary += "The present rate of evictions and deletions allows an outage of ";
        let duration = match seconds {
            0..120 => format!("{seconds} s.\n"),
            120..7200 => format!("{} minutes.\n", seconds / 60),
            7200..604_800 => format!("{} hours.\n", seconds / 3600),
            604_800.. => "a week or more.\n".to_owned(),
        };
        summary += &duration;
    }
    let row =
        |first: &str, rest: [String; COLUMNS.len()]| [&[first.to_owned()], &rest[..]].concat();
    let cell = |value: &Json| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let mut rows = vec![row("region", COLUMNS.map(|(title, _)| title.to_owned()))];
    rows.extend(
        links.iter().map(|(name, link)| row(name, COLUMNS.map(|(_, field)| cell(&link[field])))),
    );
    let mut parts = vec![summary, columns::aligned(&rows, NUMBERS_FROM)];
    parts.extend(
        links
            .iter()
            .filter_map(|(name, link)| Some(format!("{name}: {}\n", link["error"].as_str()?))),
    );
    parts.extend(dropped);
    parts.join("\n")
}
