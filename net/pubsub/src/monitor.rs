//! This module implements MONITOR. It tracks which connections and lanes have monitors, and formats the line for each
//! command.
//!
//! The lane of the connection that ran a command formats its line. For a call from a script or function, the lane
//! that runs the script does. The line is then sent to each lane with monitors. Passwords are redacted, and
//! administrative commands are not shown.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use ringlane_base::{Database, LaneId};
use ringlane_command::spec::REDACTED;
use ringlane_command::{Args, CommandSpec, Flags};
use ringlane_io::address::Address;
use ringlane_io::ring::ConnectionId;
use ringlane_message::mailer::Mailer;
use ringlane_message::notes::{Note, Source};
use ringlane_script::Watcher;
use ringlane_session::Session;

use crate::queues::Queues;

/// An argument is truncated after this many bytes.
const ARGUMENT_BYTES_MAX: usize = 64 << 10;
/// Once a line has this many bytes, further arguments are only counted.
const LINE_BYTES_MAX: usize = 1 << 20;
/// How many bytes of lines about script calls a lane buffers in one turn. Beyond that, the monitors are disconnected.
pub const CALLED_BYTES_MAX: usize = 32 << 20;

/// The numbers of connections that have sent MONITOR. All lanes share them.
pub struct MonitorCounts {
    total: AtomicUsize,
    by_lane: Box<[AtomicUsize]>,
}

impl MonitorCounts {
    pub fn new(lanes: usize) -> Self {
        Self {
            total: AtomicUsize::new(0),
            by_lane: (0..lanes).map(|_| AtomicUsize::new(0)).collect(),
        }
    }
}

/// One lane's view of the connections that have sent MONITOR.
pub struct Monitors {
    lane: LaneId,
    local: Vec<ConnectionId>,
    /// The lanes that had monitors at the last `refresh`, possibly including this one.
    lanes: Vec<LaneId>,
    called: Rc<Called>,
}

impl Monitors {
    pub fn new(lane: LaneId) -> Self {
        Self { lane, local: Vec::new(), lanes: Vec::new(), called: Rc::default() }
    }

    /// Adds a monitor on this lane. Each lane finds it at its next `refresh`.
    pub fn add(&mut self, id: ConnectionId, counts: &MonitorCounts) {
        self.local.push(id);
        counts.by_lane[self.lane.index()].fetch_add(1, Ordering::Release);
        counts.total.fetch_add(1, Ordering::Release);
    }

    pub fn remove(&mut self, id: ConnectionId, counts: &MonitorCounts) {
        self.local.retain(|other| *other != id);
        counts.by_lane[self.lane.index()].fetch_sub(1, Ordering::Release);
        counts.total.fetch_sub(1, Ordering::Release);
    }

    /// Returns the monitors on this lane.
    pub fn local(&self) -> &[ConnectionId] {
        &self.local
    }

    /// Whether any lane has a monitor.
    #[inline]
    pub fn any(&self) -> bool {
        !self.lanes.is_empty()
    }

    pub fn includes_this_lane(&self) -> bool {
        self.lanes.contains(&self.lane)
    }

    /// Whether `refresh` could change anything.
    #[inline]
    pub fn may_be_stale(&self, counts: &MonitorCounts) -> bool {
        counts.total.load(Ordering::Acquire) > 0 || self.any()
    }

    /// Looks up which lanes have monitors. If any has, returns the watcher to which scripts must report their calls.
    #[cold]
    pub fn refresh(&mut self, counts: &MonitorCounts) -> Option<Rc<dyn Watcher>> {
        let lanes = counts.by_lane.iter().enumerate();
        let with = lanes.filter(|(_, count)| count.load(Ordering::Acquire) > 0);
        self.lanes = with.map(|(lane, _)| LaneId(lane as u16)).collect();
        self.any().then(|| Rc::clone(&self.called) as Rc<dyn Watcher>)
    }

    /// Sends a line to the other lanes with monitors. Returns how many miss it because their queues overflow.
    pub fn forward(
        &self,
        line: &Bytes,
        owner: LaneId,
        queues: &mut Queues,
        mailer: &mut Mailer,
    ) -> u64 {
        let mut dropped = 0;
        for lane in self.lanes.iter().filter(|lane| **lane != self.lane) {
            if queues.overflows(*lane, Source::Monitor) {
                queues.lose_monitor_line(*lane);
                dropped += 1;
            } else {
                queues.add(*lane, Source::Monitor, line.len());
                mailer.post_note(*lane, Note::Show(line.clone(), owner));
            }
        }
        dropped
    }

    /// Whether lines about script calls are waiting to be sent.
    #[inline]
    pub fn has_called(&self) -> bool {
        self.any() && self.called.recorded_calls() > 0
    }

    /// Takes the buffered lines about script calls, and the number of lines that did not fit.
    #[cold]
    pub fn take_called(&self, queues: &mut Queues) -> (Vec<Bytes>, u64) {
        let CalledLines { lines, dropped, .. } = self.called.0.take();
        if dropped > 0 {
            self.lanes.iter().for_each(|lane| queues.lose_monitor_line(*lane));
        }
        (lines, dropped)
    }
}

/// Formats the line for a client's command, unless the command is hidden from monitors.
pub fn line_of(session: &Session, spec: &CommandSpec, args: Args<'_>) -> Option<Bytes> {
    // As in Redis, a script is shown before its calls. `SKIP_MONITOR` exists only for COMMAND INFO.
    if spec.flags.contains(Flags::ADMIN) {
        return None;
    }
    let address = match session.client() {
        Address::Unix(path) => format!("unix:{path}"),
        address @ Address::Ip(_) => address.to_string(),
    };
    let mut line = Vec::with_capacity(128);
    write_head(&mut line, SystemTime::now(), session.database.0, &address);
    let all = args.from(0);
    write_arguments(&mut line, all, |index| spec.is_secret(all, index));
    line.extend_from_slice(b"\r\n");
    Some(Bytes::from(line))
}

/// The buffer for lines about script calls.
#[derive(Default)]
struct Called(RefCell<CalledLines>);

#[derive(Default)]
struct CalledLines {
    lines: Vec<Bytes>,
    bytes: usize,
    dropped: u64,
}

impl Watcher for Called {
    fn called(&self, database: Database, args: &[&[u8]]) {
        let called = &mut *self.0.borrow_mut();
        if called.bytes > CALLED_BYTES_MAX {
            called.dropped += 1;
            return;
        }
        let mut line = Vec::with_capacity(64);
        write_head(&mut line, SystemTime::now(), database.0, "lua");
        write_arguments(&mut line, args, |_| false);
        line.extend_from_slice(b"\r\n");
        called.bytes += line.len();
        called.lines.push(Bytes::from(line));
    }

    fn recorded_calls(&self) -> usize {
        self.0.borrow().lines.len()
    }

    fn forget(&self, kept: usize) {
        let called = &mut *self.0.borrow_mut();
        let forgotten = called.lines.drain(kept.min(called.lines.len())..);
        called.bytes -= forgotten.map(|line| line.len()).sum::<usize>();
    }
}

/// Writes the start of a line, such as `+1339518083.107412 [0 127.0.0.1:60866]`.
fn write_head(line: &mut Vec<u8>, now: SystemTime, database: u8, address: &str) {
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    let (seconds, micros) = (now.as_secs(), now.subsec_micros());
    line.extend_from_slice(format!("+{seconds}.{micros:06} [{database} {address}]").as_bytes());
}

/// Writes the arguments, such as ` "SET" "key" "value"`.
fn write_arguments(line: &mut Vec<u8>, args: &[&[u8]], is_secret: impl Fn(usize) -> bool) {
    for (index, argument) in args.iter().enumerate() {
        if line.len() > LINE_BYTES_MAX {
            let rest = args.len() - index;
            line.extend_from_slice(format!(" \"... ({rest} more arguments)\"").as_bytes());
            return;
        }
        line.push(b' ');
        let argument = if is_secret(index) { REDACTED } else { *argument };
        write_quoted(line, argument);
    }
}

/// Writes bytes in quotes. Unprintable bytes are escaped as in C.
fn write_quoted(line: &mut Vec<u8>, bytes: &[u8]) {
    line.push(b'"');
    for byte in &bytes[..bytes.len().min(ARGUMENT_BYTES_MAX)] {
        match byte {
            b'\\' | b'"' => line.extend_from_slice(&[b'\\', *byte]),
            b'\n' => line.extend_from_slice(b"\\n"),
            b'\r' => line.extend_from_slice(b"\\r"),
            b'\t' => line.extend_from_slice(b"\\t"),
            0x07 => line.extend_from_slice(b"\\a"),
            0x08 => line.extend_from_slice(b"\\b"),
            b' '..=b'~' => line.push(*byte),
            _ => line.extend_from_slice(format!("\\x{byte:02x}").as_bytes()),
        }
    }
    if bytes.len() > ARGUMENT_BYTES_MAX {
        let rest = bytes.len() - ARGUMENT_BYTES_MAX;
        line.extend_from_slice(format!("... ({rest} more bytes)").as_bytes());
    }
    line.push(b'"');
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ringlane_command::table;
    use ringlane_message::testing::{bytes, id, notes};

    use super::*;
    use crate::queues::SharedQueues;

    #[test]
    fn lines_go_to_lanes_with_monitors_or_are_reported_as_lost() {
        let (counts, line) = (MonitorCounts::new(3), bytes("line"));
        let (shared, mut mailer) = (SharedQueues::new(3), Mailer::new(LaneId(0), 3));
        let [mut queues, theirs] = [0, 2].map(|it| Queues::new(LaneId(it), shared.clone()));
        let (mut here, mut there) = (Monitors::new(LaneId(0)), Monitors::new(LaneId(2)));
        assert!(!here.may_be_stale(&counts));
        there.add(id(1), &counts);
        assert!(here.may_be_stale(&counts) && here.refresh(&counts).is_some());
        assert!(!here.includes_this_lane());

        assert_eq!(here.forward(&line, LaneId(0), &mut queues, &mut mailer), 0);
        assert!(matches!(notes(&mut mailer, 2)[..], [Note::Show(..)]));
        queues.add(LaneId(2), Source::Monitor, 256 << 20);
        assert_eq!(here.forward(&line, LaneId(0), &mut queues, &mut mailer), 1);
        assert!(mailer.is_empty() && theirs.take_losses().unwrap().has_monitor_lines);

        here.called.0.borrow_mut().bytes = CALLED_BYTES_MAX + 1;
        here.called.called(Database(0), &[b"PING"]);
        assert_eq!(here.take_called(&mut queues).1, 1);
        assert!(theirs.take_losses().unwrap().has_monitor_lines);

        there.remove(id(1), &counts);
        assert!(here.may_be_stale(&counts) && here.refresh(&counts).is_none());
    }

    fn shown(words: &[&[u8]]) -> String {
        let spec = table::resolve(words).expect("a command");
        let mut line = Vec::new();
        write_arguments(&mut line, words, |index| spec.is_secret(words, index));
        String::from_utf8(line).expect("printable")
    }

    #[test]
    fn lines_are_formatted_as_in_redis() {
        let mut line = Vec::new();
        let now = UNIX_EPOCH + Duration::from_micros(1_339_518_083_007_412);
        write_head(&mut line, now, 3, "127.0.0.1:60866");
        assert_eq!(line, b"+1339518083.007412 [3 127.0.0.1:60866]");
        assert_eq!(
            shown(&[b"SET", b"k", b"a\"b\\\n\r\t\x07\x08\x00\xff~"]),
            r#" "SET" "k" "a\"b\\\n\r\t\a\b\x00\xff~""#
        );
    }

    #[test]
    fn secrets_are_not_shown() {
        for (words, expected) in [
            (&["AUTH", "p"][..], r#" "AUTH" "(redacted)""#),
            (&["auth", "u", "p"], r#" "auth" "(redacted)" "(redacted)""#),
            (
                &["HELLO", "3", "AUTH", "u", "p", "SETNAME", "n"],
                r#" "HELLO" "3" "AUTH" "(redacted)" "(redacted)" "SETNAME" "n""#,
            ),
            (&["HELLO", "3"], r#" "HELLO" "3""#),
            (&["GET", "auth"], r#" "GET" "auth""#),
        ] {
            let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
            assert_eq!(shown(&words), expected);
        }
    }

    #[test]
    fn long_arguments_and_lines_are_truncated() {
        let long = vec![b'x'; ARGUMENT_BYTES_MAX + 5];
        let text = shown(&[b"SET", b"k", &long]);
        assert!(text.ends_with("x... (5 more bytes)\""));
        let many: Vec<&[u8]> = std::iter::repeat_n(&long[..], 40).collect();
        let text = shown(&[&[&b"DEL"[..]][..], &many].concat());
        assert!(text.len() < LINE_BYTES_MAX + 2 * ARGUMENT_BYTES_MAX);
        assert!(text.ends_with("more arguments)\""));
    }
}
