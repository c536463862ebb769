//! This module reads certificates and keys from PEM files. Its errors never quote a file's contents.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime, alg_id};
use rustls::sign::{CertifiedKey, SigningKey};

use crate::ec_key::with_public_part;
use crate::error::VERSION_1;
use crate::trust::Entry;
use crate::x509::Fields;
use crate::{LoadError, provider};

/// A longer file is refused. A bundle of all public CAs has about 250 KB.
pub const FILE_BYTES_MAX: u64 = 4 << 20;

const MALFORMED: &str = "is malformed or cut off";

/// A certificate, which intermediate certificates may follow, and its private key. Both may be in one file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdentityFiles {
    pub cert: PathBuf,
    pub key: PathBuf,
}

impl IdentityFiles {
    /// Reads the files, and checks that the certificate is valid now and matches the key.
    pub fn load(&self) -> Result<Arc<CertifiedKey>, LoadError> {
        Ok(Identity::read(&self.cert, &self.key)?.certified)
    }
}

#[derive(Debug)]
pub struct Identity {
    pub certified: Arc<CertifiedKey>,
    /// When the first certificate of the chain that is valid now expires.
    pub expires_at: SystemTime,
}

impl Identity {
    pub fn read(cert_path: &Path, key_path: &Path) -> Result<Self, LoadError> {
        let (cert, key) =
            (PemFile::new("certificate", cert_path), PemFile::new("private key", key_path));
        let (chain, now) = (cert.certificates()?, UnixTime::now());
        let fields: Result<Vec<_>, _> = chain.iter().map(|der| Fields::parse(der)).collect();
        let fields = fields.map_err(|_| cert.fault(MALFORMED))?;
        if let Some(fault) = fields[0].validity_fault(now) {
            return Err(cert.fault(fault));
        }
        if fields[0].is_version_1() {
            return Err(cert.fault(VERSION_1));
        }
        let mismatch = || {
            let which = if fields.len() > 1 { "first certificate" } else { "certificate" };
            key.fault(format!("does not match the {which} in {}", cert_path.display()))
        };
        let certified =
            CertifiedKey::new(chain, key.private_key(&fields[0])?.ok_or_else(mismatch)?);
        certified.keys_match().map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => mismatch(),
            error => cert.fault(format!("is not supported: {error}")),
        })?;
        // A chain may end with an expired cross-signature, which clients ignore.
        let valid = fields.iter().filter(|it| it.check_validity(now).is_ok());
        let expires_at = valid.map(Fields::expires_at).fold(fields[0].expires_at(), Ord::min);
        Ok(Self { certified: Arc::new(certified), expires_at })
    }
}

/// A path, and what errors call its contents.
pub struct PemFile<'a> {
    contents: &'static str,
    path: &'a Path,
}

impl<'a> PemFile<'a> {
    pub fn new(contents: &'static str, path: &'a Path) -> Self {
        Self { contents, path }
    }

    /// Returns at least one certificate.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, LoadError> {
        Ok(self.entries()?.into_iter().map(|entry| entry.certificate).collect())
    }

    /// Returns at least one certificate, with its trust settings.
    pub fn entries(&self) -> Result<Vec<Entry>, LoadError> {
        let text = self.read()?;
        match CertificateDer::pem_slice_iter(&text).collect::<Result<Vec<_>, _>>() {
            Ok(all) if all.is_empty() => Err(self.absent(&text, "x509")),
            Ok(all) => Ok(all.into_iter().map(Entry::of).collect()),
            Err(_) => Err(self.fault(MALFORMED)),
        }
    }

    pub fn fault(&self, cause: impl Display) -> LoadError {
        LoadError::new(format!("the {} in {} {cause}", self.contents, self.path.display()))
    }

    pub fn unreadable(&self, cause: impl Display) -> LoadError {
        LoadError::new(format!(
            "cannot read the {} in {}: {cause}",
            self.contents,
            self.path.display()
        ))
    }

    /// Returns None for a key that only the certificate could complete, and that belongs to another one.
    fn private_key(&self, certificate: &Fields) -> Result<Option<Arc<dyn SigningKey>>, LoadError> {
        let text = self.read()?;
        if contains(&text, b"BEGIN ENCRYPTED PRIVATE KEY") || contains(&text, b"4,ENCRYPTED") {
            return Err(self.fault(
                "is encrypted, which is not supported; decrypt it with `openssl pkey -in OLD -out NEW`",
            ));
        }
        let key = PrivateKeyDer::from_pem_slice(&text).map_err(|error| match error {
            pem::Error::NoItemsFound => self.absent(&text, "pkey"),
            _ => self.fault(MALFORMED),
        })?;
        let load = |key| provider().key_provider.load_private_key(key).ok();
        if let Some(key) = load(key.clone_key()) {
            return Ok(Some(key));
        }
        let algorithm = certificate.key_algorithm();
        let is_supported =
            [alg_id::ECDSA_P256, alg_id::ECDSA_P384].iter().any(|it| **it == algorithm[..]);
        let whole = with_public_part(&key, certificate.public_key()).filter(|_| is_supported);
        whole.map(load).ok_or_else(|| {
            self.fault("is not supported; use ECDSA with P-256 or P-384, Ed25519, or RSA with 2048 to 4096 bits")
        })
    }

    /// Says what the file holds instead of the expected contents.
    fn absent(&self, text: &[u8], openssl_command: &str) -> LoadError {
        let cause = match text {
            [] => "is empty",
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => "is in UTF-16; save it as UTF-8",
            _ if contains(text, b"CERTIFICATE REQUEST-----") => {
                "holds a certificate request instead"
            }
            _ if contains(text, b"PRIVATE KEY-----") && openssl_command == "x509" => {
                "holds a private key instead"
            }
            _ if contains(text, b"BEGIN CERTIFICATE-----") && openssl_command == "pkey" => {
                "holds a certificate instead"
            }
            [0x30, ..] => &format!(
                "is in DER or PKCS #12 format, not PEM; convert DER with \
                 `openssl {openssl_command} -inform der -in OLD -out NEW`"
            ),
            _ => "holds none in PEM format",
        };
        self.unreadable(format!("the file {cause}"))
    }

    /// Returns the lines without indentation, carriage returns and byte-order marks. Concatenated files may have
    /// such a mark on any line. OpenSSL's other labels of a certificate are replaced by the usual one.
    fn read(&self) -> Result<Vec<u8>, LoadError> {
        let bytes = read_bounded(self.path).map_err(|error| self.unreadable(error))?;
        let lines =
            bytes.split(|byte| matches!(byte, b'\n' | b'\r')).filter(|line| !line.is_empty());
        let lines = lines.map(|line| {
            match line.strip_prefix(b"\xef\xbb\xbf").unwrap_or(line).trim_ascii() {
                b"-----BEGIN TRUSTED CERTIFICATE-----" | b"-----BEGIN X509 CERTIFICATE-----" => {
                    &b"-----BEGIN CERTIFICATE-----"[..]
                }
                b"-----END TRUSTED CERTIFICATE-----" | b"-----END X509 CERTIFICATE-----" => {
                    b"-----END CERTIFICATE-----"
                }
                line => line,
            }
        });
        Ok(lines.collect::<Vec<_>>().join(&b'\n'))
    }
}

fn read_bounded(path: &Path) -> io::Result<Vec<u8>> {
    // Opening a pipe could block forever.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut bytes = Vec::new();
    if File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!(
            "the file is larger than {} MiB",
            FILE_BYTES_MAX >> 20
        )));
    }
    Ok(bytes)
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len()).any(|window| window == part)
}
