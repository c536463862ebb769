//! This module runs transactions with very many keys. Their slots are found in slices and locked. Each lane is then
//! sent its *share*, which is the next commands on its own keys, and runs it in slices (`offload`), so that no value
//! moves between lanes. Commands over several lanes that cannot be split run on the scratch store between the shares.
//! `coordinator` locks and frees the slots.

use ringlane_base::{LaneId, Owners, Slot};
use ringlane_command::slow::FIRST_ARGS;
use ringlane_command::{CommandSpec, Merge, Run};
use ringlane_hooks::threshold::Threshold;
use ringlane_io::clock;
use ringlane_io::reply_buffer::{ReplyBuffer, Stretch};
use ringlane_locks::slots_by_lane;
use ringlane_message::exec_options::Slices;
use ringlane_message::lane_message::{LaneMessage, RemoteTransaction};
use ringlane_message::merge::Merged;
use ringlane_message::parcel::{Parcel, Request, ReturnTo};
use ringlane_message::slots::SlotSet;
use ringlane_store::KEY_BYTES_MAX;

use super::Progress;
use crate::lane::state::LaneState;
use crate::multi::coordinator::coordinators::{Coordinator, Heavy, Partial, Share, ShareAnswer};
use crate::multi::coordinator::groups::Group;

/// The number of keys whose slots are computed per slice.
const SURVEY_KEYS: Threshold = Threshold::new(2048, 3);
/// The limits on the requests that are distributed at once, and on their argument bytes, which the last request may
/// exceed. Sending that much and merging the replies takes this lane about 100 µs.
const SHARED_REQUESTS_MAX: Threshold = Threshold::new(512, 3);
const SHARED_BYTES_MAX: Threshold = Threshold::new(256 << 10, 40);

/// Returns the number of arguments per key if the command may run key by key, because its effect on one key does not
/// depend on the others.
fn arguments_per_key(spec: &CommandSpec) -> Option<usize> {
    match spec.merge {
        Merge::Ordered | Merge::Sum => Some(1),
        Merge::Together if spec.overwrites_pairs() => Some(2),
        Merge::Together
        | Merge::Single
        | Merge::BroadcastSum
        | Merge::BroadcastOk
        | Merge::BroadcastJoin
        | Merge::Cursor
        | Merge::Pick => None,
    }
}

impl LaneState {
    /// Runs the next step of a transaction with very many keys. Returns None if the next command cannot be sent to its
    /// keys' lanes to run there, or if no command is left.
    pub(super) fn step_shares(
        &mut self,
        index: u32,
        coordinator: &mut Coordinator,
    ) -> Option<Progress> {
        let mut heavy = coordinator.heavy.take()?;
        let progress = if heavy.survey.ended {
            self.merge_share_replies(coordinator, &mut heavy);
            self.send_shares(index, coordinator, &mut heavy)
        } else {
            self.survey_keys(coordinator, &mut heavy);
            if heavy.survey.ended {
                ask_for_slots(&self.cluster.owners, coordinator, &heavy.survey.found);
                Some(Progress::On)
            } else {
                self.tasks.coordinators.due.push_back(index);
                Some(Progress::Waits)
            }
        };
        coordinator.heavy = Some(heavy);
        progress
    }

    /// Computes the slots of the next `SURVEY_KEYS` keys.
    fn survey_keys(&self, coordinator: &Coordinator, heavy: &mut Heavy) {
        let Heavy { survey, has_overlong_key, .. } = heavy;
        let commands = &coordinator.commands;
        let mut left = SURVEY_KEYS.get();
        while left > 0 {
            let Some(request) = commands.requests.get(survey.command) else {
                survey.ended = true;
                return;
            };
            if let Some(step) = arguments_per_key(request.spec) {
                let keys = request.arguments() / step;
                let end = keys.min(survey.key + left);
                for key in survey.key..end {
                    let key = commands.argument(request, key * step);
                    *has_overlong_key |= key.len() > KEY_BYTES_MAX;
                    survey.found.add(Slot::of(key));
                }
                left -= end - survey.key;
                survey.key = end;
                if end < keys {
                    return;
                }
            } else if let Some(slot) = request.only_slot() {
                survey.found.add(slot);
                left -= 1;
            } else {
                if coordinator.forms_any(survey.command, self.shared.lanes()) {
                    for lane in self.lanes_concerned(coordinator.lane_alone) {
                        add_all(&self.cluster.owners, lane, &mut survey.found);
                    }
                }
                commands.visit_keys(request, self.config.live.databases, &mut |_, key| {
                    survey.found.add(Slot::of(key));
                    left = left.saturating_sub(1);
                });
                left = left.saturating_sub(1);
            }
            (survey.command, survey.key) = (survey.command + 1, 0);
        }
    }

    /// Returns the lane that owns all keys of a command, if there is one. For a command without keys, that is this
    /// lane.
    fn only_lane(&self, commands: &Parcel, request: &Request) -> Option<LaneId> {
        if let (Some(routed), Merge::Single) = (request.routed, request.spec.merge) {
            return Some(self.cluster.owners.lane_of(routed.slot));
        }
        let (mut lane, mut one) = (None, true);
        commands.visit_keys(request, self.config.live.databases, &mut |_, key| {
            let of = self.cluster.owners.lane_of(Slot::of(key));
            one &= *lane.get_or_insert(of) == of;
        });
        one.then(|| lane.unwrap_or(self.lane))
    }

    /// Sends the next commands to the lanes that own their keys, as one `Share` per lane.
    fn send_shares(
        &mut self,
        index: u32,
        coordinator: &mut Coordinator,
        heavy: &mut Heavy,
    ) -> Option<Progress> {
        let before = coordinator.next;
        if let [group] = &coordinator.groups[..]
            && !heavy.in_pieces
            && coordinator.undeclared_keys.is_none()
            && coordinator.next == 0
        {
            let commands = std::mem::take(&mut coordinator.commands);
            coordinator.next = commands.requests.len();
            heavy.shares.push(Share { lane: group.lane, commands });
        } else {
            self.build_shares(coordinator, heavy);
        }
        if heavy.shares.is_empty() {
            return (coordinator.next > before).then_some(Progress::On);
        }
        heavy.awaited = heavy.shares.len();
        let lanes = coordinator.groups.len().max(1);
        heavy.cold_bytes = coordinator.cold_bytes / lanes;
        for (share, Share { lane, commands }) in heavy.shares.iter_mut().enumerate() {
            commands.cold_bytes = heavy.cold_bytes;
            commands.now = coordinator.fixed_time();
            commands.earlier_reply_bytes = coordinator.replies.len() / lanes;
            let (lane, commands) = (*lane, std::mem::take(commands));
            let remote_transaction = RemoteTransaction {
                share: Some(share),
                ..RemoteTransaction::new(index, None, commands)
            };
            if lane == self.lane {
                self.on_remote_transaction(lane, Box::new(remote_transaction));
            } else {
                self.exchange
                    .mailer
                    .post(lane, LaneMessage::RemoteTransaction(Box::new(remote_transaction)));
            }
        }
        Some(Progress::Waits)
    }

    /// Distributes the next commands into one `Share` per lane. It stops at one that can neither run on a single lane
    /// nor be split by key.
    fn build_shares(&mut self, coordinator: &mut Coordinator, heavy: &mut Heavy) {
        let begun = clock::ticks();
        let commands = &coordinator.commands;
        let lanes = self.shared.lanes();
        let mut bytes = 0;
        while heavy.pieces.len() < SHARED_REQUESTS_MAX.get() && bytes < SHARED_BYTES_MAX.get() {
            let Some(request) = commands.requests.get(coordinator.next).copied() else { break };
            if matches!(request.spec.run, Run::Serve(_)) {
                coordinator.next += 1; // It runs on this lane, after all commands on data.
                continue;
            }
            let step = arguments_per_key(request.spec);
            let cut = step.filter(|step| *step == 1 || !heavy.has_overlong_key);
            let (lane, request, arguments) = if let Some(step) = cut {
                let from = heavy.key * step;
                let lane = self.cluster.owners.lane_of(Slot::of(commands.argument(&request, from)));
                // The request is one part of an answer that is merged from several.
                let return_to = ReturnTo::Part { gather: 0, part: 0 };
                (lane, request.of_one_key(return_to), from..from + step)
            } else if !request.spec.is_on_databases()
                && (coordinator.undeclared_keys.is_none() || !request.spec.runs_script())
                && (lanes == 1 || !coordinator.forms_any(coordinator.next, lanes))
                && let Some(lane) = self.only_lane(commands, &request)
            {
                (lane, request, 0..request.arguments())
            } else {
                break;
            };
            let shares = &mut heavy.shares;
            let share = shares.iter().position(|it| it.lane == lane).unwrap_or_else(|| {
                shares.push(Share { lane, commands: self.exchange.mailer.fresh() });
                shares.len() - 1
            });
            let to = &mut shares[share].commands;
            let size = to.request_bytes();
            commands.copy_to(to, request, arguments);
            bytes += to.request_bytes() - size;
            let key = cut.map(|_| heavy.key);
            heavy.pieces.push(ShareAnswer { share, command: coordinator.next, key });
            let more = cut.is_some_and(|step| (heavy.key + 1) * step < request.arguments());
            heavy.key = if more { heavy.key + 1 } else { 0 };
            coordinator.next += usize::from(!more);
        }
        let taken = clock::ticks().wrapping_sub(begun);
        if let Some(partial) = &mut heavy.partial {
            partial.ticks += taken;
        }
    }

    /// Handles the replies to the part of a large transaction that one lane has run.
    pub fn on_share(&mut self, share: usize, remote_transaction: RemoteTransaction) {
        let coordinator = self.tasks.coordinators.under_way.get(remote_transaction.coordinator);
        let heavy = coordinator.heavy.as_mut().expect("its shares are under way");
        coordinator.cold_bytes += remote_transaction.commands.cold_bytes - heavy.cold_bytes;
        heavy.shares[share].commands = remote_transaction.commands;
        heavy.awaited -= 1;
        if heavy.awaited == 0 {
            self.advance_coordinator(remote_transaction.coordinator);
        }
    }

    /// Merges the replies in command order, once every lane has answered its `Share`.
    fn merge_share_replies(&mut self, coordinator: &mut Coordinator, heavy: &mut Heavy) {
        let mut shares = std::mem::take(&mut heavy.shares);
        if heavy.pieces.is_empty() {
            let Some(mut whole) = shares.pop() else { return }; // No share has been sent yet.
            coordinator.replies = std::mem::take(&mut whole.commands.replies);
            let answers = std::mem::take(&mut whole.commands.answers);
            if coordinator.serves {
                coordinator.stretches = answers.into_iter().map(|(_, stretch)| stretch).collect();
            }
            coordinator.commands = whole.commands;
            return;
        }
        let mut taken = vec![0; shares.len()];
        for ShareAnswer { share, command, key } in heavy.pieces.drain(..) {
            let Parcel { replies, answers, .. } = &*shares[share].commands;
            let (_, answer) = answers[taken[share]];
            taken[share] += 1;
            match key {
                None => {
                    let from = coordinator.replies.mark();
                    coordinator.replies.append(replies, answer);
                    coordinator.stretches.push(Stretch { from, to: coordinator.replies.mark() });
                }
                Some(key) => {
                    let mut partial = heavy.partial.take();
                    let ended = take_part(coordinator, &mut partial, command, key, replies, answer);
                    if let (true, Some(partial)) = (ended, &partial) {
                        self.observe_split(coordinator, command, partial.ticks);
                        let answer = partial.merged.finish(&mut coordinator.replies);
                        coordinator.stretches.push(answer);
                    }
                    heavy.partial = partial.filter(|_| !ended);
                }
            }
        }
        for share in shares {
            self.exchange.mailer.recycle(share.commands);
        }
    }

    /// Records a command that was split by key as a single call.
    fn observe_split(&mut self, coordinator: &Coordinator, command: usize, ticks: u64) {
        let commands = &coordinator.commands;
        let request = &commands.requests[command];
        let arguments = request.arguments();
        let mut first = Slices::new();
        first.push(request.name);
        first.extend((0..arguments.min(FIRST_ARGS - 1)).map(|at| commands.argument(request, at)));
        self.observe_bulk(coordinator.connection, request.spec, ticks, &first, arguments + 1);
    }
}

/// Groups the slots in `found` by lane, and prepares to lock them. No values are fetched.
fn ask_for_slots(owners: &Owners, coordinator: &mut Coordinator, found: &SlotSet) {
    let groups = slots_by_lane(owners, found.iter()).into_iter();
    coordinator.groups = groups.map(|(lane, slots)| Group::new(lane, slots)).collect();
    coordinator.begin_slot_acquire();
}

fn add_all(owners: &Owners, lane: LaneId, found: &mut SlotSet) {
    for slot in owners.slots_of(lane) {
        found.add(slot);
    }
}

/// Merges the reply for one key of a split command. Returns true if it was the last key.
fn take_part(
    coordinator: &mut Coordinator,
    partial: &mut Option<Partial>,
    command: usize,
    key: usize,
    replies: &ReplyBuffer,
    answer: Stretch,
) -> bool {
    let request = &coordinator.commands.requests[command];
    let keys = request.arguments() / arguments_per_key(request.spec).expect("it was cut into keys");
    let out = &mut coordinator.replies;
    let partial = partial.get_or_insert_with(|| {
        let merged = Merged::begin(request.spec.merge, keys, request.version, out);
        Partial { merged, ticks: 0 }
    });
    partial.merged.add(replies, answer, out);
    key + 1 == keys
}
