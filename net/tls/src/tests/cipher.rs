//! These tests exchange data through `Cipher`.

use std::io::Write;

use rustls::SupportedCipherSuite;

use super::*;
use crate::cipher::{BYTES_WITHOUT_PLAINTEXT_MAX, TLS12_SENT_BYTES_MAX};
use crate::{Cipher, Peer};

fn pair(protocols: &str) -> (ServerConnection, ClientConnection) {
    let ca = Authority::default();
    let server = Certificates::load(&TlsOptions { protocols: protocols.into(), ..options(&ca) });
    connect(&server.unwrap(), begin(&client(&ca, Some(ca.issue("a"))))).unwrap()
}

#[test]
fn data_is_whole_wherever_a_read_ends() {
    let data: Vec<u8> = (0..200_000_u32).map(|index| (index % 251) as u8).collect();
    for (protocols, read_bytes) in [("TLSv1.3", 3), ("TLSv1.2", 5000), ("TLSv1.3", usize::MAX)] {
        let (mut server, mut client) = pair(protocols);
        client.writer().write_all(&data[..10]).unwrap();
        transfer(&mut client, &mut server).unwrap();
        let (mut server, mut client) = (Cipher::new(server), Cipher::new(client));
        let (mut records, mut received) = (Vec::new(), Vec::new());
        client.encrypt(&data[10..], &mut records).unwrap();
        for read in records.chunks(read_bytes) {
            assert_eq!(server.decrypt(read, &mut received).unwrap(), Peer::Open);
            assert!(server.memory_bytes() < 32 << 10);
        }
        records.clear();
        client.close_notify(&mut records);
        records.extend([0; 9000]);
        assert_eq!(server.decrypt(&records, &mut received).unwrap(), Peer::Closed);
        assert!(received == data);
    }
}

#[test]
fn a_damaged_record_ends_the_connection_with_an_alert() {
    let (server, client) = pair("");
    let (mut server, mut client) = (Cipher::new(server), Cipher::new(client));
    let (mut records, mut received, mut alert) = (Vec::new(), Vec::new(), Vec::new());
    client.encrypt(b"good", &mut records).unwrap();
    client.encrypt(b"bad", &mut records).unwrap();
    *records.last_mut().unwrap() ^= 1;
    assert!(server.decrypt(&records, &mut received).is_err());
    assert!(server.decrypt(&records, &mut received).is_err());
    assert!(server.encrypt(b"reply", &mut alert).is_err());
    server.close_notify(&mut alert);
    assert!(
        client.decrypt(&alert, &mut received).unwrap_err().to_string().contains("BadRecordMac")
    );
    assert_eq!(received, b"good");
}

#[test]
fn replies_to_key_updates_do_not_pile_up() {
    let (server, mut client) = pair("");
    let (mut server, mut received, mut records) = (Cipher::new(server), Vec::new(), Vec::new());
    for _ in 0..1000 {
        client.refresh_traffic_keys().unwrap();
        client.writer().write_all(b"x").unwrap();
        server.decrypt(&output(&mut client), &mut received).unwrap();
    }
    server.encrypt(b"y", &mut records).unwrap();
    assert!(records.len() < 100);
    Cipher::new(client).decrypt(&records, &mut received).unwrap();
    assert_eq!(&received[999..], b"xy");
}

#[test]
fn endless_records_without_data_are_refused() {
    let ca = Authority::default();
    let config =
        Certificates::load(&options(&ca)).unwrap().current().server_config(Service::Resp, None);
    let mut config = Arc::unwrap_or_clone(config);
    config.send_tls13_tickets = 500;
    let mut server = ServerConnection::new(config.into()).unwrap();
    let mut client = begin(&client(&ca, Some(ca.issue("a"))));
    transfer(&mut client, &mut server).unwrap();
    transfer(&mut server, &mut client).unwrap();
    transfer(&mut client, &mut server).unwrap();
    let tickets = output(&mut server);
    assert!(tickets.len() > BYTES_WITHOUT_PLAINTEXT_MAX);
    assert!(Cipher::new(client).decrypt(&tickets, &mut Vec::new()).is_err());
}

#[test]
fn tls_1_2_is_limited_by_bytes_and_not_by_records() {
    let (server, _) = pair("TLSv1.2");
    let Some(SupportedCipherSuite::Tls12(suite)) = server.negotiated_cipher_suite() else {
        panic!()
    };
    assert_eq!(suite.common.confidentiality_limit, u64::MAX);
    let mut server = Cipher::new(server);
    server.count_as_sent(TLS12_SENT_BYTES_MAX - 200);
    assert!(server.encrypt(&[0; 100], &mut Vec::new()).is_ok());
    assert!(server.encrypt(&[0; 100], &mut Vec::new()).is_err());
}
