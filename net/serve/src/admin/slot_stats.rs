//! This module implements `CLUSTER SLOT-STATS`, with the syntax, reply and errors of Valkey 8. The lanes count the keys
//! of their slots in slices, and the costs come from the node's table (`net/metrics/src/slot_costs.rs`).

use ringlane_base::{SLOT_COUNT, Slot};
use ringlane_command::{Args, CommandError, Reply, parse};
use ringlane_io::clock;
use ringlane_io::listeners::PortKind;
use ringlane_io::ring::ConnectionId;
use ringlane_message::ask::{Answer, Answers, Question};
use ringlane_session::reply::RespReply;

use crate::execute::served::{Served, Step};
use crate::lane::state::LaneState;

/// How long a lane counts keys at a time. A slot's keys are walked while a flush is still freeing them.
const SLICE_US: u64 = 100;

/// The clock is read after this many slots.
const SLOTS_TIMED_TOGETHER: usize = 16;

/// The metrics of each slot, in the order of the reply.
const METRICS: [&str; 3] = ["key-count", "cpu-usec", "requests"];

/// The slots that the command asks for.
struct Query {
    first: u16,
    last: u16,
    /// The position of the metric by which they are sorted, if any.
    metric: Option<usize>,
    is_ascending: bool,
    limit: usize,
}

impl Query {
    const ALL: Self = Self {
        first: 0,
        last: SLOT_COUNT as u16 - 1,
        metric: None,
        is_ascending: false,
        limit: SLOT_COUNT,
    };

    fn parse(words: &[&[u8]]) -> Result<Self, CommandError> {
        match words[2..] {
            [kind, first, last] if parse::is(kind, "slotsrange") => {
                let (first, last) = (slot_number(first)?, slot_number(last)?);
                if first > last {
                    return Err(CommandError::Text(format!(
                        "ERR Start slot number {first} is greater than end slot number {last}"
                    )));
                }
                Ok(Self { first, last, ..Self::ALL })
            }
            [kind, metric, ref options @ ..] if parse::is(kind, "orderby") => {
                Self::parse_order(metric, options)
            }
            _ => Err(CommandError::Text(format!(
                "ERR unknown subcommand or wrong number of arguments for '{}'. Try CLUSTER HELP.",
                parse::printable(words[1], 128)
            ))),
        }
    }

    fn parse_order(metric: &[u8], options: &[&[u8]]) -> Result<Self, CommandError> {
        let metric = METRICS.iter().position(|name| parse::is(metric, name));
        let metric =
            metric.ok_or(CommandError::Fixed("ERR Unrecognized sort metric for ORDERBY."))?;
        let (mut options, mut limit, mut is_ascending) = (options.iter(), None, None);
        while let Some(option) = options.next() {
            let is_repeated = if parse::is(option, "asc") || parse::is(option, "desc") {
                is_ascending.replace(parse::is(option, "asc")).is_some()
            } else if parse::is(option, "limit")
                && let Some(count) = options.next()
            {
                limit.replace(slot_count(count)?).is_some()
            } else {
                return Err(CommandError::Syntax);
            };
            if is_repeated {
                return Err(CommandError::Fixed(
                    "ERR Multiple filters of the same type are disallowed.",
                ));
            }
        }
        let (limit, is_ascending) = (limit.unwrap_or(SLOT_COUNT), is_ascending == Some(true));
        Ok(Self { metric: Some(metric), is_ascending, limit, ..Self::ALL })
    }

    /// Sorts and cuts the rows. Of equal slots, the lower comes first.
    fn arrange(&self, rows: &mut Vec<(Slot, [u64; 3])>) {
        let rank = |(slot, values): &(Slot, [u64; 3])| {
            let value = self.metric.map_or(0, |metric| values[metric]);
            (if self.is_ascending { value } else { !value }, slot.number())
        };
        if self.limit < rows.len() {
            rows.select_nth_unstable_by_key(self.limit, rank);
            rows.truncate(self.limit);
        }
        rows.sort_unstable_by_key(rank);
    }
}

fn slot_number(text: &[u8]) -> Result<u16, CommandError> {
    let slot = parse::integer(text).ok().and_then(|it| Slot::new(it.try_into().ok()?));
    slot.map(Slot::number).ok_or(CommandError::Fixed("ERR Invalid or out of range slot"))
}

fn slot_count(text: &[u8]) -> Result<usize, CommandError> {
    let count = parse::integer(text).ok().and_then(|it| usize::try_from(it).ok());
    count.filter(|it| (1..=SLOT_COUNT).contains(it)).ok_or(CommandError::Fixed(
        "ERR Limit has to lie in between 1 and 16384 (maximum number of slots).",
    ))
}

/// `CLUSTER SLOT-STATS SLOTSRANGE first last` and `CLUSTER SLOT-STATS ORDERBY metric [LIMIT count] [ASC | DESC]`.
pub fn slot_stats(_: &mut LaneState, _: ConnectionId, args: Args<'_>) -> Served {
    let Query { first, last, .. } = Query::parse(args.from(0))?;
    Ok(Step::Ask(Question::SlotLengths { first, last }, finish))
}

/// Counts the keys of this lane's slots in a range, or of the first of them.
pub fn slot_lengths(state: &LaneState, first: u16, last: u16) -> Answer {
    let (begun, mut lengths) = (clock::ticks(), Vec::new());
    for slot in (first..=last).filter_map(Slot::new).filter(|slot| state.owns(*slot)) {
        if lengths.len() % SLOTS_TIMED_TOGETHER == SLOTS_TIMED_TOGETHER - 1
            && clock::ticks().wrapping_sub(begun) > SLICE_US * state.config.ticks_per_us
        {
            let rest = Question::SlotLengths { first: slot.number(), last };
            return Answer::SlotLengths { lengths, rest: Some(Box::new(rest)) };
        }
        lengths.push((slot, state.store.slot_len(slot) as u64));
    }
    Answer::SlotLengths { lengths, rest: None }
}

fn finish(state: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let words: Vec<&[u8]> = answers.args.iter().map(Vec::as_slice).collect();
    let query = Query::parse(&words).expect("it was parsed before the lanes were asked");
    // A cluster client sees each lane as a node, and asks all of them.
    let connection = state.clients.connections.get(answers.connection);
    let is_lane_port = connection.is_some_and(|it| it.session.port_kind == PortKind::Lane);
    let lengths = answers.by_lane.into_iter().flat_map(Answer::slot_lengths);
    let rows =
        lengths.filter(|(slot, _)| !is_lane_port || state.owns(*slot)).map(|(slot, keys)| {
            let cost = state.shared.slot_costs.of(slot);
            (slot, [keys, cost.cpu_ns.div_ceil(1000), cost.requests])
        });
    let mut rows: Vec<_> = rows.collect();
    query.arrange(&mut rows);
    reply.array(rows.len());
    for (slot, values) in rows {
        reply.array(2);
        reply.integer(slot.number().into());
        reply.map(METRICS.len());
        for (name, value) in METRICS.into_iter().zip(values) {
            reply.bulk(name.as_bytes());
            reply.integer(value as i64);
        }
    }
}
