//! This module keeps connections on their lanes while a command such as CLIENT KILL searches all lanes for them.
//!
//! A move and a search each announce themselves before they look for the other, so at least one of them gives way.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

#[derive(Default)]
pub struct ConnectionCensus {
    searches: AtomicUsize,
    moves: AtomicUsize,
}

impl ConnectionCensus {
    pub fn begin_search(&self) {
        self.searches.fetch_add(1, SeqCst);
    }

    pub fn end_search(&self) {
        self.searches.fetch_sub(1, SeqCst);
    }

    /// Whether a search has to wait for connections that are between two lanes.
    pub fn has_moves(&self) -> bool {
        self.moves.load(SeqCst) > 0
    }

    /// Returns false if the connection has to stay.
    pub fn try_begin_move(&self) -> bool {
        self.moves.fetch_add(1, SeqCst);
        let is_allowed = self.searches.load(SeqCst) == 0;
        if !is_allowed {
            self.end_move();
        }
        is_allowed
    }

    pub fn end_move(&self) {
        self.moves.fetch_sub(1, SeqCst);
    }
}
