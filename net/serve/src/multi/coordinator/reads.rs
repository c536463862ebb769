//! This module records the keys that commands over several lanes read for tracking clients. Each lane remembers its own
//! keys.

use std::ops::Range;

use ringlane_base::{Database, LaneId, Slot};
use ringlane_message::exec_options::Mark;
use ringlane_message::notes::Note;

use crate::lane::state::LaneState;
use crate::multi::coordinator::coordinators::Coordinator;

impl LaneState {
    /// Tells the lanes which of their keys these commands have read for a tracking client. It must be called before
    /// their slots are released.
    pub(super) fn remember_coordinator(
        &mut self,
        coordinator: &mut Coordinator,
        commands: Range<usize>,
    ) {
        // If a script began as an offloaded request, its client may be on another lane.
        let client_lane = coordinator.client_lane(self.lane);
        for (mark, database, key) in std::mem::take(&mut coordinator.script_reads) {
            self.remember_anywhere(client_lane, mark, database, &key);
        }
        for request in &coordinator.commands.requests[commands] {
            let Some(mark) = request.mark.filter(|mark| mark.remember) else { continue };
            if request.spec.runs_script() {
                continue;
            }
            coordinator.commands.visit_keys(
                request,
                self.config.live.databases,
                &mut |database, key| {
                    self.remember_anywhere(client_lane, mark, database, key);
                },
            );
        }
    }

    /// Remembers a key that was read for a client, on the lane that owns it.
    fn remember_anywhere(
        &mut self,
        client_lane: LaneId,
        mark: Mark,
        database: Database,
        key: &[u8],
    ) {
        let lane = self.cluster.owners.lane_of(Slot::of(key));
        if lane == self.lane {
            self.remember_read(client_lane, mark, database, key);
        } else {
            self.exchange.mailer.post_note(
                lane,
                Note::Remember { client_lane, mark, keys: vec![(database, key.to_vec())] },
            );
        }
    }
}
