//! This module runs KEYS, which walks over a whole keyspace in slices between other requests.

use ringlane_base::LaneId;
use ringlane_command::Args;
use ringlane_command::keys::keyspace::KeySearch;
use ringlane_io::reply_buffer::{PIECE_BYTES, ReplyBuffer, Stretch};
use ringlane_message::parcel::{Parcel, Request};
use ringlane_session::reply::RespReply;

use crate::execute::rights::user_of_job;
use crate::lane::state::LaneState;
use crate::offload::job::Job;

/// The number of entries that a job scans in one slice, at about 100 ns each.
pub const JOB_UNITS: usize = 1000;

impl LaneState {
    /// Queues a scan of this lane's store for a KEYS request.
    pub fn start_job(&mut self, from: LaneId, request: &Request, args: Args<'_>) {
        let user = user_of_job(self, from, request);
        self.tasks.jobs.push_back(Job {
            from,
            return_to: request.return_to,
            database: request.database,
            version: request.version,
            pattern: args.get(1).unwrap_or(b"*").to_vec(),
            user,
            cursor: 0,
            found: 0,
            keys: ReplyBuffer::default(),
        });
    }

    /// Runs one slice of the scan at the head of the queue.
    pub fn work_on_jobs(&mut self) {
        let Some(mut job) = self.tasks.jobs.pop_front() else { return };
        let user = match &job.user {
            Ok(user) => user.as_deref(),
            Err(error) => {
                let mut parcel = self.exchange.mailer.fresh();
                parcel.refuse(job.return_to, job.version, error);
                return self.deliver(job.from, parcel);
            }
        };
        let mut reply = RespReply::new(&mut job.keys, job.version);
        let mut found = 0;
        let search = KeySearch { database: job.database, pattern: &job.pattern };
        job.cursor = search.step(&mut self.store, job.cursor, JOB_UNITS, &mut |key| {
            if user.is_none_or(|user| user.may_see(key, job.database)) {
                found += 1;
                reply.bulk_line(key);
            }
        });
        job.found += found;
        job.keys.share_end(PIECE_BYTES);
        self.notify_key_changes(); // The scan may have expired keys.
        if job.cursor != 0 {
            return self.tasks.jobs.push_back(job);
        }
        let mut parcel = Box::<Parcel>::default();
        RespReply::new(&mut parcel.replies, job.version).array_header(job.found);
        parcel.replies.append_all(&mut job.keys);
        let stretch = Stretch { from: ReplyBuffer::default().mark(), to: parcel.replies.mark() };
        parcel.answers.push((job.return_to, stretch));
        self.deliver(job.from, parcel);
    }
}
