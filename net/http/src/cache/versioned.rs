//! Serves `/api/v1/cache`, where an entry is a JSON document with a key, a value and an expiry.

use std::sync::Arc;
use std::time::SystemTime;

use axum::body::Body;
use axum::extract::State as With;
use axum::http::header::ETAG;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chrono::{DateTime, Utc};
use serde::de::{Error, IgnoredAny};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use crate::body;
use crate::cache::conditional::Target;
use crate::cache::metadata::{Metadata, format_time};
use crate::cache::numbers::Ttl;
use crate::cache::operation::{Found, Level, Options, Told, Written};
use crate::cache::queries::WriteQuery;
use crate::cache::representation::Representation;
use crate::cache::value::{answer, query, seconds, target_of_read};
use crate::command::parse;
use crate::conditions::{Preconditions, tag_of};
use crate::problem::Problem;
use crate::state::State;

const PREFIX: &str = "/api/v1/cache/";

/// How the value is encoded in the document.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub enum Encoding {
    #[serde(rename = "utf-8")]
    Text,
    #[serde(rename = "base64")]
    Base64,
}

/// An entry to store.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object with `key` and `value`")]
pub struct Entry {
    pub key: String,
    /// A string is stored as it is, and any other JSON value as its text. Use `PUT /cache/{key}` for binary data.
    #[serde(deserialize_with = "value")]
    #[cfg_attr(test, schema(value_type = serde_json::Value))]
    pub value: Vec<u8>,
    /// The time to live in seconds. Without it, the key does not expire.
    #[serde(default)]
    #[cfg_attr(test, schema(value_type = Option<u64>, minimum = 1, maximum = 3_155_760_000_u64))]
    pub ttl: Option<Ttl>,
    #[serde(default)]
    #[cfg_attr(test, schema(schema_with = crate::openapi::level_with_default))]
    pub consistency_level: Level,
}

fn value<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    stored_bytes(<&RawValue>::deserialize(deserializer)?).map_err(D::Error::custom)
}

/// The bytes that are stored for a JSON value: the content of a string, or the text of anything else.
pub fn stored_bytes(json: &RawValue) -> serde_json::Result<Vec<u8>> {
    if json.get().starts_with('"') {
        return serde_json::from_str(json.get()).map(String::into_bytes);
    }
    // This validates nested values too, because a string in them may be malformed.
    serde_json::from_str::<IgnoredAny>(json.get())?;
    Ok(json.get().as_bytes().to_vec())
}

impl Entry {
    pub fn options(&self) -> Options {
        Options { ttl: self.ttl, consistency_level: self.consistency_level }
    }
}

/// A stored entry.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Document {
    pub key: String,
    pub value: String,
    #[cfg_attr(test, schema(inline))]
    pub encoding: Encoding,
    /// The time to live in seconds, or null if the key does not expire.
    #[cfg_attr(test, schema(required))]
    pub ttl: Option<u64>,
    /// The time of the last write, or null if the server does not record it.
    #[cfg_attr(test, schema(required, format = DateTime))]
    pub last_updated: Option<String>,
    /// The expiry time, or null if the key does not expire.
    #[cfg_attr(test, schema(required, format = DateTime))]
    pub expires_at: Option<String>,
    #[cfg_attr(test, schema(inline))]
    pub status: Status,
    #[serde(flatten)]
    pub metadata: Metadata,
}

/// The outcome of the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum Status {
    Found,
    Created,
    Replaced,
}

impl Document {
    pub fn new(key: &[u8], found: &Found, status: Status) -> Self {
        let (value, encoding) = match str::from_utf8(&found.value) {
            Ok(text) => (text.to_owned(), Encoding::Text),
            Err(_) => (STANDARD.encode(&found.value), Encoding::Base64),
        };
        let left_ms = |expires_ms: i64| u64::try_from(expires_ms - now_ms()).unwrap_or(0);
        Self {
            key: String::from_utf8_lossy(key).into_owned(),
            value,
            encoding,
            ttl: seconds(found.expires_ms.map(left_ms)),
            last_updated: found.updated_ms.and_then(format_time),
            expires_at: found.expires_ms.and_then(format_time),
            status,
            metadata: found.metadata.clone(),
        }
    }

    /// The document for an entry that has just been written.
    pub fn written(entry: Entry, written: Written) -> Self {
        let Written { is_new, updated_ms, class_ttl_ms, metadata } = written;
        let status = if is_new { Status::Created } else { Status::Replaced };
        let ttl_ms = class_ttl_ms.or(entry.ttl.map(|Ttl(seconds)| seconds * 1000));
        let expires_ms = ttl_ms.map(|ms| now_ms().saturating_add_unsigned(ms));
        let found = Found { value: entry.value, expires_ms, updated_ms, metadata };
        Self::new(entry.key.as_bytes(), &found, status)
    }
}

fn now_ms() -> i64 {
    DateTime::<Utc>::from(SystemTime::now()).timestamp_millis()
}

/// Read an entry
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/cache/{key}", tag = "entries", params(("key" = String, Path, min_length = 1), Options), responses(
    (status = 200, description = "The entry", body = Document, headers(("ETag" = String, description = "Identifies this version of the entry"), ("Ringlane-Version" = String))),
)))]
pub async fn read(With(state): With<Arc<State>>, request: Parts) -> Result<Response, Problem> {
    let target = target_of_read(&request, PREFIX, query(&request.uri)?)?;
    let found = target.read_entry(&state).await?;
    let document = Document::new(&target.key, &found, Status::Found);
    let representation = Representation::of_json(&found.value, &document);
    // A write returns the tag of the value, which says nothing about an expiry.
    let is_known = found.expires_ms.is_none() && representation.is_value_cached(&request.headers);
    Ok(found.metadata.add_header(representation.respond(
        &request.headers,
        is_known,
        &state.memory,
    )?))
}

/// Store an entry
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/cache", tag = "entries", request_body = Entry, responses(
    (status = 200, description = "The key's value was replaced", body = Document, headers(("ETag" = String), ("Ringlane-Version" = String))),
    (status = 201, description = "The key was created", body = Document, headers(("ETag" = String), ("Ringlane-Version" = String))),
)))]
pub async fn write(
    With(state): With<Arc<State>>,
    head: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let preconditions = Preconditions::of_write(&head)?;
    let (bytes, hold) = body::read(&state, &head, body).await?;
    let entry: Entry = parse(&bytes, "an entry: {\"key\": \"k\", \"value\": \"v\", \"ttl\": 60}")?;
    let target = Target { key: entry.key.clone().into(), options: entry.options(), preconditions };
    let written = target.write(&state, &entry.value, &WriteQuery::default(), Told::Entry).await?;
    let status = if written.is_new { StatusCode::CREATED } else { StatusCode::OK };
    let tag = tag_of(&entry.value);
    let document = Document::written(entry, written);
    let response = document.metadata.add_header(answer(status, &document, hold)?);
    Ok(([(ETAG, tag)], response).into_response())
}
