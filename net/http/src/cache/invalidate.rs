//! Serves `/api/v1/invalidate`, which removes keys from the cache by tag, class, name or pattern.

use std::sync::Arc;

use axum::extract::{Request, State as With};
use axum::http::StatusCode;
use axum::response::Response;
use serde::{Deserialize, Serialize};

use crate::body;
use crate::cache::maps::count;
use crate::cache::operation::{Level, run_command};
use crate::cache::value::{answer, query};
use crate::command::parse;
use crate::conditions::check_untagged;
use crate::problem::Problem;
use crate::state::State;

/// The maximum length of the list in one request, as in INVALIDATE.
const NAMES_MAX: usize = 1024;

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct Consistency {
    /// An invalidation uses at least `quorum`.
    #[serde(default)]
    #[cfg_attr(test, param(value_type = Option<Level>, inline))]
    consistency_level: Level,
}

/// The keys to invalidate.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
enum Selection {
    /// The keys that have any of these 1 to 1,024 tags.
    Tags(Vec<String>),
    /// The keys of this class.
    Class(String),
    /// These 1 to 1,024 keys.
    Keys(Vec<String>),
    /// The keys that match this pattern.
    Match(String),
}

/// The result of an invalidation.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Invalidation {
    /// The number of keys that were removed. It is null for tags and classes, whose keys are not counted.
    #[cfg_attr(test, schema(required))]
    removed: Option<u64>,
}

/// Invalidate keys
///
/// Removes keys from the cache on all nodes. It never deletes anything at an origin.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/invalidate", tag = "invalidation", params(Consistency), request_body = Selection, responses(
    (status = 200, description = "The keys were invalidated", body = Invalidation),
)))]
pub async fn invalidate(
    With(state): With<Arc<State>>,
    request: Request,
) -> Result<Response, Problem> {
    let (parts, body) = request.into_parts();
    check_untagged(&parts.headers)?;
    let Consistency { consistency_level } = query(&parts.uri)?;
    let (bytes, hold) = body::read(&state, &parts.headers, body).await?;
    let expected = "an object with exactly one of `tags`, `class`, `keys` and `match`";
    let (form, names) = match parse(&bytes, expected)? {
        Selection::Tags(tags) => ("tags", tags),
        Selection::Class(name) => ("class", vec![name]),
        Selection::Keys(keys) => ("keys", keys),
        Selection::Match(pattern) => ("match", vec![pattern]),
    };
    if names.is_empty() {
        return Err(Problem::bad(format!("the list of {form} is empty")));
    }
    if names.len() > NAMES_MAX {
        return Err(Problem::bad(format!("the list of {form} has more than {NAMES_MAX} elements")));
    }
    let mut command: Vec<&[u8]> = vec![b"INVALIDATE", form.as_bytes()];
    command.extend(names.iter().map(String::as_bytes));
    let reply = run_command(&state, consistency_level, &command).await.map_err(|mut problem| {
        if problem.text().starts_with("ERR no such class") {
            problem.status = StatusCode::NOT_FOUND;
        }
        problem
    })?;
    answer(StatusCode::OK, &Invalidation { removed: count(&reply) }, hold)
}
