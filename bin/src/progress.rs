//! This module shows on standard error how far a transfer is: as a bar on a terminal, and otherwise as occasional
//! lines. In both cases it says what a transfer that has stalled is waiting for.

use std::io::{self, Write};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use indicatif::{HumanBytes, ProgressBar, ProgressStyle};

const TICK: Duration = Duration::from_millis(250);
/// A transfer has stalled after this long without a byte.
const STALL: Duration = Duration::from_secs(5);
/// The pause between two lines doubles from the first of these to the second.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The display ends when this is dropped.
pub struct Progress {
    shared: Arc<Shared>,
    /// The thread ends when the sender is dropped.
    reporter: Option<(Sender<()>, JoinHandle<()>)>,
}

struct Shared {
    bar: ProgressBar,
    stall_cause: Mutex<String>,
}

impl Progress {
    /// Starts a thread, so signals must have been blocked before.
    pub fn start() -> Result<Self, String> {
        let style =
            ProgressStyle::with_template("{msg} {bar:40} {bytes} of {total_bytes}, {eta} left");
        let bar = ProgressBar::new(0).with_style(style.expect("the template is well-formed"));
        let shared = Arc::new(Shared { bar, stall_cause: Mutex::default() });
        let ((alive, ended), reported) = (channel(), Arc::clone(&shared));
        let thread = std::thread::Builder::new()
            .name("progress".to_owned())
            .spawn(move || reported.report(&ended))
            .map_err(|error| format!("cannot start the thread 'progress': {error}"))?;
        Ok(Self { shared, reporter: Some((alive, thread)) })
    }

    /// Begins a step, such as `verifying`, that has this many bytes.
    pub fn begin(&self, step: &'static str, bytes: u64) {
        let bar = &self.shared.bar;
        bar.set_message(step);
        bar.set_length(bytes);
        bar.reset();
    }

    /// Adds to the bytes of the step.
    pub fn expect_more(&self, bytes: u64) {
        self.shared.bar.inc_length(bytes);
    }

    /// Takes back bytes that were expected and will not come.
    pub fn expect_fewer(&self, bytes: u64) {
        self.shared.bar.dec_length(bytes);
    }

    pub fn advance(&self, bytes: u64) {
        self.shared.bar.inc(bytes);
    }

    /// Sets the explanation that is shown if the transfer stalls.
    pub fn set_stall_cause(&self, cause: String) {
        *self.shared.stall_cause() = cause;
    }

    /// Prints a line at once.
    pub fn note(&self, line: &str) {
        self.shared.print(line);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some((alive, thread)) = self.reporter.take() {
            drop(alive);
            let _ = thread.join();
        }
        self.shared.bar.finish_and_clear();
    }
}

impl Shared {
    fn report(&self, ended: &Receiver<()>) {
        let (bar, started_at, mut schedule) = (&self.bar, Instant::now(), Schedule::default());
        while ended.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
            bar.tick();
            match schedule.next(started_at.elapsed(), bar.position()) {
                Some(Line::Stall(time)) => {
                    let cause = self.stall_cause().clone();
                    self.print(&format!("no progress for {} s: {cause}", time.as_secs()));
                }
                Some(Line::Position) if bar.is_hidden() => {
                    let [done, all] = [bar.position(), bar.length().unwrap_or(0)].map(HumanBytes);
                    self.print(&format!("{}: {done} of {all}", bar.message()));
                }
                Some(Line::Position) | None => {}
            }
        }
    }

    fn print(&self, line: &str) {
        // The transfer goes on even if nobody reads this.
        let _ = self.bar.suspend(|| writeln!(io::stderr(), "{line}"));
    }

    fn stall_cause(&self) -> MutexGuard<'_, String> {
        self.stall_cause.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Line {
    Position,
    /// Nothing has moved for this long.
    Stall(Duration),
}

/// Decides when a line is due. Its times count from the start.
#[derive(Default)]
struct Schedule {
    position: u64,
    moved_at: Duration,
    printed_at: Duration,
    pause: Duration,
    has_told_of_stall: bool,
}

impl Schedule {
    fn next(&mut self, now: Duration, position: u64) -> Option<Line> {
        if std::mem::replace(&mut self.position, position) != position {
            (self.moved_at, self.has_told_of_stall) = (now, false);
        }
        let (still, pause) = (now.saturating_sub(self.moved_at), self.pause.max(PAUSE_MIN));
        let is_stalled = still >= STALL;
        if now < self.printed_at + pause && is_stalled == self.has_told_of_stall {
            return None;
        }
        (self.printed_at, self.pause) = (now, (pause * 2).min(PAUSE_MAX));
        self.has_told_of_stall = is_stalled;
        Some(if is_stalled { Line::Stall(still) } else { Line::Position })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_become_rarer_but_a_stall_is_reported_at_once() {
        let (mut schedule, seconds) = (Schedule::default(), Duration::from_secs);
        let lines: Vec<_> = (1..=220)
            .filter_map(|now| Some((now, schedule.next(seconds(now), now.min(140))?)))
            .collect();
        let positions = [5, 15, 35, 75, 135].map(|now| (now, Line::Position));
        assert_eq!(lines[..5], positions);
        assert_eq!(lines[5..], [(145, Line::Stall(seconds(5))), (205, Line::Stall(seconds(65)))]);
    }
}
