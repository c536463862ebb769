//! Records what client-side caching shares with the lanes of other nodes, for clients at the main port in the layout
//! `spread`. All of it depends on the request link to such a lane, and is forgotten on both sides when that is lost.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use bytes::Bytes;
use ringlane_base::LaneId;
use ringlane_io::ring::ConnectionId;
use ringlane_message::mailer::Mailer;
use ringlane_message::notes::Note;

use crate::prefixes::PREFIXES_PER_SLICE;

/// This lane's clients that may cache the keys of other nodes.
#[derive(Default)]
pub struct OwnClients {
    clients: HashSet<ConnectionId>,
    /// Their prefixes, each with the number of its clients.
    prefixes: BTreeMap<Bytes, usize>,
    /// The peers that know these prefixes.
    informed: BTreeSet<LaneId>,
}

impl OwnClients {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    pub fn has(&self, id: ConnectionId) -> bool {
        self.clients.contains(&id)
    }

    /// Adds a client, or more prefixes of a known one.
    pub fn add(&mut self, id: ConnectionId, prefixes: &[Bytes], mailer: &mut Mailer) {
        self.clients.insert(id);
        self.count(prefixes, true, mailer);
    }

    /// Returns whether the connection was such a client.
    pub fn remove<'a>(
        &mut self,
        id: ConnectionId,
        prefixes: impl IntoIterator<Item = &'a Bytes>,
        mailer: &mut Mailer,
    ) -> bool {
        let is_known = self.clients.remove(&id);
        if is_known {
            self.count(prefixes, false, mailer);
        }
        is_known
    }

    /// Sends all prefixes to those of these peers that do not know them. Returns whether there was such a peer.
    pub fn inform(&mut self, peers: impl Iterator<Item = LaneId>, mailer: &mut Mailer) -> bool {
        let before = self.informed.len();
        for peer in peers.filter(|peer| !self.prefixes.is_empty() && self.informed.insert(*peer)) {
            let all: Vec<_> = self.prefixes.keys().map(|it| (it.clone(), true)).collect();
            post(peer, &all, mailer);
        }
        self.informed.len() > before
    }

    pub fn forget(&mut self, peer: LaneId) {
        self.informed.remove(&peer);
    }

    pub fn count<'a>(
        &mut self,
        prefixes: impl IntoIterator<Item = &'a Bytes>,
        is_added: bool,
        mailer: &mut Mailer,
    ) {
        let mut changes = Vec::new();
        for prefix in prefixes {
            let before = self.prefixes.remove(prefix).unwrap_or(0);
            let after = if is_added { before + 1 } else { before.saturating_sub(1) };
            self.prefixes.extend((after > 0).then(|| (prefix.clone(), after)));
            changes.extend((before == 0 || after == 0).then(|| (prefix.clone(), is_added)));
        }
        for peer in &self.informed {
            post(*peer, &changes, mailer);
        }
        if self.prefixes.is_empty() {
            self.informed.clear();
        }
    }
}

/// Sends changes in notes that are far shorter than the longest frame.
fn post(peer: LaneId, changes: &[(Bytes, bool)], mailer: &mut Mailer) {
    for some in changes.chunks(PREFIXES_PER_SLICE) {
        mailer.post_note(peer, Note::Prefixes(some.to_vec()));
    }
}

/// The peers whose clients may cache this lane's keys, each with the prefixes that they track.
#[derive(Default)]
pub struct PeerClients(BTreeMap<LaneId, BTreeSet<Bytes>>);

impl PeerClients {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn has(&self, peer: LaneId) -> bool {
        self.0.contains_key(&peer)
    }

    pub fn lanes(&self) -> impl Iterator<Item = LaneId> {
        self.0.keys().copied()
    }

    pub fn add_reader(&mut self, peer: LaneId) {
        self.0.entry(peer).or_default();
    }

    /// Returns those of the changes that have an effect.
    pub fn change_prefixes(
        &mut self,
        peer: LaneId,
        changes: &[(Bytes, bool)],
    ) -> Vec<(Bytes, bool)> {
        let known = self.0.entry(peer).or_default();
        let has_effect = |(prefix, is_added): &&(Bytes, bool)| {
            if *is_added { known.insert(prefix.clone()) } else { known.remove(prefix) }
        };
        changes.iter().filter(has_effect).cloned().collect()
    }

    /// Returns the changes that remove the peer's prefixes.
    pub fn forget(&mut self, peer: LaneId) -> Vec<(Bytes, bool)> {
        self.0.remove(&peer).into_iter().flatten().map(|prefix| (prefix, false)).collect()
    }
}
