//! Lets a request choose what its reads must see. `Ringlane-Reads` and `Ringlane-After` are the arguments of CLIENT READS
//! and CLIENT AFTER, and the response to a request with either has the reply to CLIENT TOKEN in `Ringlane-Token`.

use axum::http::{HeaderMap, HeaderName};

use crate::fields::split;
use crate::pool::batch::Batch;

pub const TOKEN: &str = "ringlane-token";
static READS: HeaderName = HeaderName::from_static("ringlane-reads");
static AFTER: HeaderName = HeaderName::from_static("ringlane-after");

tokio::task_local! {
    /// The commands that prepare a connection for the request that is being served, if it has these headers.
    pub static PREPARATION: std::sync::Arc<Batch>;
}

/// Returns the commands that the headers stand for. The lanes check their arguments.
pub fn preparation(head: &HeaderMap) -> Option<Batch> {
    let reads = match head.get(&READS) {
        Some(reads) if !reads.is_empty() => reads.as_bytes(),
        _ if head.contains_key(&AFTER) => b"replica",
        _ => return None,
    };
    let words: Vec<&[u8]> =
        [&b"CLIENT"[..], b"READS"].into_iter().chain(split(reads, b' ')).collect();
    let mut batch = Batch::of(&words);
    for token in head.get_all(&AFTER).into_iter().flat_map(|line| split(line.as_bytes(), b',')) {
        batch.push(&[b"CLIENT", b"AFTER", token]);
    }
    Some(batch)
}
