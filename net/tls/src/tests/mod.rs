//! These tests use the crate as the server does, with certificates from a test CA.

mod cipher;
mod files;
mod handshakes;
mod sessions;

use std::sync::Arc;

use ringlane_testing::certificates::rcgen::{CertificateParams, date_time_ymd};
use ringlane_testing::certificates::{Authority, Issued};
use rustls::{ClientConfig, ClientConnection, ConnectionCommon, ServerConnection};

use crate::{Certificates, IdentityFiles, Service, TlsOptions, Trust, client_config, explain};

fn options(ca: &Authority) -> TlsOptions {
    options_with(ca, ca.issue("server"))
}

fn options_with(ca: &Authority, Issued { cert, key }: Issued) -> TlsOptions {
    TlsOptions {
        cert_file: cert,
        key_file: key,
        ca_cert_file: ca.own.cert.clone(),
        ..TlsOptions::default()
    }
}

fn client(ca: &Authority, identity: Option<Issued>) -> Arc<ClientConfig> {
    let identity = identity.map(|Issued { cert, key }| IdentityFiles { cert, key });
    Arc::new(client_config(&Trust::Ca(ca.own.cert.clone()), identity.as_ref()).unwrap())
}

fn begin(client: &Arc<ClientConfig>) -> ClientConnection {
    ClientConnection::new(Arc::clone(client), "localhost".try_into().unwrap()).unwrap()
}

fn expired(parameters: &mut CertificateParams) {
    parameters.not_after = date_time_ymd(2001, 2, 3);
}

/// Does a handshake in memory.
fn connect(
    server: &Certificates,
    mut client: ClientConnection,
) -> Result<(ServerConnection, ClientConnection), String> {
    let mut server =
        ServerConnection::new(server.current().server_config(Service::Resp, None)).unwrap();
    while client.wants_write() {
        transfer(&mut client, &mut server)?;
        transfer(&mut server, &mut client)?;
    }
    Ok((server, client))
}

fn transfer<A, B>(
    from: &mut ConnectionCommon<A>,
    to: &mut ConnectionCommon<B>,
) -> Result<(), String> {
    let mut records = &output(from)[..];
    while !records.is_empty() {
        to.read_tls(&mut records).unwrap();
        to.process_new_packets().map_err(|error| explain(&error))?;
    }
    Ok(())
}

fn output<Side>(connection: &mut ConnectionCommon<Side>) -> Vec<u8> {
    let mut records = Vec::new();
    while connection.wants_write() {
        connection.write_tls(&mut records).unwrap();
    }
    records
}
