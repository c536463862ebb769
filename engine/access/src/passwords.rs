//! Keeps the SHA-256 hashes of a user's passwords, and compares them in constant time.

use std::hint::black_box;

use sha2::{Digest, Sha256};
use subtle::{Choice, ConstantTimeEq};

use crate::error::{Cause, check_limit};
use crate::{PASSWORD_BYTES_MAX, PASSWORDS_MAX};

#[derive(Clone, Copy)]
pub struct Hash([u128; 2]);

impl Hash {
    pub fn of(password: &[u8]) -> Self {
        let digest = Sha256::digest(password);
        let number =
            |half: &[u8]| half.iter().fold(0, |number, &byte| number << 8 | u128::from(byte));
        Self([number(&digest[..16]), number(&digest[16..])])
    }

    /// The hash of what a client has sent. None if that is too long to be a password.
    pub fn of_attempt(password: &[u8]) -> Option<Self> {
        (password.len() <= PASSWORD_BYTES_MAX).then(|| Self::of(password))
    }

    pub fn parse(digits: &[u8]) -> Result<Self, Cause> {
        let number = |half: &[u8]| {
            half.iter().try_fold(0, |number: u128, &digit| match digit {
                b'0'..=b'9' => Ok(number << 4 | u128::from(digit - b'0')),
                b'a'..=b'f' => Ok(number << 4 | u128::from(digit - b'a' + 10)),
                _ => Err(Cause::MalformedHash),
            })
        };
        if digits.len() != 64 {
            return Err(Cause::MalformedHash);
        }
        Ok(Self([number(&digits[..32])?, number(&digits[32..])?]))
    }

    pub fn leading_bits(self) -> u64 {
        (self.0[0] >> 64) as u64
    }

    fn equals(self, other: Self) -> Choice {
        let difference = (self.0[0] ^ other.0[0]) | (self.0[1] ^ other.0[1]);
        (difference as u64 | (difference >> 64) as u64).ct_eq(&0)
    }
}

#[derive(Clone, Default)]
pub struct Passwords {
    hashes: Vec<Hash>,
    accepts_any: bool,
}

impl Passwords {
    /// `nopass`.
    pub fn any() -> Self {
        Self { hashes: Vec::new(), accepts_any: true }
    }

    pub fn only(password: &[u8]) -> Self {
        Self { hashes: vec![Hash::of(password)], accepts_any: false }
    }

    pub fn add(&mut self, hash: Hash) -> Result<(), Cause> {
        if !self.contains(hash) {
            self.hashes.push(hash);
        }
        self.accepts_any = false;
        check_limit(self.hashes.len(), PASSWORDS_MAX, "passwords")
    }

    pub fn remove(&mut self, hash: Hash) -> Result<(), Cause> {
        let position = self.hashes.iter().position(|own| own.equals(hash).into());
        self.hashes.remove(position.ok_or(Cause::NoSuchPassword)?);
        Ok(())
    }

    pub fn accepts_any(&self) -> bool {
        self.accepts_any
    }

    pub fn contains(&self, hash: Hash) -> bool {
        self.hashes.iter().fold(Choice::from(0), |found, own| found | own.equals(hash)).into()
    }

    /// Checks a password. The work is independent of the number of passwords, so that timing does not reveal whether a
    /// user exists.
    pub fn accepts(&self, password: &[u8]) -> bool {
        let Some(hash) = Hash::of_attempt(password) else { return self.accepts_any };
        for _ in self.hashes.len()..PASSWORDS_MAX {
            black_box(black_box(hash).equals(hash));
        }
        self.contains(hash) || self.accepts_any
    }

    /// The hashes in hexadecimal.
    pub fn describe(&self) -> Vec<String> {
        self.hashes.iter().map(|Hash([high, low])| format!("{high:032x}{low:032x}")).collect()
    }
}
