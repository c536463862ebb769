//! Runs any command over HTTP, in the formats that Upstash clients use. A command is a JSON array in the body or a
//! path. Several commands can be sent as a pipeline or as a transaction.

mod format;
mod json;
mod path;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State as With};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use ringlane_resp::Value;
use serde::Deserialize;

use crate::body::{self, ChunkedBody};
use crate::conditions::check_untagged;
use crate::memory::Hold;
use crate::pool::{Batch, Words, may_change};
use crate::problem::Problem;
use crate::sender::{check_write, may_write};
use crate::state::State;
use format::Format;
use json::Spelling;

pub use path::{decode, decode_query, words_of};

const JSON: &str = "application/json";
const RESP: &str = "application/octet-stream";

/// `POST /` with `["SET", "key", "value"]`.
pub async fn one(state: &State, request: Request) -> Result<Response, Problem> {
    let (parts, body) = request.into_parts();
    let (bytes, _hold) = body::read(state, &parts.headers, body).await?;
    let words: Words = parse(&bytes, "a command: [\"SET\", \"key\", \"value\"]")?;
    run(state, &parts.headers, &words).await
}

/// `GET /set/key/value`, or `POST /set/key` with the value as the body.
pub async fn by_path(With(state): With<Arc<State>>, request: Request) -> Result<Response, Problem> {
    let (parts, body) = request.into_parts();
    if !matches!(parts.method, Method::GET | Method::HEAD | Method::POST | Method::PUT) {
        let text = "use GET, POST or PUT to send a command";
        return Err(Problem::wrong_method(text, "GET, HEAD, POST, PUT"));
    }
    body::check_whole(&parts)?;
    let (bytes, _hold) = body::read(&state, &parts.headers, body).await?;
    let words = path::command_of(&parts.uri, &bytes)?;
    if !may_write() && may_change(&words) {
        check_write()?;
    }
    run(&state, &parts.headers, &words).await
}

async fn run(state: &State, head: &HeaderMap, words: &Words) -> Result<Response, Problem> {
    let format = Format::of(head)?;
    let mut batch = Batch::default();
    batch.push_asked(words)?;
    check_untagged(head)?;
    let answers = state.pool.ask(&batch).await?;
    match format {
        Format::Json(spelling) => {
            // The JSON is about as long as the reply, so it takes over the reply's memory.
            let value = answers.success(1)?;
            let (mut text, hold) = answers.into_resp(1)?;
            text.clear();
            json::write_result(&mut text, &value, spelling);
            respond(JSON, text, hold)
        }
        Format::Resp2 => {
            let (reply, hold) = answers.into_resp(1)?;
            let error =
                reply.strip_prefix(b"-").map(|error| Problem::of_command(error.trim_ascii()));
            let mut response = respond(RESP, reply, hold)?;
            if let Some(problem) = error {
                problem.set_status_of(&mut response);
            }
            Ok(response)
        }
    }
}

/// `POST /pipeline` with an array of commands: each has its own answer or error.
pub async fn pipeline(
    With(state): With<Arc<State>>,
    head: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let format = Format::of(&head)?;
    check_untagged(&head)?;
    let (bytes, _hold) = body::read(&state, &head, body).await?;
    let mut batch = Batch::default();
    for words in &commands(&bytes)? {
        batch.push_asked(words)?;
    }
    let answers = state.pool.ask(&batch).await?;
    match format {
        Format::Json(spelling) => {
            let values = (0..batch.commands()).map(|index| answers.get(index));
            respond(JSON, json::results(values, spelling)?, answers.hold)
        }
        Format::Resp2 => {
            let (replies, hold) = answers.into_resp(batch.commands())?;
            respond(RESP, replies, hold)
        }
    }
}

/// `POST /multi-exec` with an array of commands, which run as one transaction. As at Upstash, the response is always
/// JSON.
pub async fn multi_exec(
    With(state): With<Arc<State>>,
    head: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    check_untagged(&head)?;
    let (bytes, _hold) = body::read(&state, &head, body).await?;
    // If only the lanes refused MULTI, the commands would run one by one.
    state.require(&[b"MULTI"])?;
    state.require(&[b"EXEC"])?;
    let mut batch = Batch::of(&[b"MULTI"]);
    for words in &commands(&bytes)? {
        batch.push_asked(words)?;
    }
    batch.push(&[b"EXEC"]);
    let answers = state.pool.ask(&batch).await?;
    match answers.get(batch.commands() - 1)? {
        Value::Array(values) => {
            let text = json::results(values.into_iter().map(Ok), Spelling::of(&head))?;
            respond(JSON, text, answers.hold)
        }
        Value::Error(error) => {
            // The error of the rejected command is more useful than that of EXEC.
            let refused = answers.success(batch.commands() - 1).err();
            Err(refused.unwrap_or_else(|| Problem::of_command(&error)))
        }
        _ => Err(Problem::new(
            StatusCode::CONFLICT,
            "ERR the transaction was aborted, and no command ran",
        )),
    }
}

fn commands(bytes: &[u8]) -> Result<Vec<Words>, Problem> {
    let commands: Vec<Words> = parse(bytes, "an array of commands: [[\"GET\", \"key\"], …]")?;
    if commands.is_empty() { Err(Problem::bad("ERR no command")) } else { Ok(commands) }
}

/// Parses JSON. The error describes what was expected.
pub fn parse<'a, T: Deserialize<'a>>(bytes: &'a [u8], expected: &str) -> Result<T, Problem> {
    serde_json::from_slice(bytes)
        .map_err(|error| Problem::bad(format!("ERR the body must be {expected}; {error}")))
}

fn respond(content_type: &'static str, bytes: Vec<u8>, hold: Hold) -> Result<Response, Problem> {
    let head = [
        (CONTENT_TYPE, HeaderValue::from_static(content_type)),
        // A command runs each time, even if it comes by GET.
        (CACHE_CONTROL, HeaderValue::from_static("no-store")),
    ];
    Ok((head, ChunkedBody::body(bytes, hold)?).into_response())
}
