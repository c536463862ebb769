//! This module describes a client's commands to `Unsent`, which places invalidations among their replies.

use ringlane_command::{Access, Args, Flags, Merge, Run, ServeCommand, table};
use ringlane_resp::Version;

use crate::execute::call::{Call, Target};
use crate::lane::state::LaneState;

impl LaneState {
    /// Notes a command before it runs or is queued. `Replies::end_command` has to follow.
    #[inline(never)]
    pub fn note_unsent(&mut self, call: &Call<'_>) {
        let Call { connection: id, mut spec, target, mut args, .. } = *call;
        let connection = self.clients.connections.running(id);
        let (is_queued, is_resp2) =
            (connection.queues(spec), connection.session.version == Version::Resp2);
        let (is_in_transaction, is_exec) =
            (connection.transaction.is_some(), spec.flags.contains(Flags::ENDS_MULTI));
        if matches!(spec.run, Run::Serve(ServeCommand::With))
            && let Ok(wrapped) = table::resolve(args.from(2))
        {
            (spec, args) = (wrapped, Args::new(args.from(2), &[]));
        }
        connection.replies.with_unsent(|unsent| {
            let usage = unsent.usage();
            usage.reads |= spec.access == Access::Read || spec.runs_script();
            // A script does not count, although it may flush. The flush may be another client's, which has to precede
            // the script's reply, and it is repeated behind that reply in any case.
            usage.flushes |= spec.merge == Merge::BroadcastOk;
            // In RESP2, a client reads pushes only while it is subscribed.
            usage.is_floor |= is_resp2
                || matches!(spec.run, Run::Serve(ServeCommand::Hello))
                || (target == Target::Slices && spec.merge == Merge::Ordered && !is_queued);
            if target == Target::Slices || spec.runs_script() {
                usage.add_any_key();
            }
            if target != Target::Slices {
                usage.add_keys(spec.keys_of(args).filter_map(|at| args.get(at)));
            }
            if !is_in_transaction || is_exec {
                unsent.begin_command();
            }
        });
    }
}
