//! Remembers when a primary has made its unacknowledged writes, which gives each replica's lag as a time.

use ringlane_base::Millis;

use super::{Other, Primary};
use crate::ids::Member;
use crate::replication::{Payload, Replica};

/// The writes of this many milliseconds share one mark.
const MARK_MS: u64 = 10;

/// Beyond this number, neighbouring marks are merged. A write may then seem older than it is, but never younger.
const MARKS_MAX: usize = 32;

/// The capacity that a primary keeps while it has no unacknowledged write.
const MARKS_KEPT: usize = 4;

/// How far one in-sync replica that is being sent changes has come.
#[derive(Clone, Copy, Debug)]
pub struct Lagging {
    pub member: Member,
    /// When the oldest write that it lacks was made.
    pub lacks_since: Option<Millis>,
    /// If it has acknowledged more since the last call: when it did, and how old that write was then.
    pub progress: Option<(Millis, u64)>,
    /// When it last answered a message. On a slow link, it may be busy with duplicates.
    pub reported_at: Option<Millis>,
}

#[derive(Clone, Debug)]
pub(super) struct WriteTimes {
    /// The first group and the time of each run of writes, the oldest first.
    marks: Vec<(u64, Millis)>,
    last: u64,
    /// Until then, writes belong to the newest mark.
    marked_until: Millis,
}

impl WriteTimes {
    pub fn after(last: u64) -> Self {
        Self { marks: Vec::new(), last, marked_until: Millis(0) }
    }

    /// Notes that the groups up to this number exist now.
    #[inline]
    pub fn note(&mut self, last: u64, now: Millis) {
        if last > self.last && now >= self.marked_until {
            self.mark(now);
        }
        self.last = last;
    }

    fn mark(&mut self, now: Millis) {
        if self.marks.len() == MARKS_MAX {
            // The error of a merge is measured against the age of its writes.
            let error = |at: &usize| {
                let (before, after) = (self.marks[at - 1].1, self.marks[at + 1].1);
                after.since(before).saturating_mul(1024) / now.since(after).max(1)
            };
            let merged = (1..MARKS_MAX - 1).min_by_key(error).expect("there are many marks");
            self.marks.remove(merged);
        }
        self.marks.push((self.last + 1, now));
        self.marked_until = now.plus(MARK_MS);
    }

    fn position_of(&self, number: u64) -> usize {
        self.marks.partition_point(|(first, _)| *first <= number).saturating_sub(1)
    }

    /// When a group was made. One that is older than all marks gets the first, and one that does not exist has no time.
    fn time_of(&self, number: u64) -> Option<Millis> {
        self.marks.get(self.position_of(number)).filter(|_| number <= self.last).map(|it| it.1)
    }

    fn forget_up_to(&mut self, number: u64) {
        if number < self.last {
            self.marks.drain(..self.position_of(number + 1));
        } else {
            self.marks.clear();
            self.marks.shrink_to(MARKS_KEPT);
            self.marked_until = Millis(0);
        }
    }
}

impl<P: Payload> Replica<P> {
    /// On a primary, when it made the oldest write that an in-sync replica has not acknowledged.
    pub(crate) fn unacknowledged_since(&self) -> Option<Millis> {
        let primary = self.primary.as_ref()?;
        primary.write_times.time_of(primary.on_all_in_sync()? + 1)
    }

    /// On a primary, the in-sync replicas that lack a write which was made by this time.
    pub(crate) fn lacking_since(&self, time: Millis) -> impl Iterator<Item = Member> {
        self.primary.iter().flat_map(move |primary| {
            let lacks = move |it: &&Other<P>| {
                it.in_sync && primary.write_times.time_of(it.has() + 1).is_some_and(|at| at <= time)
            };
            primary.others.iter().filter(lacks).map(|it| it.member)
        })
    }

    /// On a primary, whether it sends its changes to some in-sync replica, and `test` holds for each of these.
    pub(crate) fn streams_only_to(&self, test: impl Fn(Member) -> bool) -> bool {
        let others = self.primary.iter().flat_map(|primary| &primary.others);
        let mut streaming = others.filter(|it| it.streams()).peekable();
        streaming.peek().is_some() && streaming.all(|it| test(it.member))
    }

    /// On a primary, describes the replicas. Returns whether any write is still unacknowledged.
    pub(crate) fn take_lag(&mut self, mut take: impl FnMut(Lagging)) -> bool {
        let Some(primary) = &mut self.primary else { return false };
        let on_all = primary.on_all_in_sync().unwrap_or(u64::MAX);
        let Primary { others, write_times, .. } = primary;
        for other in others {
            let got_at = other.got_at.take();
            if other.streams() {
                let times = got_at.zip(write_times.time_of(other.got));
                take(Lagging {
                    member: other.member,
                    reported_at: other.reported_at,
                    lacks_since: write_times.time_of(other.got + 1),
                    progress: times.map(|(got_at, made_at)| (got_at, got_at.since(made_at))),
                });
            }
        }
        write_times.forget_up_to(on_all);
        !write_times.marks.is_empty()
    }
}

impl<P: Payload> Primary<P> {
    fn on_all_in_sync(&self) -> Option<u64> {
        self.others.iter().filter(|it| it.in_sync).map(Other::has).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_marks_give_every_age_with_a_bounded_excess() {
        let (mut times, now) = (WriteTimes::after(0), 10_000);
        (1..=now).for_each(|number| times.note(number, Millis(number)));
        assert_eq!(times.marks.len(), MARKS_MAX);
        for number in 1..=now {
            let (age, shown) = (now - number, now - times.time_of(number).unwrap().0);
            assert!((age..=age + age / 2 + MARK_MS).contains(&shown), "{shown} for {age}");
        }
        assert_eq!(times.time_of(now + 1), None);
        times.forget_up_to(now);
        times.note(now + 1, Millis(now));
        assert_eq!(times.marks, [(now + 1, Millis(now))]);
    }
}
