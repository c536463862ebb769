//! Serves keys as HTTP resources. `/cache/{key}` is the value itself, and `/api/v1/cache` wraps it in a document with
//! its expiry. Each request becomes an `Operation`, which runs as one transaction on its key unless it has to wait
//! for a lease or an origin. Locks, rate limits, invalidation and classes have their own paths.

mod backing;
mod batch;
mod classes;
mod conditional;
mod invalidate;
mod leases;
mod locks;
mod maps;
mod media;
mod metadata;
mod methods;
mod numbers;
mod operation;
mod queries;
mod regions;
mod representation;
mod throttle;
mod value;
mod versioned;

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use axum::routing::{any, get, post};

use crate::problem::Problem;
use crate::state::State;

#[cfg(test)]
pub use batch::__path_batch;
#[cfg(test)]
pub use classes::{
    __path_delete_class, __path_get_class, __path_list_classes, __path_list_origins,
    __path_put_class, OptionValue,
};
#[cfg(test)]
pub use invalidate::__path_invalidate;
#[cfg(test)]
pub use locks::{__path_lock, __path_renew_lock, __path_unlock};
#[cfg(test)]
pub use operation::Level;
#[cfg(test)]
pub use regions::__path_region_status;
pub use regions::region_status_json;
#[cfg(test)]
pub use throttle::__path_throttle;
#[cfg(test)]
pub use value::{__path_delete, __path_get, __path_increment, __path_put};
#[cfg(test)]
pub use versioned::{__path_read, __path_write};

async fn no_key() -> Problem {
    Problem::bad("the URL has no key: add one after /cache/ or /api/v1/cache/")
}

/// Whether the path is `/cache/{key}`.
pub fn is_value_path(path: &str) -> bool {
    path.strip_prefix(value::PREFIX).is_some_and(|key| !key.is_empty())
}

/// Serves `/cache/{key}`. All but reads are boxed, because every connection keeps room for this future.
pub async fn by_method(state: &State, request: Request) -> Result<Response, Problem> {
    let is_increment = value::is_increment(request.uri());
    match request.method().as_str() {
        "POST" if is_increment => Box::pin(value::increment(state, request)).await,
        _ if is_increment => Err(Problem::wrong_method("use POST to increment a number", "POST")),
        "GET" | "HEAD" => value::get(state, request).await,
        "PUT" => Box::pin(value::put(state, request)).await,
        "DELETE" => Box::pin(value::delete(state, request)).await,
        "SET" => Box::pin(methods::set(state, request)).await,
        "INCREMENT" => Box::pin(methods::increment(state, request)).await,
        _ => Err(Problem::wrong_method(
            "use PUT or SET to store a value; POST applies only to /cache/KEY/increment",
            "GET, HEAD, PUT, DELETE, SET, INCREMENT",
        )),
    }
}

/// All paths but `/cache/{key}`.
pub fn routes() -> Router<Arc<State>> {
    Router::new()
        .route("/cache", any(no_key))
        .route("/cache/", any(no_key))
        .route("/api/v1/cache/", any(no_key))
        .route("/api/v1/cache", post(versioned::write))
        .route("/api/v1/cache/{*key}", get(versioned::read))
        .route("/api/v1/batch", post(batch::batch))
        .route(
            "/api/v1/throttle/",
            any(async || Problem::bad("the URL has no key: add one after /api/v1/throttle/")),
        )
        .route("/api/v1/throttle/{*key}", post(throttle::throttle))
        .route("/api/v1/invalidate", post(invalidate::invalidate))
        .route(
            "/api/v1/locks/",
            any(async || Problem::bad("the URL has no key: add one after /api/v1/locks/")),
        )
        .route(
            "/api/v1/locks/{*key}",
            post(locks::lock).put(locks::renew_lock).delete(locks::unlock),
        )
        .route("/api/v1/classes", get(classes::list_classes))
        .route(
            "/api/v1/classes/",
            any(async || Problem::bad("the URL has no name: add one after /api/v1/classes/")),
        )
        .route(
            "/api/v1/classes/{*name}",
            get(classes::get_class).put(classes::put_class).delete(classes::delete_class),
        )
        .route("/api/v1/regions", get(regions::region_status))
        .route("/api/v1/origins", get(classes::list_origins))
}
