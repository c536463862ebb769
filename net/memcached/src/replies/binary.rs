//! Writes the responses of the binary dialect.

use super::report::{Outcome, Report};
use super::{Sink, code_of, is_denial};
use crate::Options;
use crate::packet::{Head, Operation, Packet, Status};

pub fn put_reply(
    packet: Packet,
    key: &[u8],
    report: &Report,
    options: &Options,
    out: &mut Vec<u8>,
) -> Sink {
    let (operation, head) =
        (packet.operation(), Head { key, cas: report.cas(options), ..Head::default() });
    let is_read = matches!(operation, Operation::Get | Operation::GetAndTouch | Operation::Touch);
    match (operation, report.outcome) {
        (Operation::Stats, _) => return Sink::Stats,
        (_, Outcome::Done) if is_read => {
            let value_bytes = if report.has_value { report.value_bytes as usize } else { 0 };
            let extras = &report.flags.to_be_bytes();
            packet.put_head(Status::Success, Head { extras, value_bytes, ..head }, out);
            return Sink::Client(b"");
        }
        (_, outcome) if packet.is_quiet() && (is_read || outcome == Outcome::Done) => {}
        (Operation::Increment | Operation::Decrement, Outcome::Done) => {
            packet.put_head(Status::Success, Head { value_bytes: size_of::<u64>(), ..head }, out);
            out.extend_from_slice(&report.counter.to_be_bytes());
        }
        (Operation::Login, Outcome::Done) => {
            packet.put_text(Status::Success, b"Authenticated", out);
        }
        (Operation::Delete | Operation::Flush, Outcome::Done) => {
            packet.put_status(Status::Success, out);
        }
        (_, Outcome::Done) => packet.put_head(Status::Success, head, out),
        (_, Outcome::Missing) if packet.returns_key() => {
            packet.put_head(Status::NotFound, head, out);
        }
        (_, Outcome::Missing) | (Operation::Replace, Outcome::NotStored) => {
            packet.put_status(Status::NotFound, out);
        }
        (_, Outcome::OtherCas) | (Operation::Add, Outcome::NotStored) => {
            packet.put_status(Status::Exists, out);
        }
        (_, Outcome::NotStored | Outcome::OutOfMemory | Outcome::Failed) => {
            packet.put_status(Status::NotStored, out);
        }
        (_, Outcome::NotANumber) => packet.put_status(Status::NotANumber, out),
    }
    Sink::Nowhere
}

pub fn put_error(packet: Packet, message: &[u8], out: &mut Vec<u8>) {
    match code_of(message) {
        b"OOM" => packet.put_status(Status::OutOfMemory, out),
        b"WRONGPASS" => packet.put_status(Status::Unauthorized, out),
        _ if is_denial(message) || packet.operation() == Operation::Login => {
            packet.put_text(Status::Unauthorized, message, out);
        }
        _ => packet.put_text(Status::InternalError, message, out),
    }
}
