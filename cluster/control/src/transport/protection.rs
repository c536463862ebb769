//! Decides from the two hellos how a connection is protected. The proofs cover both hellos, so nobody in between can
//! change the outcome.

use ringlane_cluster_core::wire::fields;

use super::TransportError;
use crate::live::TlsPolicy;

const OFFERS_TLS: u32 = 1;
/// The sender refuses a plain connection.
const REQUIRES_TLS: u32 = 1 << 1;
/// The sender can use certificates instead of raw public keys.
const HAS_CERTIFICATES: u32 = 1 << 2;
/// The sender refuses a peer without a certificate from its CA.
const CHECKS_CERTIFICATES: u32 = 1 << 3;

/// What one side offers and demands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Protection(u32);

fields! { Protection { 0 } }

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Plain,
    RawKeys,
    Certificates,
}

impl Protection {
    /// `is_required` overrides `node-tls no`, so that a node with that setting can reach its cluster and announce it.
    pub fn new(policy: &TlsPolicy, is_required: bool) -> Self {
        let bits = [
            (OFFERS_TLS, policy.offers() || is_required),
            (REQUIRES_TLS, policy.checks_certificates || is_required),
            (HAS_CERTIFICATES, policy.credentials.is_some()),
            (CHECKS_CERTIFICATES, policy.checks_certificates),
        ];
        Self(bits.into_iter().filter_map(|(bit, is_set)| is_set.then_some(bit)).sum())
    }

    pub fn requires_tls(self) -> bool {
        self.has(REQUIRES_TLS)
    }

    /// The mode of a connection from this side's point of view.
    pub fn mode_with(self, peer: Self) -> Result<Mode, TransportError> {
        if !self.has(OFFERS_TLS) || !peer.has(OFFERS_TLS) {
            Ok(Mode::Plain)
        } else if !self.has(CHECKS_CERTIFICATES) && !peer.has(CHECKS_CERTIFICATES) {
            Ok(Mode::RawKeys)
        } else if !self.has(HAS_CERTIFICATES) {
            Err(TransportError::NoOwnCertificate)
        } else if !peer.has(HAS_CERTIFICATES) {
            Err(TransportError::NoPeerCertificate)
        } else {
            Ok(Mode::Certificates)
        }
    }

    fn has(self, bit: u32) -> bool {
        self.0 & bit != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_choose_the_same_mode_and_a_check_rules_out_raw_keys() {
        let all = || (0..32).map(Protection);
        for (one, other) in all().flat_map(|one| all().map(move |other| (one, other))) {
            let mode = one.mode_with(other).ok();
            assert_eq!(mode, other.mode_with(one).ok());
            assert!(!one.has(CHECKS_CERTIFICATES) || mode != Some(Mode::RawKeys));
        }
    }
}
