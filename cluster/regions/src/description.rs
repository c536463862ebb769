//! This module describes a region to those that pull from it, and checks whether two regions fit together.

use ringlane_base::wire::{Malformed, Reader, Wire, write_list, write_text};
use ringlane_store::regions::RegionMode;
use ringlane_store::{CLASSES_MAX, Class, Classes, check_name};

use crate::failure::Failure;

/// The longest name, prefix or policy that is decoded.
const TEXT_BYTES_MAX: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    pub name: Option<String>,
    /// A number that all lanes of a region share. It distinguishes a link to itself from a duplicate name.
    pub id: u64,
}

/// A change of the description ends all sessions, so it is checked only when a session begins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Description {
    pub identity: Identity,
    classes: Vec<SharedClass>,
}

/// What all regions must agree on about a class.
#[derive(Clone, Debug, PartialEq, Eq)]
struct SharedClass {
    name: String,
    prefix: String,
    /// The options `regions` and `home`, as they are written in `CLASS SET`.
    policy: String,
}

impl Description {
    pub fn new(identity: Identity, classes: &Classes) -> Self {
        let shared = classes.all().iter().filter(|class| is_shared(class, classes));
        Self { identity, classes: shared.map(SharedClass::of).collect() }
    }

    /// Checks that this region may take data from `sender`, which it has reached by the link of this name.
    pub fn check(&self, link: &str, sender: &Self) -> Result<(), Failure> {
        let Some(name) = &sender.identity.name else { return Err(Failure::Unnamed) };
        if sender.identity == self.identity {
            return Err(Failure::Itself);
        }
        if sender.identity.name == self.identity.name {
            return Err(Failure::DuplicateName(name.clone()));
        }
        if name != link {
            return Err(Failure::OtherName(name.clone()));
        }
        let mut names = self.classes.iter().chain(&sender.classes).map(|class| &class.name);
        names.find(|name| self.class(name) != sender.class(name)).map_or(Ok(()), |name| {
            let [here, there] = [self, sender].map(|region| {
                region
                    .class(name)
                    .map_or_else(|| "is missing or local".to_owned(), SharedClass::text)
            });
            Err(Failure::ClassDiffers { name: name.clone(), here, there })
        })
    }

    fn class(&self, name: &str) -> Option<&SharedClass> {
        self.classes.iter().find(|class| class.name == name)
    }
}

/// A local class matters only if it takes keys away from a class that is replicated.
fn is_shared(class: &Class, classes: &Classes) -> bool {
    let is_replicated = |class: &Class| class.regions != RegionMode::Local;
    // The classes are sorted by prefix, so the last one that encloses this class is the nearest.
    let encloses =
        |outer: &&Class| outer.name() != class.name() && class.prefix().starts_with(outer.prefix());
    is_replicated(class) || classes.all().iter().rfind(encloses).is_some_and(is_replicated)
}

impl SharedClass {
    fn of(class: &Class) -> Self {
        let home = class.home.as_ref().map_or_default(|home| format!(" home {home}"));
        let policy = format!("regions {}{home}", class.regions.name());
        Self { name: class.name().to_owned(), prefix: class.prefix().to_owned(), policy }
    }

    fn text(&self) -> String {
        format!(
            "has the prefix '{}' and '{}'",
            self.prefix.escape_debug(),
            self.policy.escape_debug()
        )
    }
}

/// Reads a name that is safe to show in a message. It may be empty.
fn read_name(from: &mut Reader<'_>) -> Result<String, Malformed> {
    let name = from.text(TEXT_BYTES_MAX)?;
    if name.is_empty() || check_name("region", &name).is_ok() {
        Ok(name)
    } else {
        Err(Malformed::Meaningless)
    }
}

impl Wire<'_> for Description {
    fn write(&self, out: &mut Vec<u8>) {
        write_text(self.identity.name.as_deref().unwrap_or_default(), out);
        self.identity.id.write(out);
        write_list(&self.classes, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let name = Some(read_name(from)?).filter(|name| !name.is_empty());
        let identity = Identity { name, id: Wire::read(from)? };
        Ok(Self { identity, classes: from.list(CLASSES_MAX)? })
    }
}

impl Wire<'_> for SharedClass {
    fn write(&self, out: &mut Vec<u8>) {
        for text in [&self.name, &self.prefix, &self.policy] {
            write_text(text, out);
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            name: read_name(from)?,
            prefix: from.text(TEXT_BYTES_MAX)?,
            policy: from.text(TEXT_BYTES_MAX)?,
        })
    }
}
