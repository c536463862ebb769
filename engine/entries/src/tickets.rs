//! This module defines tickets. A value that is cold, or long and compressed, cannot be read at once. A reader adds
//! such values to a ticket, and waits until they have been fetched or decompressed. They then stay readable until the
//! ticket is released.

use bytes::Bytes;

use crate::table::stored::ColdValue;

/// The purpose of a ticket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchFor {
    /// The values may be promoted when the ticket is released.
    Client,
    /// The read does not promote the value, and survives a short stall of the disk.
    Background,
}

/// Keeps cold values readable until it is passed to `Store::release_ticket`.
#[derive(Debug)]
#[must_use = "a ticket holds memory until it is released"]
pub struct FetchTicket(TicketId);

impl FetchTicket {
    pub fn new(id: TicketId) -> Self {
        Self(id)
    }

    #[inline]
    pub fn id(&self) -> TicketId {
        self.0
    }
}

/// Identifies a ticket. A store never reuses an id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TicketId(pub u64);

/// Identifies one read of a cold value, which is shared by all tickets that need the value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FetchId(pub u64);

/// The operations on a store's open tickets that decompression needs.
pub trait Tickets {
    /// Keeps a ticket from becoming ready until `end_wait`, for example while one of its values is decompressed.
    fn begin_wait(&mut self, ticket: TicketId);

    fn end_wait(&mut self, id: TicketId);

    fn has_ended_long(&self) -> bool;

    fn take_ended_long(&mut self) -> Option<FetchId>;

    /// The fetch of a value, if a ticket holds it or waits for it.
    fn id_of(&self, value: ColdValue) -> Option<FetchId>;

    fn is_pending(&self, id: FetchId) -> bool;

    fn held(&self, id: FetchId) -> Option<&Bytes>;
}
