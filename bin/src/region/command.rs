//! This module runs the subcommands of `ringlane region`.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use ringlane_client::{Connection, Error, bytes};
use ringlane_http::region_status_json;
use ringlane_resp::Value;
use ringlane_settings::RegionLink;
use serde_json::Value as Json;

use super::report;
use crate::address::Address;
use crate::remote;

/// How long the server may take to reply, and a new link to connect or fail.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// This is several ticks of a lane, so that no status is from before the change.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub struct Region {
    pub server: Address,
    pub json: bool,
    pub action: Action,
}

#[derive(Debug)]
pub enum Action {
    Add(RegionLink),
    Remove(String),
    Status,
}

impl Region {
    /// Returns what is to be printed, or one line that says what has failed.
    pub fn run(&self) -> Result<String, String> {
        let opened = Connection::open(&self.server.endpoint, self.server.login.as_ref(), WAIT_MAX);
        let server = &mut opened.map_err(|error| self.describe(&error))?;
        let message = match &self.action {
            Action::Add(link) => Some(self.add(server, link)?),
            Action::Remove(name) => Some(self.remove(server, name)?),
            Action::Status => None,
        };
        Ok(match message {
            _ if self.json => format!("{}\n", self.status(server)?),
            Some(message) => message,
            None => report::page(&self.status(server)?),
        })
    }

    fn add(&self, server: &mut Connection, link: &RegionLink) -> Result<String, String> {
        let name = &*link.name;
        let reply = self.call(server, &["REGION", "ADD", name, &link.address.to_string()])?;
        let reply = String::from_utf8_lossy(&bytes(reply).unwrap_or_default()).into_owned();
        let caveat = reply.trim_start_matches("OK");
        let (deadline, mut failure_counts) = (Instant::now() + WAIT_MAX, BTreeSet::new());
        let error = loop {
            thread::sleep(POLL_INTERVAL);
            let status = self.status(server)?["links"][name].clone();
            if let Some(state @ ("up" | "syncing")) = status["state"].as_str() {
                return Ok(format!("The link to {name} was added{caveat}. It is {state}.\n"));
            }
            // An error counts after two further failures, because it may be about an earlier address or password.
            failure_counts.insert(status["failures"].as_u64());
            let error = status["error"].as_str();
            if (error.is_some() && failure_counts.len() > 2) || Instant::now() >= deadline {
                break error.unwrap_or("it has not connected in time").to_owned();
            }
        };
        Err(format!("the link to {name} was added, but does not work yet: {error}"))
    }

    fn remove(&self, server: &mut Connection, name: &str) -> Result<String, String> {
        if self.call(server, &["REGION", "REMOVE", name])? == Value::Integer(0) {
            return Err("there is no link of this name; see `ringlane region status`".to_owned());
        }
        Ok(format!("The link to {name} was removed.\n"))
    }

    fn status(&self, server: &mut Connection) -> Result<Json, String> {
        Ok(region_status_json(&self.call(server, &["REGION", "STATUS"])?))
    }

    fn call(&self, server: &mut Connection, words: &[&str]) -> Result<Value, String> {
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        server.call(&words).map_err(|error| self.describe(&error))
    }

    fn describe(&self, error: &Error) -> String {
        let endpoint = &self.server.endpoint;
        if matches!(error, Error::Refused(text) if text.starts_with("ERR unknown command")) {
            return format!(
                "{endpoint} does not know regions; it is Redis, Valkey or an older Ringlane"
            );
        }
        remote::describe(endpoint, error)
    }
}
