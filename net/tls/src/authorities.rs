//! This module collects the trusted certificates from files, directories or the system.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, RootCertStore};

use crate::LoadError;
use crate::files::PemFile;
use crate::x509::Fields;

pub const DIRECTORY_ENTRIES_MAX: usize = 4096;

const CONTENTS: &str = "CA certificate";

#[derive(Debug)]
pub struct Authorities {
    /// The certificates that may issue others.
    roots: Arc<RootCertStore>,
    /// All certificates of the files. A peer may present one of these itself, as is usual for self-signed ones.
    listed: BTreeSet<Vec<u8>>,
    expires_at: Option<SystemTime>,
}

impl PartialEq for Authorities {
    fn eq(&self, other: &Self) -> bool {
        self.listed == other.listed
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
        let (found, mut roots) = (rustls_native_certs::load_native_certs(), RootCertStore::empty());
        roots.add_parsable_certificates(found.certs);
        if roots.is_empty() {
            let cause = found.errors.first().map(|error| format!(" ({error})")).unwrap_or_default();
            return Err(LoadError::new(format!(
                "this system has no CA certificates{cause}; install ca-certificates, or name a CA file"
            )));
        }
        Ok(Self::of(roots))
    }

    pub fn roots(&self) -> &Arc<RootCertStore> {
        &self.roots
    }

    /// When the first of the certificates from files expires.
    pub fn expires_at(&self) -> Option<SystemTime> {
        self.expires_at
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

    fn of(roots: RootCertStore) -> Self {
        Self { roots: Arc::new(roots), listed: BTreeSet::new(), expires_at: None }
    }

    fn add_directory(&mut self, path: &Path) -> Result<(), LoadError> {
        let directory = PemFile::new("CA certificates", path);
        let mut outcome = Err(directory.unreadable("the directory has no files"));
        for (index, entry) in
            path.read_dir().map_err(|error| directory.unreadable(error))?.enumerate()
        {
            if index == DIRECTORY_ENTRIES_MAX {
                return Err(
                    directory.unreadable(format!("the directory has more than {index} entries"))
                );
            }
            let path = entry.map_err(|error| directory.unreadable(error))?.path();
            if path.is_file() {
                outcome = outcome.or(self.add_file(&path));
            }
        }
        outcome
    }

    fn add_file(&mut self, path: &Path) -> Result<(), LoadError> {
        let file = PemFile::new(CONTENTS, path);
        let outcomes = file.certificates()?.into_iter().map(|certificate| self.add(certificate));
        outcomes
            .reduce(Result::or)
            .expect("there is a certificate")
            .map_err(|cause| file.fault(cause))
    }

    fn add(&mut self, certificate: CertificateDer<'_>) -> Result<(), String> {
        let der = certificate.to_vec();
        let fields = Fields::parse(&der).map_err(|_| "is malformed")?;
        if let Some(fault) = fields.validity_fault(UnixTime::now()) {
            return Err(fault);
        }
        // rustls lets every root issue certificates, so the owner of a listed leaf could name any user.
        if fields.is_ca() && !self.listed.contains(&der) {
            Arc::make_mut(&mut self.roots)
                .add(certificate)
                .map_err(|error| format!("is not supported: {error}"))?;
        }
        self.listed.insert(der);
        self.expires_at = self.expires_at.into_iter().chain([fields.expires_at()]).min();
        Ok(())
    }
}
