//! Generates the settings reference, `docs/settings.md`, from the table.

use std::fmt::Write;

use crate::inert::INERT;
use crate::kind::Kind;
use crate::sources::variable;
use crate::table::{Group, Preset, ROWS, Row, When, names_of};

const HEAD: &str = "\
# Settings

`ringlane --print-settings-reference` generates this page from `net/settings/src/table.rs`, and a test keeps it
current. A setting takes its value from these sources, each of which overrides the previous ones:

1. its default,
2. a configuration file, either in TOML (`ringlane ringlane.toml`): `maxmemory = \"1gb\"`, or in Redis's format
   (`ringlane /etc/redis/redis.conf`): `maxmemory 1gb`,
3. standard input, in either format (`ringlane -`),
4. an environment variable: `RINGLANE_MAXMEMORY=1gb`,
5. the command line: `--maxmemory 1gb`.

`CONFIG SET` changes a *live* setting while the server runs. In a cluster it changes only the node that receives it,
except for `copies`, `region`, `failure-timeout`, `forget-after` and `balance-load`, and for `requirepass` once an ACL command has changed `default`.
`CONFIG REWRITE` writes the current values to the configuration file,
and keeps its format and comments. Sizes use Redis's units: `1k` is 1000 bytes and `1kb` is 1024, and likewise for `m`
and `g`.

In Redis's format, `include` takes a path or a pattern (`include /etc/redis/conf.d/*.conf`). Such a file also brings
two of Redis's defaults with it. Without `bind`, the server listens on every address, and protected mode refuses other
hosts while no password is set; with `join`, the usual default of `bind` applies instead. Without `maxmemory-policy`,
the server evicts nothing (`noeviction`). Redis's default save points apply only with `defaults redis`.

A setting that Redis also has keeps Redis's name. The remaining settings of Redis and Valkey are in the table at the end.

An alias works wherever the setting's own name does. `CONFIG REWRITE` writes an alias only if the file already uses it.
`CONFIG GET` with a wildcard lists the aliases that come from Redis and Valkey, but not those of Ringlane's own settings.
";

const DEFINITIONS: &str = r#"
## Classes and origins

A configuration file or standard input can define classes and origins. They have no variables or
command-line options, and `CONFIG GET` does not show them. [caching.md](caching.md) describes the options of a class.
In TOML, the tables must come after all other settings:

```toml
[class.user]
prefix = "user:"
ttl = "10m"
origin = "api"

[origin.api]
url = "http://localhost:8080/users/{key}"
headers = { Authorization = "Bearer TOKEN" }
```

In Redis's format, each definition is one line, and replaces any earlier one of the same name:

```text
class user user: ttl 10m origin api
origin api url http://localhost:8080/users/{key} header "Authorization: Bearer TOKEN"
```

[origins.md](origins.md#settings) describes the options and limits of an origin.

Changing an origin takes a restart. `CONFIG REWRITE` writes the current classes and leaves the origins as they are. It
fails without changing the file if a class needs an origin or a `store` statement that this server lacks, or if an
included file defines a class that has been deleted.

## Links to other regions

A link is defined in the same way. All options are optional: without `address`, the definition only gives the credentials
for a link that `REGION ADD` makes, and the others default to `region-user`, `region-password` and `region-ca-cert-file`.
A definition with this region's own name is ignored, so that all regions can use the same file.

```toml
[regions.eu]
address = "rediss://cache.eu.example:6379"
user = "link"
password = "PASSWORD"
ca-cert-file = "eu-ca.pem"
```

In Redis's format, it is `regions eu address rediss://cache.eu.example:6379 user link password PASSWORD`.

On a standalone server, `REGION ADD` and `REGION REMOVE` write the region's name and the addresses to the file, and leave
the rest of it as it is. A cluster takes the addresses from a file only together with its first name, and keeps them in
its Raft log from then on. Credentials are never shared between nodes. See [regions.md](regions.md).
"#;

const INERT_HEAD: &str = "
These settings are accepted in a file, on the command line and by `CONFIG SET`, so that an existing Redis configuration
works unchanged. The server validates their values and returns them from `CONFIG GET`, but otherwise ignores them. It
logs the ones that were given at startup. Where only one value is accepted, any other value prevents the server from
starting, and the error says what to do instead.

| Setting | Accepts | In Ringlane |
|---|---|---|
";

/// All of `docs/settings.md`.
pub fn reference() -> String {
    let mut page = HEAD.to_owned();
    for group in Group::ALL {
        let heading = format!("\n## {}\n", group.title());
        page.push_str(&heading);
        for row in ROWS.iter().filter(|row| row.group == group) {
            entry(&mut page, row);
        }
    }
    page.push_str(DEFINITIONS);
    let heading = format!("\n## {}\n", Group::Inert.title());
    page.push_str(&heading);
    page.push_str(INERT_HEAD);
    for row in INERT {
        let names: Vec<String> = names_of(row).map(|name| format!("`{name}`")).collect();
        let only = if let Kind::Only { .. } = row.kind { "only " } else { "" };
        let Row { kind, meaning, .. } = row;
        writeln!(page, "| {} | {only}{} | {meaning}. |", names.join(", "), kind.words())
            .expect("a String takes everything");
    }
    page
}

fn entry(page: &mut String, row: &Row) {
    let default = match row.default {
        Preset::Fixed("") => "empty".to_owned(),
        Preset::Fixed(text) => format!("`{text}`"),
        Preset::Machine { words, .. } => words.to_owned(),
    };
    let when = match row.when {
        When::Live => "live",
        When::Start | When::Load => "at startup only",
    };
    let Row { name, meaning, kind, .. } = row;
    let words = kind.words();
    let variable =
        if row.has_variable() { format!("`{}`", variable(name)) } else { "none".to_owned() };
    writeln!(
        page,
        "\n### {name}\n{meaning}.\n\n- takes: {words}\n- default: {default}\n- changes: {when}\n- variable: {variable}"
    )
    .expect("a String takes everything");
    let others: Vec<String> = names_of(row).skip(1).map(|name| format!("`{name}`")).collect();
    if !others.is_empty() {
        writeln!(page, "- alias: {}", others.join(", ")).expect("a String takes everything");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_in_docs_is_the_table() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/settings.md");
        if std::env::var_os("RINGLANE_WRITE").is_some() {
            std::fs::write(path, reference()).expect("the page can be written");
        }
        let page = std::fs::read_to_string(path).expect("docs/settings.md is readable");
        assert!(
            page == reference(),
            "docs/settings.md is out of date: \
             RINGLANE_WRITE=1 cargo test -p ringlane-settings regenerates it"
        );
    }
}
