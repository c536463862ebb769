//! Dispatches notes, which are small messages from other lanes, mainly to Pub/Sub, MONITOR and client-side caching.

use ringlane_base::LaneId;
use ringlane_message::notes::{Note, Source, cost_of_redirected};

use crate::caching::adapter::lend;
use crate::execute::replica_reads::use_keys;
use crate::execute::rights::log_denials;
use crate::lane::state::LaneState;
use crate::nodes::adapter::messages::on_signal;
use crate::pubsub::losses;
use crate::pubsub::subscribing::on_acknowledged;
use crate::tracking::late_writes;

impl LaneState {
    #[allow(clippy::too_many_lines, reason = "it has one arm for each note")]
    pub fn on_notes(&mut self, from: LaneId, notes: Vec<Note>) {
        losses::disconnect(self);
        for note in notes {
            if !matches!(note, Note::Deliver(_)) {
                self.end_run();
            }
            match note {
                Note::Register { changes, ticket } => {
                    let mailer = &mut self.exchange.mailer;
                    let own = self.watchers.pubsub.on_register(from, &changes, ticket, mailer);
                    on_acknowledged(self, own);
                }
                Note::Registered { ticket } => {
                    let due = self.watchers.pubsub.on_registered(ticket);
                    on_acknowledged(self, due);
                }
                Note::Publish { message, return_to } => {
                    self.publish_and_answer(from, &message, return_to);
                }
                Note::Announce(message) => {
                    self.with_pubsub(|it, mailer, sink| it.on_announce(&message, mailer, sink));
                }
                Note::Published { return_to, receivers } => {
                    self.answer_publisher(return_to, receivers);
                }
                Note::Deliver(message) => {
                    self.with_pubsub(|pubsub, _, sink| pubsub.on_deliver(message, sink));
                }
                Note::Delivered { cost } => self.watchers.pubsub.flow().acknowledged(from, cost),
                Note::Burst(burst) => self.watchers.pubsub.on_burst(burst),
                Note::Signal(signal) => on_signal(self, from, signal),
                Note::Show(line, owner) => {
                    self.write_monitor_line(&line, owner);
                    self.watchers.pubsub.queues_mut().remove(Source::Monitor, line.len());
                }
                Note::Prefixes(changes) => {
                    self.watchers.on_prefixes(&mut self.store, from, &changes);
                }
                Note::Remember { client_lane, mark, keys } => {
                    for (database, key) in keys {
                        self.remember_read(client_lane, mark, database, &key);
                    }
                }
                Note::TrackerGone(id) => self.watchers.tracking.forget_reader(from, id),
                Note::Relay(relay) => self.watchers.tracking.queue().push_relay(relay),
                Note::Invalidate(invalid) => self.watchers.tracking.receive(from, invalid),
                Note::InvalidateAll(sweep) => self.watchers.tracking.queue().push_all(sweep),
                Note::Redirect { to, of, keys } => {
                    if !self.write_redirected(to, keys.as_deref()) {
                        self.exchange.mailer.post_note(from, Note::RedirectBroken { of });
                    }
                    if let Some(keys) = keys {
                        self.watchers.pubsub.flow().written(from, cost_of_redirected(&keys));
                    }
                }
                Note::Used(keys) => {
                    use_keys(self, keys);
                    self.notify_key_changes();
                }
                Note::Borrow(key) => lend(self, from, &key),
                Note::Lent(copy) => self.storage.caching.hot_copies().add(copy),
                Note::Denied(id, rights) => log_denials(self, Some(id), &rights),
                Note::LateWrite(id, place) => late_writes::stop_writer(self, from, id, place),
                Note::Overtaken(id, place, is_overtaken) => {
                    self.watchers.late_writes.on_answer((from, id, place), is_overtaken);
                }
                Note::Wake => {}
                Note::MessagesLost(channels) => self.on_messages_lost(channels),
                Note::RedirectBroken { of } => self.clients.break_redirect(of),
            }
        }
        self.end_run();
    }
}
