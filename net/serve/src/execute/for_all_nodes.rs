//! This module runs commands that change scripts or functions in a cluster, where all nodes have the same scripts.

use ringlane_io::listeners::PortKind;
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_message::exec_options::ExecOptions;
use ringlane_message::gather::{Gather, Kind};
use ringlane_message::lane_message::{Await, LaneMessage};

use crate::execute::call::Call;
use crate::execute::counted::Counted;
use crate::execute::run::run_here;
use crate::execute::visit::Visit;
use crate::lane::state::LaneState;

impl LaneState {
    /// Runs a command that manages scripts. It is answered once every reachable node has received the change.
    pub fn execute_for_all_nodes(&mut self, call: &Call<'_>, options: ExecOptions) {
        let Call { connection: id, spec, args, .. } = *call;
        let port_kind =
            self.clients.connections.get(id).map(|connection| connection.session.port_kind);
        let to = self.clients.reserve(id, true);
        let mut reply = ReplyBuffer::default();
        let visit =
            Visit { depth: 0, from: self.lane, spec, args, options, counted: Counted::Error };
        self.visit_store(&visit, &mut reply, &mut 0, |store, host, out| {
            host.scripts.set_repeats(port_kind == Some(PortKind::Lane));
            let ran = run_here(store, spec, args, None, &options, Some(host), out);
            host.scripts.set_repeats(false);
            ran
        });
        let told = self.tell_scripts();
        if told.is_empty() {
            return self.fill(to, &reply, reply.whole());
        }
        let (version, remaining) = (options.version, told.len());
        let gather = Gather { to, version, remaining, kind: Kind::Told(reply) };
        let gather = self.exchange.gathers.insert(gather);
        for lane in told {
            // An empty `Await` waits for nothing, so its response only confirms that the lane has received all earlier
            // messages.
            let wanted = Await { gather, ..Await::default() };
            self.exchange.mailer.post(lane, LaneMessage::Await(Box::new(wanted)));
        }
    }
}
