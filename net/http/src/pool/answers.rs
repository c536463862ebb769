//! Holds the lanes' replies to a batch of commands.

use ringlane_resp::Value;

use crate::memory::Hold;
use crate::pool::connection::broken;
use crate::problem::Problem;

/// Answers in the order of the commands.
pub struct Answers {
    bytes: Vec<u8>,
    /// Where each answer ends.
    ends: Vec<usize>,
    /// A former primary has closed the connection, and the commands without an answer have not run.
    is_cut_short: bool,
    /// The memory reservation, which passes to the response.
    pub hold: Hold,
}

impl Answers {
    pub fn new(bytes: Vec<u8>, ends: Vec<usize>, is_cut_short: bool, hold: Hold) -> Self {
        Self { bytes, ends, is_cut_short, hold }
    }

    pub fn count(&self) -> usize {
        self.ends.len()
    }

    pub fn is_cut_short(&self) -> bool {
        self.is_cut_short
    }

    /// Keeps the first `kept` answers, and appends those of `more` without its first `skipped`.
    ///
    /// # Errors
    /// Other requests hold too much memory.
    pub fn splice(&mut self, kept: usize, more: &Self, skipped: usize) -> Result<(), Problem> {
        let skipped = skipped.min(more.count());
        let (begin, from) = (self.begin_of(kept), more.begin_of(skipped));
        self.hold.grow_to(begin + more.bytes.len() - from)?;
        self.bytes.truncate(begin);
        self.bytes.extend_from_slice(&more.bytes[from..]);
        self.ends.truncate(kept);
        self.ends.extend(more.ends[skipped..].iter().map(|end| end - from + begin));
        self.is_cut_short = more.is_cut_short;
        Ok(())
    }

    fn begin_of(&self, index: usize) -> usize {
        if index == 0 { 0 } else { self.ends[index - 1] }
    }

    /// The reply to one command. An error reply is returned as a value.
    ///
    /// # Errors
    /// The connection closed before this reply.
    pub fn get(&self, index: usize) -> Result<Value, Problem> {
        let end = *self.ends.get(index).ok_or_else(broken)?;
        match Value::parse(&self.bytes[self.begin_of(index)..end]) {
            Ok(Some((value, _))) => Ok(value),
            Ok(None) | Err(_) => Err(broken()),
        }
    }

    /// All answers as the lanes sent them, with the memory that they hold.
    ///
    /// # Errors
    /// The connection ended before each of the commands was answered.
    pub fn into_resp(self, commands: usize) -> Result<(Vec<u8>, Hold), Problem> {
        if self.ends.len() < commands { Err(broken()) } else { Ok((self.bytes, self.hold)) }
    }

    /// The last reply, if all commands succeeded.
    ///
    /// # Errors
    /// A command failed, or the connection closed early.
    pub fn success(&self, commands: usize) -> Result<Value, Problem> {
        let mut last = Value::Null;
        for index in 0..commands {
            last = match self.get(index)? {
                Value::Error(error) => return Err(Problem::of_command(&error)),
                value => value,
            };
        }
        Ok(last)
    }
}
