//! Translates the requests of the binary dialect.

use super::{Step, Storage};
use crate::commands::{Command, Letter};
use crate::packet::{HEADER_BYTES, Operation, Packet, REQUEST_MAGIC, Status};
use crate::pending::Form;
use crate::statistics::Tally;
use crate::{KEY_BYTES_MAX, VALUE_BYTES_MAX, VERSION};

/// With this expiry, a missing counter is not created.
const NO_CREATION: u64 = u32::MAX as u64;

struct Request<'a> {
    packet: Packet,
    extras: &'a [u8],
    key: &'a [u8],
    value_bytes: usize,
    cas: u64,
}

impl Request<'_> {
    fn is_well_formed(&self) -> bool {
        let shape = (self.extras.len(), self.key.len(), self.value_bytes);
        match self.packet.operation() {
            Operation::Get | Operation::Delete => matches!(shape, (0, 1.., 0)),
            Operation::GetAndTouch | Operation::Touch => matches!(shape, (4, 1.., 0)),
            Operation::Set | Operation::Add | Operation::Replace => matches!(shape, (8, 1.., _)),
            Operation::Append | Operation::Prepend | Operation::Login => {
                matches!(shape, (0, 1.., _))
            }
            Operation::Increment | Operation::Decrement => matches!(shape, (20, 1.., 0)),
            Operation::Flush => matches!(shape, (0 | 4, 0, 0)),
            Operation::Stats => matches!(shape, (0, _, 0)),
            Operation::Version | Operation::Noop | Operation::Quit | Operation::ListMechanisms => {
                shape == (0, 0, 0)
            }
            Operation::Unknown => true,
        }
    }
}

impl Step<'_> {
    /// Reads a request up to its value.
    pub(super) fn read_packet(&mut self, input: &[u8]) -> Option<usize> {
        let (header, body) = input.split_first_chunk::<HEADER_BYTES>()?;
        if header[0] != REQUEST_MAGIC {
            self.quit();
            return Some(HEADER_BYTES);
        }
        let packet =
            Packet { opcode: header[1], opaque: [header[12], header[13], header[14], header[15]] };
        let (key_bytes, extras_bytes) = (number(&header[2..4]) as usize, usize::from(header[4]));
        let is_open = matches!(
            packet.operation(),
            Operation::Version | Operation::ListMechanisms | Operation::Login
        );
        let status = match (number(&header[8..12]) as usize).checked_sub(key_bytes + extras_bytes) {
            None => Status::UnknownCommand,
            Some(_) if self.requests.needs_login && !is_open => Status::Unauthorized,
            Some(bytes) if bytes > VALUE_BYTES_MAX || key_bytes > KEY_BYTES_MAX => Status::Invalid,
            Some(value_bytes) => {
                let (extras, key) = body.get(..extras_bytes + key_bytes)?.split_at(extras_bytes);
                let request =
                    Request { packet, extras, key, value_bytes, cas: number(&header[16..]) };
                if request.is_well_formed() {
                    self.run_packet(&request);
                    return Some(HEADER_BYTES + extras_bytes + key_bytes);
                }
                Status::Invalid
            }
        };
        packet.put_status(status, self.pending.echo());
        self.quit();
        Some(HEADER_BYTES)
    }

    fn run_packet(&mut self, request: &Request<'_>) {
        let Request { packet, extras, key, value_bytes, cas } = *request;
        let form = Form::Binary(packet);
        match packet.operation() {
            Operation::Get => self.binary_read(request, Command::Get, Tally::Get),
            Operation::GetAndTouch => {
                self.letters().add_number(Letter::Ttl, number(extras));
                self.binary_read(request, Command::Touch, Tally::Touch);
            }
            Operation::Touch => {
                self.letters().add(Letter::ReportsCas);
                self.touch(key, number(extras) as u32, form, Tally::Touch);
            }
            // With a CAS value, all three compare and swap.
            Operation::Add if cas == 0 => self.binary_store(request, Some(Letter::Add)),
            Operation::Replace if cas == 0 => self.binary_store(request, Some(Letter::Replace)),
            Operation::Set | Operation::Add | Operation::Replace => {
                self.binary_store(request, None);
            }
            Operation::Append => self.binary_store(request, Some(Letter::Append)),
            Operation::Prepend => self.binary_store(request, Some(Letter::Prepend)),
            Operation::Delete => {
                self.letters().add_nonzero(Letter::Cas, cas);
                self.delete(key, form);
            }
            Operation::Increment | Operation::Decrement => self.binary_count(request),
            Operation::Flush => self.flush(number(extras) as u32, form),
            Operation::Stats => {
                if !self.stats(key, form) {
                    self.answer_status(packet, Status::NotFound);
                }
            }
            Operation::Version => {
                self.answer(|out| packet.put_text(Status::Success, VERSION.as_bytes(), out));
            }
            Operation::Noop => self.answer_status(packet, Status::Success),
            Operation::Quit => {
                if !packet.is_quiet() {
                    packet.put_status(Status::Success, self.pending.echo());
                }
                self.quit();
            }
            Operation::ListMechanisms => self.list_mechanisms(packet),
            Operation::Login => self.begin_sasl_login(packet, key, value_bytes),
            Operation::Unknown => {
                self.answer_status(packet, Status::UnknownCommand);
                self.discard(value_bytes);
            }
        }
    }

    pub(super) fn answer_status(&mut self, packet: Packet, status: Status) {
        self.answer(|out| packet.put_status(status, out));
    }

    fn binary_read(&mut self, request: &Request<'_>, command: Command, tally: Tally) {
        self.letters().add(Letter::ReportsCas);
        self.letters().add_if(request.packet.is_quiet(), Letter::AmongMany);
        if request.packet.returns_key() {
            self.pending.echo().extend_from_slice(request.key);
        }
        self.send_for_key(command, request.key, Form::Binary(request.packet), tally);
    }

    fn binary_store(&mut self, request: &Request<'_>, mode: Option<Letter>) {
        let Request { packet, extras, key, value_bytes, cas } = *request;
        if let Some((flags, expiry)) = extras.split_at_checked(4) {
            self.letters().add_nonzero(Letter::Flags, number(flags));
            self.letters().add_nonzero(Letter::Ttl, number(expiry));
        }
        self.letters().add_if(!packet.is_quiet(), Letter::ReportsCas);
        self.store(
            Storage { key, value_bytes, mode, cas: (cas != 0).then_some(cas) },
            Form::Binary(packet),
        );
    }

    fn binary_count(&mut self, request: &Request<'_>) {
        let (extras, letters) = (request.extras, self.letters());
        letters.add_number(Letter::Delta, number(&extras[..8]));
        letters.add_nonzero(Letter::Initial, number(&extras[8..16]));
        if number(&extras[16..]) != NO_CREATION {
            letters.add_number(Letter::IfMissing, number(&extras[16..]));
        }
        letters.add_nonzero(Letter::Cas, request.cas);
        letters.add(Letter::ReportsCas);
        let decrements = request.packet.operation() == Operation::Decrement;
        self.count(request.key, decrements, Form::Binary(request.packet));
    }
}

/// Reads a big-endian number of up to 8 bytes.
#[inline]
fn number(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte))
}
