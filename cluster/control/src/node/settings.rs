//! Keeps this node's settings and the cluster's in step. A value that an operator sets here goes into the Raft log,
//! and a value from the log is shown here.

use ringlane_cluster_core::settings::{Setting, Settings};

use crate::live::{LiveOptions, SharedSettings};

/// A value that this node wants the cluster to have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Desired {
    /// It was given at the start, and counts only if the cluster has none yet. Otherwise every restart with an
    /// outdated file would undo a change.
    AtStart(Setting),
    Set(Setting),
}

#[derive(Debug)]
pub struct SettingsSync {
    /// This node's values when they were last looked at.
    known: [Setting; 4],
    desired_values: [Option<Desired>; 4],
}

impl SettingsSync {
    pub fn new(shared_settings: SharedSettings) -> Self {
        let (known, defaults) = (shared_settings.each(), SharedSettings::default().each());
        let desired =
            |at: usize| (known[at] != defaults[at]).then_some(Desired::AtStart(known[at]));
        Self { known, desired_values: std::array::from_fn(desired) }
    }

    /// Compares the node's values with those of a table that is up to date. Returns what the leader is to be asked for.
    pub fn step(&mut self, live: &dyn LiveOptions, cluster: &Settings) -> Vec<Setting> {
        let values =
            live.shared_settings().each().into_iter().zip(SharedSettings::default().each());
        let mut wanted = Vec::new();
        for ((own, default), (known, desired)) in
            values.zip(self.known.iter_mut().zip(&mut self.desired_values))
        {
            if std::mem::replace(known, own) != own {
                *desired = Some(Desired::Set(own));
            }
            let given = cluster.given(own);
            match (*desired, given) {
                (Some(Desired::Set(setting)), _) if given != Some(setting) => wanted.push(setting),
                (Some(Desired::AtStart(setting)), None) => wanted.push(setting),
                _ if given.unwrap_or(default) == own => *desired = None,
                _ => {
                    *known = given.unwrap_or(default);
                    if desired.take().is_some() {
                        let (own, known) = (words(own), words(*known));
                        tracing::warn!(
                            "this node was started with {own}, but the cluster's {known} applies: \
                             change it with CONFIG SET, or update this node's configuration"
                        );
                    }
                    live.adopt(*known);
                }
            }
        }
        wanted
    }
}

pub fn words(setting: Setting) -> String {
    match setting {
        Setting::FailureTimeout(timeout) => format!("failure-timeout {}", timeout.lease_ms()),
        Setting::ForgetAfter(seconds) => format!("forget-after {seconds}"),
        Setting::Copies(copies) => format!("copies {}", copies.count()),
        Setting::BalanceLoad(is_on) => format!("balance-load {}", if is_on { "yes" } else { "no" }),
    }
}

#[cfg(test)]
mod tests {
    use ringlane_cluster_core::settings::SettingsChange;

    use super::*;
    use crate::live::PlainOptions;

    #[test]
    fn a_value_of_the_start_counts_once_and_config_set_counts_always() {
        let mut cluster = None;
        let mut apply = |change| {
            Settings::apply(&mut cluster, change).unwrap();
            cluster.unwrap()
        };
        let started_with = |seconds| {
            let live = PlainOptions::new("");
            live.adopt(Setting::ForgetAfter(seconds));
            (SettingsSync::new(live.shared_settings()), live)
        };
        let new = apply(SettingsChange::Upgrade { protocol: 3, hash_seed: 0 });
        let (mut first, live) = started_with(30);
        assert_eq!(first.step(&live, &new), [Setting::ForgetAfter(30)]);
        let set = apply(SettingsChange::Set(Setting::ForgetAfter(30)));
        assert_eq!(first.step(&live, &set), []);

        let (mut second, live) = started_with(40);
        assert_eq!(second.step(&live, &set), []);
        assert_eq!(live.shared_settings().forget_after_seconds, 30);
        assert_eq!(second.step(&live, &set), []);
        live.adopt(Setting::ForgetAfter(50));
        for _ in 0..2 {
            assert_eq!(second.step(&live, &set), [Setting::ForgetAfter(50)]);
        }
    }
}
