//! This module selects the cryptographic provider, the TLS versions and the cipher suites.

use std::sync::{Arc, LazyLock};

use rustls::crypto::ring::{self as backend, cipher_suite, kx_group};
use rustls::crypto::{CipherSuiteCommon, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::server::ProducesTickets;
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion, Tls12CipherSuite};

use crate::{LoadError, TlsOptions};

static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    #[allow(
        deprecated,
        reason = "ring lacks post-quantum key exchange, but builds in half the time"
    )]
    let defaults = backend::default_provider();
    Arc::new(CryptoProvider {
        cipher_suites: vec![
            cipher_suite::TLS13_AES_128_GCM_SHA256,
            cipher_suite::TLS13_AES_256_GCM_SHA384,
            cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
            cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
            cipher_suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
            cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
            cipher_suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
            cipher_suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
            cipher_suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
        ],
        kx_groups: vec![kx_group::X25519, kx_group::SECP256R1],
        ..defaults
    })
});

/// Returns the algorithms, the fastest first. P-384 is left out: a rustls server chooses it whenever both sides have
/// it, in any order, which costs a second round trip and five times the CPU.
pub fn provider() -> Arc<CryptoProvider> {
    Arc::clone(&PROVIDER)
}

/// Adds P-384, for peers that have nothing else.
pub fn with_p384(mut provider: CryptoProvider) -> CryptoProvider {
    provider.kx_groups.push(kx_group::SECP384R1);
    provider
}

/// Lifts the limit of 2^24 records, at which rustls closes a TLS 1.2 connection because it cannot change its keys.
/// That limit assumes full records, and a busy client reaches it in minutes. `Cipher` limits the bytes instead.
pub fn without_record_limit(mut provider: CryptoProvider) -> CryptoProvider {
    static SUITES: LazyLock<Vec<Tls12CipherSuite>> = LazyLock::new(|| {
        let lift = |suite: &SupportedCipherSuite| {
            let SupportedCipherSuite::Tls12(suite) = *suite else { return None };
            let common = CipherSuiteCommon { confidentiality_limit: u64::MAX, ..suite.common };
            Some(Tls12CipherSuite { common, ..*suite })
        };
        PROVIDER.cipher_suites.iter().filter_map(lift).collect()
    });
    for suite in &mut provider.cipher_suites {
        if let Some(lifted) = SUITES.iter().find(|it| it.common.suite == suite.suite()) {
            *suite = SupportedCipherSuite::Tls12(lifted);
        }
    }
    provider
}

pub fn signature_algorithms() -> &'static WebPkiSupportedAlgorithms {
    &PROVIDER.signature_verification_algorithms
}

pub fn new_ticket_keys() -> Result<Arc<dyn ProducesTickets>, rustls::Error> {
    backend::Ticketer::new()
}

/// The versions and cipher suites that a connection may use. Each version has at least one suite.
#[derive(Debug)]
pub struct Algorithms {
    pub versions: Vec<&'static SupportedProtocolVersion>,
    pub provider: CryptoProvider,
}

impl Default for Algorithms {
    fn default() -> Self {
        Self { versions: vec![&TLS13, &TLS12], provider: CryptoProvider::clone(&PROVIDER) }
    }
}

impl Algorithms {
    pub fn of(options: &TlsOptions) -> Result<Self, LoadError> {
        let mut chosen = Self::default();
        if !options.protocols.trim().is_empty() {
            chosen.versions = versions(&options.protocols)?;
        }
        if !options.ciphersuites.trim().is_empty() {
            chosen.provider.cipher_suites.retain(|suite| suite.tls13().is_none());
            chosen.provider.cipher_suites.splice(..0, suites(&options.ciphersuites)?);
        }
        Ok(chosen)
    }
}

fn versions(text: &str) -> Result<Vec<&'static SupportedProtocolVersion>, LoadError> {
    let refuse = |cause: &str| {
        LoadError::new(format!("tls-protocols {cause}; use TLSv1.2, TLSv1.3 or both"))
    };
    let mut versions = Vec::new();
    for name in text.split_whitespace() {
        match name.to_ascii_lowercase().as_str() {
            "tlsv1.3" => versions.push(&TLS13),
            "tlsv1.2" => versions.push(&TLS12),
            // Existing Redis configurations list these beside the current ones.
            "tlsv1" | "tlsv1.1" => {}
            _ => return Err(refuse(&format!("names the unknown version '{name}'"))),
        }
    }
    if versions.is_empty() {
        return Err(refuse("names only obsolete versions"));
    }
    Ok(versions)
}

fn suites(text: &str) -> Result<Vec<SupportedCipherSuite>, LoadError> {
    let refuse = |cause: &str| {
        LoadError::new(format!(
            "tls-ciphersuites {cause}; use TLS_AES_128_GCM_SHA256, TLS_AES_256_GCM_SHA384 or \
             TLS_CHACHA20_POLY1305_SHA256, separated by colons"
        ))
    };
    let mut suites = Vec::new();
    for name in text.split(':').map(str::trim) {
        let suite = match name {
            "TLS_AES_128_GCM_SHA256" => cipher_suite::TLS13_AES_128_GCM_SHA256,
            "TLS_AES_256_GCM_SHA384" => cipher_suite::TLS13_AES_256_GCM_SHA384,
            "TLS_CHACHA20_POLY1305_SHA256" => cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
            "" | "TLS_AES_128_CCM_SHA256" | "TLS_AES_128_CCM_8_SHA256" => continue,
            _ => return Err(refuse(&format!("names the unknown suite '{name}'"))),
        };
        if !suites.contains(&suite) {
            suites.push(suite);
        }
    }
    if suites.is_empty() {
        return Err(refuse("names no supported suite"));
    }
    Ok(suites)
}
