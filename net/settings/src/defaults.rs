//! Defines the sets of defaults that the setting `defaults` selects. A set lies above the defaults of the table, and
//! below every file, variable and argument.

use ringlane_store::Policy;

use crate::file::Entry;
use crate::settings::Values;
use crate::sources::{Origin, SourceError, apply};
use crate::table::{Id, Machine, ROWS, row_named};

/// Every IPv4 address, and every IPv6 address if the host has any.
pub(crate) const ALL_ADDRESSES: &str = "* -::*";
const SAVE_POINTS_OF_REDIS: &str = "3600 1 300 100 60 10000";

/// Whose defaults apply to the settings that are not given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defaults {
    Ringlane,
    /// No key is evicted, snapshots are saved, and the server does not start unless it can load and write its files.
    Redis,
    /// Like `Redis`, and other hosts can connect without a password, as with Redis's container image.
    RedisImage,
}

impl Defaults {
    pub(crate) const ALL: [Self; 3] = [Self::Ringlane, Self::Redis, Self::RedisImage];

    /// The value of the setting.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ringlane => "ringlane",
            Self::Redis => "redis",
            Self::RedisImage => "redis-image",
        }
    }

    pub(crate) fn of(values: &Values) -> Self {
        let is_chosen = |set: &Self| set.name() == values.choice(Id::Defaults);
        Self::ALL.into_iter().find(is_chosen).expect("the choices are these names")
    }

    /// The set that the last of these entries about it selects.
    pub(crate) fn selected_by(entries: &[Entry], machine: &Machine) -> Result<Self, SourceError> {
        let selects = |entry: &&Entry| row_named(&entry.name).is_some_and(|it| it.is(Id::Defaults));
        let mut values = Values::defaults(machine);
        apply(entries.iter().filter(selects).cloned().collect(), &mut values, machine)?;
        Ok(Self::of(&values))
    }

    /// The values in which this set differs from the table.
    pub(crate) fn entries(self) -> Vec<Entry> {
        let of_redis = [
            (Id::MaxmemoryPolicy, Policy::NoEviction.name()),
            (Id::Save, SAVE_POINTS_OF_REDIS),
            (Id::StopWritesOnBgsaveError, "yes"),
            (Id::DamagedFiles, "stop"),
        ];
        let of_image = [(Id::Bind, ALL_ADDRESSES), (Id::ProtectedMode, "no")];
        let pairs = match self {
            Self::Ringlane => Vec::new(),
            Self::Redis => of_redis.to_vec(),
            Self::RedisImage => [&of_redis[..], &of_image].concat(),
        };
        let entry = |(id, text): (Id, &str)| Entry {
            name: ROWS[id as usize].name.to_owned(),
            text: text.to_owned(),
            origin: Origin::File { path: String::new(), line: 0 },
        };
        pairs.into_iter().map(entry).collect()
    }

    /// What every setting is if only this set is selected.
    pub(crate) fn values(self, machine: &Machine) -> Values {
        let mut values = Values::defaults(machine);
        apply(self.entries(), &mut values, machine).expect("they are valid, held by a test");
        values
    }
}

/// Whether the lane ports stay on loopback. Redis's image has one port, so others are opened only on request.
pub(crate) fn are_lane_ports_local(values: &Values) -> bool {
    Defaults::of(values) == Defaults::RedisImage
        && !values.is_in_cluster()
        && [Id::LanePortBase, Id::TlsLanePortBase].iter().all(|id| values.integer(*id) == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_set_is_valid() {
        let machine = Machine { cores: vec![0], cpus: 1, memory_bytes: 1000 };
        for set in Defaults::ALL {
            let saves = !set.values(&machine).text(Id::Save).is_empty();
            assert_eq!(saves, set != Defaults::Ringlane);
        }
    }
}
