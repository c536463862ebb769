//! This file encodes the parts of messages that also travel between nodes (`docs/cluster-formats.md`).

use ringlane_base::SHARD_COUNT;
use ringlane_base::wire::{Malformed, Reader, Wire, choices, fields, write_list};

use crate::exec_options::Mark;
use crate::lane_message::{Await, Returned, Settle};
use crate::notes::{Kind, Load, Signal};
use crate::waits::{LeaseEvent, LeaseId, LeaseOrder, Unblock, WatchId};

fields! {
    WatchId { client, round }
    LeaseId { token, slot }
    Returned { version, is_late }
}

choices! {
    Signal { 0 Mark { is_idle } 1 Passed 2 Pause(load) 3 Resume(load) }
    Load { 0 Scripts 1 Writes }
    Unblock { 0 Timeout 1 Error 2 Gone }
    Kind { 0 Channel 1 Pattern 2 Shard }
    LeaseEvent { 0 Held { lease, left_ms } 1 Awaited { lease, number, is_own } 2 Queued }
    LeaseOrder { 0 StopWaiting(number) 1 Release { client } 2 Disown { client, token } }
}

impl Wire<'_> for Mark {
    fn write(&self, out: &mut Vec<u8>) {
        self.connection.write(out);
        (self.remember, self.noloop).write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (connection, (remember, noloop)) = Wire::read(from)?;
        Ok(Self { connection, remember, noloop, number: None })
    }
}

/// The marker for an `Await` with epochs. It takes the position of the optional `journals` byte, which is 0 or 1.
const WITH_EPOCHS: u8 = 2;

impl Wire<'_> for Await {
    fn write(&self, out: &mut Vec<u8>) {
        self.gather.write(out);
        write_list(&self.shards, out);
        self.replicas.write(out);
        self.timeout_ms.write(out);
        if let Some(epochs) = self.epochs {
            WITH_EPOCHS.write(out);
            (self.journals, epochs).write(out);
        } else if let Some(needs_local) = self.journals {
            needs_local.write(out);
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut wanted = Self {
            gather: Wire::read(from)?,
            shards: from.list(SHARD_COUNT)?,
            replicas: Wire::read(from)?,
            timeout_ms: Wire::read(from)?,
            ..Self::default()
        };
        if from.passes(WITH_EPOCHS) {
            (wanted.journals, wanted.epochs) = (Wire::read(from)?, Some(Wire::read(from)?));
        } else if !from.is_empty() {
            wanted.journals = Some(Wire::read(from)?);
        }
        Ok(wanted)
    }
}

impl Wire<'_> for Settle {
    fn write(&self, out: &mut Vec<u8>) {
        self.version.write(out);
        write_list(&self.shards, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self { version: Wire::read(from)?, shards: from.list(SHARD_COUNT)? })
    }
}
