//! This module encodes a handler's reply as RESP for a client.

use std::sync::OnceLock;

use bytes::Bytes;
use ringlane_command::{CommandError, Reply, parse};
use ringlane_hooks::threshold::Threshold;
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_resp::{Version, Writer};

/// Values of this size and more are shared with the socket, smaller ones copied.
const SHARED_BYTES_MIN: Threshold = Threshold::new(16 << 10, 40).with_salt(25);

/// Buffers below this size are exempt from `limit_replies`.
const CUT_BYTES_MIN: usize = 1 << 20;

static BUFFER_BYTES_MAX: OnceLock<usize> = OnceLock::new();

/// Limits reply buffers to `bytes`, beyond which each further string is replaced by an error. In a process with limited
/// mappings, one huge reply could otherwise cause an abort. Call it once, before the server starts.
pub fn limit_replies(bytes: usize) {
    BUFFER_BYTES_MAX.get_or_init(|| bytes);
    ringlane_script::Tape::limit_replies(bytes);
}

/// Writes replies as RESP2 or RESP3 into a buffer.
pub struct RespReply<'a> {
    out: &'a mut ReplyBuffer,
    version: Version,
}

impl<'a> RespReply<'a> {
    #[inline]
    pub fn new(out: &'a mut ReplyBuffer, version: Version) -> Self {
        Self { out, version }
    }

    #[inline]
    fn writer(&mut self) -> Writer<'_> {
        Writer::new(&mut self.out.bytes, self.version)
    }

    /// `Reply::bulk` for a buffer that is long already.
    #[cold]
    fn bulk_if_room(&mut self, bytes: &[u8]) {
        if BUFFER_BYTES_MAX.get().is_some_and(|max| self.out.bytes.len() >= *max) {
            return self.error_line(&CommandError::Fixed("OOM reply too large"));
        }
        self.writer().bulk(bytes);
    }

    pub fn version(&self) -> Version {
        self.version
    }

    /// Writes an error, for callers that do not use the `Reply` trait.
    pub fn error_line(&mut self, error: &CommandError) {
        self.writer().error(&error.text());
    }

    pub fn array_header(&mut self, length: usize) {
        self.writer().array(length);
    }

    /// Begins a push, which in RESP2 is an array.
    pub fn push_header(&mut self, length: usize) {
        self.writer().push(length);
    }

    pub fn integer_line(&mut self, value: i64) {
        self.writer().integer(value);
    }

    pub fn bulk_line(&mut self, bytes: &[u8]) {
        self.writer().bulk(bytes);
    }

    /// Appends a complete reply that is already encoded in the client's protocol version. A long one is shared, not
    /// copied.
    pub fn encoded(&mut self, reply: &Bytes) {
        if reply.len() < SHARED_BYTES_MIN.get() {
            self.out.bytes.extend_from_slice(reply);
        } else {
            self.out.push_blob(reply.clone());
        }
    }

    /// Writes a verbatim string from pieces without copying them. In RESP2 it is a bulk string.
    pub fn verbatim_pieces(&mut self, pieces: &[Bytes]) {
        const FORMAT: &[u8] = b"txt:";
        let length = pieces.iter().map(Bytes::len).sum::<usize>();
        match self.version {
            Version::Resp2 => self.writer().bulk_header(length),
            Version::Resp3 => {
                let length = length + FORMAT.len();
                self.out.bytes.extend_from_slice(format!("={length}\r\n").as_bytes());
                self.out.bytes.extend_from_slice(FORMAT);
            }
        }
        for piece in pieces {
            self.out.push_blob(piece.clone());
        }
        self.writer().line_end();
    }
}

impl Reply for RespReply<'_> {
    fn simple(&mut self, text: &'static str) {
        self.writer().simple(text);
    }

    fn error(&mut self, error: &CommandError) {
        self.writer().error(&error.text());
    }

    fn integer(&mut self, value: i64) {
        self.writer().integer(value);
    }

    #[inline]
    fn bulk(&mut self, bytes: &[u8]) {
        if self.out.bytes.len() >= CUT_BYTES_MIN {
            return self.bulk_if_room(bytes);
        }
        self.writer().bulk(bytes);
    }

    fn blob(&mut self, blob: &Bytes) {
        if blob.len() < SHARED_BYTES_MIN.get() {
            return self.bulk(blob);
        }
        self.writer().bulk_header(blob.len());
        self.out.push_blob(blob.clone());
        self.writer().line_end();
    }

    fn null(&mut self) {
        self.writer().null();
    }

    fn null_array(&mut self) {
        self.writer().null_array();
    }

    fn array(&mut self, length: usize) {
        self.writer().array(length);
    }

    fn map(&mut self, pairs: usize) {
        self.writer().map(pairs);
    }

    fn pairs(&mut self, pairs: usize) {
        match self.version {
            Version::Resp2 => self.array(2 * pairs),
            Version::Resp3 => self.array(pairs),
        }
    }

    fn pair(&mut self) {
        match self.version {
            Version::Resp2 => {}
            Version::Resp3 => self.array(2),
        }
    }

    fn parts(&mut self, parts: usize) {
        match self.version {
            Version::Resp2 => self.array(parts),
            Version::Resp3 => self.map(parts),
        }
    }

    fn part(&mut self) {
        match self.version {
            Version::Resp2 => self.array(2),
            Version::Resp3 => {}
        }
    }

    fn set(&mut self, length: usize) {
        self.writer().set(length);
    }

    fn double(&mut self, value: f64) {
        self.writer().double(value);
    }

    fn double_bulk(&mut self, value: f64) {
        Writer::new(&mut self.out.bytes, Version::Resp2).double(value);
    }

    fn formatted_double(&mut self, text: &str) {
        self.writer().formatted_double(text);
    }

    fn boolean(&mut self, value: bool) {
        self.writer().boolean(value);
    }

    fn verbatim(&mut self, text: &str) {
        self.writer().verbatim(text);
    }

    fn status(&mut self, text: &[u8]) {
        self.writer().status(text);
    }

    fn big_number(&mut self, digits: &[u8]) {
        self.writer().big_number(digits);
    }

    fn verbatim_as(&mut self, format: [u8; 3], text: &[u8]) {
        self.writer().verbatim_as(format, text);
    }
}

/// The beginning of an argument, to quote it in an error.
pub fn quoted(argument: &[u8]) -> String {
    const BYTES_MAX: usize = 128;
    parse::printable(argument, BYTES_MAX)
}
