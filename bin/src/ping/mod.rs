//! This module implements `ringlane ping`, the liveness and readiness check for supervisors and load balancers.

mod http;

use std::time::Duration;

use clap::{Arg, ArgAction, Command};
use ringlane_client::{Endpoint, Error, Login, bytes};
use ringlane_serve::metrics::readiness;
use ringlane_settings::{Settings, StartSettings};
use ringlane_tls::{TLS_REQUIRED, Trust, rustls};

use crate::address::Address;
use crate::locator::{Locator, log_in};
use crate::remote;

/// The timeout for connecting and for each reply. A lane that takes this long is unhealthy.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

const AFTER_HELP: &str = "\
A server that refuses the password or the certificate still counts as alive. If the settings give no access, --ready \
and --serving ask /ready at the HTTP port instead.";

/// What the server must do to pass. Each asks more than the one before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ping {
    #[default]
    Answer,
    Serve,
    BeReady,
}

/// What a server that is alive has answered.
enum Answer {
    Info(String),
    /// A password or a certificate was refused, for this reason.
    Refusal(String),
}

impl Ping {
    pub fn command(name: &'static str) -> Command {
        let flag = |name, help| Arg::new(name).long(name).action(ArgAction::SetTrue).help(help);
        let command = Command::new(name)
            .about("Check whether a server responds, for use in health checks")
            .arg(flag(
                "ready",
                "Also check that the server is ready for clients, like /ready over HTTP. In a cluster, all shards \
                 must be served",
            ))
            .arg(flag(
                "serving",
                "Also check that the node has its data, and has a lease or may serve reads without one. Unlike \
                 --ready, this passes while some shards have no primary",
            ));
        Locator::complete(command, "ping --ready", AFTER_HELP)
    }

    /// Takes a flag of this subcommand. Returns false for any other word.
    pub fn flag(&mut self, word: &str) -> bool {
        let wanted = match word {
            "--ready" => Self::BeReady,
            "--serving" => Self::Serve,
            _ => return false,
        };
        *self = wanted.max(*self);
        true
    }

    /// Returns one line that reports success.
    ///
    /// # Errors
    /// Returns one line that describes the failure.
    pub fn run(self, locator: &Locator, settings: &Settings) -> Result<String, String> {
        let address = locator.address(settings)?;
        let endpoint = &address.endpoint;
        let readiness = match ask(locator, &address, settings)? {
            Answer::Info(_) if self == Self::Answer => return Ok(format!("{endpoint} answers\n")),
            // Restarting a server whose password or certificate has changed would cost its data.
            Answer::Refusal(reason) if self == Self::Answer => {
                return Ok(format!("{endpoint} answers: {reason}\n"));
            }
            Answer::Info(info) => {
                readiness::read(&info).map(|it| it.map(str::to_owned)).map_err(str::to_owned)
            }
            Answer::Refusal(reason) => locator
                .http_endpoint(settings)
                .and_then(|port| http::readiness(&port, ANSWER_TIME_MAX))
                .ok_or_else(|| format!("{endpoint} refused the readiness check: {reason}"))?,
        };
        match readiness {
            Ok(limit) => Ok(format!("{endpoint} is {}\n", limit.as_deref().unwrap_or("ready"))),
            Err(why_not) if self == Self::Serve && readiness::is_about_other_nodes(&why_not) => {
                Ok(format!("{endpoint} is serving, although {why_not}\n"))
            }
            Err(why_not) => Err(format!("{endpoint} is not ready: {why_not}")),
        }
    }
}

fn ask(locator: &Locator, address: &Address, settings: &Settings) -> Result<Answer, String> {
    let (endpoint, login, start) = (&address.endpoint, address.login.as_ref(), settings.start());
    if !address.is_tls {
        return judge(endpoint, info(endpoint, login, &start));
    }
    let trust = locator.trust(settings);
    let secured = locator.secure(endpoint, &trust, settings);
    if !matches!(trust, Trust::Exactly(_)) {
        return judge(endpoint, info(&secured?, login, &start));
    }
    let doubt = match secured.map(|it| info(&it, login, &start)) {
        Ok(Err(error))
            if matches!(error.tls_cause(), Some(rustls::Error::InvalidCertificate(_))) =>
        {
            error.to_string()
        }
        Ok(outcome) => return judge(endpoint, outcome),
        Err(unreadable) => unreadable,
    };
    // The file may have changed since the server read it. An unverified server is never sent the password.
    judge(endpoint, info(&locator.secure(endpoint, &Trust::Anyone, settings)?, None, &start))
        .map(|_| Answer::Refusal(doubt))
}

/// Returns `INFO server`, in which every lane has a part.
fn info(
    endpoint: &Endpoint,
    login: Option<&Login>,
    start: &StartSettings,
) -> Result<String, Error> {
    let (_, reply) = log_in(endpoint, login, &start.renames, ANSWER_TIME_MAX)?;
    Ok(String::from_utf8_lossy(&bytes(reply)?).into_owned())
}

/// Tells the answers of a living server from failures.
fn judge(endpoint: &Endpoint, outcome: Result<String, Error>) -> Result<Answer, String> {
    match outcome {
        Ok(info) => Ok(Answer::Info(info)),
        // This does not come from the lanes, so it says nothing about their health.
        Err(Error::Refused(reply)) if reply == TLS_REQUIRED => {
            Err(format!("{endpoint} requires TLS; connect with rediss:// or --tls"))
        }
        Err(Error::Refused(reply)) => Ok(Answer::Refusal(reply)),
        Err(error) if matches!(error.tls_cause(), Some(rustls::Error::AlertReceived(_))) => {
            Ok(Answer::Refusal(error.to_string()))
        }
        Err(Error::Malformed) => {
            Err(format!("{endpoint} does not speak the Redis protocol; is it the HTTP port?"))
        }
        Err(error) if error.is_timeout() => {
            Err(format!("{endpoint} did not answer within {} s", ANSWER_TIME_MAX.as_secs()))
        }
        Err(error @ (Error::Io(_) | Error::Unexpected)) => Err(remote::describe(endpoint, &error)),
    }
}
