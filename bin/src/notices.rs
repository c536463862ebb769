//! This module logs at the start what an operator may not expect: which keys will not be kept, and who can connect.

use std::net::SocketAddr;

use ringlane_serve::Server;
use ringlane_settings::{Advertise, Defaults, Id, Settings};
use ringlane_store::Policy;
use ringlane_tls::AuthClients;

use crate::container::{self, Reach};

/// Some images of Redis and Valkey take their password from these variables.
const FOREIGN_PASSWORD_VARIABLES: [&str; 2] = ["REDIS_PASSWORD", "VALKEY_PASSWORD"];

/// Logs the memory limit, and whether keys outlast it and a restart. `is_called_redis` says whether the command line
/// names Redis's or Valkey's program, in which case the differences from their defaults are warnings.
pub fn log_retention(settings: &Settings, is_called_redis: bool) {
    let (start, live) = (settings.start(), settings.live());
    let expects_redis =
        (is_called_redis || settings.has_redis_file()) && !settings.was_given(Id::Defaults);
    if let Some(bytes) = live.maxmemory {
        tracing::info!("maxmemory is {}, with the policy {}", size(bytes), live.policy.name());
        if expects_redis
            && live.policy != Policy::NoEviction
            && !settings.was_given(Id::MaxmemoryPolicy)
        {
            tracing::warn!(
                "unlike Redis, this server evicts keys when it is full, because no maxmemory-policy was given; set \
                 `defaults redis` (RINGLANE_DEFAULTS=redis) to refuse writes instead"
            );
        }
    } else {
        tracing::info!("maxmemory is 0, so there is no memory limit");
    }
    if live.append_only {
        return;
    }
    if start.cluster.is_some() {
        tracing::info!(
            "there is no journal, so all keys are lost if all nodes stop; set `appendonly yes` to keep them"
        );
    } else if live.save_points.is_empty() && expects_redis && !settings.was_given(Id::Save) {
        tracing::warn!(
            "unlike with Redis, nothing is saved, because no `save` was given and appendonly is off; set \
             `defaults redis` (RINGLANE_DEFAULTS=redis) to keep the keys across a restart"
        );
    } else if live.save_points.is_empty() {
        tracing::info!(
            "nothing is saved, so a restart loses the keys; set `save` or `appendonly yes` to keep them"
        );
    }
}

/// Logs who cannot connect, and warns if everybody can.
pub fn log_reach(server: &Server, settings: &Settings) {
    let (start, live) = (settings.start(), settings.live());
    let default = live.users.default_user();
    let is_remote = |address: &SocketAddr| !address.ip().is_loopback();
    let reach = Reach {
        is_loopback_only: !server.client_addresses().iter().any(is_remote),
        is_open: default.is_enabled()
            && default.has_no_password()
            && !settings.expects_cluster_users(),
        has_protected_mode: live.protected_mode,
        is_in_cluster: start.cluster.is_some(),
    };
    let wants_certificates = !start.has_plain_ports
        && start.memcached_port.is_none()
        && live.tls.auth_clients == AuthClients::Yes;
    match reach.obstacle() {
        Some((problem, remedy)) if container::is_inside() && !start.bind.is_empty() => {
            tracing::warn!("{problem} {remedy}");
        }
        Some(_) if reach.is_loopback_only => {
            let needs_password = reach.is_in_cluster && default.has_no_password();
            let opens = if needs_password { "requirepass" } else { "--bind '*'" };
            tracing::info!("only this machine can connect; set {opens} to accept other hosts");
        }
        None if reach.is_open && start.defaults == Defaults::RedisImage && !wants_certificates => {
            tracing::warn!(
                "no password is set, so anyone who can reach the server can read and change all keys; set \
                 RINGLANE_REQUIREPASS"
            );
        }
        Some(_) | None => {}
    }
    let is_set = |name: &&str| std::env::var_os(name).is_some_and(|it| !it.is_empty());
    if let Some(name) =
        FOREIGN_PASSWORD_VARIABLES.into_iter().find(is_set).filter(|_| reach.is_open)
    {
        tracing::warn!(
            "the variable {name} is ignored, and no password is set; set RINGLANE_REQUIREPASS instead"
        );
    }
    if start.lane_ports_are_local && live.advertise == Advertise::Lanes {
        tracing::warn!(
            "`advertise lanes` sends clients to lane ports that listen only on loopback; set lane-port-base"
        );
    }
}

/// A size in the largest of the settings' units in which it is at least 1.
fn size(bytes: u64) -> String {
    let units = [("gb", 1_u64 << 30), ("mb", 1 << 20), ("kb", 1 << 10)];
    match units.into_iter().find(|(_, factor)| bytes >= *factor) {
        Some((unit, factor)) => {
            format!("{}{unit}", (bytes as f64 / factor as f64 * 10.0).round() / 10.0)
        }
        None => format!("{bytes} bytes"),
    }
}
