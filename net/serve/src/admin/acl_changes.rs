//! This module implements the subcommands of ACL that change users or use the ACL file.

use ringlane_command::{Args, CommandError, table};
use ringlane_io::ring::ConnectionId;
use ringlane_message::returns::Finished;

use crate::documents::barrier::{self, deadline};
use crate::documents::users::{self, Change};
use crate::execute::served::{Served, Step};
use crate::lane::state::LaneState;
use crate::offload::disk_jobs::DiskJob;

/// The limit for the arguments of one change, in which each argument counts for one byte more than its length. A longer
/// change is refused.
const ARGUMENT_BYTES_MAX: usize = 2 * ringlane_access::INPUT_BYTES_MAX;
/// A change with more bytes of arguments and existing rules is compiled off the lane.
const ON_LANE_BYTES_MAX: usize = 2 << 10;
/// So is any change of a table with more users, because the table is copied.
const ON_LANE_USERS_MAX: usize = 1024;

/// `ACL SETUSER username [rule ...]`
pub fn set_user(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let bytes = argument_bytes(args)?
        + state.config.live.users.get(&args[2]).map_or(0, |user| user.rules().len());
    let change = Change::Set { name: args[2].to_vec(), rules: owned(args.from(3)) };
    commit(state, id, "acl|setuser", change, bytes)
}

/// `ACL DELUSER username [username ...]`
pub fn delete_users(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let bytes = argument_bytes(args)?;
    commit(state, id, "acl|deluser", Change::Delete(owned(args.from(2))), bytes)
}

/// `ACL LOAD`
pub fn load(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    let deadline = deadline(&state.cluster);
    let job = DiskJob::on_documents(move |shared, settings| {
        let declared = settings.read_acl_file().map_err(|reason| format!("ERR {reason}"))?;
        users::commit(Change::Load(declared), deadline, shared, settings)
    });
    offload(state, id, "acl|load", job)
}

/// `ACL SAVE`
pub fn save(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    let job = DiskJob::on_documents(|_, settings| {
        settings
            .write_acl_file()
            .map(|()| Finished::Written)
            .map_err(|reason| format!("ERR {reason}"))
    });
    offload(state, id, "acl|save", job)
}

/// Leaves the rest of a command to another thread.
pub fn offload(state: &mut LaneState, id: ConnectionId, command: &str, job: DiskJob) -> Served {
    let spec = table::find(command.as_bytes()).expect("its row has led here");
    state.send_disk_job(id, spec, job).map(|()| Step::Done)
}

fn commit(
    state: &mut LaneState,
    id: ConnectionId,
    command: &str,
    change: Change,
    bytes: usize,
) -> Served {
    let deadline = deadline(&state.cluster);
    // The commands of a transaction do not wait for each other, so a change must queue behind earlier ones.
    if state.cluster.nodes.is_some()
        || bytes > ON_LANE_BYTES_MAX
        || state.config.live.users.iter().len() > ON_LANE_USERS_MAX
        || state.tasks.disk_jobs.has_job_of(id)
    {
        let job = DiskJob::on_documents(move |shared, settings| {
            users::commit(change, deadline, shared, settings)
        });
        return offload(state, id, command, job);
    }
    let finished = users::commit(change, deadline, &state.shared, &state.config.settings)
        .map_err(CommandError::Text)?;
    let to = state.clients.reserve(id, true);
    barrier::begin(state, to, finished);
    Ok(Step::Done)
}

fn argument_bytes(args: Args<'_>) -> Result<usize, CommandError> {
    let bytes = args.from(2).iter().map(|word| word.len() + 1).sum();
    if bytes > ARGUMENT_BYTES_MAX {
        return Err(CommandError::Text(format!(
            "ERR The arguments of an ACL command may take at most {ARGUMENT_BYTES_MAX} bytes"
        )));
    }
    Ok(bytes)
}

fn owned(words: &[&[u8]]) -> Vec<Vec<u8>> {
    words.iter().map(|word| word.to_vec()).collect()
}
