//! This module checks the requests and replies of one round against the model. They pass if the model gives the same
//! replies in some order in which
//!
//! - a request that was answered before another was sent comes first,
//! - the requests of one connection keep their order,
//! - transactions with a common key come in the order of their messages, and
//! - each request is one step.
//!
//! `Guarantee` has the exceptions of `docs/limits.md`.
//!
//! A request whose client disconnected before the reply may or may not have run. The search is that
//! of Wing and Gong, with a record of the states that it has visited.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt::Write;
use std::hash::{DefaultHasher, Hash, Hasher};

use ringlane_base::Slot;
use ringlane_resp::Value;

use super::model::{Call, Model, Request, Word, Words, key_positions};
use crate::multi::bulk_commands::KEYS_AT_ONCE_MAX;

pub const NO_ORDER: &str = "no order of these requests explains their replies";
/// The number of visited states after which the search gives up.
const STATES_MAX: usize = 30_000;

/// A request that has been sent whole. Times count the moves of the simulation.
#[derive(Clone, Debug)]
pub struct Event {
    pub connection: usize,
    pub request: Request,
    pub sent_at: u64,
    pub reply: Option<(u64, Value)>,
}

impl Event {
    /// Leaves a BLPOP only the key from which it has taken. Its choice depends on the order of writes to different keys.
    pub fn narrow_pop(&mut self) {
        if let Request::Single(Call::Command(words)) = &mut self.request
            && &*words[0] == "BLPOP"
            && let Some((_, Value::Array(reply))) = &self.reply
            && let Some(Value::Bulk(taken)) = reply.first()
            && let Some(key) = words.iter().find(|it| it.as_bytes() == &taken[..])
        {
            *words = vec![words[0].clone(), key.clone(), "0".into()];
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Guarantee {
    /// Every request is atomic, except bulk commands, which are one step for each key.
    OneServer,
    /// As `OneServer`, but a request whose reply was never read may have failed with OOM, even if later requests of its
    /// connection ran.
    ShortOfMemory,
    /// For rounds in which a script uses undeclared keys. As `ByKey`, but an MGET or EXISTS is one step if it was
    /// answered before its connection sent anything else.
    BesideUndeclaredKeys,
    /// A pipeline keeps its order for each key. MGET, DEL, EXISTS and WATCH over several slots are one step for each
    /// key.
    ByKey,
}

impl Guarantee {
    pub fn of(events: &[Event]) -> Self {
        let takes_slots_late = |call: &Call| matches!(call, Call::Script { commands, declared, .. } if *declared < usize::MAX || commands.iter().any(is_on_all_keys));
        if events.iter().flat_map(|it| it.request.calls()).any(takes_slots_late) {
            Self::BesideUndeclaredKeys
        } else {
            Self::OneServer
        }
    }
}

/// The expected reply of a step.
enum Expected {
    Anything,
    Reply(Value),
    /// The replies of all steps of its request add up to this.
    PartOf(i64),
}

/// A request, or its part for one key.
struct Step {
    event: usize,
    request: Request,
    /// None stands for all keys.
    keys: Option<BTreeSet<Word>>,
    expected: Expected,
    only_reads: bool,
}

/// A set of steps, one bit each.
type Steps = u128;

#[derive(Clone, Hash)]
struct State {
    done: Steps,
    model: Model,
    /// The sum of the integer replies so far for each partly executed request.
    sums: BTreeMap<usize, i64>,
}

struct Search<'a> {
    events: &'a [Event],
    steps: Vec<Step>,
    /// For each step, those that must come before it.
    before: Vec<Steps>,
    answered: Steps,
    may_be_refused: Steps,
    visited: HashSet<u64>,
}

/// Returns the model after the round, or None if the search gave up. The events of each connection
/// must be in their order. `messages` are those that a subscriber has received.
pub fn check(
    model: &Model,
    events: &[Event],
    guarantee: Guarantee,
    messages: &[Word],
) -> Result<Option<Model>, String> {
    let mut search = Search::new(events, guarantee, messages);
    match search.from(State { done: 0, model: model.clone(), sums: BTreeMap::new() }) {
        None if search.visited.len() < STATES_MAX => {
            Err(format!("{NO_ORDER}\nbefore: {model:?}\n{}", describe(events)))
        }
        found => Ok(found),
    }
}

pub fn describe(events: &[Event]) -> String {
    let mut text = String::new();
    for Event { connection, request, sent_at, reply } in events {
        let reply = reply.as_ref().map(|(at, reply)| format!("{} at {at}", show(reply)));
        let reply = reply.as_deref().unwrap_or("no reply");
        writeln!(text, "{connection} at {sent_at}: {request} -> {reply}").expect("it is in memory");
    }
    text
}

pub fn show(reply: &Value) -> String {
    match reply {
        Value::Simple(text) | Value::Error(text) | Value::Bulk(text) => {
            format!("{:.80}", text.escape_ascii().to_string())
        }
        Value::Array(all) => format!("[{}]", all.iter().map(show).collect::<Vec<_>>().join(", ")),
        other => format!("{other:?}"),
    }
}

impl<'a> Search<'a> {
    fn new(events: &'a [Event], guarantee: Guarantee, messages: &[Word]) -> Self {
        let mut steps: Vec<Step> =
            (0..events.len()).flat_map(|at| steps_of(at, events, guarantee)).collect();
        steps.retain(|step| !step.only_reads || events[step.event].reply.is_some());
        // The order of the replies is the best guess, so it is tried first.
        steps.sort_by_key(|step| events[step.event].reply.as_ref().map_or(u64::MAX, |(at, _)| *at));
        assert!(steps.len() <= Steps::BITS as usize, "a round has too many steps");
        let those = |is: &dyn Fn(&Step) -> bool| -> Steps {
            steps.iter().enumerate().filter(|(_, step)| is(step)).map(|(at, _)| 1 << at).sum()
        };
        let before = steps
            .iter()
            .map(|late| {
                those(&|early| {
                    precedes(events, early, late, guarantee)
                        || is_heard_before(&early.request, &late.request, messages)
                })
            })
            .collect();
        let answered = those(&|step| events[step.event].reply.is_some());
        let may_be_refused = if guarantee == Guarantee::ShortOfMemory { !answered } else { 0 };
        Self { events, steps, before, answered, may_be_refused, visited: HashSet::new() }
    }

    fn from(&mut self, state: State) -> Option<Model> {
        if state.done & self.answered == self.answered {
            return Some(state.model);
        }
        let mut hasher = DefaultHasher::new();
        state.hash(&mut hasher);
        if self.visited.len() == STATES_MAX || !self.visited.insert(hasher.finish()) {
            return None;
        }
        let is_next = |at: &usize| state.done >> at & 1 == 0 && self.before[*at] & !state.done == 0;
        let next = (0..self.steps.len()).filter(is_next);
        let (reads, writes): (Vec<usize>, Vec<usize>) =
            next.partition(|at| self.steps[*at].only_reads);
        // A read whose reply matches changes no state, so no other choice can be better.
        if let Some(after) = reads.into_iter().find_map(|at| self.take(&state, at)) {
            return self.from(after);
        }
        writes.into_iter().find_map(|at| {
            let woken = state.model.as_woken(&self.steps[at].request);
            let woken = woken.and_then(|request| self.take_as(&state, at, &request));
            let mut outcomes = self.take(&state, at).into_iter().chain(woken);
            outcomes.find_map(|after| self.from(after)).or_else(|| {
                let refused = (self.may_be_refused >> at & 1 == 1)
                    .then(|| State { done: state.done | 1 << at, ..state.clone() });
                self.from(refused?)
            })
        })
    }

    /// Returns the state after a step, or `None` if the model's reply does not match.
    fn take(&self, state: &State, at: usize) -> Option<State> {
        self.take_as(state, at, &self.steps[at].request)
    }

    fn take_as(&self, state: &State, at: usize, request: &Request) -> Option<State> {
        let (step, mut after) = (&self.steps[at], state.clone());
        after.done |= 1 << at;
        let reply = after.model.run(self.events[step.event].connection, request);
        let fits = match (&step.expected, reply) {
            (Expected::Anything, _) => true,
            (Expected::Reply(expected), reply) => *expected == reply,
            (Expected::PartOf(total), Value::Integer(part)) => {
                let is_left =
                    |(at, it): &(usize, &Step)| it.event == step.event && after.done >> at & 1 == 0;
                let left = self.steps.iter().enumerate().filter(is_left).count() as i64;
                let sum = after.sums.entry(step.event).or_default();
                *sum += part;
                (*sum..=*sum + left).contains(total)
            }
            (Expected::PartOf(_), _) => false,
        };
        fits.then_some(after)
    }
}

fn precedes(events: &[Event], early: &Step, late: &Step, guarantee: Guarantee) -> bool {
    let (first, second) = (&events[early.event], &events[late.event]);
    let share_a_key = match (&early.keys, &late.keys) {
        (Some(one), Some(other)) => !one.is_disjoint(other),
        _ => true,
    };
    first.reply.as_ref().is_some_and(|(at, _)| *at < second.sent_at)
        || first.connection == second.connection
            && early.event < late.event
            && (share_a_key
                || (matches!(guarantee, Guarantee::OneServer | Guarantee::ShortOfMemory)
                    && first.reply.is_some()))
}

/// Whether two requests have a common key, and a subscriber received a message published by `early` before one
/// published by `late`.
fn is_heard_before(early: &Request, late: &Request, messages: &[Word]) -> bool {
    let heard_at = |request: &Request| {
        request.published().find_map(|payload| messages.iter().position(|it| it == payload))
    };
    let keys = |request: &Request| keys_of(request.calls().iter().flat_map(Call::commands));
    heard_at(early).zip(heard_at(late)).is_some_and(|(first, second)| first < second)
        && !keys(early).is_disjoint(&keys(late))
}

fn keys_of<'a>(commands: impl IntoIterator<Item = &'a Words>) -> BTreeSet<Word> {
    commands
        .into_iter()
        .flat_map(|words| key_positions(words).into_iter().map(|at| words[at].clone()))
        .collect()
}

fn is_on_all_keys(words: &Words) -> bool {
    matches!(&*words[0], "FLUSHDB" | "DBSIZE" | "SORT")
}

fn steps_of(at: usize, events: &[Event], guarantee: Guarantee) -> Vec<Step> {
    let event = &events[at];
    let next = events.get(at + 1).filter(|it| it.connection == event.connection);
    let is_last =
        event.reply.as_ref().is_some_and(|(at, _)| next.is_none_or(|it| it.sent_at > *at));
    let is_atomic = |words: &Words| {
        words.len() - 1 <= KEYS_AT_ONCE_MAX.get()
            && match guarantee {
                Guarantee::OneServer | Guarantee::ShortOfMemory => true,
                Guarantee::BesideUndeclaredKeys => {
                    is_last && matches!(&*words[0], "MGET" | "EXISTS")
                }
                Guarantee::ByKey => false,
            }
    };
    let reply = event.reply.as_ref().map(|(_, reply)| reply);
    let whole = || reply.cloned().map_or(Expected::Anything, Expected::Reply);
    let words = match &event.request {
        Request::Single(Call::Command(words)) if runs_in_parts(words) && !is_atomic(words) => words,
        request => return vec![step(at, request.clone(), whole())],
    };
    let part = |(position, key): (usize, &Word)| {
        let expected = match reply {
            Some(Value::Integer(total)) => Expected::PartOf(*total),
            Some(Value::Array(values)) if values.len() == words.len() - 1 => {
                Expected::Reply(Value::Array(vec![values[position].clone()]))
            }
            _ => whole(),
        };
        step(at, Request::Single(Call::Command(vec![words[0].clone(), key.clone()])), expected)
    };
    words[1..].iter().enumerate().map(part).collect()
}

fn runs_in_parts(words: &Words) -> bool {
    let slots: BTreeSet<Slot> = words[1..].iter().map(|key| Slot::of(key.as_bytes())).collect();
    matches!(&*words[0], "MGET" | "DEL" | "EXISTS" | "WATCH") && slots.len() > 1
}

fn step(event: usize, request: Request, expected: Expected) -> Step {
    let commands = match &request {
        Request::Single(call) => call.commands(),
        Request::Transaction(_) => {
            return Step { event, request, keys: None, expected, only_reads: false };
        }
    };
    let names = || commands.iter().map(|words| &*words[0]);
    let keys = (!commands.iter().any(is_on_all_keys)).then(|| keys_of(commands));
    let reads = ["GET", "MGET", "EXISTS", "LRANGE", "SORT", "DBSIZE", "ECHO", "PUBLISH"];
    let only_reads =
        names().all(|name| reads.contains(&name)) && !matches!(expected, Expected::PartOf(_));
    Step { event, request, keys, expected, only_reads }
}

#[test]
fn it_allows_what_clients_may_see_and_nothing_else() {
    let event = |connection, line: &str, (sent_at, at), reply: Option<i64>| Event {
        connection,
        request: Request::Single(Call::Command(line.split(' ').map(Word::from).collect())),
        sent_at,
        reply: reply.map(|reply| (at, Value::Integer(reply))),
    };
    let passes_under =
        |guarantee, events: &[Event]| check(&Model::default(), events, guarantee, &[]).is_ok();
    let passes = |events: &[Event]| passes_under(Guarantee::OneServer, events);
    let push = |connection, times, length| event(connection, "RPUSH l x", times, length);
    assert!(passes(&[push(0, (0, 9), Some(2)), push(1, (1, 9), Some(1))]), "they overlap");
    assert!(
        !passes(&[push(0, (0, 1), Some(2)), push(1, (2, 9), Some(1))]),
        "one was answered first"
    );
    assert!(
        !passes(&[push(0, (0, 9), Some(2)), push(0, (0, 9), Some(1))]),
        "they are one pipeline"
    );
    for (length, is_possible) in [(1, true), (2, true), (3, false)] {
        assert_eq!(passes(&[push(0, (0, 0), None), push(1, (1, 9), Some(length))]), is_possible);
    }
    for (keys, may_see_half) in [("{a}1 {b}2", true), ("{a}1 {a}2", false)] {
        let write = event(0, &format!("MSETNX {} v", keys.replace(' ', " v ")), (0, 9), Some(1));
        let read = event(1, &format!("EXISTS {keys}"), (0, 9), Some(1));
        let events = [write, read];
        assert_eq!(passes_under(Guarantee::ByKey, &events), may_see_half);
        assert!(!passes(&events));
    }
    let crossed =
        [(0, "RPUSH a x", 1), (0, "RPUSH b x", 1), (1, "EXISTS b", 1), (1, "EXISTS a", 0)]
            .map(|(client, line, reply)| event(client, line, (0, 9), Some(reply)));
    assert!(passes_under(Guarantee::ByKey, &crossed) && !passes(&crossed));
}
