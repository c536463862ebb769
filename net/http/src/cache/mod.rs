//! Keys as resources. `/cache/{key}` is the value itself; `/api/v1/cache` says beside it how long it stays. What a
//! request wants is an `Operation`, which runs as one transaction of its key.

mod batch;
mod conditions;
mod media;
mod operation;
mod value;
mod versioned;

use std::sync::Arc;

use axum::Router;
use axum::routing::{any, get, post};

use crate::problem::Problem;
use crate::state::State;

#[cfg(test)]
pub use batch::__path_batch;
#[cfg(test)]
pub use value::{__path_delete, __path_get, __path_increment, __path_put};
#[cfg(test)]
pub use versioned::{__path_read, __path_write};

async fn no_key() -> Problem {
    Problem::bad("the address names no key: one stands behind /cache/ or /api/v1/cache/")
}

pub fn routes() -> Router<Arc<State>> {
    let value = get(value::get).put(value::put).delete(value::delete).post(value::increment);
    Router::new()
        .route("/cache/{*key}", value)
        .route("/cache", any(no_key))
        .route("/cache/", any(no_key))
        .route("/api/v1/cache/", any(no_key))
        .route("/api/v1/cache", post(versioned::write))
        .route("/api/v1/cache/{*key}", get(versioned::read))
        .route("/api/v1/batch", post(batch::batch))
}
