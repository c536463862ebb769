//! This module collects the trusted certificates from files, directories or the system.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;
use std::{env, iter};

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, RootCertStore};
use rustls_native_certs::{CertificateResult, load_certs_from_paths, load_native_certs};

use crate::LoadError;
use crate::error::refusal;
use crate::files::PemFile;
use crate::trust::{Entry, Role};
use crate::x509::Fields;

/// A `tls-ca-cert-dir` with more entries is refused.
pub const DIRECTORY_ENTRIES_MAX: usize = 4096;
/// The most certificates that are added to a chain. Two CAs may have signed each other.
const ADDED_ISSUERS_MAX: usize = 8;

const CONTENTS: &str = "CA certificate";

#[derive(Debug)]
pub struct Authorities {
    clients: Trusted,
    servers: Trusted,
    /// The CAs that others have issued.
    intermediates: BTreeSet<Vec<u8>>,
    expires_at: Option<SystemTime>,
}

impl PartialEq for Authorities {
    fn eq(&self, other: &Self) -> bool {
        self.clients == other.clients && self.servers == other.servers
    }
}

impl Authorities {
    /// Reads files and directories. Each must hold a usable certificate. Others are skipped, as bundles often keep
    /// expired ones.
    pub fn read(paths: &[&Path]) -> Result<Self, LoadError> {
        let mut all = Self::of(RootCertStore::empty());
        for path in paths {
            if path.is_dir() { all.add_directory(path)? } else { all.add_file(path)? }
        }
        Ok(all)
    }

    /// Reads the system's CAs, or those that `SSL_CERT_FILE` and `SSL_CERT_DIR` name.
    pub fn system() -> Result<Self, LoadError> {
        let (found, mut roots) = (system_certificates(), RootCertStore::empty());
        roots.add_parsable_certificates(found.certs);
        if roots.is_empty() {
            let cause = found.errors.first().map_or_default(|error| format!(" ({error})"));
            return Err(LoadError::new(format!(
                "this system has no CA certificates{cause}; install ca-certificates, or name a CA file"
            )));
        }
        Ok(Self::of(roots))
    }

    pub fn trusted_for(&self, role: Role) -> &Trusted {
        match role {
            Role::Client => &self.clients,
            Role::Server => &self.servers,
        }
    }

    /// When the first of the certificates from files expires.
    pub fn expires_at(&self) -> Option<SystemTime> {
        self.expires_at
    }

    /// Adds the intermediate CAs above a certificate that comes without any, as OpenSSL does. The peer verifies them.
    pub fn complete_chain(&self, identity: &mut Arc<CertifiedKey>) {
        let [leaf] = &identity.cert[..] else { return };
        let issuer_of = |certificate: &[u8]| {
            let fields = Fields::parse(certificate).ok()?;
            let is_issuer = |der: &[u8]| Fields::parse(der).is_ok_and(|it| it.has_issued(&fields));
            self.intermediates.iter().find(|der| is_issuer(der))
        };
        let issuers = iter::successors(issuer_of(leaf), |der| issuer_of(der));
        let issuers: Vec<_> = issuers.take(ADDED_ISSUERS_MAX).cloned().collect();
        Arc::make_mut(identity).cert.extend(issuers.into_iter().map(CertificateDer::from));
    }

    fn of(roots: RootCertStore) -> Self {
        let trusted =
            Trusted { roots: Arc::new(roots), listed: BTreeSet::new(), rejected: BTreeSet::new() };
        Self {
            clients: trusted.clone(),
            servers: trusted,
            intermediates: BTreeSet::new(),
            expires_at: None,
        }
    }

    fn add_directory(&mut self, path: &Path) -> Result<(), LoadError> {
        let outcomes = trusted_files(path)?.into_iter().map(|file| self.add_file(&file));
        outcomes.reduce(Result::or).expect("there is a file")
    }

    fn add_file(&mut self, path: &Path) -> Result<(), LoadError> {
        let file = PemFile::new(CONTENTS, path);
        let outcomes = file.entries()?.into_iter().map(|entry| self.add(&entry));
        outcomes
            .reduce(Result::or)
            .expect("there is a certificate")
            .map_err(|cause| file.fault(cause))
    }

    fn add(&mut self, entry: &Entry) -> Result<(), String> {
        let fields = Fields::parse(&entry.certificate).map_err(|_| "is malformed")?;
        if let Some(fault) = fields.validity_fault(UnixTime::now()) {
            return Err(fault);
        }
        self.clients.add(entry, &fields, Role::Client)?;
        self.servers.add(entry, &fields, Role::Server)?;
        if fields.is_ca() && !fields.has_issued(&fields) {
            self.intermediates.insert(entry.certificate.to_vec());
        }
        self.expires_at = self.expires_at.into_iter().chain([fields.expires_at()]).min();
        Ok(())
    }
}

/// The certificates that are trusted for the peers of one role.
#[derive(Clone, Debug)]
pub struct Trusted {
    /// The certificates that may issue others.
    roots: Arc<RootCertStore>,
    /// All certificates of the files. A peer may present one of these itself, as is usual for self-signed ones.
    listed: BTreeSet<Vec<u8>>,
    /// The public keys of the certificates whose trust settings exclude this role.
    rejected: BTreeSet<Vec<u8>>,
}

impl PartialEq for Trusted {
    fn eq(&self, other: &Self) -> bool {
        self.listed == other.listed && self.rejected == other.rejected
    }
}

impl Trusted {
    pub fn roots(&self) -> &Arc<RootCertStore> {
        &self.roots
    }

    /// Whether these come from files, and may issue certificates for any name.
    pub fn are_private_and_unconstrained(&self) -> bool {
        !self.listed.is_empty()
            && self.roots.roots.iter().all(|root| root.name_constraints.is_none())
    }

    /// Whether the certificate is itself in one of the files. It is an error if such a one is not valid now.
    pub fn lists(&self, certificate: &[u8], now: UnixTime) -> Result<bool, CertificateError> {
        if !self.listed.contains(certificate) {
            return Ok(false);
        }
        Fields::parse(certificate)?.check_validity(now).map(|()| true)
    }

    /// Fails if the files reject one of the certificates that a peer has presented.
    pub fn check_not_rejected(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Result<(), CertificateError> {
        if self.rejected.is_empty() {
            return Ok(());
        }
        for certificate in iter::once(leaf).chain(intermediates) {
            if self.rejected.contains(Fields::parse(certificate)?.public_key()) {
                return Err(refusal("is excluded by the trust settings in the CA file".to_owned()));
            }
        }
        Ok(())
    }

    fn add(&mut self, entry: &Entry, fields: &Fields, role: Role) -> Result<(), String> {
        if !entry.is_trusted_for(role) {
            self.rejected.insert(fields.public_key().to_vec());
            return Ok(());
        }
        // rustls lets every root issue certificates, so the owner of a listed leaf could name any user.
        if fields.is_ca() && !self.listed.contains(&*entry.certificate) {
            Arc::make_mut(&mut self.roots)
                .add(entry.certificate.clone())
                .map_err(|error| format!("is not supported: {error}"))?;
        }
        self.listed.insert(entry.certificate.to_vec());
        Ok(())
    }
}

/// Returns at least one file. OpenSSL finds certificates only by their hash links, so in a directory with such links, even
/// broken ones, the other files are retired.
fn trusted_files(path: &Path) -> Result<Vec<PathBuf>, LoadError> {
    let directory = PemFile::new("CA certificates", path);
    let mut files = Vec::new();
    for entry in path.read_dir().map_err(|error| directory.unreadable(error))? {
        if files.len() == DIRECTORY_ENTRIES_MAX {
            let cause = format!("the directory has more than {DIRECTORY_ENTRIES_MAX} entries");
            return Err(directory.unreadable(cause));
        }
        files.push(entry.map_err(|error| directory.unreadable(error))?.path());
    }
    let has_links = files.iter().any(|file| is_hash_link(file));
    files.retain(|file| file.is_file() && (!has_links || is_hash_link(file)));
    match (files.is_empty(), has_links) {
        (false, _) => Ok(files),
        (true, false) => Err(directory.unreadable("the directory has no files")),
        (true, true) => Err(directory
            .unreadable("all hash links in the directory are broken; run `openssl rehash` on it")),
    }
}

/// Whether a file has a name such as `5ed36f99.0`, as `openssl rehash` gives its links.
fn is_hash_link(path: &Path) -> bool {
    let name = path.file_name().and_then(OsStr::to_str).and_then(|name| name.split_once('.'));
    name.is_some_and(|(hash, number)| {
        hash.len() == 8
            && hash.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
            && !number.is_empty()
            && number.bytes().all(|byte| byte.is_ascii_digit())
    })
}

/// The library would trust every file in the directories of `SSL_CERT_DIR`.
fn system_certificates() -> CertificateResult {
    let Some(directories) = env::var_os("SSL_CERT_DIR").filter(|it| !it.is_empty()) else {
        return load_native_certs();
    };
    let file = env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    let mut all = load_certs_from_paths(file.as_deref(), None);
    for file in env::split_paths(&directories).flat_map(|it| trusted_files(&it).unwrap_or_default())
    {
        let found = load_certs_from_paths(Some(&file), None);
        all.certs.extend(found.certs);
        all.errors.extend(found.errors);
    }
    all
}
