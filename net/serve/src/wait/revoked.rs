//! After the users have changed, this module ends the reads that wait here for a lease or an origin and are no longer
//! permitted. `access::review` does that for blocking commands, at the lanes of their connections.

use ringlane_command::Flags;
use ringlane_io::clock;

use crate::access::waiting;
use crate::lane::state::LaneState;
use crate::wait::queues::Runner;

/// Rechecks the rights of waiting reads for one time slice. Returns true if some may be left.
pub fn end_reads(state: &mut LaneState) -> bool {
    let begun = clock::ticks();
    while let Some(number) = state.watchers.blocked.next_to_review(state.clients.logins.epoch()) {
        if let Some(Runner::Here(from, parcel)) =
            state.watchers.blocked.waiters.get(&number).map(|waiter| &waiter.runner)
            && let (from, request) = (*from, parcel.requests[0])
            && request.spec.flags.contains(Flags::AWAITS_FILL)
            && let Some(forbidden) =
                waiting::judge(&state.store, &state.config, &state.shared, from, parcel, &request)
            && let Some(Runner::Here(_, parcel)) = state.dequeue(number).map(|waiter| waiter.runner)
        {
            let error = waiting::report(state, from, &request, forbidden);
            state.answer_error(from, parcel, &error);
        }
        if clock::ticks().wrapping_sub(begun) > state.config.slice_ticks() {
            return true;
        }
    }
    false
}
