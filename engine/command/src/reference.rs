//! Generates the command reference, `docs/commands.md`, from the command table.

use std::fmt::Write;

use crate::spec::{CommandSpec, Group};
use crate::{introspect, table};

const GROUPS: [(Group, &str); 16] = [
    (Group::String, "Strings"),
    (Group::Bitmap, "Bitmaps"),
    (Group::List, "Lists"),
    (Group::Hash, "Hashes"),
    (Group::Set, "Sets"),
    (Group::SortedSet, "Sorted sets"),
    (Group::Stream, "Streams"),
    (Group::HyperLogLog, "HyperLogLogs"),
    (Group::Geo, "Geospatial indexes"),
    (Group::Generic, "Keys"),
    (Group::Transactions, "Transactions"),
    (Group::Scripting, "Scripts and functions"),
    (Group::PubSub, "Pub/Sub"),
    (Group::Server, "Server"),
    (Group::Connection, "Connection"),
    (Group::Cluster, "Cluster"),
];

/// Returns the command reference in Markdown.
pub fn page() -> String {
    let mut page = String::from(
        "# Commands\n\nThis page is generated from the command table (`engine/command/src/rows`), and a test \
         keeps it current. *Since* is the version of Redis that introduced the command, or of Valkey where the \
         description says so. [compatibility.md](compatibility.md) lists the differences from Redis and the commands \
         that only Ringlane has, and [cluster.md](cluster.md#clients) describes how commands behave in a cluster.\n",
    );
    for (group, title) in GROUPS {
        if !table::all().iter().any(|spec| spec.group == group) {
            continue;
        }
        write!(page, "\n## {title}\n\n| command | description | complexity | since | ACL |\n|---|---|---|---|---|\n")
            .expect("writing to a string cannot fail");
        let of_group = table::all().iter().filter(|spec| spec.group == group);
        for spec in of_group {
            if spec.subcommands.is_empty() {
                write_row(&mut page, spec);
            }
            for subcommand in spec.subcommands {
                write_row(&mut page, subcommand);
            }
        }
    }
    page
}

fn write_row(page: &mut String, spec: &CommandSpec) {
    let name = spec.name.to_ascii_uppercase().replace('|', " ");
    let arguments = spec.arguments.replace('|', "\\|");
    let usage = format!("{name} {arguments}");
    let categories = introspect::category_names(spec).join(" ");
    writeln!(
        page,
        "| `{}` | {} | {} | {} | {categories} |",
        usage.trim_end(),
        spec.summary,
        spec.complexity,
        spec.since
    )
    .expect("writing to a string cannot fail");
}
