//! This module runs commands that wait for a disk. Their job goes to the disk thread, and they are answered once it is
//! done.

use ringlane_command::{CommandError, CommandSpec};
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_io::ring::ConnectionId;
use ringlane_message::gather::Recipient;
use ringlane_message::returns::{ReplyPlace, Written};
use ringlane_session::reply::RespReply;

use crate::clients::parked::Reason;
use crate::documents::barrier;
use crate::lane::state::LaneState;
use crate::offload::disk_jobs::DiskJob;

impl LaneState {
    /// Hands a job to the disk thread. The connection waits for its reply.
    ///
    /// # Errors
    /// Too many jobs wait already; nothing was done.
    pub fn send_disk_job(
        &mut self,
        id: ConnectionId,
        spec: &'static CommandSpec,
        job: DiskJob,
    ) -> Result<(), CommandError> {
        let refusal =
            CommandError::Fixed("ERR too many commands are waiting for the disk, try again");
        let connection = self.clients.connections.get(id).expect("its command is running");
        let sequence = connection.replies.next_place();
        let ticket = ReplyPlace { connection: id, sequence, spec };
        if !self.tasks.disk_jobs.send(job, self.lane, ticket) {
            self.metrics.stats.disk_jobs_refused += 1;
            return Err(refusal);
        }
        connection.parked.add(Reason::Command);
        let reserved = connection.replies.reserve_place();
        debug_assert_eq!(reserved, sequence);
        Ok(())
    }

    /// Answers the command whose disk job is done.
    pub fn on_disk_job_done(&mut self, written: Written) {
        let Written { ticket, result } = written;
        let ReplyPlace { connection, sequence, spec } = ticket;
        self.tasks.disk_jobs.note_done(ticket);
        // A transaction can have several jobs, and the commands after it wait for the last.
        let to = Recipient::Place {
            connection,
            sequence,
            barrier: !self.tasks.disk_jobs.has_job_of(connection),
        };
        match result {
            Ok(finished) => barrier::begin(self, to, finished),
            Err(text) => {
                let version = self.clients.connections.get(connection).map(|it| it.session.version);
                let mut out = ReplyBuffer::default();
                RespReply::new(&mut out, version.unwrap_or_default())
                    .error_line(&CommandError::Text(text.replace(['\r', '\n'], " ")));
                self.metrics.stats.failed(spec.id, text.as_bytes());
                self.fill(to, &out, out.whole());
            }
        }
    }
}
