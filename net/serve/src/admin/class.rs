//! This module implements CLASS.

use ringlane_command::caching::{NOT_UPGRADED, no_such_class};
use ringlane_command::{Args, CommandError, Reply};
use ringlane_io::ring::ConnectionId;
use ringlane_message::ask::{Answers, Question, reports};
use ringlane_metrics::report::{self, CLASS_FIELDS};
use ringlane_session::reply::RespReply;
use ringlane_settings::{OriginKind, OriginSettings};
use ringlane_store::{Class, CompressedSizes, WriteMode};

use crate::admin::acl_changes::offload;
use crate::documents::barrier;
use crate::documents::catalog::Change;
use crate::execute::rights::reads_all_keys;
use crate::execute::served::{Served, Step, Subcommand, done};
use crate::lane::state::LaneState;
use crate::offload::disk_jobs::DiskJob;
use crate::shared::origins::OriginState;

pub const SUBCOMMANDS: &[Subcommand] = &[
    ("del", |state, id, args| commit(state, id, "class|del", Change::Delete(args[2].to_vec()))),
    ("list", list),
    ("origins", origins),
    ("set", set),
    ("stats", stats),
];

/// `CLASS SET name prefix [option value ...]`
fn set(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let words: Result<Vec<&str>, _> =
        args.from(2).iter().map(|word| str::from_utf8(word)).collect();
    let words =
        words.map_err(|_| refusal("the name, prefix and options of a class must be UTF-8"))?;
    let class = Class::parse(&words).map_err(|reason| refusal(&reason))?;
    if class.protocol() > 3
        && state.cluster.nodes.as_ref().is_some_and(|it| !it.speaks(class.protocol()))
    {
        return Err(NOT_UPGRADED);
    }
    if let Some(name) = &class.origin {
        check_origin(&state.config.settings.start().origins, name, class.write)?;
    }
    commit(state, id, "class|set", Change::Set(Box::new(class)))
}

fn check_origin(
    origins: &[OriginSettings],
    name: &str,
    write: WriteMode,
) -> Result<(), CommandError> {
    match origins.iter().find(|it| it.name == name).map(|it| &it.kind) {
        None => Err(refusal(&format!(
            "no such origin '{name}': origins are defined in the settings file"
        ))),
        Some(OriginKind::Postgres { store: None, .. }) if write != WriteMode::No => {
            Err(refusal(&format!(
                "the origin {name} has no store statement, which the class option write needs"
            )))
        }
        Some(_) => Ok(()),
    }
}

/// Changes the catalog, and answers once the change applies to all keys.
pub(super) fn commit(
    state: &mut LaneState,
    id: ConnectionId,
    command: &str,
    change: Change,
) -> Served {
    if state.cluster.nodes.is_some() {
        let proposal = change.into_proposal(barrier::deadline(&state.cluster));
        return offload(state, id, command, DiskJob::commit(proposal));
    }
    let mut count = None;
    state
        .config
        .settings
        .update_catalog(|catalog| change.apply(catalog, &mut count))
        .map_err(|reason| refusal(&reason))?;
    let to = state.clients.reserve(id, true);
    state.run_on_primaries(barrier::class_wait(to, 0, count));
    Ok(Step::Done)
}

pub(super) fn refusal(reason: &str) -> CommandError {
    CommandError::Text(format!("ERR {}", reason.replace(['\r', '\n'], " ")))
}

fn list(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    let classes = state.store.classes().clone();
    done(state, id, |reply| {
        reply.array(classes.all().len());
        for class in classes.all() {
            let options = class.options();
            reply.map(2 + options.len());
            let options = options.iter().flat_map(|(name, value)| [*name, value]);
            for word in ["name", class.name(), "prefix", class.prefix()].into_iter().chain(options)
            {
                reply.bulk(word.as_bytes());
            }
        }
    })
}

/// `CLASS STATS [name]`
fn stats(state: &mut LaneState, _: ConnectionId, args: Args<'_>) -> Served {
    match args.from(2) {
        [name] if state.store.classes().named(name).is_none() => Err(no_such_class(name)),
        [] | [_] => Ok(Step::Ask(Question::Report { histograms: false }, finish_stats)),
        _ => Err(CommandError::WrongArity("class|stats")),
    }
}

fn finish_stats(_: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let mut classes = report::classes(&reports(answers.by_lane));
    classes.retain(|name, _| answers.args.get(2).is_none_or(|wanted| wanted == name.as_bytes()));
    reply.map(classes.len());
    for (name, numbers) in classes {
        reply.bulk(name.as_bytes());
        reply.map(numbers.len() + 1);
        write_numbers(reply, CLASS_FIELDS.into_iter().zip(numbers));
        let [.., keys, plain_bytes, stored_bytes] = numbers;
        let ratio = CompressedSizes { keys, plain_bytes, stored_bytes }.ratio();
        reply.bulk(b"compression_ratio");
        reply.double((ratio * 100.0).round() / 100.0);
    }
}

fn origins(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    // An origin's error may quote a key or a value.
    let shows_errors = reads_all_keys(&mut state.clients.connections, id);
    let shared = std::sync::Arc::clone(&state.shared);
    done(state, id, |reply| {
        reply.map(shared.origins.len());
        for origin in &shared.origins {
            let health = origin.health().clone();
            let numbers = [
                ("healthy", u64::from(health.state() == OriginState::Healthy)),
                ("calls", health.calls),
                ("failures", health.failures),
                ("refusals", health.refusals),
                ("queued", origin.jobs().len() as u64),
            ];
            reply.bulk(origin.name.as_bytes());
            reply.map(numbers.len() + 1);
            write_numbers(reply, numbers);
            reply.bulk(b"last_error");
            match health.last_error {
                Some(error) if shows_errors => reply.bulk(error.as_bytes()),
                Some(_) => reply.bulk(b"(redacted)"),
                None => reply.null(),
            }
        }
    })
}

fn write_numbers(
    reply: &mut RespReply<'_>,
    numbers: impl IntoIterator<Item = (&'static str, u64)>,
) {
    for (name, number) in numbers {
        reply.bulk(name.as_bytes());
        reply.integer(number as i64);
    }
}
