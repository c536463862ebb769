//! This module is a certificate authority for tests of TLS.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

pub use rcgen;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

/// The paths of a certificate and its key.
#[derive(Clone, Debug)]
pub struct Issued {
    pub cert: PathBuf,
    pub key: PathBuf,
}

/// A CA with a temporary directory, which is removed when this is dropped.
pub struct Authority {
    /// The CA's self-signed certificate, which is also valid for `localhost`.
    pub own: Issued,
    directory: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

impl Default for Authority {
    fn default() -> Self {
        Self::with(|_| {})
    }
}

impl Authority {
    /// Creates a CA whose own certificate `change` has adjusted.
    pub fn with(change: impl FnOnce(&mut CertificateParams)) -> Self {
        let name = format!("ringlane-ca-{}-{}", std::process::id(), next_number());
        let directory = std::env::temp_dir().join(&name);
        fs::create_dir_all(&directory).expect("the temporary directory is writable");
        let (mut parameters, key) = request(&name);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut parameters);
        let cert = parameters.self_signed(&key).expect("the parameters are valid").pem();
        let own =
            Issued { cert: write(&directory, cert), key: write(&directory, key.serialize_pem()) };
        Self { own, directory, issuer: Issuer::new(parameters, key) }
    }

    /// Issues a certificate for clients, and for servers at `localhost` and 127.0.0.1.
    pub fn issue(&self, common_name: &str) -> Issued {
        self.issue_with(common_name, |_| {})
    }

    pub fn issue_with(
        &self,
        common_name: &str,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Issued {
        let (mut parameters, key) = request(common_name);
        change(&mut parameters);
        let cert = parameters.signed_by(&key, &self.issuer).expect("the parameters are valid");
        Issued { cert: self.write(cert.pem()), key: self.write(key.serialize_pem()) }
    }

    /// Writes a new file into the directory.
    pub fn write(&self, contents: impl AsRef<[u8]>) -> PathBuf {
        write(&self.directory, contents)
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }
}

impl Drop for Authority {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.directory);
    }
}

fn request(common_name: &str) -> (CertificateParams, KeyPair) {
    let hosts = ["localhost", "127.0.0.1"].map(String::from);
    let mut parameters = CertificateParams::new(hosts).expect("the names are valid");
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    (parameters, KeyPair::generate().expect("the system has random bytes"))
}

fn write(directory: &Path, contents: impl AsRef<[u8]>) -> PathBuf {
    let path = directory.join(format!("{}.pem", next_number()));
    fs::write(&path, contents).expect("the directory is writable");
    path
}

fn next_number() -> u32 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}
