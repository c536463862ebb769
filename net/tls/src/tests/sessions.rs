//! These tests check whom each side accepts, and what they negotiate.

use std::time::Duration;

use ringlane_testing::certificates::rcgen::{DnType, IsCa, SanType};
use rustls::HandshakeKind::{Full, Resumed};
use rustls::pki_types::UnixTime;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CipherSuite, NamedGroup};

use super::*;
use crate::files::PemFile;
use crate::{AuthClients, Connector, UserField};

/// Returns a client that presents these files without checking them.
fn unchecked_client(ca: &Authority, Issued { cert, key }: Issued) -> Arc<ClientConfig> {
    let key = rustls::pki_types::pem::PemObject::from_pem_file(key).unwrap();
    let key = crate::provider().key_provider.load_private_key(key).unwrap();
    let identity = CertifiedKey::new(PemFile::new("", &cert).certificates().unwrap(), key);
    let mut config = Arc::unwrap_or_clone(client(ca, None));
    config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(identity));
    Arc::new(config)
}

#[test]
fn client_certificates_are_checked_as_configured() {
    let (ca, other) = (Authority::default(), Authority::default());
    let clients = [
        client(&ca, Some(ca.issue("a"))),
        client(&ca, Some(ca.own.clone())),
        client(&ca, None),
        client(&ca, Some(other.issue("a"))),
        client(&ca, Some(other.own.clone())),
        unchecked_client(&ca, ca.issue_with("a", expired)),
        unchecked_client(&ca, Issued { key: other.own.key.clone(), ..ca.own.clone() }),
    ];
    let causes = [
        "",
        "",
        "no certificate",
        "trusted CA",
        "is a CA certificate",
        "has expired",
        "not signed",
    ];
    for protocols in ["TLSv1.2", "TLSv1.3"] {
        for (auth_clients, accepted) in
            [(AuthClients::Yes, 2), (AuthClients::Optional, 3), (AuthClients::No, 7)]
        {
            let options = TlsOptions { auth_clients, protocols: protocols.into(), ..options(&ca) };
            let server = Certificates::load(&options).unwrap();
            for (index, client) in clients.iter().enumerate() {
                let error = connect(&server, begin(client)).err();
                assert_eq!(error.is_none(), index < accepted, "{index}: {error:?}");
                assert!(error.as_ref().is_none_or(|it| it.contains(causes[index])), "{error:?}");
            }
        }
    }
}

#[test]
fn a_trusted_certificate_that_is_no_ca_cannot_issue_others() {
    let leaf = Authority::with(|it| it.is_ca = IsCa::ExplicitNoCa);
    let server = Certificates::load(&options_with(&leaf, leaf.own.clone())).unwrap();
    assert!(connect(&server, begin(&client(&leaf, Some(leaf.own.clone())))).is_ok());
    assert!(connect(&server, begin(&client(&leaf, Some(leaf.issue("admin"))))).is_err());
}

#[test]
fn a_long_list_of_cas_is_not_sent_to_clients() {
    let hints = |name_bytes| {
        let ca = Authority::with(|it| {
            it.distinguished_name.push(DnType::OrganizationName, "x".repeat(name_bytes));
        });
        Certificates::load(&options(&ca))
            .unwrap()
            .client_verifier()
            .unwrap()
            .root_hint_subjects()
            .len()
    };
    assert_eq!([1, 9000].map(hints), [1, 0]);
}

#[test]
fn server_certificates_are_checked_as_configured() {
    let (ca, other) = (Authority::default(), Authority::default());
    let (usual, bare) =
        (ca.issue("cache"), ca.issue_with("cache", |it| it.subject_alt_names.clear()));
    let trusted = Trust::Ca(ca.own.cert.clone());
    for (identity, trust, [first_host, host], sni, is_accepted) in [
        (&usual, &trusted, ["127.0.0.1"; 2], None, true),
        (&usual, &trusted, ["cache"; 2], None, false),
        (&usual, &trusted, ["cache"; 2], Some("localhost"), true),
        (&usual, &trusted, ["localhost"; 2], Some("cache"), false),
        (&usual, &trusted, ["localhost", "[::1]"], None, true),
        (&bare, &trusted, ["cache"; 2], None, true),
        (&bare, &trusted, ["localhost"; 2], None, false),
        (&ca.own, &trusted, ["localhost"; 2], None, true),
        (&other.issue("a"), &trusted, ["localhost"; 2], None, false),
        (&usual, &Trust::CaForAnyName(ca.own.cert.clone()), ["a"; 2], None, true),
        (&usual, &Trust::CaForAnyName(other.own.cert.clone()), ["a"; 2], None, false),
        (&usual, &Trust::Exactly(usual.cert.clone()), ["a"; 2], None, true),
        (&usual, &Trust::Exactly(ca.own.cert.clone()), ["localhost"; 2], None, false),
        (&usual, &Trust::Anyone, ["a"; 2], None, true),
    ] {
        let options =
            TlsOptions { auth_clients: AuthClients::No, ..options_with(&ca, identity.clone()) };
        let client = Connector::new(trust, None, first_host, sni).unwrap().begin(host).unwrap();
        let error = connect(&Certificates::load(&options).unwrap(), client).err();
        assert_eq!(error.is_none(), is_accepted, "{trust:?} {host} {sni:?}: {error:?}");
    }
}

#[test]
fn only_a_single_whole_field_names_a_user() {
    let ca = Authority::default();
    let with_uris = |uris: &[&str]| {
        let names = uris.iter().map(|uri| SanType::URI((*uri).try_into().unwrap()));
        ca.issue_with("ada", |it| it.subject_alt_names.extend(names))
    };
    let two_names = ca.issue_with("ada", |it| {
        it.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 3]), "bob");
    });
    for (auth_clients_user, identity, expected) in [
        (UserField::Off, ca.issue("ada"), None),
        (UserField::CommonName, ca.issue("ada"), Some("ada")),
        (UserField::CommonName, ca.issue("ada\0x"), Some("ada\0x")),
        (UserField::CommonName, two_names, None),
        (UserField::Uri, with_uris(&[]), None),
        (UserField::Uri, with_uris(&["spiffe://a/b"]), Some("spiffe://a/b")),
        (UserField::Uri, with_uris(&["urn:a", "urn:b"]), None),
    ] {
        let server = Certificates::load(&TlsOptions { auth_clients_user, ..options(&ca) }).unwrap();
        let (connection, _) = connect(&server, begin(&client(&ca, Some(identity)))).unwrap();
        let name = server.current().identify(&connection, UnixTime::now()).unwrap();
        assert_eq!(name.as_deref(), expected.map(str::as_bytes));
    }
}

#[test]
fn a_ticket_outlives_neither_its_certificate_nor_its_ca() {
    let (ca, other) = (Authority::default(), Authority::default());
    for protocols in ["TLSv1.2", "TLSv1.3"] {
        let options = TlsOptions { protocols: protocols.into(), ..options(&ca) };
        let (server, client) =
            (Certificates::load(&options).unwrap(), client(&ca, Some(ca.issue("a"))));
        let kind = || connect(&server, begin(&client)).ok()?.0.handshake_kind();
        assert_eq!(kind(), Some(Full));
        server.reload(&options).unwrap();
        assert_eq!(kind(), Some(Resumed));
        let (resumed, _) = connect(&server, begin(&client)).unwrap();
        let much_later = UnixTime::since_unix_epoch(Duration::from_secs(1 << 37));
        assert!(server.current().identify(&resumed, much_later).is_err());
        assert_eq!([kind(), kind()], [Some(Full), Some(Resumed)]);
        server
            .reload(&TlsOptions { ca_cert_file: other.own.cert.clone(), ..options.clone() })
            .unwrap();
        assert_eq!(kind(), None);
        server.reload(&TlsOptions { session_caching: false, ..options }).unwrap();
        assert_eq!([kind(), kind()], [Some(Full); 2]);
    }
}

#[test]
fn the_settings_select_the_algorithms() {
    let ca = Authority::default();
    let two = "TLS_CHACHA20_POLY1305_SHA256:TLS_AES_256_GCM_SHA384";
    for (protocols, suites, prefer_server_ciphers, expected) in [
        ("", "", true, CipherSuite::TLS13_AES_128_GCM_SHA256),
        ("", two, false, CipherSuite::TLS13_AES_256_GCM_SHA384),
        ("", two, true, CipherSuite::TLS13_CHACHA20_POLY1305_SHA256),
        ("TLSv1.1 tlsv1.2", two, true, CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256),
    ] {
        let (protocols, ciphersuites) = (protocols.into(), suites.into());
        let options = TlsOptions { protocols, ciphersuites, prefer_server_ciphers, ..options(&ca) };
        let client = begin(&client(&ca, Some(ca.issue("a"))));
        let (server, _) = connect(&Certificates::load(&options).unwrap(), client).unwrap();
        assert_eq!(server.negotiated_cipher_suite().unwrap().suite(), expected);
        assert_eq!(server.negotiated_key_exchange_group().unwrap().name(), NamedGroup::X25519);
    }
}
