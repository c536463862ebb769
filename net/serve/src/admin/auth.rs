//! This module implements the commands that change a session: AUTH, HELLO, RESET, SELECT and QUIT.

use ringlane_access::DEFAULT_USER;
use ringlane_base::{Database, number};
use ringlane_cluster_copies::Level;
use ringlane_cluster_core::zones::Zone;
use ringlane_command::spec::REDACTED;
use ringlane_command::{Args, CommandError, Reply, parse};
use ringlane_io::ring::ConnectionId;
use ringlane_resp::Version;
use ringlane_session::ReplyMode;
use ringlane_session::reply::{RespReply, quoted};

use super::client::{NAME_REFUSED, is_printable_name};
use super::cluster;
use super::role_port::tell_is_primary;
use crate::access::credentials::Credentials;
use crate::access::{check, login};
use crate::admin::reads::default_reader;
use crate::clients::role_port;
use crate::execute::served::{Served, Step, done, ok, session};
use crate::lane::state::LaneState;

const HELLO_NOAUTH: &str = "NOAUTH HELLO must be called with the client already authenticated, \
    otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client \
    and select the RESP protocol version at the same time";
const NO_PASSWORD_SET: &str = "ERR AUTH <password> called without any password configured for the \
    default user. Are you sure your configuration is correct?";

/// `AUTH [username] password`.
pub fn auth(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let needs_none = state.clients.logins.may_authenticate()
        && state.config.live.users.default_user().has_no_password();
    let (name, password) = match args.from(1) {
        [_] if needs_none => return Err(CommandError::Fixed(NO_PASSWORD_SET)),
        [password] => (DEFAULT_USER, *password),
        [name, password] => (*name, *password),
        _ => return Err(CommandError::Syntax),
    };
    let user = login::authenticate(state, id, Credentials::Password { name, password }, &args[0])?;
    login::set_user(session(state, id), user);
    ok(state, id)
}

/// The options of HELLO.
#[derive(Debug, Default, PartialEq, Eq)]
struct Greeting<'a> {
    version: Option<Version>,
    /// User and password.
    credentials: Option<(&'a [u8], &'a [u8])>,
    name: Option<&'a [u8]>,
}

impl<'a> Greeting<'a> {
    /// Reads `HELLO [protover [AUTH username password] [SETNAME clientname]]`.
    fn parse(args: Args<'a>) -> Result<Self, CommandError> {
        let mut greeting = Self::default();
        let Some(version) = args.get(1) else { return Ok(greeting) };
        greeting.version = Some(match number::parse_integer(version) {
            Some(2) => Version::Resp2,
            Some(3) => Version::Resp3,
            Some(_) => return Err(CommandError::Fixed("NOPROTO unsupported protocol version")),
            None => {
                return Err(CommandError::Fixed(
                    "ERR Protocol version is not an integer or out of range",
                ));
            }
        });
        let mut rest = args.from(2);
        loop {
            rest = match rest {
                [] => return Ok(greeting),
                [option, user, password, rest @ ..] if parse::is(option, "auth") => {
                    greeting.credentials = Some((*user, *password));
                    rest
                }
                [option, name, rest @ ..] if parse::is(option, "setname") => {
                    greeting.name = Some(*name);
                    rest
                }
                [option, ..] => {
                    // It may be the rest of a password that contains a space.
                    let option =
                        quoted(if greeting.credentials.is_some() { REDACTED } else { option });
                    let text = format!("ERR Syntax error in HELLO option '{option}'");
                    return Err(CommandError::Text(text));
                }
            }
        }
    }
}

/// `HELLO`: all options are checked before any takes effect.
pub fn hello(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let greeting = Greeting::parse(args)?;
    let user = match (greeting.credentials, &*session(state, id)) {
        (Some((name, password)), _) => Some(login::authenticate(
            state,
            id,
            Credentials::Password { name, password },
            &args[0],
        )?),
        (None, session) if session.claim.is_some() => return Err(check::not_logged_in(session)),
        (None, session) if !session.authenticated => return Err(CommandError::Fixed(HELLO_NOAUTH)),
        (None, _) => None,
    };
    if greeting.name.is_some_and(|name| !is_printable_name(name)) {
        return Err(CommandError::Fixed(NAME_REFUSED));
    }
    let role = if tell_is_primary(&mut state.clients.connections, &mut state.cluster, id) {
        "master"
    } else {
        "replica"
    };
    let advertise = state.config.live.advertise;
    let session = session(state, id);
    if let Some(user) = user {
        login::set_user(session, user);
    }
    if let Some(name) = greeting.name {
        session.name = name.to_vec();
    }
    if let Some(version) = greeting.version {
        session.version = version;
    }
    let (client, version, port_kind) = (session.id, session.version, session.port_kind);
    let mode = cluster::mode(session.advertise(advertise), port_kind);
    let zone = Zone::new(&state.config.live.availability_zone);
    done(state, id, |reply| write_greeting(reply, client, version, mode, role, &zone))
}

/// Writes the answer to HELLO. The server is called redis, as the version is Redis's: clients turn
/// features on by the name (redis-py its client-side cache). The real name is INFO's `server_name`.
fn write_greeting(
    reply: &mut RespReply<'_>,
    client: u64,
    version: Version,
    mode: &str,
    role: &str,
    zone: &Zone,
) {
    reply.map(7 + usize::from(zone.name().is_some()));
    for (name, value) in [("server", "redis"), ("version", ringlane_command::REDIS_VERSION)] {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
    reply.bulk(b"proto");
    reply.integer(match version {
        Version::Resp2 => 2,
        Version::Resp3 => 3,
    });
    reply.bulk(b"id");
    reply.integer(client as i64);
    for (name, value) in [("mode", mode), ("role", role)] {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
    reply.bulk(b"modules");
    reply.array(0);
    if let Some(zone) = zone.name() {
        reply.bulk(b"availability_zone");
        reply.bulk(zone.as_bytes());
    }
}

/// `RESET`: makes the connection like a new one, but for the name and version of its library.
pub fn reset(state: &mut LaneState, id: ConnectionId) -> Served {
    state.publish_notices(); // It still listens to those of changes and scripts before.
    state.stop_pushes(id);
    state.leave_transaction(id);
    let connection = state.clients.connections.get(id).expect("its command is running");
    let session = &mut connection.session;
    if session.reply_mode == ReplyMode::Off {
        connection.replies.muted = false;
    }
    login::begin(session, None);
    session.database = Database(0);
    session.version = Version::Resp2;
    session.reply_mode = ReplyMode::On;
    session.access_options.marks_used = true;
    session.access_options.is_importing = session.is_own_import;
    session.requested_level = Level::Async;
    session.level = Level::Async;
    session.no_evict = false;
    session.knows_single = false;
    session.read_only = false;
    let reader = default_reader(&state.config.live);
    session.reader.choose(reader.reads(), reader.lag_ms_max());
    role_port::choose_reads(session);
    session.name.clear();
    login::refresh(state, id);
    done(state, id, |reply| reply.simple("RESET"))
}

const ONE_DATABASE: CommandError = CommandError::Fixed(
    "ERR DB index is out of range: a cluster has only database 0. Use key names that begin with a prefix \
     instead. Or lift this limit with `ringlane cluster layout single`",
);

/// `SELECT index`.
pub fn select(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let database =
        parse::database(&args[1], state.config.handler_limits.databases).map_err(|error| {
            match error {
                CommandError::DatabaseOutOfRange if state.cluster.is_spread => ONE_DATABASE,
                error => error,
            }
        })?;
    session(state, id).database = database;
    ok(state, id)
}

/// `QUIT`: answers OK, and runs none of the following commands.
#[allow(clippy::unnecessary_wraps, reason = "the form of commands")]
pub fn quit(state: &mut LaneState, id: ConnectionId) -> Served {
    state.clients.reply(id, |reply| reply.simple("OK"));
    state.drain(id);
    Ok(Step::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn greetings_are_read_whole_or_refused() {
        let parse = |words: &[&str]| {
            let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
            Greeting::parse(Args::new(&words, &[]))
                .map(|it| (it.version, it.credentials.is_some(), it.name.map(<[u8]>::to_vec)))
                .map_err(|error| error.to_string())
        };
        assert_eq!(parse(&["hello"]), Ok((None, false, None)));
        let all = parse(&["hello", "3", "AUTH", "default", "secret", "setname", "me"]);
        assert_eq!(all, Ok((Some(Version::Resp3), true, Some(b"me".to_vec()))));
        for (words, error) in [
            (&["hello", "4"][..], "NOPROTO unsupported protocol version"),
            (&["hello", "x"], "ERR Protocol version is not an integer or out of range"),
            (&["hello", "2", "auth", "a"], "ERR Syntax error in HELLO option 'auth'"),
            (&["hello", "2", "setname"], "ERR Syntax error in HELLO option 'setname'"),
            (&["hello", "2", "foo"], "ERR Syntax error in HELLO option 'foo'"),
        ] {
            assert_eq!(parse(words), Err(error.to_owned()), "{words:?}");
        }
    }
}
