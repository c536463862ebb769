//! This module replays keys without their values. In the scratch store, each key is a list that says where the effects are
//! that have made its value, which are its *history*. Renames, flushes, expiries and tags work on that list as on any value.
//!
//! The list has an element for each *run*: effects on one value between which nothing else changes any value.

use std::io;

use ringlane_base::wire::{Reader, bytes_of, read_whole};
use ringlane_base::{Database, Now};
use ringlane_store::types::{CollectionType, End, List, ListChange};
use ringlane_store::{Effect, Name, Store, TypeName, Value};

use super::pieces::{Pieces, Position};
use super::scratch::{malformed, replayed};

/// Replays the effects on an empty store, with a history in the place of each value.
pub fn replay(pieces: Pieces<'_>, store: &mut Store) -> io::Result<()> {
    let mut run = Run::default();
    pieces.visit(Position::default(), |step| {
        let (key, type_name) = match run.follow(&step.effect) {
            Role::Extends => return Ok(true),
            Role::Other => return apply(store, step.usage, &step.effect),
            Role::Begins(key, type_name) => (key, type_name),
        };
        let element = &bytes_of(&(step.position, type_name));
        let push = bytes_of(&ListChange::Push { end: End::Back, element });
        let (type_name, changes) = (TypeName::List, Reader::new(&push));
        let stand_in = if let Effect::Text { expiry, .. }
        | Effect::Integer { expiry, .. }
        | Effect::Collection { expiry, .. } = step.effect
        {
            Effect::Collection { key, type_name, expiry, changes }
        } else {
            Effect::Edit { key, type_name, changes }
        };
        apply(store, step.usage, &stand_in)
    })
}

fn apply(store: &mut Store, usage: Option<u8>, effect: &Effect<'_>) -> io::Result<bool> {
    if let Some(bits) = usage {
        replayed(store.apply(&Effect::Usage { bits }))?;
    }
    replayed(store.apply(effect))?;
    store.free_removed();
    Ok(true)
}

pub struct History<'a> {
    pieces: Pieces<'a>,
    type_name: TypeName,
    runs: Vec<Position>,
}

impl<'a> History<'a> {
    /// Reads a value of the store on which these pieces were replayed.
    pub fn of(value: Value<'_>, pieces: Pieces<'a>) -> io::Result<Self> {
        let Value::Collection(view) = value else { unreachable!("every value is a list") };
        let (mut type_name, mut runs) = (None, Vec::new());
        for element in List::view(view.body, Now::default()).iter() {
            let (position, own) = read_whole(&element.to_vec()).map_err(|_| malformed())?;
            // A store ignores the changes of another type.
            if *type_name.get_or_insert(own) == own {
                runs.push(position);
            }
        }
        Ok(Self { pieces, type_name: type_name.ok_or_else(malformed)?, runs })
    }

    pub fn type_name(&self) -> TypeName {
        self.type_name
    }

    /// Passes on the effects. Only the first can replace the value, and all are of its type.
    pub fn visit(&self, mut take: impl FnMut(&Effect<'_>) -> io::Result<()>) -> io::Result<()> {
        self.runs.iter().try_for_each(|start| {
            let (mut run, mut has_begun) = (Run::default(), false);
            self.pieces.visit(*start, |step| match run.follow(&step.effect) {
                Role::Begins(..) if std::mem::replace(&mut has_begun, true) => Ok(false),
                Role::Begins(..) | Role::Extends => take(&step.effect).map(|()| true),
                Role::Other => Ok(run.0.is_some()),
            })
        })
    }
}

/// What an effect is to the runs.
enum Role<'a> {
    Begins(Name<'a>, TypeName),
    Extends,
    Other,
}

/// The key and the type of the run that has not ended.
#[derive(Default)]
struct Run(Option<(Database, Box<[u8]>, TypeName)>);

impl Run {
    fn follow<'a>(&mut self, effect: &Effect<'a>) -> Role<'a> {
        let (key, type_name, replaces) = match *effect {
            Effect::Text { key, .. } | Effect::Integer { key, .. } => (key, TypeName::String, true),
            Effect::Patch { key, .. } => (key, TypeName::String, false),
            Effect::Collection { key, type_name, .. } => (key, type_name, true),
            Effect::Edit { key, type_name, .. } => (key, type_name, false),
            Effect::Expire { .. }
            | Effect::Updated { .. }
            | Effect::Metadata { .. }
            | Effect::Slide { .. }
            | Effect::Spill { .. }
            | Effect::Clock { .. }
            | Effect::Record { .. }
            | Effect::Summary { .. }
            | Effect::Progress { .. } => return Role::Other,
            // Ending a run is always correct, so a new kind of effect needs no arm.
            _ => {
                self.0 = None;
                return Role::Other;
            }
        };
        let open =
            self.0.as_ref().map(|(database, name, type_name)| (*database, &**name, *type_name));
        if !replaces && open == Some((key.database, key.bytes, type_name)) {
            return Role::Extends;
        }
        self.0 = Some((key.database, key.bytes.into(), type_name));
        Role::Begins(key, type_name)
    }
}
