//! This file keeps the cluster-wide settings that this node was given and the Raft log lacks. The node's settings show those
//! values, and otherwise the values of the log.

use ringlane_cluster_core::settings::{
    Copies, FailureTimeout, Setting, SettingValues, Settings as LoggedSettings, SettingsUpdate,
};
use ringlane_settings::{Settings, row_named};

#[derive(Default)]
pub(super) struct PendingSettings {
    /// It is None while the node replays the log.
    logged: Option<LoggedSettings>,
    /// The values of the start count only if the cluster has none. Otherwise a restart with an old file would undo a change.
    configured: SettingValues,
    /// The values of CONFIG SET.
    accepted: SettingValues,
    /// The version of the log's settings at the last CONFIG SET.
    accepted_at: Option<u64>,
}

impl PendingSettings {
    pub fn new(settings: &Settings) -> Self {
        let given = shown(settings).into_iter().filter(|it| !Setting::DEFAULTS.contains(it));
        Self { configured: given.collect(), ..Self::default() }
    }

    /// Takes the cluster-wide values of a CONFIG SET that has succeeded. Returns whether there were any.
    pub fn accept(&mut self, pairs: &[(&str, &str)], settings: &Settings) -> bool {
        let pair_of = |kind: &Setting| {
            pairs
                .iter()
                .find(|(name, _)| row_named(name).is_some_and(|row| row.name == kind.words().0))
        };
        let shared: Vec<_> = Setting::DEFAULTS.iter().filter_map(pair_of).copied().collect();
        // They are set again, because `follow` may have replaced them since.
        if shared.is_empty() || settings.set(&shared).is_err() {
            return false;
        }
        let values = shown(settings).into_iter().filter(|it| pair_of(it).is_some());
        self.accepted = self.accepted.each().chain(values).collect();
        self.accepted_at = self.logged.as_ref().map(LoggedSettings::version);
        self.configured.retain(|it| self.accepted.get(it).is_none());
        self.follow(self.logged, settings);
        true
    }

    /// Takes the settings of a table, and installs those for which no value is pending.
    pub fn follow(&mut self, logged: Option<LoggedSettings>, settings: &Settings) {
        self.logged = logged;
        let Some(logged) = logged else { return };
        // The table may have been old at the time, but under protocol 3 an equal value makes no newer version.
        if self.accepted_at != Some(logged.version()) || logged.protocol < 4 {
            self.accepted.retain(|it| logged.given(it) != Some(it));
        }
        for own in self.configured.each() {
            if let Some(given) = logged.given(own).filter(|given| *given != own) {
                let ((name, own), (_, given)) = (own.words(), given.words());
                tracing::warn!(
                    "this node was started with {name} {own}, but the cluster's {name} {given} applies: \
                     change it with CONFIG SET, or update this node's configuration"
                );
            }
        }
        self.configured.retain(|it| logged.given(it).is_none());
        for (own, default) in shown(settings).into_iter().zip(Setting::DEFAULTS) {
            let valid = self.values().get(own).or(logged.given(own)).unwrap_or(default);
            if valid != own {
                let (name, value) = valid.words();
                if let Err(error) = settings.set(&[(name, &value)]) {
                    tracing::warn!(%error, "cannot apply a cluster-wide setting to this node's configuration");
                }
            }
        }
    }

    /// The change that records the pending values, as far as the cluster's protocol has them.
    pub fn update(&self) -> Option<SettingsUpdate> {
        let (logged, mut values) = (self.logged?, self.values());
        values.retain(|it| it.protocol() <= logged.protocol);
        values.each().next().map(|_| SettingsUpdate { based_on: logged.version(), values })
    }

    fn values(&self) -> SettingValues {
        self.configured.each().chain(self.accepted.each()).collect()
    }
}

/// This node's values, in the order of `Setting::DEFAULTS`.
fn shown(settings: &Settings) -> [Setting; Setting::DEFAULTS.len()] {
    let live = settings.live();
    let timeout = FailureTimeout::from_ms(live.failure_timeout_ms);
    [
        Setting::FailureTimeout(timeout.expect("the setting has the same range")),
        Setting::ForgetAfter(live.forget_after_seconds),
        Setting::Copies(Copies::new(live.copies.into()).expect("the setting has the same choices")),
        Setting::BalanceLoad(live.balances_load),
    ]
}

#[cfg(test)]
mod tests {
    use ringlane_cluster_core::settings::SettingsChange;
    use ringlane_settings::{Machine, Sources};

    use super::*;

    fn started_with(seconds: &str) -> (PendingSettings, Settings) {
        let machine = Machine { cores: vec![0], cpus: 1, memory_bytes: 1 << 30 };
        let settings = Settings::load(machine, &Sources::default()).unwrap();
        assert_eq!(shown(&settings), Setting::DEFAULTS);
        settings.set(&[("forget-after", seconds)]).unwrap();
        (PendingSettings::new(&settings), settings)
    }

    #[test]
    fn a_value_of_the_start_counts_once_and_config_set_counts_always() {
        for protocol in [3, 4] {
            let mut cluster = None;
            let mut apply = |change| {
                LoggedSettings::apply(&mut cluster, change).unwrap();
                cluster
            };
            let set = |seconds| SettingsChange::Set(Setting::ForgetAfter(seconds));
            let state = |pending: &PendingSettings, settings: &Settings| {
                let seconds = settings.live().forget_after_seconds;
                let update = pending.update();
                assert!(
                    update.is_none_or(|it| it.values.each().eq([Setting::ForgetAfter(seconds)]))
                );
                (seconds, update.is_some())
            };
            let (mut pending, settings) = started_with("40");
            pending.follow(apply(SettingsChange::Upgrade { protocol, hash_seed: 0 }), &settings);
            assert_eq!(state(&pending, &settings), (40, true));
            pending.follow(apply(set(30)), &settings);
            assert_eq!(state(&pending, &settings), (30, false));

            assert!(!pending.accept(&[("timeout", "1")], &settings));
            assert!(pending.accept(&[("forget-after", "30")], &settings));
            assert_eq!(state(&pending, &settings), (30, protocol == 4), "the table may be old");
            assert!(pending.accept(&[("FORGET-AFTER", "50")], &settings));
            for (logged, expected) in [(60, (50, true)), (50, (50, false)), (70, (70, false))] {
                pending.follow(apply(set(logged)), &settings);
                assert_eq!(state(&pending, &settings), expected);
            }
        }
    }
}
