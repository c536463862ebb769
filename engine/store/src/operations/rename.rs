//! This module implements RENAME, MOVE and COPY. If both keys are in one slot, a replica has both, so the effect names
//! the source key instead of carrying the value, unless the replica may hold that on its disk.

use ringlane_entries::metadata::Intent;
use ringlane_entries::{IfFull, Written};
use ringlane_regions as regions;

use crate::write::FollowUp;
use crate::{Effect, Expiry, Exported, Key, OutOfMemory, OwnedValue, Removal, Store, TypeName};

impl Store {
    /// Moves the value and expiry of `from` to `to`, replacing what `to` held. Returns false if `from` does not exist.
    ///
    /// # Errors
    /// `OutOfMemory`: nothing changed, except for evictions that did not suffice.
    pub fn rename(&mut self, from: &Key<'_>, to: &Key<'_>) -> Result<bool, OutOfMemory> {
        let Some(exported) = self.export(from) else { return Ok(false) };
        let follow_up = self.write_carried(to, &exported)?;
        let is_readable = !self.is_spilled(from);
        // Making room may have evicted it, which is already recorded.
        let was_there = self.replaying(|store| store.remove(from, Removal::Deleted));
        self.note_written(from);
        if was_there && is_readable && from.slot == to.slot {
            self.entries.record(&Effect::Rename { from: (*from).into(), key: (*to).into() });
            self.follow_up(to, Written::Elsewhere, follow_up);
        } else {
            self.record_written(to, Written::Elsewhere, follow_up);
            if was_there {
                self.entries
                    .record(&Effect::Remove { key: (*from).into(), cause: Removal::Deleted });
            }
        }
        regions::publish_deletion(self, from);
        Ok(true)
    }

    /// `to` gets a copy of value and expiry of `from`, whatever it had. False: there is no `from`.
    ///
    /// # Errors
    /// As for `rename`.
    pub fn copy(&mut self, from: &Key<'_>, to: &Key<'_>) -> Result<bool, OutOfMemory> {
        let Some(mut exported) = self.export(from) else { return Ok(false) };
        // Else the first change of either key would copy all of it.
        exported.value.unshare();
        let follow_up = self.write_carried(to, &exported)?;
        if from.slot == to.slot && self.exists(from) && !self.is_spilled(from) {
            self.entries.record(&Effect::Copy { from: (*from).into(), key: (*to).into() });
            self.follow_up(to, Written::Elsewhere, follow_up);
        } else {
            self.record_written(to, Written::Elsewhere, follow_up);
        }
        Ok(true)
    }

    /// Writes the value, expiry and metadata without recording an effect. If either key had a stamp, it is renewed.
    fn write_carried(
        &mut self,
        to: &Key<'_>,
        exported: &Exported,
    ) -> Result<FollowUp, OutOfMemory> {
        let expiry = exported.expiry.map_or(Expiry::Never, Expiry::At);
        let intent = Intent::Carried(exported.metadata.as_deref());
        let is_hash =
            matches!(&exported.value, OwnedValue::Collection(it) if it.type_name == TypeName::Hash);
        let found = self.find_live(to);
        let (_, follow_up) = self.with_payload(&exported.value, |store, payload| {
            store.store_with_metadata(to, found, payload, expiry, intent, IfFull::Refuse)
        })?;
        if is_hash {
            self.entries.schedule_fields_of(to);
        }
        self.note_written(to);
        Ok(follow_up)
    }
}
