//! This module lets one lane take its turn while others sleep and are lent, as on threads of their own.

use super::World;
use crate::lane::light_load::{LightLoad, Mode};
use crate::lane::turn::Lane;

pub fn force(lane: &mut Lane) {
    lane.state.light_load = LightLoad::new(Mode::ForcedGuests);
    lane.state.refresh_settings();
}

fn lend_all(sleepers: &mut [&mut Lane], work: &mut dyn FnMut()) {
    match sleepers {
        [] => work(),
        [first, rest @ ..] => first.lend(|_| lend_all(rest, work)),
    }
}

/// A number that changes when a lane sends anything.
fn output_of(lane: &Lane) -> u64 {
    lane.state.exchange.mailer.parcels_sent() + lane.tried.connections.len() as u64
}

impl World {
    pub(super) fn turn_among_sleepers(&mut self, at: usize) -> Result<(), String> {
        let mut sleepers: Vec<&mut Lane> = self.cluster.nodes[0].lanes.iter_mut().collect();
        let awake = sleepers.remove(at);
        sleepers.retain_mut(|lane| {
            self.random.u8(..4) > 0 && {
                lane.upkeep();
                lane.prepare_to_wait()
            }
        });
        let turns = self.random.u8(1..4);
        lend_all(&mut sleepers, &mut || {
            for _ in 0..turns {
                awake.store_is_due = true;
                awake.turn().expect("the ring works");
            }
        });
        // Skip lanes whose writes wait for lagging replicas. When the lag ends, they are woken through their eventfd,
        // regardless of `SleepFlag`.
        sleepers.retain(|lane| !lane.state.cluster.lag.do_writes_wait());
        // Check that no guest has left work behind in a lane that stays asleep. Do it now, because a tick would finish
        // that work and hide the fault.
        let sleeps_on =
            |lane: &&mut Lane| lane.state.shared.lines[lane.state.lane.index()].doze.take_sleeper();
        for lane in sleepers.into_iter().filter(sleeps_on) {
            let before = output_of(lane);
            lane.work_on_turn();
            if output_of(lane) != before {
                return Err("a lane sleeps although it has something to send".to_owned());
            }
        }
        Ok(())
    }
}
