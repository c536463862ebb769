//! This crate calls origins, which are the HTTP services and PostgreSQL databases behind the cache. It runs on a
//! thread of its own and answers each job once. The lanes decide on ordering and retries.

mod dispatch;
mod failure;
mod growth;
mod http;
mod invalidation;
mod load_memory;
mod postgres;

use std::rc::Rc;
use std::sync::Arc;

use ringlane_serve::Lanes;
use ringlane_settings::{OriginKind, OriginSettings, Settings};
use tokio::task::{LocalSet, spawn_local};

use crate::dispatch::{Backend, Dispatcher};
use crate::http::HttpOrigin;
use crate::invalidation::Invalidator;
use crate::load_memory::LoadMemory;
use crate::postgres::{Endpoint, PostgresOrigin, Statements};

/// The origins in the settings, before any of them has been called.
pub struct Origins(Vec<(OriginSettings, Backend)>);

impl Origins {
    /// Checks the settings without connecting, so that a server can start while an origin is down.
    pub fn new(origins: Vec<OriginSettings>) -> Result<Self, String> {
        let listened_to: Vec<String> = origins.iter().filter_map(url_of_listen).collect();
        let check = |origin: OriginSettings| match backend(&origin, &listened_to) {
            Ok(backend) => Ok((origin, backend)),
            Err(reason) => Err(format!("origin {}: {reason}", origin.name)),
        };
        origins.into_iter().map(check).collect::<Result<_, _>>().map(Self)
    }

    /// Starts the thread, if there are origins. It runs until the process ends, because the lanes still deliver writes
    /// while the server stops.
    pub fn start(self, settings: &Arc<Settings>, lanes: Lanes) -> Result<(), String> {
        if self.0.is_empty() {
            return Ok(());
        }
        let explain = |error| format!("cannot start the thread that calls origins: {error}");
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(explain)?;
        let settings = Arc::clone(settings);
        let run = move || LocalSet::new().block_on(&runtime, self.serve(&settings, &lanes));
        std::thread::Builder::new().name("origins".to_owned()).spawn(run).map(drop).map_err(explain)
    }

    async fn serve(self, settings: &Arc<Settings>, lanes: &Lanes) {
        let count = self.0.len();
        for (position, (origin, backend)) in self.0.into_iter().enumerate() {
            if let Backend::Postgres(database) = &backend
                && let OriginKind::Postgres { listen: Some(channel), .. } = &origin.kind
            {
                let invalidator = Rc::new(Invalidator::new(&origin.name, settings, lanes));
                spawn_local(Rc::clone(&invalidator).run());
                let endpoint = database.endpoint().clone();
                spawn_local(postgres::listen(
                    endpoint,
                    channel.clone(),
                    lanes.clone(),
                    invalidator,
                ));
            }
            let dispatcher =
                Rc::new(Dispatcher::new(&origin, backend, LoadMemory::new(settings, count), lanes));
            spawn_local(Rc::clone(&dispatcher).close_idle_connections());
            spawn_local(dispatcher.run(lanes.origin_jobs(position)));
        }
        std::future::pending::<()>().await;
    }
}

fn url_of_listen(origin: &OriginSettings) -> Option<String> {
    match &origin.kind {
        OriginKind::Postgres { url, listen, .. } => listen.is_some().then(|| url.clone()),
        OriginKind::Http { .. } => None,
    }
}

/// `listened_to` has the URLs of the origins with `listen`. One of them may get the notifications for several tables.
fn backend(origin: &OriginSettings, listened_to: &[String]) -> Result<Backend, String> {
    match &origin.kind {
        OriginKind::Http { url, headers } => {
            let service = HttpOrigin::new(url, headers, origin)?;
            Ok(Backend::Http(Box::new(service)))
        }
        OriginKind::Postgres { url, load, store, delete, .. } => {
            let endpoint = Endpoint::new(url, origin)?;
            let sql =
                Statements { load: load.clone(), store: store.clone(), delete: delete.clone() };
            let database = PostgresOrigin::new(endpoint, sql, listened_to.contains(url));
            Ok(Backend::Postgres(Box::new(database)))
        }
    }
}
