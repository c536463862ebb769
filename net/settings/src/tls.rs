//! Derives the options of TLS from the settings. A server without TLS accepts any value for them, as files from Redis
//! may contain, so they are validated only when the certificates are loaded.

use ringlane_tls::{AuthClients, TlsOptions, UserField};

use crate::live::optional_port;
use crate::settings::Values;
use crate::table::{Id, Row};

pub(crate) fn port(values: &Values) -> Option<u16> {
    Some(values.integer(Id::TlsPort) as u16).filter(|port| *port > 0)
}

/// Whether the server needs certificates.
pub(crate) fn is_used(values: &Values) -> bool {
    port(values).is_some()
        || values.flag(Id::HttpTls)
        || optional_port(values, Id::MemcachedTlsPort).is_some()
}

/// Whether `checked_options` depends on this setting.
pub(crate) fn is_option(row: &Row) -> bool {
    (Id::TlsCertFile as usize..=Id::TlsSessionCaching as usize).contains(&row.position)
        || row.is(Id::TlsCluster)
}

pub(crate) fn options(values: &Values) -> TlsOptions {
    let path = |id| values.path(id).unwrap_or_default();
    TlsOptions {
        cert_file: path(Id::TlsCertFile),
        key_file: path(Id::TlsKeyFile),
        client_cert_file: path(Id::TlsClientCertFile),
        client_key_file: path(Id::TlsClientKeyFile),
        ca_cert_file: path(Id::TlsCaCertFile),
        ca_cert_dir: path(Id::TlsCaCertDir),
        auth_clients: match values.choice(Id::TlsAuthClients) {
            "no" => AuthClients::No,
            "optional" => AuthClients::Optional,
            _ => AuthClients::Yes,
        },
        auth_clients_user: user_field(values).unwrap_or(UserField::Off),
        protocols: values.text(Id::TlsProtocols).to_owned(),
        ciphersuites: values.text(Id::TlsCiphersuites).to_owned(),
        prefer_server_ciphers: values.flag(Id::TlsPreferServerCiphers),
        session_caching: values.flag(Id::TlsSessionCaching),
    }
}

/// The options from which certificates are to be loaded.
pub(crate) fn checked_options(values: &Values) -> Result<TlsOptions, String> {
    user_field(values).ok_or("tls-auth-clients-user must be one of the following: CN, URI, off")?;
    let has_ca = values.path(Id::TlsCaCertFile).or(values.path(Id::TlsCaCertDir)).is_some();
    if values.flag(Id::TlsCluster) && port(values).is_some() && !has_ca {
        return Err("tls-cluster needs tls-ca-cert-file or tls-ca-cert-dir".to_owned());
    }
    Ok(options(values))
}

fn user_field(values: &Values) -> Option<UserField> {
    match values.text(Id::TlsAuthClientsUser).to_ascii_lowercase().as_str() {
        "off" => Some(UserField::Off),
        "cn" => Some(UserField::CommonName),
        "uri" => Some(UserField::Uri),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use crate::{Machine, Settings, Sources};

    fn given(text: &str) -> (Machine, Sources) {
        let machine = Machine { cores: vec![0, 1], cpus: 2, memory_bytes: 1000 };
        (machine, Sources { file: text.into(), ..Sources::default() })
    }

    #[test]
    fn the_tls_port_stands_for_a_closed_main_port() {
        for (text, expected) in [
            ("port 0", (0, true, None, 0)),
            ("tls-port 6380", (6379, true, Some(7381), 8379)),
            ("tls-port 6380\ntls-lane-port-base 9000", (6379, true, Some(9000), 8379)),
            ("tls-port 6380\nlane-port-base 65533", (6379, true, None, 8379)),
            ("tls-port 6380\nport 0\nunixsocket a", (6380, false, Some(7380), 8380)),
        ] {
            let (machine, sources) = given(text);
            let start = Settings::load_for_client(machine, &sources).unwrap().start();
            let found = (
                start.port,
                start.has_plain_ports,
                start.tls_lane_port_base,
                start.http.unwrap().port,
            );
            assert_eq!(found, expected, "{text}");
        }
    }

    #[test]
    fn without_a_tls_port_the_settings_have_no_effect() {
        let text =
            "tls-cert-file missing\ntls-auth-clients-user x\ntls-cluster yes\ntls-replication yes";
        let (machine, sources) = given(text);
        let settings = Settings::load(machine, &sources).unwrap();
        assert!(
            settings.tls().is_none()
                && !settings.live().tls_cluster
                && !settings.live().tls_replication
        );
        assert_eq!(settings.without_effect().len(), 4);
        assert_eq!(settings.set(&[("tls-port", "0"), ("tls-protocols", "SSLv3")]), Ok(()));
        assert!(settings.set(&[("tls-port", "1")]).is_err());
    }
}
