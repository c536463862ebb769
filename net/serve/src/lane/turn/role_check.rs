//! This file updates the role check, which decides whether a command may run here or must wait for a primary, when the
//! node's role changes. It ends those waits, and closes the connections that a change of the primary has made invalid.

use std::collections::HashSet;

use ringlane_base::Millis;
use ringlane_cluster_core::interface::Report;
use ringlane_io::clock;
use ringlane_io::ring::ConnectionId;
use ringlane_session::PortRole;

use super::Lane;
use crate::clients::connection::{Connection, Phase};
use crate::clients::departure::{has_closed_long_ago, has_given_up};
use crate::clients::parked::{PrimaryWait, Reason, Wait};
use crate::clients::role_check::{Verdict, closes_when_down};
use crate::clients::role_port;
use crate::nodes::held::ABANDONED_MS_MIN;
use crate::nodes::role::Role;
use crate::nodes::role::title::Title;
use crate::wait::cancel;

impl Lane {
    #[inline]
    pub(super) fn is_role_review_due(&self) -> bool {
        self.state.cluster.role_check.has_new_waits()
            || self.dials.has_opened()
            || (!self.is_lent() && self.ring.channels().has_probe_ended())
    }

    /// Applies any change of the node's role. It runs in each turn before any command.
    #[inline]
    pub(super) fn follow_role(&mut self) {
        let state = &mut self.state;
        let Some(nodes) = &state.cluster.nodes else { return };
        let role = nodes.role(state.cluster.stream.is_open());
        state.cluster.role_check.retain_overdue(|id| {
            state.clients.connections.get(*id).is_some_and(|it| !it.input.is_empty())
        });
        if role != state.cluster.role_check.role() {
            self.change_role(role);
        } else if self.is_role_review_due() {
            self.review_waits();
        }
    }

    /// Runs with each tick. It applies the time limits of outages, of waits for a primary, and of relays that are
    /// ending.
    pub(super) fn apply_role_deadlines(&mut self) {
        let Some(nodes) = &self.state.cluster.nodes else { return };
        let now = clock::since_boot();
        if self.state.cluster.role_check.take_outage(nodes.wait_ms_max(), now) {
            let keeps_readers = self.state.config.live.allows_reads_when_down;
            self.end_connections(|it| {
                // A client stays connected if reads are allowed during the outage and it has no state that another
                // primary would lack.
                let is_reader = keeps_readers
                    && !it.is_bound()
                    && it.blocked.is_none()
                    && it.session.watched.is_empty();
                let is_at_primary =
                    it.depends_on_primary() || it.session.port_role == Some(PortRole::Primary);
                (is_at_primary && !is_reader) || it.upstream.is_some()
            });
        }
        self.update_title();
        self.end_plain_relays();
        self.close_retired_relays(now);
        self.review_waits();
    }

    #[cold]
    fn change_role(&mut self, role: Role) {
        self.state.cluster.role_check.set_role(role, clock::since_boot());
        self.dials.restart(role.other_primary());
        self.ring.channels_mut().abandon_trunk();
        self.update_title();
        match role {
            Role::Replica(primary) => self.end_connections(|it| {
                it.depends_on_primary()
                    || it.upstream.as_ref().is_some_and(|it| it.primary() != primary)
            }),
            Role::Primary | Role::Parked => self.end_connections(|it| it.upstream.is_some()),
            Role::Unrestricted | Role::Unknown => {
                self.end_connections(|it| {
                    it.upstream.is_some()
                        || it.session.is_relayed
                        || (role == Role::Unrestricted && it.session.is_of_replica())
                });
                for connection in self.state.clients.connections.iter_mut() {
                    connection.session.uses_primary = false;
                }
            }
            Role::Down | Role::Changing { .. } => {}
        }
        self.review_waits();
    }

    /// Updates the role that the node shows at its role port, and closes the connections there that relied on the old
    /// one.
    fn update_title(&mut self) {
        let title =
            Title::of(self.state.cluster.nodes.as_deref(), self.state.cluster.role_check.role());
        if self.state.cluster.role_check.set_title(title) {
            let connections = self.state.clients.connections.iter_mut();
            let ending: HashSet<ConnectionId> = connections
                .filter_map(|it| (!role_port::follow(&mut it.session, title)).then_some(it.id))
                .collect();
            self.end_connections(|it| ending.contains(&it.id));
        }
    }

    /// Closes connections after the replies to their finished commands.
    pub(super) fn end_connections(&mut self, ends: impl Fn(&Connection) -> bool) {
        let ending = self.state.clients.connections.iter().filter(|it| ends(it));
        let ending: Vec<_> =
            ending.map(|it| (it.id, it.upstream.is_some(), it.blocked.is_some())).collect();
        for (id, is_relayed, is_blocked) in ending {
            if is_relayed {
                self.retire_relay(id);
            } else if is_blocked {
                cancel::close_blocked(&mut self.state, id);
            } else {
                self.state.drain(id);
            }
        }
    }

    /// Reviews the connections that wait for a primary. It resumes or relays those that it can, and requests
    /// connections to the primary for the others.
    fn review_waits(&mut self) {
        let now = clock::since_boot();
        self.renew_trunk(now);
        let mut unrelayed = 0;
        self.state.cluster.role_check.begin_review();
        for (id, wait) in self.state.clients.parked.take(Reason::Primary) {
            let Wait::Primary(wait) = wait else { unreachable!("each reason has its own queue") };
            unrelayed += usize::from(self.review_wait(id, wait, now));
        }
        let needed = self.connections_needed(unrelayed, now);
        let count = self.dials.request(needed, now);
        if let Some(to) = self.state.cluster.role_check.role().other_primary().filter(|_| count > 0)
            && let Some(cluster_state) = &self.state.shared.cluster_state
        {
            cluster_state
                .report(std::iter::repeat_n(Report::Relay { lane: self.state.lane, to }, count));
        }
    }

    /// Returns true if the connection goes on waiting, and needs a connection to the primary.
    fn review_wait(&mut self, id: ConnectionId, mut wait: PrimaryWait, now: Millis) -> bool {
        let state = &mut self.state;
        let connection = state.clients.connections.get(id).filter(|it| it.phase == Phase::Open);
        if let (Some(connection), Some(nodes)) = (connection, &state.cluster.nodes) {
            let target = state
                .cluster
                .role_check
                .relay_target(connection)
                .filter(|_| wait.missing.is_none());
            let waited_ms = now.since(wait.since);
            let still_waits = match wait.missing {
                Some(missing) => {
                    missing.is_awaited(&state.shared, state.clients.logins.may_authenticate())
                }
                None => state.cluster.role_check.verdict_for_primary(connection) == Verdict::Wait,
            };
            wait.has_stalled |= target.is_none() || self.dials.has_just_failed(now);
            // A half-closed client looks like a disconnected one, so it is dropped only after a long wait in which the
            // primary was unknown or unreachable.
            let is_in_doubt = state.cluster.is_in_doubt;
            let has_waited = wait.has_stalled && waited_ms >= ABANDONED_MS_MIN;
            let has_left = (has_waited || (is_in_doubt && has_closed_long_ago(connection)))
                && has_given_up(connection, is_in_doubt);
            if has_left {
                state.drain(id);
            } else if still_waits {
                if let Some(primary) = target
                    && (self.dials.has_opened() || self.ring.channels().can_open())
                {
                    let socket = self.dials.take_opened();
                    self.begin_relay(id, socket, primary);
                    return false;
                }
                // A connection that is closed instead of refused would come back at once, and so it always waits.
                let down_ms = state.cluster.role_check.down_ms(now);
                let closes = closes_when_down(connection, &state.config.live, Some(nodes));
                let wait_ms_max = match wait.missing {
                    None if wait.has_stalled => {
                        nodes.primary_wait_ms_max(if closes { 0 } else { down_ms })
                    }
                    None | Some(_) => nodes.wait_ms_max(),
                };
                if waited_ms < wait_ms_max {
                    state.clients.parked.put_back(id, Wait::Primary(wait));
                    return target.is_some();
                }
                state.cluster.role_check.note_overdue(id);
            }
        }
        if let Some(connection) = state.clients.connections.get(id) {
            connection.parked.remove(Reason::Primary);
        }
        state.mark_ready(id);
        state.clients.resume.push(id);
        false
    }
}
