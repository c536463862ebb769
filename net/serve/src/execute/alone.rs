//! This module runs the requests whose replies may be delayed, and which are therefore answered separately from their
//! parcel.

use std::sync::Arc;

use ringlane_base::LaneId;
use ringlane_command::caching::Job;
use ringlane_command::{Args, CommandError, Flags, Merge};
use ringlane_io::clock;
use ringlane_message::parcel::{Parcel, Request, ReturnTo};
use ringlane_session::reply::RespReply;
use ringlane_store::ClassUses;

use crate::caching::jobs::announcement;
use crate::execute::rights::user_of_job;
use crate::lane::state::LaneState;
use crate::shared::region_reply;

/// Runs a request separately from its parcel. `left_ms` is its remaining timeout, if it has already waited elsewhere.
#[inline(never)]
pub(super) fn run_alone(
    state: &mut LaneState,
    from: LaneId,
    request: &Request,
    args: Args<'_>,
    left_ms: Option<u64>,
) {
    let (flags, is_whole) =
        (request.spec.flags, matches!(request.return_to, ReturnTo::Place { .. }));
    // A read may have to wait for a lease or an origin. An MGET that arrives whole never does, because the client's
    // lane would have split it by key.
    let awaits_fill = flags.contains(Flags::AWAITS_FILL)
        && !(is_whole && request.spec.merge.is_by_key())
        && (flags.contains(Flags::NO_MULTI) || state.store.classes().uses(ClassUses::FILLS));
    if request.spec.merge == Merge::BroadcastJoin {
        state.start_job(from, request, args);
    } else if flags.contains(Flags::REPORTS_LINKS) {
        report_links(state, from, request);
    } else if flags.contains(Flags::JOB) {
        begin_job(state, from, request, args);
    } else if flags.contains(Flags::LONG_POLL) {
        // This is another region pulling changes, so it is left out of the command statistics.
        state.announce_late_reply(from, request.return_to);
        state.cluster.regions.on_pull(from, request.return_to, &args[3], state.store.now());
    } else if awaits_fill || flags.contains(Flags::BLOCKING) {
        if awaits_fill {
            state.announce_late_reply(from, request.return_to);
        }
        let begun = clock::ticks();
        let is_offloaded = state.run_blocking(from, request, args, left_ms);
        // A blocking command of this lane's clients was counted when they sent it, and an offloaded one is counted where it runs.
        if is_whole && !is_offloaded && (awaits_fill || from != state.lane) {
            state.observe_request(
                from,
                request,
                clock::ticks().wrapping_sub(begun),
                args.from(0),
                None,
            );
        }
    } else {
        state.run_with_acks(from, request, args);
    }
}

fn report_links(state: &mut LaneState, from: LaneId, request: &Request) {
    let (mut parcel, status) =
        (Box::<Parcel>::default(), state.shared.region_status.of_lane(state.lane));
    let speaks_4 = state.cluster.nodes.as_ref().is_none_or(|nodes| nodes.speaks(4));
    region_reply::write_part(
        &status,
        speaks_4,
        &mut RespReply::new(&mut parcel.replies, request.version),
    );
    parcel.answers.push((request.return_to, parcel.replies.whole()));
    state.deliver(from, parcel);
}

fn begin_job(state: &mut LaneState, from: LaneId, request: &Request, args: Args<'_>) {
    let mut parcel = Parcel::of_one(*request, args);
    let checked = user_of_job(state, from, request).and_then(|user| {
        let classes = state.store.classes();
        if let Some(user) = &user {
            // The rights are checked again, because the client's lane may have known another key prefix for this class.
            user.check_with_classes(request.spec, args.from(0), request.database, classes)
                .map_err(|denial| CommandError::Text(denial.error(user)))?;
        }
        let job = Job::parse(args, classes)?;
        let announcement = announcement(&job, user.as_deref(), request.database, &state.store)?;
        Ok((job, announcement, user))
    });
    match checked {
        Ok((job, announcement, user)) => {
            state.storage.caching.jobs().add(
                from,
                parcel,
                job,
                announcement,
                user,
                Arc::clone(&state.cluster.owners),
            );
        }
        Err(error) => {
            parcel.refuse(request.return_to, request.version, &error);
            parcel.clear_requests();
            state.deliver(from, parcel);
        }
    }
}
