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
    let dropped = status["tombstones_dropped"].as_u64().filter(|count| *count > 0).map(|count| {
        format!(
            "{count} tombstones were dropped for lack of room. A region that lacks one is reset.\n"
        )
    });
    let Some(links) = status["links"].as_object().filter(|links| !links.is_empty()) else {
        return format!("The region {name} has no links. Add one with `ringlane region add`.\n")
            + &dropped.unwrap_or_default();
    };
    let number = |field| status[field].as_f64().unwrap_or(0.0);
    let summary = format!(
        "The region {name} {}. Links up: {} of {}. Tombstones: {}, in {:.0}% of their room.\n",
        if status["ready"] == 1 { "is ready" } else { "waits for its first sync" },
        links.values().filter(|link| link["state"] == "up").count(),
        links.len(),
        status["tombstones"],
        100.0 * number("tombstone_bytes") / number("tombstone_bytes_max").max(1.0),
    );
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
