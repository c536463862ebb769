//! Defines the `commands!` macro, in which the rows of the command table are written.

/// The command tips that `COMMAND` reports to clients.
pub mod tip {
    pub const MULTI_SHARD: &str = "request_policy:multi_shard";
    pub const ALL_SHARDS: &str = "request_policy:all_shards";
    pub const ALL_NODES: &str = "request_policy:all_nodes";
    pub const SPECIAL_REQUEST: &str = "request_policy:special";
    pub const SUM: &str = "response_policy:agg_sum";
    pub const MIN: &str = "response_policy:agg_min";
    pub const SUCCEEDED: &str = "response_policy:all_succeeded";
    pub const ANY_SUCCEEDED: &str = "response_policy:one_succeeded";
    pub const ALL_TRUE: &str = "response_policy:agg_logical_and";
    pub const SPECIAL: &str = "response_policy:special";
    pub const VARIES: &str = "nondeterministic_output";
    pub const UNORDERED: &str = "nondeterministic_output_order";
}

/// Defines a constant with the rows of one family, or with the subcommands of one command. Each row
/// has this form, and ends with a semicolon:
///
/// ```text
/// "name" Arity(n) Access Keys Merge => Run(handler), "arguments"
///     [flags] [ACL categories] [key flags] [tips]
///     Group "since" "complexity" "summary"
/// ```
///
/// These clauses may follow the summary, in this order:
///
/// | clause | when it is needed |
/// |---|---|
/// | `of TABLE` | The command has subcommands. |
/// | `at function` | The command can name another database, which the function reads. |
/// | `, by function` | The key flags depend on the arguments. |
/// | `, forms function` | Patterns among the arguments name further keys. |
/// | `, hides Secrets` | Some arguments must be redacted. |
/// | `, needs Needs` | A user needs more than the rights to the command and its keys. |
/// | `, instead "version" "replacement"` | The command is deprecated. |
macro_rules! commands {
    ($table:ident; $(
        $name:literal $arity:ident($count:literal) $access:ident $keys:ident $(($key_at:literal))? $merge:ident
        => $run:ident($target:path), $arguments:literal
        [$($flag:ident)*] [$($category:ident)*] [$($key_flags:literal),*] [$($tip:ident)*]
        $group:ident $since:literal $complexity:literal $summary:literal
        $(of $subcommands:ident)? $(at $second_database:path)? $(, by $key_flags_by:path)? $(, forms $formed_keys:path)?
        $(, hides $secrets:ident $(($secret_word:literal, $secret_count:literal))?)?
        $(, needs $needs:ident)?
        $(, instead $deprecated:literal $instead:literal)? ;
    )*) => {
        pub const $table: &[$crate::spec::CommandSpec] = &[$($crate::spec::CommandSpec {
            name: $name,
            // `rows/mod.rs` assigns the real id.
            id: 0,
            arity: $crate::spec::Arity::$arity($count),
            access: $crate::spec::Access::$access,
            keys: $crate::spec::Keys::$keys$(($key_at))?,
            merge: $crate::Merge::$merge,
            flags: $crate::spec::Flags::empty()$(.union($crate::spec::Flags::$flag))*,
            group: $crate::spec::Group::$group,
            since: $since,
            complexity: $complexity,
            summary: $summary,
            deprecated: deprecated!($($deprecated $instead)?),
            arguments: $arguments,
            member: $crate::spec::member_in($arguments),
            categories: $crate::spec::Categories::empty()$(.union($crate::spec::Categories::$category))*,
            key_flags: &[$($key_flags),*],
            tips: &[$($crate::rows::syntax::tip::$tip),*],
            subcommands: subcommands!($($subcommands)?),
            second_database: optional!($($second_database)?),
            key_flags_by: optional!($($key_flags_by)?),
            formed_keys: optional!($($formed_keys)?),
            secrets: secrets!($($secrets $(($secret_word, $secret_count))?)?),
            needs: optional!($($crate::spec::Needs::$needs)?),
            run: $crate::spec::Run::$run($target),
        }),*];
    };
}

macro_rules! subcommands {
    () => {
        &[]
    };
    ($table:ident) => {
        $table
    };
}

macro_rules! deprecated {
    () => {
        None
    };
    ($since:literal $instead:literal) => {
        Some($crate::spec::Deprecated { since: $since, instead: $instead })
    };
}

macro_rules! secrets {
    () => {
        $crate::spec::Secrets::None
    };
    ($which:ident $(($word:literal, $count:literal))?) => {
        $crate::spec::Secrets::$which$(($word, $count))?
    };
}

macro_rules! optional {
    () => {
        None
    };
    ($value:path) => {
        Some($value)
    };
}
