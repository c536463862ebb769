//! This module holds a script between two of its slices: how it resumes, which reply it waits for, and how it is
//! killed. It locks no slots; `commands` or `coordinator`, whichever runs the script, holds them meanwhile.

use ringlane_command::{Args, CommandError, HandlerLimits, Reply, slow};
use ringlane_io::clock;
use ringlane_io::reply_buffer::{ReplyBuffer, Stretch};
use ringlane_message::ask::RunningFunction;
use ringlane_message::exec_options::{ExecOptions, Outcome};
use ringlane_message::parcel::{Named, Parcel, Request};
use ringlane_message::returns::CommandOwner;
use ringlane_resp::Version;
use ringlane_resp::reply::Value;
use ringlane_script::{LaneScripts, LaneStores, PausedScript, Tape};
use ringlane_session::reply::RespReply;
use ringlane_store::Store;

use crate::offload::offloads::Ordered;

/// A script that is paused.
pub struct ScriptOffload {
    pub paused: Box<PausedScript>,
    /// The answer that the script has waited for, and the ticks that it took.
    answer: Option<(Result<Tape, CommandError>, u64)>,
    /// When the script was first paused, in ticks of the clock.
    begun: u64,
    /// Ticks that the script has run since, and that its calls have taken elsewhere. Time spent
    /// waiting is not counted.
    taken: u64,
}

impl ScriptOffload {
    pub fn new(paused: Box<PausedScript>) -> Self {
        Self { paused, answer: None, begun: clock::ticks(), taken: 0 }
    }

    /// Stores the reply to the script's call, and the ticks that the call took.
    pub fn on_answer(&mut self, answer: Result<Tape, CommandError>, ticks: u64) {
        self.answer = Some((answer, ticks));
        self.taken += ticks;
    }

    /// True once the script has the answer that it has waited for.
    pub fn is_answered(&self) -> bool {
        self.answer.is_some()
    }

    /// When the script would have begun if it had never waited, in ticks of the clock.
    pub fn begun_unpaused(&self) -> u64 {
        clock::ticks().wrapping_sub(self.taken)
    }

    /// Ticks since the script was first paused.
    pub fn ticks(&self) -> u64 {
        clock::ticks().wrapping_sub(self.begun)
    }

    /// Runs the script for another slice.
    ///
    /// # Errors
    /// The script itself, if it is paused again.
    pub fn resume(
        self,
        scripts: &mut LaneScripts,
        store: &mut Store,
        limits: HandlerLimits,
        lane_stores: Option<&mut dyn LaneStores>,
        version: Version,
        out: &mut ReplyBuffer,
    ) -> Result<Outcome, Self> {
        let Self { paused, answer, begun, taken } = self;
        let resumed = clock::ticks();
        let before = out.mark();
        let mut reply = RespReply::new(out, version);
        match scripts.resume(paused, answer, store, limits, lane_stores, &mut reply) {
            Ok(()) => Ok(Outcome::Fine),
            Err(error) => {
                out.truncate(before);
                if let Some(paused) = scripts.take_paused() {
                    let taken = taken + clock::ticks().wrapping_sub(resumed);
                    return Err(Self { paused, answer: None, begun, taken });
                }
                RespReply::new(out, version).error_line(&error);
                Ok(Outcome::Failed)
            }
        }
    }

    /// Builds an order for the helpers to run the command that the script has called, and a parcel with only that
    /// command. `script` is the script's own request. Returns None if no call is pending.
    pub fn order(
        &self,
        whose: CommandOwner,
        script: &Request,
        databases: u8,
    ) -> Option<(Ordered, Box<Parcel>)> {
        let heavy = self.paused.heavy().filter(|_| !self.is_answered())?;
        let words = heavy.words();
        let args = Args::new(&words, &heavy.args);
        let own = script.options(HandlerLimits::default());
        let options = ExecOptions { database: heavy.database, mark: None, ..own };
        let request = Request::new(script.return_to, heavy.spec, None, options);
        let parcel = Parcel::of_one(request, args);
        let request = parcel.requests[0];
        let mut keys: Vec<Named> = Vec::new();
        parcel.visit_keys(&request, databases, &mut |database, key| {
            keys.push((database, key.into()));
        });
        keys.sort_unstable();
        keys.dedup();
        let order = Ordered {
            whose,
            request,
            position: 0,
            may_wait: false,
            called: true,
            keys,
            lookups: None,
        };
        Some((order, parcel))
    }
}

impl ScriptOffload {
    /// Returns the data for FUNCTION STATS, if the request has called a function.
    pub fn function(
        &self,
        commands: &Parcel,
        request: &Request,
        ticks_per_us: u64,
    ) -> Option<RunningFunction> {
        self.paused.is_function().then(|| RunningFunction {
            name: self.paused.name().to_owned(),
            command: slow::shown_args(
                request.spec,
                &commands.first_slices(request),
                1 + request.arguments(),
            ),
            milliseconds: self.ticks() / ticks_per_us / 1000,
        })
    }
}

/// Converts an encoded reply into the answer to a script's call.
pub fn tape_of(replies: &ReplyBuffer, stretch: Stretch) -> Tape {
    let (mut reply, mut tape) = (Vec::new(), Tape::default());
    replies.copy_stretch(stretch, &mut reply);
    match Value::parse(&reply) {
        Ok(Some((value, _))) => write_value(&value, &mut tape),
        Ok(None) | Err(_) => {
            tape.error(&CommandError::Fixed("ERR the reply cannot be passed to a script"));
        }
    }
    tape
}

fn write_value(value: &Value, tape: &mut Tape) {
    match value {
        Value::Simple(text) => tape.status(text),
        Value::Error(text) => tape.error(&CommandError::Bytes(text.clone())),
        Value::Integer(value) => tape.integer(*value),
        Value::Bulk(bytes) => tape.bulk(bytes),
        Value::Null => tape.null(),
        Value::NullArray => tape.null_array(),
        Value::Array(values) | Value::Push(values) => {
            tape.array(values.len());
            for value in values {
                write_value(value, tape);
            }
        }
        Value::Set(values) => {
            tape.set(values.len());
            for value in values {
                write_value(value, tape);
            }
        }
        Value::Map(pairs) => {
            tape.map(pairs.len());
            for (key, value) in pairs {
                write_value(key, tape);
                write_value(value, tape);
            }
        }
        Value::Double(value) => tape.double(*value),
        Value::Boolean(value) => tape.boolean(*value),
        Value::Verbatim(text) => tape.verbatim_as(*b"txt", text),
        Value::BigNumber(digits) => tape.big_number(digits),
    }
}
