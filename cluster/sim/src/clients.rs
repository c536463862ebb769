//! Simulates clients at the main ports and records their history. A client sends up to two requests at once, a read
//! followed by a write. The server's own rules (`forward.rs`) decide what happens to them when a link is lost. As
//! in the server, a write waits for an earlier read that replicas have to confirm, so that the read can be repeated.

use ringlane_cluster_copies::Level;
use ringlane_cluster_core::forward::{Fate, Sender, Sent};
use ringlane_cluster_core::rules::{Rule, holds};

use crate::linear::{self, Operation};
use crate::node::{Reply, Request};
use crate::registers::Register;

/// A request that has not been answered yet.
#[derive(Clone, Copy, Debug)]
pub struct Open {
    pub request: Request,
    /// None until it is first sent.
    sent: Option<Sent>,
    /// Where it was sent, by which link, and when; None while it is held.
    pub at: Option<(usize, u32, u64)>,
    pub called_at: u64,
}

pub struct Client {
    /// The node that it is connected to.
    pub gateway: usize,
    sender: Sender,
    pub open: Vec<Open>,
}

/// One operation of a client, by its number.
#[derive(Clone, Copy, Debug)]
struct Seen {
    client: usize,
    register: Register,
    operation: Operation,
    /// It certainly has not happened, or was a read that failed.
    void: bool,
}

/// The history of all clients' operations.
#[derive(Default)]
pub struct Book {
    seen: Vec<Seen>,
    pub answered: usize,
    pub unknown: usize,
    /// The requests that a primary has run and could not confirm.
    pub unconfirmed: usize,
}

impl Client {
    pub fn new(gateway: usize) -> Self {
        Self { gateway, sender: Sender::default(), open: Vec::new() }
    }

    /// Starts an operation, which the world then sends. `write` is the duration of a write in milliseconds, or `None`
    /// for a read.
    pub fn call(
        &mut self,
        number: usize,
        book: &mut Book,
        register: Register,
        write: Option<u64>,
        level: Level,
        at: u64,
    ) {
        let id = book.seen.len();
        let takes_ms = write.unwrap_or(0);
        let write = write.map(|_| id as u64 + 1);
        let operation =
            Operation { called_at: at, answered_at: None, value: write, writes: write.is_some() };
        book.seen.push(Seen { client: number, register, operation, void: level == Level::Async });
        let request = Request { id, register, write, level, takes_ms };
        self.open.push(Open { request, sent: None, at: None, called_at: at });
    }

    /// Notes that the open request at this place is sent. Returns false if it has to wait for an earlier one.
    pub fn send(&mut self, place: usize) -> bool {
        let is_unconfirmed_read =
            |it: &Open| it.request.write.is_none() && it.request.level != Level::Async;
        if self.open[..place].iter().any(is_unconfirmed_read) && holds(Rule::KeepOrder) {
            return false;
        }
        let Open { sent, request, .. } = &mut self.open[place];
        sent.get_or_insert_with(|| self.sender.send(request.write.is_some()));
        true
    }

    pub fn replied(&mut self, id: usize, reply: Reply, book: &mut Book, at: u64) {
        let Some(place) = self.open.iter().position(|open| open.request.id == id) else { return };
        let value = match reply {
            Reply::Written => self.open[place].request.write,
            Reply::Value(value) => value,
            Reply::Unknown => {
                book.unconfirmed += 1;
                return self.lose(|open| open.request.id == id, book);
            }
            Reply::NotHere => {
                // It may be retried, unless it would then see a later write of its client.
                if self.open[place].request.write.is_none() {
                    return self.lose(|open| open.request.id == id, book);
                }
                self.open[place].at = None;
                return;
            }
        };
        self.open.remove(place);
        let seen = &mut book.seen[id].operation;
        (seen.answered_at, seen.value) = (Some(at), value);
        book.answered += 1;
    }

    /// Handles the loss of the link over which these requests were sent.
    pub fn lose(&mut self, lost: impl Fn(&Open) -> bool, book: &mut Book) {
        let sender = self.sender;
        self.open.retain_mut(|open| {
            if !lost(open) {
                return true;
            }
            if open.sent.is_none_or(|sent| sender.after_loss(sent) == Fate::Again) {
                open.at = None;
                return true;
            }
            book.give_up(open, true);
            false
        });
    }

    /// Gives up what was held for too long, and so never ran.
    pub fn give_up_held(&mut self, before: u64, book: &mut Book) {
        self.open.retain(|open| {
            let keep = open.at.is_some() || open.called_at >= before;
            if !keep {
                book.give_up(open, false);
            }
            keep
        });
    }

    /// Connects to another node, because its own has died.
    pub fn reconnect(&mut self, gateway: usize, book: &mut Book) {
        for open in std::mem::take(&mut self.open) {
            book.give_up(&open, true);
        }
        (self.gateway, self.sender) = (gateway, Sender::default());
    }
}

impl Book {
    fn give_up(&mut self, open: &Open, may_have_run: bool) {
        let seen = &mut self.seen[open.request.id];
        seen.void |= !may_have_run || !seen.operation.writes;
        self.unknown += usize::from(may_have_run);
    }

    /// The first violation of consistency, if there is one.
    pub fn fault(&self, registers: u16) -> Option<String> {
        for register in (0..registers).map(Register) {
            let here = self.seen.iter().filter(|seen| seen.register == register && !seen.void);
            let operations: Vec<Operation> = here.map(|seen| seen.operation).collect();
            if let Some(fault) = linear::fault(&operations) {
                return Some(format!("{register:?}: {fault}"));
            }
        }
        for (number, read) in self.seen.iter().enumerate() {
            let operation = read.operation;
            if operation.writes || read.void || operation.answered_at.is_none() {
                continue;
            }
            // The value of a write is its number plus one.
            let Some(write) = operation.value.map(|value| value as usize - 1) else { continue };
            if write > number && self.seen[write].client == read.client {
                return Some(format!(
                    "{:?}: a read saw a later write of its own client",
                    read.register
                ));
            }
        }
        None
    }
}
