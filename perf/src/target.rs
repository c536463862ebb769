//! This module describes the server to load, and logs in to it.

use std::{net::SocketAddr, time::Duration};

use anyhow::Result;
use serde::Serialize;

use crate::{
    client::Client,
    protocol::Protocol,
    tls::{Stream, Tls},
};

/// The server to load, and its protocol.
#[derive(Clone, Debug, Serialize)]
pub struct Target {
    pub address: SocketAddr,
    pub protocol: Protocol,
    /// Fetch `CLUSTER SLOTS` and send every key to its owner's address.
    pub cluster: bool,
    pub user: Option<String>,
    #[serde(skip)]
    pub password: Option<String>,
    #[serde(skip)]
    pub tls: Option<Tls>,
}

impl Target {
    /// Returns a single server that speaks RESP2, without TLS or a password.
    pub fn new(address: SocketAddr) -> Self {
        Self {
            address,
            protocol: Protocol::Resp2,
            cluster: false,
            user: None,
            password: None,
            tls: None,
        }
    }

    /// Connects to one of the target's endpoints, logs in, and chooses the protocol.
    pub fn connect(&self, endpoint: SocketAddr, timeout: Duration) -> Result<Client<Stream>> {
        let socket = Client::connect(endpoint, timeout)?.into_stream();
        let mut client = Client::new(match &self.tls {
            Some(tls) => tls.handshake(socket)?,
            None => Stream::Plain(socket),
        });
        if let Some(password) = &self.password
            && self.protocol != Protocol::Memcached
        {
            client.log_in(self.user.as_deref(), password)?;
        }
        if self.protocol == Protocol::Resp3 {
            client.command("HELLO 3")?;
        }
        Ok(client)
    }
}
