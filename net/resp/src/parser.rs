//! Parses the requests of one connection. An argument is borrowed from the caller's input, except for a large one,
//! which is copied into its own allocation as it arrives. The parser never reads a socket, never examines a byte
//! twice across calls, and holds no memory when idle.
//!
//! ```text
//! *2 CR LF  $3 CR LF GET CR LF  $5 CR LF hello CR LF
//! ^Count    ^Length  ^Body      ^Length  ^Body or Blob, BlobEnd
//! ```
//!
//! The protocol is specified at <https://redis.io/docs/latest/develop/reference/protocol-spec/>.

use bytes::Bytes;

use crate::{Limits, ProtocolError, inline, limits};

/// The maximum length of a line with a count or length. 20 digits would be enough.
const COUNT_LINE_BYTES_MAX: u8 = 32;
/// The shortest argument: `$0 CR LF CR LF`.
const ARG_BYTES_MIN: usize = 6;
/// The most digits of a number on the fast path.
const SHORT_DIGITS_MAX: usize = 4;

/// The location of a command's argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arg {
    /// A range in the `input` of the call that returned the command.
    Range { start: u32, end: u32 },
    /// The n-th blob that this command pushed, counted from 0.
    Blob(u32),
    /// Bytes of the *last* blob that this command pushed. It holds the small arguments of a command
    /// whose blob took several calls to arrive, and unquoted words of an inline command.
    Kept { start: u32, end: u32 },
}

const _: () = assert!(size_of::<Arg>() == 12);

impl Arg {
    #[inline]
    pub(crate) fn range(start: usize, end: usize) -> Self {
        Self::Range { start: start as u32, end: end as u32 }
    }

    #[inline]
    pub(crate) fn kept(start: usize, end: usize) -> Self {
        Self::Kept { start: start as u32, end: end as u32 }
    }

    /// The argument's bytes. `input` begins where the command's call began; `blobs` are those that
    /// this command pushed, and no others.
    #[inline]
    pub fn resolve<'a>(&self, input: &'a [u8], blobs: &'a [Bytes]) -> &'a [u8] {
        if let Self::Range { start, end } = *self {
            &input[start as usize..end as usize]
        } else {
            self.resolve_in_blobs(blobs)
        }
    }

    #[cold]
    fn resolve_in_blobs<'a>(&self, blobs: &'a [Bytes]) -> &'a [u8] {
        match *self {
            Self::Blob(index) => &blobs[index as usize],
            Self::Kept { start, end } => {
                let kept = blobs.last().expect("a command with Kept arguments pushed its blob");
                &kept[start as usize..end as usize]
            }
            Self::Range { .. } => unreachable!("it is in the input"),
        }
    }
}

/// What one call of `Parser::parse` found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// One command, of at least one argument, that ends at `input[consumed]`.
    Command { consumed: usize },
    /// The input ends within a command. The caller drops `input[..consumed]` and calls again with
    /// the rest, which is unchanged and has more bytes appended.
    Incomplete { consumed: usize },
    /// Input to skip that is not a command: a blank line, `*0`, `*-1`, or the end of a command with too many arguments.
    Empty { consumed: usize },
    /// The end of a command that `Parser::discard` has given up.
    Discarded { consumed: usize },
}

impl Step {
    /// The bytes at the start of the input that the caller drops.
    #[inline]
    pub fn consumed(self) -> usize {
        let (Self::Command { consumed }
        | Self::Incomplete { consumed }
        | Self::Empty { consumed }
        | Self::Discarded { consumed }) = self;
        consumed
    }
}

/// The parsed prefix of a command up to the end of its name, which is reused for commands that begin with the same
/// bytes.
#[derive(Clone, Copy, Debug)]
pub struct Opening {
    /// The command's arguments, its name included.
    count: u32,
    name: Arg,
    /// Where the next argument begins.
    end: u32,
}

impl Opening {
    /// Returns the opening of a command that `Parser::parse` has just returned, if its name is in the input. It is
    /// valid for any command with the same first `length` bytes.
    pub fn of(args: &[Arg]) -> Option<Self> {
        let name @ Arg::Range { end, .. } = *args.first()? else { return None };
        Some(Self { count: args.len() as u32, name, end: end + 2 })
    }

    /// Parses a command with this opening, if all its arguments are small and complete. Pushes them as `Parser::parse`
    /// would, and returns the command's length. Otherwise it pushes nothing and returns None.
    #[inline(always)]
    pub fn parse_small(self, input: &[u8], limits: &Limits, args: &mut Vec<Arg>) -> Option<usize> {
        let args_before = args.len();
        let window = &input[..input.len().min(limits.command_bytes_max)];
        args.push(self.name);
        let behind_name = (self.length(), self.count as usize - 1);
        let (length, remaining) = small_arguments(window, limits, behind_name, args);
        if remaining > 0 {
            args.truncate(args_before);
            return None;
        }
        Some(length)
    }

    /// Bytes from the start of the command to its second argument.
    pub fn length(self) -> usize {
        self.end as usize
    }
}

/// What the parser waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The first byte of a command.
    Start,
    /// The end of an inline command's line.
    Inline,
    /// Digits after `*`, then CR LF.
    Count,
    /// `$`, digits, CR LF.
    Length,
    /// `number` bytes and CR LF, all of them in the input.
    Body,
    /// Up to `number` bytes, which go to the growing blob.
    Blob,
    /// CR LF after a blob.
    BlobEnd,
}

/// The parser's progress within a command.
#[derive(Clone, Copy, Debug)]
struct Progress {
    state: State,
    /// The line of a number began with `-`.
    negative: bool,
    /// The CR of a number's line has been seen.
    line_ending: bool,
    /// Bytes seen of a number's line, the leading `*` or `$` included.
    line_bytes: u8,
    /// The offset in the input of the next byte to parse.
    position: u32,
    /// The number of remaining arguments, including the current one.
    remaining: u32,
    /// The number being read, then the length of the argument.
    number: u64,
}

impl Progress {
    const START: Self = Self {
        state: State::Start,
        negative: false,
        line_ending: false,
        line_bytes: 0,
        position: 0,
        remaining: 0,
        number: 0,
    };

    /// Returns the state of a command with `remaining` arguments left, the next of which begins at `position`.
    fn within((position, remaining): (usize, usize)) -> Self {
        let (position, remaining) = (position as u32, remaining as u32);
        Self { state: State::Length, position, remaining, ..Self::START }
    }

    /// Expects the next argument's header.
    fn next_argument(&mut self) {
        self.state = State::Length;
        self.negative = false;
        self.line_ending = false;
        self.line_bytes = 0;
        self.number = 0;
    }
}

/// The saved parts of a command with a blob that did not arrive in one call.
#[derive(Debug, Default)]
struct Spill {
    /// Small arguments, copied from the inputs of earlier calls.
    kept: Vec<u8>,
    /// The command's complete blobs.
    blobs: Vec<Bytes>,
    /// The blob that is arriving.
    growing: Vec<u8>,
    /// The bytes of the command that earlier calls have consumed.
    taken: usize,
    /// The command has been given up, so its arguments are skipped.
    discards: bool,
    /// The command has been reported as an error already.
    is_refused: bool,
}

/// One connection's parser.
#[derive(Debug)]
pub struct Parser {
    progress: Progress,
    /// Arguments of the present command that earlier calls found.
    args: Vec<Arg>,
    spill: Option<Box<Spill>>,
}

const _: () = assert!(size_of::<Parser>() <= 64);

impl Default for Parser {
    fn default() -> Self {
        Self::new()
    }
}

impl Parser {
    pub const fn new() -> Self {
        Self { progress: Progress::START, args: Vec::new(), spill: None }
    }

    /// Whether the next byte begins a command.
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.progress.state == State::Start
    }

    /// Bytes of memory held for an unfinished command, beside the parser itself.
    #[inline]
    pub fn pending_bytes(&self) -> usize {
        let spilled = self.spill.as_ref().map_or(0, |spill| {
            size_of::<Spill>()
                + spill.kept.capacity()
                + spill.growing.capacity()
                + spill.blobs.capacity() * size_of::<Bytes>()
                + spill.blobs.iter().map(Bytes::len).sum::<usize>()
        });
        self.args.capacity() * size_of::<Arg>() + spilled
    }

    /// The bytes of an unfinished command that the parser has consumed.
    pub fn taken_bytes(&self) -> usize {
        self.spill.as_ref().map_or(0, |spill| spill.taken)
    }

    /// The bytes by which the memory of the arriving large argument will grow next.
    #[inline]
    pub fn next_growth_bytes(&self) -> usize {
        let capacity = self.spill.as_ref().map_or(0, |spill| spill.growing.capacity());
        self.arriving_blob_bytes().map_or(0, |it| it.saturating_sub(capacity).min(capacity))
    }

    /// The announced length of the large argument that is arriving, unless it is being discarded.
    pub fn arriving_blob_bytes(&self) -> Option<usize> {
        let spill =
            self.spill.as_ref().filter(|it| !it.discards && self.progress.state == State::Blob)?;
        Some(spill.growing.len() + self.progress.number as usize)
    }

    /// The announced number of arguments of the command that is arriving, unless it is being discarded.
    pub fn arriving_args(&self) -> usize {
        if self.is_discarding() { 0 } else { self.args.len() + self.progress.remaining as usize }
    }

    fn is_discarding(&self) -> bool {
        self.spill.as_ref().is_some_and(|spill| spill.discards)
    }

    /// Lets `read` append up to the given number of bytes to the arriving large argument, whose capacity is first
    /// raised to `reserved`. The caller must have no unparsed input. Returns how many bytes were appended.
    pub fn fill_blob(
        &mut self,
        limits: &Limits,
        reserved: usize,
        read: impl FnOnce(&mut Vec<u8>, usize),
    ) -> usize {
        let Some((length, spill)) = self.arriving_blob_bytes().zip(self.spill.as_mut()) else {
            return 0;
        };
        let (mut larger, before) = (Vec::new(), spill.growing.len());
        // A reallocation would also copy the capacity that is not in use.
        if spill.growing.capacity() < reserved.min(length)
            && larger.try_reserve_exact(reserved.min(length)).is_ok()
        {
            larger.extend_from_slice(&spill.growing);
            spill.growing = larger;
        }
        read(
            &mut spill.growing,
            (length - before).min(limits.command_bytes_max.saturating_sub(spill.taken)),
        );
        let added = spill.growing.len() - before;
        spill.taken += added;
        self.progress.number -= added as u64;
        if self.progress.number == 0 {
            self.progress.state = State::BlobEnd;
        }
        added
    }

    /// Returns whether the command whose large argument is arriving has this name.
    pub fn is_arriving(&self, name: &[u8]) -> bool {
        let (Some(spill), Some(&Arg::Kept { start, end })) = (&self.spill, self.args.first())
        else {
            return false;
        };
        spill.kept[start as usize..end as usize].eq_ignore_ascii_case(name)
    }

    /// Gives up the unfinished command and frees its memory. Later calls of `parse` skip the rest of it, and end with
    /// `Step::Discarded`. Returns false if the parser is not within the arguments of a command, or skips them already.
    pub fn discard(&mut self) -> bool {
        if self.is_discarding() {
            return false;
        }
        let taken = self.spill.as_ref().map_or(0, |it| it.taken);
        match self.progress.state {
            State::Start | State::Inline | State::Count => return false,
            State::Body => self.progress.state = State::Blob,
            State::Length | State::Blob | State::BlobEnd => {}
        }
        self.args = Vec::new();
        self.spill = Some(Box::new(Spill { taken, discards: true, ..Spill::default() }));
        true
    }

    /// Parses at most one command at the start of `input`. On `Step::Command` its arguments, its
    /// name first, have been pushed to `args` and its blobs to `blobs`; otherwise nothing has.
    #[inline]
    pub fn parse(
        &mut self,
        input: &[u8],
        limits: &Limits,
        args: &mut Vec<Arg>,
        blobs: &mut Vec<Bytes>,
    ) -> Result<Step, ProtocolError> {
        let args_before = args.len();
        let mut progress = self.progress;
        if progress.state == State::Start {
            let window = &input[..input.len().min(limits.command_bytes_max)];
            match window.first() {
                Some(b'*') => {
                    if let Some((count, position)) = short_number(window, 1)
                        && (1..=limits.args_max).contains(&count)
                    {
                        args.reserve(count.min(window.len() / ARG_BYTES_MIN));
                        let behind = small_arguments(window, limits, (position, count), args);
                        if let (position, 0) = behind {
                            return Ok(Step::Command { consumed: position });
                        }
                        progress = Progress::within(behind);
                    } else {
                        progress.state = State::Count;
                        progress.line_bytes = 1;
                        progress.position = 1;
                    }
                }
                Some(_) => progress.state = State::Inline,
                None => return Ok(Step::Incomplete { consumed: 0 }),
            }
        }
        self.parse_rest(input, limits, progress, Found { args, args_before, blobs })
    }

    /// The slow path, for everything except complete commands with small arguments.
    #[cold]
    fn parse_rest(
        &mut self,
        input: &[u8],
        limits: &Limits,
        progress: Progress,
        found: Found<'_>,
    ) -> Result<Step, ProtocolError> {
        let Found { args, args_before, blobs } = found;
        let blobs_before = blobs.len();
        let found = Found { args: &mut *args, args_before, blobs: &mut *blobs };
        let step = self.advance(input, limits, progress, found);
        if step.is_err() {
            // Arguments of a refused command may point to blobs that it never completed.
            args.truncate(args_before);
            blobs.truncate(blobs_before);
        }
        step
    }

    /// Implements `parse_rest`. After an error, `found` may hold a part of the command.
    #[allow(
        clippy::too_many_lines,
        reason = "each outcome needs most of the state that was taken out"
    )]
    fn advance(
        &mut self,
        input: &[u8],
        limits: &Limits,
        mut progress: Progress,
        found: Found<'_>,
    ) -> Result<Step, ProtocolError> {
        let Found { args, args_before, blobs } = found;
        let blobs_before = blobs.len();
        let resumed = self.progress.state != State::Start;
        // Whatever happens, the parser is idle unless it suspends below.
        self.progress = Progress::START;
        let mut held = std::mem::take(&mut self.args);
        let mut spill = self.spill.take();
        let taken = spill.as_ref().map_or(0, |spill| spill.taken);
        let window_bytes = input.len().min(limits.command_bytes_max.saturating_sub(taken));
        let discards = spill.as_ref().is_some_and(|spill| spill.discards);
        let mut run = Run {
            input: &input[..window_bytes],
            limits,
            discards,
            taken,
            growing: spill.as_mut().map_or_default(|spill| std::mem::take(&mut spill.growing)),
            // Blobs of earlier calls come first.
            blob_offset: spill.as_ref().map_or(0, |spill| spill.blobs.len()),
            blobs: &mut *blobs,
            blobs_before,
        };
        // The arguments of a command that takes many calls are moved only once, not in every call.
        let known = if resumed { held.len() } else { 0 };
        let target = if resumed { &mut held } else { &mut *args };
        let outcome = run.advance(&mut progress, target)?;
        let growing = std::mem::take(&mut run.growing);
        match outcome {
            Outcome::Empty => return Ok(Step::Empty { consumed: progress.position as usize }),
            Outcome::TooManyArguments => {
                let spill = Spill { discards: true, is_refused: true, ..Spill::default() };
                (self.progress, self.spill) = (progress, Some(Box::new(spill)));
                return Err(ProtocolError::TooManyArguments);
            }
            Outcome::Finished if discards => {
                let consumed = progress.position as usize;
                let is_refused = spill.is_some_and(|spill| spill.is_refused);
                return Ok(if is_refused {
                    Step::Empty { consumed }
                } else {
                    Step::Discarded { consumed }
                });
            }
            Outcome::Finished => {
                // Swapping the vectors avoids copying a long list of arguments.
                if args.is_empty() {
                    std::mem::swap(args, &mut held);
                } else {
                    args.append(&mut held);
                }
                if let Some(spill) = spill {
                    blobs.splice(blobs_before..blobs_before, spill.blobs);
                    blobs.push(Bytes::from(spill.kept));
                }
                return Ok(Step::Command { consumed: progress.position as usize });
            }
            Outcome::Suspended => {}
        }
        if window_bytes < input.len() {
            return Err(ProtocolError::TooBigCommand);
        }
        if !resumed {
            held.extend(args.drain(args_before..));
        }
        let blobs = blobs.drain(blobs_before..);
        if spill.is_none() && growing.capacity() == 0 && blobs.len() == 0 {
            (self.progress, self.args) = (progress, held);
            return Ok(Step::Incomplete { consumed: 0 });
        }
        // From now on the input no longer holds the beginning of the command.
        let known = if spill.is_some() { known } else { 0 };
        let mut spill = spill.unwrap_or_default();
        spill.keep(input, &mut held[known..]);
        spill.blobs.extend(blobs);
        spill.growing = growing;
        let consumed = progress.position as usize;
        spill.taken += consumed;
        progress.position = 0;
        (self.progress, self.args, self.spill) = (progress, held, Some(spill));
        Ok(Step::Incomplete { consumed })
    }
}

/// The vectors that receive the parsed arguments and blobs.
struct Found<'a> {
    args: &'a mut Vec<Arg>,
    args_before: usize,
    blobs: &'a mut Vec<Bytes>,
}

impl Spill {
    /// Copies the arguments that lie in `input` and points them at the copies.
    fn keep(&mut self, input: &[u8], args: &mut [Arg]) {
        for arg in args {
            if let Arg::Range { start, end } = *arg {
                let kept_start = self.kept.len();
                self.kept.extend_from_slice(&input[start as usize..end as usize]);
                *arg = Arg::kept(kept_start, self.kept.len());
            }
        }
    }
}

/// How a call ends.
enum Outcome {
    Finished,
    Empty,
    TooManyArguments,
    /// The input is used up.
    Suspended,
}

/// The state of one call on the slow path.
struct Run<'a> {
    input: &'a [u8],
    limits: &'a Limits,
    /// Every argument is read as a blob, and dropped.
    discards: bool,
    /// Bytes of the command that are no longer in the input.
    taken: usize,
    growing: Vec<u8>,
    /// The number of this call's first blob within the command.
    blob_offset: usize,
    blobs: &'a mut Vec<Bytes>,
    blobs_before: usize,
}

impl Run<'_> {
    /// Parses until the command or the input ends.
    fn advance(
        &mut self,
        progress: &mut Progress,
        args: &mut Vec<Arg>,
    ) -> Result<Outcome, ProtocolError> {
        loop {
            let went_on = match progress.state {
                State::Start => unreachable!("a command has begun"),
                State::Inline => return self.inline(progress, args),
                State::Count => match self.count(progress)? {
                    Some(0) => return Ok(Outcome::Empty),
                    Some(count) if count as usize > limits::ARGS_MAX => {
                        return Ok(Outcome::TooManyArguments);
                    }
                    Some(_) => true,
                    None => false,
                },
                State::Length => {
                    if progress.line_bytes == 0 && !self.discards {
                        let from = (progress.position as usize, progress.remaining as usize);
                        let (position, remaining) =
                            small_arguments(self.input, self.limits, from, args);
                        progress.position = position as u32;
                        progress.remaining = remaining as u32;
                        if remaining == 0 {
                            return Ok(Outcome::Finished);
                        }
                    }
                    self.length(progress)?
                }
                State::Body => self.body(progress, args)?,
                State::Blob => self.blob(progress)?,
                State::BlobEnd => self.blob_end(progress, args)?,
            };
            if !went_on {
                return Ok(Outcome::Suspended);
            }
            if progress.remaining == 0 {
                return Ok(Outcome::Finished);
            }
        }
    }

    fn inline(
        &mut self,
        progress: &mut Progress,
        args: &mut Vec<Arg>,
    ) -> Result<Outcome, ProtocolError> {
        let unseen = &self.input[progress.position as usize..];
        probe::looked_at(unseen.len());
        let end = unseen.iter().position(|&byte| byte == b'\n');
        let line_end = progress.position as usize + end.unwrap_or(unseen.len());
        if line_end > self.limits.inline_bytes_max {
            return Err(ProtocolError::TooBigInline);
        }
        if end.is_none() {
            progress.position = line_end as u32;
            return Ok(Outcome::Suspended);
        }
        progress.position = line_end as u32 + 1;
        let line = &self.input[..line_end];
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let count = inline::split(line, self.limits, args, self.blobs)?;
        Ok(if count == 0 { Outcome::Empty } else { Outcome::Finished })
    }

    /// Parses the number of arguments. Returns 0 for a command to skip, and None if the line is incomplete.
    fn count(&self, progress: &mut Progress) -> Result<Option<u32>, ProtocolError> {
        if !self.number(
            progress,
            ProtocolError::InvalidMultibulkLength,
            ProtocolError::TooBigMultibulkCount,
        )? {
            return Ok(None);
        }
        let count = if progress.negative { 0 } else { progress.number };
        let may_be_skipped = self.limits.args_max == limits::ARGS_MAX
            && count <= (self.limits.command_bytes_max / ARG_BYTES_MIN) as u64;
        if count > self.limits.args_max as u64 && !may_be_skipped {
            return Err(if self.limits.authenticated || count > limits::ARGS_MAX as u64 {
                ProtocolError::InvalidMultibulkLength
            } else {
                ProtocolError::UnauthenticatedMultibulkLength
            });
        }
        progress.remaining = count as u32;
        progress.next_argument();
        Ok(Some(progress.remaining))
    }

    /// Parses the header of an argument. Returns false if it is incomplete.
    fn length(&mut self, progress: &mut Progress) -> Result<bool, ProtocolError> {
        if progress.line_bytes == 0 {
            match self.input.get(progress.position as usize) {
                Some(b'$') => {
                    probe::looked_at(1);
                    progress.line_bytes = 1;
                    progress.position += 1;
                }
                Some(&other) => return Err(ProtocolError::ExpectedDollar(other)),
                None => return Ok(false),
            }
        }
        if !self.number(
            progress,
            ProtocolError::InvalidBulkLength,
            ProtocolError::TooBigBulkCount,
        )? {
            return Ok(false);
        }
        let length = progress.number;
        if progress.negative {
            return Err(ProtocolError::InvalidBulkLength);
        }
        if length > self.limits.bulk_bytes_max as u64 {
            return Err(if self.limits.authenticated || length > i64::MAX as u64 {
                ProtocolError::InvalidBulkLength
            } else {
                ProtocolError::UnauthenticatedBulkLength
            });
        }
        let bytes = self.taken as u64 + u64::from(progress.position) + length + 2;
        if bytes > self.limits.command_bytes_max as u64 {
            return Err(ProtocolError::TooBigCommand);
        }
        let is_blob = length >= self.limits.blob_bytes_min as u64 || self.discards;
        progress.state = if is_blob { State::Blob } else { State::Body };
        Ok(true)
    }

    /// Parses the rest of a line with a number, one byte at a time because it may be split anywhere. Returns false if
    /// the line is incomplete. Fails with `invalid` for a malformed number, and with `too_long` for an overlong line.
    fn number(
        &self,
        progress: &mut Progress,
        invalid: ProtocolError,
        too_long: ProtocolError,
    ) -> Result<bool, ProtocolError> {
        while let Some(&byte) = self.input.get(progress.position as usize) {
            probe::looked_at(1);
            progress.position += 1;
            progress.line_bytes += 1;
            if progress.line_bytes > COUNT_LINE_BYTES_MAX {
                return Err(too_long);
            }
            let digits = progress.line_bytes - 2 - u8::from(progress.negative);
            match byte {
                b'\n' if progress.line_ending => return Ok(true),
                _ if progress.line_ending => return Err(invalid),
                // Leading zeros are invalid, as in Redis.
                b'0'..=b'9' if digits == 0 || progress.number > 0 => {
                    let digit = u64::from(byte - b'0');
                    progress.number = progress.number.saturating_mul(10).saturating_add(digit);
                }
                b'-' if progress.line_bytes == 2 => progress.negative = true,
                b'\r' if digits > 0 && !(progress.negative && progress.number == 0) => {
                    progress.line_ending = true;
                }
                _ => return Err(invalid),
            }
        }
        Ok(false)
    }

    /// Parses a small argument. Returns false if it is incomplete.
    fn body(&self, progress: &mut Progress, args: &mut Vec<Arg>) -> Result<bool, ProtocolError> {
        let start = progress.position as usize;
        let end = start + progress.number as usize;
        if !self.line_end(end)? {
            return Ok(false);
        }
        args.push(Arg::range(start, end));
        progress.position = end as u32 + 2;
        progress.remaining -= 1;
        progress.next_argument();
        Ok(true)
    }

    /// Checks for CR LF at `position`. Returns false if the input ends too early.
    fn line_end(&self, position: usize) -> Result<bool, ProtocolError> {
        match self.input.get(position..position + 2) {
            Some(b"\r\n") => {
                probe::looked_at(2);
                Ok(true)
            }
            Some(_) => Err(ProtocolError::ExpectedLineEnd),
            None => Ok(false),
        }
    }

    /// Consumes the available bytes of a large argument. Returns whether it is complete.
    fn blob(&mut self, progress: &mut Progress) -> Result<bool, ProtocolError> {
        let rest = &self.input[progress.position as usize..];
        let piece = &rest[..rest.len().min(progress.number as usize)];
        let kept = if self.discards { &[] } else { piece };
        let needed = self.growing.len() + kept.len();
        if needed > self.growing.capacity() {
            let length = self.growing.len() + progress.number as usize;
            // The capacity follows the bytes received, not the announced length. Doubling keeps the cost linear.
            let room = needed
                .max(self.limits.blob_reserve_bytes)
                .max(self.growing.capacity() * 2)
                .min(length);
            self.growing
                .try_reserve_exact(room - self.growing.len())
                .map_err(|_| ProtocolError::OutOfMemory)?;
        }
        probe::looked_at(piece.len());
        self.growing.extend_from_slice(kept);
        progress.position += piece.len() as u32;
        progress.number -= piece.len() as u64;
        if progress.number > 0 {
            return Ok(false);
        }
        progress.state = State::BlobEnd;
        Ok(true)
    }

    fn blob_end(
        &mut self,
        progress: &mut Progress,
        args: &mut Vec<Arg>,
    ) -> Result<bool, ProtocolError> {
        if !self.line_end(progress.position as usize)? {
            return Ok(false);
        }
        if !self.discards {
            let index = self.blob_offset + self.blobs.len() - self.blobs_before;
            args.push(Arg::Blob(index as u32));
            self.blobs.push(Bytes::from(std::mem::take(&mut self.growing)));
        }
        progress.position += 2;
        progress.remaining -= 1;
        progress.next_argument();
        Ok(true)
    }
}

/// Parses arguments as long as they are small, complete and well-formed. Takes and returns the position of the next
/// argument and the number of remaining ones.
#[inline(always)]
fn small_arguments(
    input: &[u8],
    limits: &Limits,
    (mut position, mut remaining): (usize, usize),
    args: &mut Vec<Arg>,
) -> (usize, usize) {
    let length_max = limits.bulk_bytes_max.min(limits.blob_bytes_min - 1);
    while remaining > 0 {
        let Some((length, start)) = short_length(input, position) else { break };
        let end = start + length;
        if length > length_max || input.get(end..end + 2) != Some(b"\r\n") {
            break;
        }
        probe::looked_at(start - position + 2);
        args.push(Arg::range(start, end));
        position = end + 2;
        remaining -= 1;
    }
    (position, remaining)
}

/// The length of an argument, if it has one to four digits, and where its bytes begin.
#[inline(always)]
fn short_length(input: &[u8], position: usize) -> Option<(usize, usize)> {
    // `$` and two digits, as most keys and values have.
    const FRAME: u64 = u64::from_le_bytes(*b"$\0\0\r\n\0\0\0");
    const MASK: u64 = u64::from_le_bytes([0xFF, 0, 0, 0xFF, 0xFF, 0, 0, 0]);
    let line = input.get(position..)?;
    if let Some(head) = line.first_chunk().map(|head| u64::from_le_bytes(*head)) {
        let [_, tens, ones, ..] =
            head.to_le_bytes().map(|byte| usize::from(byte.wrapping_sub(b'0')));
        if head & MASK == FRAME && (1..10).contains(&tens) && ones < 10 {
            return Some((tens * 10 + ones, position + 5));
        }
    }
    if line.first() != Some(&b'$') {
        return None;
    }
    short_number(input, position + 1)
}

/// Parses a number of one to four digits and its CR LF, which covers nearly all numbers. Returns it with the position
/// after the line. `None` does not mean that the input is invalid.
#[inline(always)]
fn short_number(input: &[u8], position: usize) -> Option<(usize, usize)> {
    const LINE_END: u32 = u16::from_le_bytes(*b"\r\n") as u32;
    // In a complete command, at least four bytes remain here.
    let line = input.get(position..)?;
    let head = u32::from_le_bytes(*line.first_chunk()?);
    let [first, second, ..] = head.to_le_bytes().map(|byte| usize::from(byte.wrapping_sub(b'0')));
    if head >> 8 & 0xFFFF == LINE_END && first < 10 {
        return Some((first, position + 3));
    }
    // A leading zero is left to the slow path, which rejects it.
    if head >> 16 == LINE_END && (1..10).contains(&first) && second < 10 {
        return Some((first * 10 + second, position + 4));
    }
    longer_number(line).map(|(number, length)| (number, position + length))
}

/// Handles three or four digits for `short_number`. Returns the number and the length of its line.
fn longer_number(line: &[u8]) -> Option<(usize, usize)> {
    let mut number = 0;
    for (index, &byte) in line.iter().take(SHORT_DIGITS_MAX + 1).enumerate() {
        let digit = byte.wrapping_sub(b'0');
        if digit < 10 {
            if index > 0 && number == 0 {
                return None;
            }
            number = number * 10 + usize::from(digit);
        } else if byte == b'\r' && index > 0 && line.get(index + 1) == Some(&b'\n') {
            return Some((number, index + 2));
        } else {
            return None;
        }
    }
    None
}

/// Counts the bytes that the parser examines, in tests.
#[cfg(not(test))]
mod probe {
    #[inline(always)]
    pub(super) fn looked_at(_bytes: usize) {}
}

#[cfg(test)]
mod probe {
    use std::cell::Cell;

    thread_local! {
        static BYTES: Cell<usize> = const { Cell::new(0) };
    }

    pub(super) fn looked_at(bytes: usize) {
        BYTES.set(BYTES.get() + bytes);
    }

    pub(super) fn take() -> usize {
        BYTES.replace(0)
    }
}

#[cfg(test)]
mod tests;
