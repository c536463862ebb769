//! Defines the settings that apply to the whole cluster and are stored in the Raft log. They exist from the entry that
//! raises the cluster's protocol to 3.

use crate::row::Refusal;
use crate::wire::{Malformed, Reader, Wire, choices, fields, write_list};

/// The protocol that a table has before its first `Upgrade` entry. Every Raft log begins with such entries, and those of the
/// first release have no others, but nodes that speak only this protocol are refused.
pub const PROTOCOL_WITHOUT_SETTINGS: u16 = 2;
/// The oldest protocol that a peer may have as its newest.
pub const PROTOCOL_OLDEST: u16 = 3;
pub const PROTOCOL_NEWEST: u16 = 6;

/// The default of `forget-after`.
pub const FORGET_AFTER_SECONDS: u32 = 600;

/// The length of a lease, in milliseconds. The other time limits of failure detection follow from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FailureTimeout(u32);

impl FailureTimeout {
    pub const MIN: Self = Self(1000);
    pub const DEFAULT: Self = Self(2500);
    pub const MAX: Self = Self(60_000);

    /// Returns None outside of `MIN..=MAX`.
    pub fn from_ms(ms: u32) -> Option<Self> {
        Some(Self(ms)).filter(|timeout| (Self::MIN..=Self::MAX).contains(timeout))
    }

    /// How long a lease holds on the clock of the node that has it.
    pub const fn lease_ms(self) -> u64 {
        self.0 as u64
    }

    /// When a lease is certainly over on the clock of the node that granted it. Clocks may differ by a tenth.
    pub const fn over_ms(self) -> u64 {
        (self.lease_ms() * 11).div_ceil(10)
    }

    /// How often a node renews its lease.
    pub fn renew_ms(self) -> u64 {
        (self.lease_ms() / 10).min(500)
    }

    /// Stretches a time limit that suits the default. A shorter timeout does not shorten it.
    pub fn stretch(self, ms: u64) -> u64 {
        ms * self.max(Self::DEFAULT).lease_ms() / Self::DEFAULT.lease_ms()
    }
}

impl Default for FailureTimeout {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl Wire<'_> for FailureTimeout {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Self::from_ms(Wire::read(from)?).ok_or(Malformed::Meaningless)
    }
}

/// The number of replicas that each shard should have, including its primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Copies(u8);

impl Copies {
    pub const ONE: Self = Self(1);
    pub const DEFAULT: Self = Self(3);
    pub const ALL: [Self; 4] = [Self::ONE, Self(2), Self::DEFAULT, Self(5)];

    /// Returns None for a number that is not in `ALL`.
    pub fn new(count: u64) -> Option<Self> {
        Self::ALL.into_iter().find(|it| u64::from(it.0) == count)
    }

    pub const fn count(self) -> usize {
        self.0 as usize
    }

    /// The replicas that `quorum` and `strong` require, and that must remain in sync when one is dropped.
    pub fn in_sync_min(self) -> usize {
        self.count().min(2)
    }
}

impl Default for Copies {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl Wire<'_> for Copies {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Self::new(u8::read(from)?.into()).ok_or(Malformed::Meaningless)
    }
}

const KINDS: usize = 4;

/// A value that an operator gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setting {
    FailureTimeout(FailureTimeout),
    /// In seconds; 0 means never.
    ForgetAfter(u32),
    Copies(Copies),
    BalanceLoad(bool),
}

impl Setting {
    /// The default of each kind of setting.
    pub const DEFAULTS: [Self; KINDS] = [
        Self::FailureTimeout(FailureTimeout::DEFAULT),
        Self::ForgetAfter(FORGET_AFTER_SECONDS),
        Self::Copies(Copies::DEFAULT),
        Self::BalanceLoad(false),
    ];

    /// Its name and value, as CONFIG SET takes them.
    pub fn words(self) -> (&'static str, String) {
        match self {
            Self::FailureTimeout(timeout) => ("failure-timeout", timeout.lease_ms().to_string()),
            Self::ForgetAfter(seconds) => ("forget-after", seconds.to_string()),
            Self::Copies(copies) => ("copies", copies.count().to_string()),
            Self::BalanceLoad(is_on) => {
                ("balance-load", if is_on { "yes" } else { "no" }.to_owned())
            }
        }
    }

    fn kind(self) -> usize {
        match self {
            Self::FailureTimeout(_) => 0,
            Self::ForgetAfter(_) => 1,
            Self::Copies(_) => 2,
            Self::BalanceLoad(_) => 3,
        }
    }

    /// The oldest protocol that has it.
    pub fn protocol(self) -> u16 {
        match self {
            Self::FailureTimeout(_) | Self::ForgetAfter(_) | Self::Copies(_) => 3,
            Self::BalanceLoad(_) => 4,
        }
    }
}

/// At most one value for each kind of setting. When they are collected, a later value replaces an earlier one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SettingValues([Option<Setting>; KINDS]);

impl SettingValues {
    pub fn each(self) -> impl Iterator<Item = Setting> {
        self.0.into_iter().flatten()
    }

    pub fn get(self, kind: Setting) -> Option<Setting> {
        self.0[kind.kind()]
    }

    pub fn retain(&mut self, keeps: impl Fn(Setting) -> bool) {
        self.0 = self.0.map(|value| value.filter(|it| keeps(*it)));
    }
}

impl FromIterator<Setting> for SettingValues {
    fn from_iter<I: IntoIterator<Item = Setting>>(settings: I) -> Self {
        let mut values = Self::default();
        for setting in settings {
            values.0[setting.kind()] = Some(setting);
        }
        values
    }
}

impl Wire<'_> for SettingValues {
    fn write(&self, out: &mut Vec<u8>) {
        write_list(&self.each().collect::<Vec<_>>(), out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let list: Vec<Setting> = from.list(KINDS)?;
        let values: Self = list.iter().copied().collect();
        values.each().eq(list).then_some(values).ok_or(Malformed::Meaningless)
    }
}

/// A change of one version of the settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SettingsUpdate {
    pub based_on: u64,
    pub values: SettingValues,
}

fields! { SettingsUpdate { based_on, values } }

/// An entry of the Raft log that changes the settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingsChange {
    /// Every node offers this protocol, and from now on no older one is accepted.
    Upgrade {
        protocol: u16,
        hash_seed: u64,
    },
    /// It applies to any version. Protocol 4 has `Update` instead.
    Set(Setting),
    Update(SettingsUpdate),
    /// No lease is left that is longer than the failure timeout of this version of the settings.
    LongLeasesEnded {
        version: u64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    pub protocol: u16,
    /// All nodes share this seed, so that the cursors of SCAN stay valid when a shard moves.
    pub hash_seed: u64,
    /// Counts the changes.
    version: u64,
    /// None until an operator sets it.
    failure_timeout: Option<FailureTimeout>,
    forget_after_seconds: Option<u32>,
    /// The table encodes these two separately, because its older formats lack them.
    pub(crate) copies: Option<Copies>,
    pub(crate) balances_load: Option<bool>,
    /// The longest lease that a node may still have. It stays above a lowered timeout for a while.
    longest_lease: FailureTimeout,
}

impl Settings {
    /// Applies an entry to the settings of a cluster, which has none before its first `Upgrade`.
    pub fn apply(settings: &mut Option<Self>, change: SettingsChange) -> Result<(), Refusal> {
        let Some(settings) = settings else {
            let SettingsChange::Upgrade { protocol, hash_seed } = change else {
                return Err(Refusal::NotThere);
            };
            *settings = Some(Self {
                protocol,
                hash_seed,
                version: 0,
                failure_timeout: None,
                forget_after_seconds: None,
                copies: None,
                balances_load: None,
                longest_lease: FailureTimeout::DEFAULT,
            });
            return Ok(());
        };
        match change {
            SettingsChange::Upgrade { protocol, .. } if protocol <= settings.protocol => {
                return Err(Refusal::Already);
            }
            SettingsChange::Upgrade { protocol, .. } => settings.protocol = protocol,
            SettingsChange::Set(Setting::BalanceLoad(_)) | SettingsChange::Update(_)
                if settings.protocol < 4 =>
            {
                return Err(Refusal::NotThere);
            }
            SettingsChange::Set(setting) => settings.set(setting),
            SettingsChange::Update(update) if update.based_on != settings.version => {
                return Err(Refusal::Stale);
            }
            SettingsChange::Update(update) => update.values.each().for_each(|it| settings.set(it)),
            SettingsChange::LongLeasesEnded { version } if version != settings.version => {
                return Err(Refusal::Stale);
            }
            SettingsChange::LongLeasesEnded { .. } => {
                settings.longest_lease = settings.failure_timeout();
            }
        }
        settings.version += 1;
        Ok(())
    }

    fn set(&mut self, setting: Setting) {
        match setting {
            Setting::FailureTimeout(timeout) => {
                self.failure_timeout = Some(timeout);
                self.longest_lease = self.longest_lease.max(timeout);
            }
            Setting::ForgetAfter(seconds) => self.forget_after_seconds = Some(seconds),
            Setting::Copies(copies) => self.copies = Some(copies),
            Setting::BalanceLoad(is_on) => self.balances_load = Some(is_on),
        }
    }

    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn failure_timeout(&self) -> FailureTimeout {
        self.failure_timeout.unwrap_or_default()
    }

    pub fn longest_lease(&self) -> FailureTimeout {
        self.longest_lease
    }

    pub fn forget_after_seconds(&self) -> u32 {
        self.forget_after_seconds.unwrap_or(FORGET_AFTER_SECONDS)
    }

    /// The value that an operator has given the cluster for this kind of setting, if any.
    pub fn given(&self, kind: Setting) -> Option<Setting> {
        match kind {
            Setting::FailureTimeout(_) => self.failure_timeout.map(Setting::FailureTimeout),
            Setting::ForgetAfter(_) => self.forget_after_seconds.map(Setting::ForgetAfter),
            Setting::Copies(_) => self.copies.map(Setting::Copies),
            Setting::BalanceLoad(_) => self.balances_load.map(Setting::BalanceLoad),
        }
    }
}

impl Wire<'_> for Settings {
    fn write(&self, out: &mut Vec<u8>) {
        self.protocol.write(out);
        self.hash_seed.write(out);
        self.version.write(out);
        self.failure_timeout.write(out);
        self.forget_after_seconds.write(out);
        self.longest_lease.write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            protocol: Wire::read(from)?,
            hash_seed: Wire::read(from)?,
            version: Wire::read(from)?,
            failure_timeout: Wire::read(from)?,
            forget_after_seconds: Wire::read(from)?,
            longest_lease: Wire::read(from)?,
            copies: None,
            balances_load: None,
        })
    }
}

choices! {
    Setting { 0 FailureTimeout(timeout) 1 ForgetAfter(seconds) 2 Copies(copies) 3 BalanceLoad(is_on) }
    SettingsChange { 0 Upgrade { protocol, hash_seed } 1 Set(setting) 2 LongLeasesEnded { version } 3 Update(update) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(ms: u32) -> SettingsChange {
        SettingsChange::Set(Setting::FailureTimeout(FailureTimeout::from_ms(ms).unwrap()))
    }

    #[test]
    fn the_longest_lease_outlasts_a_lowered_timeout() {
        let mut settings = None;
        assert_eq!(Settings::apply(&mut settings, set(9000)), Err(Refusal::NotThere));
        let upgrade = |hash_seed| SettingsChange::Upgrade { protocol: 3, hash_seed };
        for (change, result, timeout_ms, longest_ms) in [
            (upgrade(7), Ok(()), 2500, 2500),
            (upgrade(8), Err(Refusal::Already), 2500, 2500),
            (set(9000), Ok(()), 9000, 9000),
            (set(1000), Ok(()), 1000, 9000),
            (SettingsChange::LongLeasesEnded { version: 1 }, Err(Refusal::Stale), 1000, 9000),
            (SettingsChange::LongLeasesEnded { version: 2 }, Ok(()), 1000, 1000),
        ] {
            assert_eq!(Settings::apply(&mut settings, change), result, "{change:?}");
            let now = settings.unwrap();
            let lengths = (now.failure_timeout().lease_ms(), now.longest_lease().lease_ms());
            assert_eq!((lengths, now.hash_seed), ((timeout_ms, longest_ms), 7), "{change:?}");
        }
    }
}
