//! This file decides whether a client of a cluster node has given up on its commands that have not begun. It has then
//! probably sent them to another node, and they would overwrite what has been written since.

use ringlane_command::CommandError;
use ringlane_io::socket::Socket;

use crate::clients::connection::Connection;
use crate::nodes::held::ABANDONED_MS_MIN;

pub const OUTDATED: CommandError = CommandError::Fixed(
    "CLUSTERDOWN The connection was closed while this node could not serve. The command has not run.",
);

/// Whether the client of a command that has waited for `ABANDONED_MS_MIN` has left. A lane that is in doubt may not have
/// read the end of the input yet.
pub fn has_given_up(connection: &Connection, is_in_doubt: bool) -> bool {
    (connection.input.ended || (is_in_doubt && has_closed_long_ago(connection)))
        && !expects_no_reply(connection, is_in_doubt)
}

/// Whether the client has closed its side, and has sent nothing for `ABANDONED_MS_MIN`. That costs a system call.
pub fn has_closed_long_ago(connection: &Connection) -> bool {
    let idle_ms = connection.socket.as_ref().and_then(Socket::closed_and_idle_ms);
    idle_ms.is_some_and(|ms| ms >= ABANDONED_MS_MIN)
}

/// Whether a memcached client has requests that should run without it: deletions, and unless the lane is in doubt, those
/// with `noreply`.
pub fn expects_no_reply(connection: &Connection, is_in_doubt: bool) -> bool {
    let translator = connection.session.translator.as_ref();
    translator.is_some_and(|it| {
        it.has_unanswered_deletion() || (!is_in_doubt && it.has_unanswered_noreply())
    })
}
