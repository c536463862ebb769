//! This module implements HOTKEYS, which reports the keys that take the most time and bytes. All lanes share one
//! tracking session. Each counts the commands that it runs, and GET merges the counts.

use std::sync::{Arc, MutexGuard, PoisonError};

use ringlane_base::{Now, SLOT_COUNT, Slot, number};
use ringlane_command::{Args, CommandError, CommandSpec, Reply, Run};
use ringlane_io::ring::ConnectionId;
use ringlane_message::ask::{Answer, Answers, Question};
use ringlane_metrics::hotkeys::{Cost, Counted, HotKeys, Session, Wanted, heaviest};
use ringlane_metrics::process::CpuTime;
use ringlane_session::reply::RespReply;
use ringlane_store::Store;

use crate::admin::cluster::is_found;
use crate::execute::served::{Served, Step, Subcommand, done, finish_ok, ok, session};
use crate::lane::state::{LaneMetrics, LaneState};
use crate::shared::state::Shared;

pub const SUBCOMMANDS: &[Subcommand] =
    &[("get", get), ("reset", reset), ("start", start), ("stop", stop)];

/// Keys that GET shows unless COUNT says otherwise, and at most.
const KEYS_DEFAULT: usize = 10;
const KEYS_MAX: i64 = 64;
/// Seconds.
const DURATION_MAX: i64 = 1_000_000;

const SYNTAX: CommandError = CommandError::Fixed("ERR syntax error");

fn refused<T>(error: &'static str) -> Result<T, CommandError> {
    Err(CommandError::Fixed(error))
}

/// The session of all lanes; None before the first and after RESET.
fn current(shared: &Shared) -> MutexGuard<'_, Option<Session>> {
    shared.hotkeys.lock().unwrap_or_else(PoisonError::into_inner)
}

fn is_active(store: &Store, shared: &Shared) -> bool {
    let now = store.now();
    current(shared).as_ref().is_some_and(|session| session.is_active(now))
}

/// A number from `least` to `most`.
fn within(text: &[u8], least: i64, most: i64, refusal: &'static str) -> Result<i64, CommandError> {
    let number = number::parse_integer(text).filter(|number| (least..=most).contains(number));
    number.ok_or(CommandError::Fixed(refusal))
}

/// `HOTKEYS START METRICS count [CPU] [NET] [COUNT k] [DURATION seconds] [SAMPLE ratio]
/// [SLOTS count slot ...]`.
fn start(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    if is_active(&state.store, &state.shared) {
        return refused("ERR hotkey tracking session already in progress");
    }
    let port_kind = session(state, id).port_kind;
    let in_cluster =
        state.cluster.nodes.is_some() || is_found(state.config.live.advertise, port_kind);
    let now = state.store.now();
    let words: Vec<&[u8]> = args.from(2).to_vec();
    let wanted = Arc::new(read(&words, now, in_cluster.then_some(&|slot| is_own(state, slot)))?);
    let mut current = current(&state.shared);
    if current.as_ref().is_some_and(|session| session.is_active(now)) {
        return refused("ERR hotkey tracking session already in progress");
    }
    *current = Some(Session {
        wanted: Arc::clone(&wanted),
        started: now,
        cpu: CpuTime::of_process(),
        stopped_after_ms: None,
    });
    Ok(Step::Ask(Question::HotKeysBegin(Some(wanted)), finish_ok))
}

/// Parses the arguments after START. `is_own` returns whether this node owns a slot, and is None where clients see no
/// cluster.
fn read(
    words: &[&[u8]],
    now: Now,
    is_own: Option<&dyn Fn(Slot) -> bool>,
) -> Result<Wanted, CommandError> {
    let is = |at: usize, word: &str| {
        words.get(at).is_some_and(|it: &&[u8]| it.eq_ignore_ascii_case(word.as_bytes()))
    };
    if words.len() < 2 || !is(0, "METRICS") {
        return refused("ERR METRICS parameter is required");
    }
    let metrics = within(words[1], 1, 2, "ERR METRICS count must be > 0 and <= 2")? as usize;
    let mut wanted = Wanted {
        cpu: false,
        net: false,
        keys: KEYS_DEFAULT,
        sample: 1,
        slots: None,
        until_ms: None,
    };
    // Names of metrics that are not known are passed over, as Redis does.
    for at in 2..words.len().min(2 + metrics) {
        if is(at, "CPU") && std::mem::replace(&mut wanted.cpu, true) {
            return refused("ERR METRICS CPU defined more than once!");
        }
        if is(at, "NET") && std::mem::replace(&mut wanted.net, true) {
            return refused("ERR METRICS NET defined more than once!");
        }
    }
    if words.len() < 2 + metrics {
        return refused("ERR METRICS count does not match number of metric types provided");
    }
    if !wanted.cpu && !wanted.net {
        return refused("ERR METRICS no valid metrics passed. Supported: CPU|NET");
    }
    let mut at = 2 + metrics;
    while at < words.len() {
        let Some(value) = words.get(at + 1) else { return Err(SYNTAX) };
        if is(at, "COUNT") {
            let refusal = "ERR COUNT must be between 1 and 64";
            wanted.keys = within(value, 1, KEYS_MAX, refusal)? as usize;
        } else if is(at, "DURATION") {
            let refusal = "ERR DURATION must be between 1 and 1000000";
            let seconds = within(value, 1, DURATION_MAX, refusal)? as u64;
            wanted.until_ms = Some(now.steady.0 + seconds * 1000);
        } else if is(at, "SAMPLE") {
            let refusal = "ERR SAMPLE ratio must be positive";
            wanted.sample = within(value, 1, i64::from(i32::MAX), refusal)? as u32;
        } else if is(at, "SLOTS") {
            let Some(is_own) = is_own else {
                return refused("ERR SLOTS parameter cannot be used in non-cluster mode");
            };
            if wanted.slots.is_some() {
                return refused("ERR SLOTS parameter already specified");
            }
            let refusal = "ERR SLOTS count must be between 1 and 16384";
            let count = within(value, 1, SLOT_COUNT as i64, refusal)? as usize;
            let Some(slots) = words.get(at + 2..at + 2 + count) else {
                return refused("ERR not enough slot numbers provided");
            };
            wanted.slots = Some(read_slots(slots, is_own)?);
            at += count;
        } else {
            return Err(SYNTAX);
        }
        at += 2;
    }
    Ok(wanted)
}

fn read_slots(
    words: &[&[u8]],
    is_own: &dyn Fn(Slot) -> bool,
) -> Result<Arc<[bool; SLOT_COUNT]>, CommandError> {
    let mut slots = Box::new([false; SLOT_COUNT]);
    let mut twice = false;
    for word in words {
        let number = number::parse_integer(word).and_then(|number| u16::try_from(number).ok());
        let Some(slot) = number.and_then(Slot::new) else {
            return refused("ERR Invalid or out of range slot");
        };
        if !is_own(slot) {
            let text = format!("ERR slot {} not handled by this node", slot.number());
            return Err(CommandError::Text(text));
        }
        twice |= std::mem::replace(&mut slots[slot.index()], true);
    }
    if twice { refused("ERR duplicate slot number") } else { Ok(Arc::from(slots)) }
}

/// Whether a lane of this node owns the slot.
fn is_own(state: &LaneState, slot: Slot) -> bool {
    state.cluster.owners.lane_of(slot).index() < state.shared.lanes()
}

/// `HOTKEYS STOP`: what was counted stays.
fn stop(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    let now = state.store.now();
    let stopped = current(&state.shared).as_mut().filter(|it| it.is_active(now)).map(|session| {
        session.stopped_after_ms = Some(session.lasted_ms(now));
    });
    match stopped {
        Some(()) => Ok(Step::Ask(Question::HotKeysEnd, finish_ok)),
        None => done(state, id, |reply| reply.null()),
    }
}

/// `HOTKEYS RESET`: forgets what was counted.
fn reset(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    if is_active(&state.store, &state.shared) {
        return refused("ERR hotkey tracking session in progress, stop tracking first");
    }
    let was_there = current(&state.shared).take().is_some();
    if was_there { Ok(Step::Ask(Question::HotKeysBegin(None), finish_ok)) } else { ok(state, id) }
}

/// `HOTKEYS GET`.
fn get(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    if current(&state.shared).is_none() {
        return done(state, id, |reply| reply.null());
    }
    Ok(Step::Ask(Question::HotKeys, finish_get))
}

/// One field of GET.
enum Field {
    Number(u64),
    Slots,
    Keys(Vec<(Vec<u8>, u64)>),
}

fn finish_get(state: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let Some(session) = current(&state.shared).clone() else { return reply.null() };
    let mut counted = Counted::default();
    answers.by_lane.into_iter().map(Answer::hot_keys).for_each(|lane| counted.add(lane));
    let fields = fields(&session, counted, state.store.now(), state.config.ticks_per_us);
    // An array, as answers of several nodes are put together.
    reply.array(1);
    reply.map(fields.len());
    for (name, field) in fields {
        reply.bulk(name.as_bytes());
        match field {
            Field::Number(number) => reply.integer(i64::try_from(number).unwrap_or(i64::MAX)),
            Field::Slots => write_slots(state, &session.wanted, reply),
            Field::Keys(keys) => {
                reply.array(2 * keys.len());
                for (key, weight) in keys {
                    reply.bulk(&key);
                    reply.integer(i64::try_from(weight).unwrap_or(i64::MAX));
                }
            }
        }
    }
}

fn fields(
    session: &Session,
    counted: Counted,
    now: Now,
    ticks_per_us: u64,
) -> Vec<(&'static str, Field)> {
    use Field::{Keys, Number};
    let wanted = &session.wanted;
    let us = |cost: Cost| Number(cost.ticks / ticks_per_us);
    let bytes = |cost: Cost| Number(cost.bytes);
    let some = wanted.slots.is_some();
    let sampled = some && wanted.sample > 1;
    let used = CpuTime::of_process();
    let ms = |now: f64, before: f64| Number(((now - before) * 1000.0) as u64);
    let mut by_us = heaviest(counted.by_ticks, wanted.keys);
    for (_, weight) in &mut by_us {
        *weight /= ticks_per_us;
    }
    by_us.retain(|(_, us)| *us > 0);
    let all = [
        (true, "tracking-active", Number(u64::from(session.is_active(now)))),
        (true, "sample-ratio", Number(u64::from(wanted.sample))),
        (true, "selected-slots", Field::Slots),
        (sampled, "sampled-commands-selected-slots-us", us(counted.sampled)),
        (some, "all-commands-selected-slots-us", us(counted.selected)),
        (true, "all-commands-all-slots-us", us(counted.all)),
        (sampled, "net-bytes-sampled-commands-selected-slots", bytes(counted.sampled)),
        (some, "net-bytes-all-commands-selected-slots", bytes(counted.selected)),
        (true, "net-bytes-all-commands-all-slots", bytes(counted.all)),
        (true, "collection-start-time-unix-ms", Number(session.started.wall.0)),
        (true, "collection-duration-ms", Number(session.lasted_ms(now))),
        (wanted.cpu, "total-cpu-time-user-ms", ms(used.user, session.cpu.user)),
        (wanted.cpu, "total-cpu-time-sys-ms", ms(used.system, session.cpu.system)),
        (wanted.net, "total-net-bytes", bytes(counted.sampled)),
        (wanted.cpu, "by-cpu-time-us", Keys(by_us)),
        (wanted.net, "by-net-bytes", Keys(heaviest(counted.by_bytes, wanted.keys))),
    ];
    all.into_iter().filter(|(shown, ..)| *shown).map(|(_, name, field)| (name, field)).collect()
}

/// The slots whose keys are counted, in runs: the first and the last, or the only one.
fn write_slots(state: &LaneState, wanted: &Wanted, reply: &mut RespReply<'_>) {
    let mut runs: Vec<(u16, u16)> = Vec::new();
    for slot in (0..SLOT_COUNT as u16).filter_map(Slot::new) {
        let counts =
            wanted.slots.as_ref().map_or_else(|| is_own(state, slot), |it| it[slot.index()]);
        match runs.last_mut() {
            _ if !counts => {}
            Some((_, last)) if *last + 1 == slot.number() => *last = slot.number(),
            Some(_) | None => runs.push((slot.number(), slot.number())),
        }
    }
    reply.array(runs.len());
    for (first, last) in runs {
        let ends = [first, last];
        let ends = if first == last { &ends[..1] } else { &ends[..] };
        reply.array(ends.len());
        for slot in ends {
            reply.integer(i64::from(*slot));
        }
    }
}

/// Bytes of a request as clients send it.
fn request_bytes(args: &[&[u8]]) -> usize {
    let digits = |number: usize| number.checked_ilog10().unwrap_or(0) as usize + 1;
    let header = |number: usize| 1 + digits(number) + 2;
    header(args.len()) + args.iter().map(|arg| header(arg.len()) + arg.len() + 2).sum::<usize>()
}

impl LaneState {
    /// Begins to count anew; None: forgets what was counted.
    pub fn begin_hot_keys(&mut self, wanted: Option<Arc<Wanted>>) -> Answer {
        self.metrics.counts_hot_keys = wanted.is_some();
        self.metrics.hot_keys = wanted.map(|wanted| Box::new(HotKeys::new(wanted)));
        self.set_watch_ticks();
        Answer::Done
    }

    /// Counts no more; what was counted stays.
    pub fn end_hot_keys(&mut self) -> Answer {
        self.metrics.counts_hot_keys = false;
        self.set_watch_ticks();
        Answer::Done
    }

    /// Counts a command by its keys, if a session runs.
    pub fn note_hot_keys(
        &mut self,
        spec: &CommandSpec,
        ticks: u64,
        args: &[&[u8]],
        answer_bytes: usize,
    ) {
        if !self.metrics.counts_hot_keys || !matches!(spec.run, Run::Store(_)) {
            return;
        }
        let Some(hot) = &mut self.metrics.hot_keys else { return };
        if !hot.lasts(self.store.now()) {
            self.end_hot_keys();
            return;
        }
        let positions = spec.key_positions(args.len(), |at| args[at]);
        let keys: Vec<&[u8]> = positions.map(|at| args[at]).collect();
        let bytes = (request_bytes(args) + answer_bytes) as u64;
        hot.note(Cost { ticks, bytes }, keys.iter().copied(), &mut self.tasks.random);
    }
}

impl LaneMetrics {
    /// What this lane has counted.
    pub fn hot_keys(&self) -> Answer {
        let counted = self.hot_keys.as_ref().map_or_default(|hot| hot.counted());
        Answer::HotKeys(Box::new(counted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_as_long_as_clients_send_them() {
        let args = |text: &'static str| text.split(' ').map(str::as_bytes).collect::<Vec<_>>();
        for text in ["GET foo", "SET a 0123456789", "MGET 1 2 3 4 5 6 7 8 9 10"] {
            assert_eq!(request_bytes(&args(text)), ringlane_testing::encode(&args(text)).len());
        }
    }
}
