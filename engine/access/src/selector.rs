//! Defines a selector, which is one set of permissions, and reads and writes its rules.

use crate::commands::Commands;
use crate::databases::Databases;
use crate::error::Cause;
use crate::patterns::{Patterns, Rights};
use crate::syntax::{self, PubsubDefault, Source};

/// The fields that ACL GETUSER shows for a selector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SelectorDescription {
    pub commands: Vec<u8>,
    /// The rules for tags follow those for keys, because clients expect no other fields.
    pub keys: Vec<u8>,
    pub channels: Vec<u8>,
    pub databases: Vec<u8>,
}

#[derive(Clone)]
pub struct Selector {
    pub commands: Commands,
    pub keys: Patterns,
    /// The tags that it may invalidate without the right to write all keys.
    pub tags: Patterns,
    pub channels: Patterns,
    pub databases: Databases,
}

impl Selector {
    pub fn new(source: Source) -> Self {
        let has_channels = source == Source::Input(PubsubDefault::AllChannels);
        Self {
            commands: Commands::none(),
            keys: Patterns::default(),
            tags: Patterns::default(),
            channels: if has_channels { Patterns::all() } else { Patterns::default() },
            databases: Databases::All,
        }
    }

    /// Reads the rules between a pair of parentheses.
    pub fn parse(rules: &[u8], source: Source) -> Result<Self, Cause> {
        let mut selector = Self::new(source);
        for rule in syntax::words(rules).filter(|rule| !rule.is_empty()) {
            selector.apply(rule, source)?;
            // In an ACL file, this rule would end the selector, and the following ones would apply to the user.
            if rule.ends_with(b")") {
                return Err(Cause::Syntax);
            }
        }
        Ok(selector)
    }

    /// After an error, the selector must be discarded.
    pub fn apply(&mut self, rule: &[u8], source: Source) -> Result<(), Cause> {
        match &rule.to_ascii_lowercase()[..] {
            b"allkeys" | b"~*" => self.keys = Patterns::all(),
            b"resetkeys" => (self.keys, self.tags) = Default::default(),
            b"allchannels" | b"&*" => self.channels = Patterns::all(),
            b"resetchannels" => self.channels = Patterns::default(),
            b"allcommands" | b"+@all" => self.commands = Commands::all(),
            b"nocommands" | b"-@all" => self.commands = Commands::none(),
            b"alldbs" => self.databases = Databases::All,
            b"resetdbs" => self.databases = Databases::Only(Vec::new()),
            [b'd', b'b', b'=', list @ ..] => self.databases = Databases::parse(list)?,
            [b'%', b't', b'~', ..] => self.tags.add_tag(&rule[3..])?,
            [b'~' | b'%', ..] => self.keys.add_key_rule(rule)?,
            [b'&', ..] => self.channels.add_channel(&rule[1..])?,
            lower_case @ [b'+' | b'-', ..] => self.commands.apply(lower_case, source)?,
            _ => return Err(Cause::Syntax),
        }
        Ok(())
    }

    pub fn is_unrestricted(&self) -> bool {
        self.commands.allows_all() && self.channels.is_all() && self.covers(b"", Rights::BOTH)
    }

    /// Whether it grants what is needed for every key with this prefix, in all databases.
    pub fn covers(&self, prefix: &[u8], needed: Rights) -> bool {
        self.databases.allows_all() && self.keys.covers(prefix, needed)
    }

    pub fn describe(&self) -> SelectorDescription {
        let mut keys = vec![self.keys.describe(b'~')];
        keys.retain(|rules| !rules.is_empty());
        keys.extend(self.tags.granting(Rights::NONE).map(|pattern| [b"%T~", pattern].concat()));
        SelectorDescription {
            commands: self.commands.describe(),
            keys: keys.join(&b' '),
            channels: self.channels.describe(b'&'),
            databases: self.databases.describe(),
        }
    }

    /// The rules that make this selector, under either `acl-pubsub-default`.
    pub fn rules(&self) -> Vec<u8> {
        let SelectorDescription { commands, keys, channels, databases } = self.describe();
        let reset: &[u8] = if self.channels.is_all() { b"" } else { b"resetchannels" };
        let databases: &[u8] = if databases.is_empty() { b"resetdbs" } else { &databases };
        let mut parts = vec![&keys[..], reset, &channels, databases, &commands];
        parts.retain(|part| !part.is_empty());
        parts.join(&b' ')
    }
}
