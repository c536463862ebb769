//! This module defines the outcome of a command about connections or the server: either its reply, or a question to all
//! lanes whose answers form the reply. The commands themselves are in `admin`, `pubsub` and `tracking`.

use ringlane_command::{Args, CommandError, Reply};
use ringlane_io::ring::ConnectionId;
use ringlane_message::ask::{Answer, Answers, Finish, Question};
use ringlane_session::Session;
use ringlane_session::reply::RespReply;

use crate::execute::call::Dispatched;
use crate::lane::state::LaneState;

/// The outcome of a command about connections or the server.
pub enum Step {
    /// The reply is written.
    Done,
    /// The command has dispatched another one in its place.
    Wrapped(Dispatched),
    /// The question is sent to all lanes, and the function writes the reply from their answers.
    Ask(Question, Finish<LaneState>),
}

/// The result of a command or subcommand; an error is its whole reply.
pub type Served = Result<Step, CommandError>;

/// The name and the handler of a subcommand.
pub type Subcommand = (&'static str, fn(&mut LaneState, ConnectionId, Args<'_>) -> Served);

/// Returns the session of the connection whose command is running.
pub fn session(state: &mut LaneState, id: ConnectionId) -> &mut Session {
    &mut state.clients.connections.running(id).session
}

/// Writes the reply of a command that needed no other lane.
#[allow(clippy::unnecessary_wraps, reason = "it is the tail call of fallible functions")]
pub fn done(
    state: &mut LaneState,
    id: ConnectionId,
    write: impl FnOnce(&mut RespReply<'_>),
) -> Served {
    state.clients.reply(id, write);
    Ok(Step::Done)
}

pub fn ok(state: &mut LaneState, id: ConnectionId) -> Served {
    done(state, id, |reply| reply.simple("OK"))
}

/// Replies with OK once all lanes have answered a question that returns no data.
pub fn finish_ok(_: &mut LaneState, _: Answers<'_>, reply: &mut RespReply<'_>) {
    reply.simple("OK");
}

/// Returns the sum of all lanes' counts.
pub fn sum(answers: Vec<Answer>) -> u64 {
    answers.into_iter().map(Answer::count).sum()
}
