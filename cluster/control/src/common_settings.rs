//! Defines the *common settings*: those that each node has for itself, but that should be the same on all nodes. If
//! they differ, the cache behaves differently after a failover. Along with them, a node reports what it has not applied.

use ringlane_cluster_core::wire::{Malformed, Reader, Wire, fields, write_list, write_text};

const SETTINGS_MAX: usize = 16;

/// A longer name or value is cut off.
const TEXT_BYTES_MAX: usize = 512;

/// One node's values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommonSettings(Vec<CommonSetting>);

/// The texts of `LiveOptions::unapplied`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unapplied(Vec<Text>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct CommonSetting {
    name: Text,
    value: Text,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Text(String);

impl CommonSettings {
    /// Takes the names and values as operators read them, so no value may hold a secret.
    pub fn new(settings: impl IntoIterator<Item = (String, String)>) -> Self {
        let setting =
            |(name, value)| CommonSetting { name: Text::new(name), value: Text::new(value) };
        Self(settings.into_iter().take(SETTINGS_MAX).map(setting).collect())
    }

    /// A warning for each setting that has another value on the other node. A node of another version may compare other
    /// settings, and those are skipped.
    pub(crate) fn differences(
        &self,
        address: &str,
        other: &Self,
        other_address: &str,
    ) -> Vec<String> {
        let difference = |CommonSetting { name, value }: &CommonSetting| {
            let theirs = other.0.iter().find(|it| it.name == *name && it.value != *value)?;
            Some(format!(
                "{address} has {0} {1}, but {other_address} has {0} {2}: give all nodes the same configuration",
                name.0, value.0, theirs.value.0
            ))
        };
        self.0.iter().filter_map(difference).collect()
    }
}

impl Unapplied {
    pub fn new(texts: Vec<String>) -> Self {
        Self(texts.into_iter().take(SETTINGS_MAX).map(Text::new).collect())
    }

    pub fn texts(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|text| text.0.as_str())
    }
}

impl Text {
    fn new(mut text: String) -> Self {
        while text.len() > TEXT_BYTES_MAX {
            text.pop();
        }
        Self(text)
    }
}

impl Wire<'_> for Text {
    fn write(&self, out: &mut Vec<u8>) {
        write_text(&self.0, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        from.text(TEXT_BYTES_MAX).map(Self)
    }
}

fields! { CommonSetting { name, value } }

impl Wire<'_> for CommonSettings {
    fn write(&self, out: &mut Vec<u8>) {
        write_list(&self.0, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        from.list(SETTINGS_MAX).map(Self)
    }
}

impl Wire<'_> for Unapplied {
    fn write(&self, out: &mut Vec<u8>) {
        write_list(&self.0, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        from.list(SETTINGS_MAX).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use ringlane_cluster_core::wire::bytes_of;

    use super::*;

    #[test]
    fn too_many_and_too_long_settings_still_reach_the_other_node() {
        let many = (0..=SETTINGS_MAX)
            .map(|it| (it.to_string(), format!("a{}", "é".repeat(TEXT_BYTES_MAX))));
        let settings = CommonSettings::new(many);
        let read = CommonSettings::read(&mut Reader::new(&bytes_of(&settings)));
        assert_eq!(read.as_ref(), Ok(&settings));
        let other =
            CommonSettings::new(["3", "unknown"].map(|name| (name.to_owned(), "b".to_owned())));
        assert_eq!(settings.differences("one:1", &other, "two:2").len(), 1);
    }
}
