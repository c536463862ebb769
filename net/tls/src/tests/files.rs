//! These tests load good and bad files and settings.

use std::fs;
use std::path::PathBuf;

use super::*;
use crate::authorities::DIRECTORY_ENTRIES_MAX;
use crate::files::FILE_BYTES_MAX;

fn refusal(options: &TlsOptions) -> String {
    Certificates::load(options).unwrap_err().to_string()
}

fn assert_refused(options: &TlsOptions, path: &std::path::Path, cause: &str) {
    let line = refusal(options);
    assert!(line.contains(path.to_str().unwrap()) && line.contains(cause), "{cause}: {line}");
}

#[test]
fn a_bad_file_is_named_with_its_cause() {
    let ca = Authority::default();
    let good = options(&ca);
    let pem = |label: &str, body: &str| {
        ca.write(format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n"))
    };
    let future = ca.issue_with("a", |it| it.not_before = date_time_ymd(3000, 1, 1));
    for (path, cause) in [
        (ca.directory().join("missing"), "No such file"),
        (ca.write(""), "is empty"),
        (ca.write("hello"), "none in PEM format"),
        (ca.write(b"\xff\xfe-\0"), "UTF-16"),
        (ca.write(&Certificates::load(&good).unwrap().server_identity().cert[0]), "DER"),
        (ca.write(&fs::read(&good.cert_file).unwrap()[..200]), "cut off"),
        (ca.write(vec![0; FILE_BYTES_MAX as usize + 1]), "larger than 4 MiB"),
        (pem("CERTIFICATE", "AAAA"), "malformed"),
        (pem("CERTIFICATE REQUEST", "AAAA"), "certificate request"),
        (good.key_file.clone(), "private key instead"),
        (ca.issue_with("a", expired).cert, "expired at 2001-02-03"),
        (future.cert, "not valid before 3000-01-01"),
    ] {
        assert_refused(&TlsOptions { cert_file: path.clone(), ..good.clone() }, &path, cause);
        assert_refused(&TlsOptions { ca_cert_file: path.clone(), ..good.clone() }, &path, cause);
    }
    for (path, cause) in [
        (ca.directory().to_owned(), "not a regular file"),
        (ca.issue("other").key, "does not match the certificate"),
        (good.cert_file.clone(), "certificate instead"),
        (pem("ENCRYPTED PRIVATE KEY", "AAAA"), "is encrypted"),
        (pem("RSA PRIVATE KEY", "Proc-Type: 4,ENCRYPTED\n\nAAAA"), "is encrypted"),
        (pem("PRIVATE KEY", "AAAA"), "use ECDSA"),
    ] {
        assert_refused(&TlsOptions { key_file: path.clone(), ..good.clone() }, &path, cause);
    }
}

#[test]
fn a_bad_setting_is_named() {
    let ca = Authority::default();
    let good = || options(&ca);
    for (options, cause) in [
        (TlsOptions::default(), "needs tls-cert-file"),
        (TlsOptions { key_file: PathBuf::new(), ..good() }, "needs tls-key-file"),
        (TlsOptions { client_key_file: "a".into(), ..good() }, "needs tls-client-cert-file"),
        (TlsOptions { ca_cert_file: PathBuf::new(), ..good() }, "needs tls-ca-cert-file"),
        (TlsOptions { protocols: "TLSv1.1".into(), ..good() }, "only obsolete"),
        (TlsOptions { protocols: "TLSv1.3 SSLv3".into(), ..good() }, "'SSLv3'"),
        (TlsOptions { ciphersuites: "RC4".into(), ..good() }, "'RC4'"),
        (TlsOptions { ciphersuites: ":".into(), ..good() }, "no supported suite"),
    ] {
        assert!(refusal(&options).contains(cause), "{}", refusal(&options));
    }
}

#[test]
fn files_from_windows_may_be_concatenated() {
    let ca = Authority::default();
    let Issued { cert, key } = ca.issue("server");
    let parts = [&key, &cert, &ca.own.cert].map(|path| {
        format!("\u{feff}{}", fs::read_to_string(path).unwrap().replace('\n', " \r\n"))
    });
    let all = ca.write(parts.concat());
    let server = Certificates::load(&options_with(&ca, Issued { cert: all.clone(), key: all }));
    assert_eq!(server.unwrap().server_identity().cert.len(), 2);
}

#[test]
fn a_directory_adds_its_valid_cas() {
    let [ca, second, old] = [Authority::default(), Authority::default(), Authority::with(expired)];
    let directory = ca.directory().join("trusted");
    let options = TlsOptions { ca_cert_dir: directory.clone(), ..options(&ca) };
    fs::create_dir(&directory).unwrap();
    assert_refused(&options, &directory, "has no files");
    for (name, path) in [("second", &second.own.cert), ("old", &old.own.cert), ("key", &ca.own.key)]
    {
        std::os::unix::fs::symlink(path, directory.join(name)).unwrap();
    }
    let server = Certificates::load(&options).unwrap();
    let is_accepted =
        |issuer: &Authority| connect(&server, begin(&client(&ca, Some(issuer.issue("a"))))).is_ok();
    assert_eq!([&ca, &second, &old].map(is_accepted), [true, true, false]);
    let empty = ca.write("");
    for number in 0..DIRECTORY_ENTRIES_MAX {
        fs::hard_link(&empty, directory.join(number.to_string())).unwrap();
    }
    assert_refused(&options, &directory, "more than 4096 entries");
}

#[test]
fn a_reload_changes_all_or_nothing() {
    let ca = Authority::default();
    let options = options(&ca);
    let server = Certificates::load(&options).unwrap();
    let (before, end) = (server.expiry(), date_time_ymd(3000, 1, 1));
    assert_eq!(server.reload(&options), Ok(false));
    let new = ca.issue_with("new", |it| it.not_after = end);
    fs::copy(new.cert, &options.cert_file).unwrap();
    assert!(server.reload(&options).is_err());
    assert_eq!((server.version(), server.expiry()), (0, before));
    fs::copy(new.key, &options.key_file).unwrap();
    assert_eq!(server.reload(&options), Ok(true));
    let seconds =
        server.expiry().earliest().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs();
    assert_eq!((server.version(), seconds as i64), (1, end.unix_timestamp()));
}
