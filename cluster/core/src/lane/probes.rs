//! Decides which replication links a lane pings. A link that is in use is pinged on its own. The idle links to one node
//! take turns, so that the pings of an idle lane do not grow with the lanes of its peers. As soon as one link to a node
//! is late, all links to that node are pinged.

use std::collections::BTreeMap;

use ringlane_base::Millis;

use super::{CALM_TURN_MS_MAX, Link, TURN_MS_MAX};
use crate::ids::{Member, NodeId};

/// A reply that is outstanding for this long is late, and a link with a late reply is pinged this often.
const PING_MS: u64 = 100;

/// The pause between other pings. Even at a calm lane, all links to a silent node are then pinged within two seconds.
/// The silent failure of a single idle link takes this long for each link to that node to be noticed, or `SILENT_MS`
/// after the next write.
pub const PROBE_MS: u64 = 2000 - CALM_TURN_MS_MAX - TURN_MS_MAX - PING_MS;

/// The pause between pings on a link whose replies show that it works.
const BUSY_PROBE_MS: u64 = 2000;

#[derive(Clone, Debug, Default)]
pub(super) struct Probes {
    /// When one idle link to each node was last pinged.
    round_at: Millis,
}

impl Probes {
    /// Calls `ping` for each link that is due, and records that it owes a reply.
    pub fn ask(
        &mut self,
        links: &mut BTreeMap<Member, Link>,
        now: Millis,
        mut ping: impl FnMut(Member),
    ) {
        let is_late = |link: &Link| link.owed_since.is_some_and(|it| now.since(it) >= PING_MS);
        let in_doubt = links.iter().filter(|(_, link)| is_late(link) || !link.works);
        let mut doubted: Vec<NodeId> = in_doubt.map(|(member, _)| member.node).collect();
        doubted.dedup();
        let chosen = self.take_round(links, now);
        for (member, link) in links {
            let is_due = if is_late(link) || link.is_strained() {
                now.since(link.asked_at) >= PING_MS
            } else if link.is_used && now.since(link.heard_at) < PROBE_MS {
                now.since(link.asked_at) >= BUSY_PROBE_MS
            } else if link.is_used || doubted.contains(&member.node) {
                now.since(link.asked_at) >= PROBE_MS
            } else {
                chosen.get(&member.node).is_some_and(|(_, it)| it == member)
            };
            if is_due {
                (link.asked_at, link.is_used) = (now, false);
                link.owed_since.get_or_insert(now);
                ping(*member);
            }
        }
    }

    /// If a round is due, returns the link to each node that has gone longest without a ping.
    fn take_round(
        &mut self,
        links: &BTreeMap<Member, Link>,
        now: Millis,
    ) -> BTreeMap<NodeId, (Millis, Member)> {
        let mut chosen = BTreeMap::new();
        if now < self.round_at || now.since(self.round_at) >= PROBE_MS {
            self.round_at = now;
            for (member, link) in links {
                let this = (link.asked_at, *member);
                let oldest = chosen.entry(member.node).or_insert(this);
                *oldest = this.min(*oldest);
            }
        }
        chosen
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::LaneId;

    use super::*;
    use crate::ids::Start;

    const LANES: u16 = 16;
    const NODES: [NodeId; 2] = [NodeId(1), NodeId(2)];

    struct Bench {
        probes: Probes,
        links: BTreeMap<Member, Link>,
        now: Millis,
    }

    impl Bench {
        /// All links have had their first ping.
        fn idle() -> Self {
            let lanes = |node| (0..LANES).map(move |lane| (node, LaneId(lane)));
            let link =
                |(node, lane)| (Member { node, start: Start(1), lane }, Link::new(1000, Millis(0)));
            let links = NODES.into_iter().flat_map(lanes).map(link).collect();
            let mut bench = Self { probes: Probes::default(), links, now: Millis(0) };
            assert_eq!(bench.pass(1500, |_| true).len(), bench.links.len());
            bench
        }

        /// Has turns as rarely as a lane may. Returns the members that were pinged.
        fn pass(&mut self, ms: u64, answers: impl Fn(Member) -> bool) -> Vec<Member> {
            let (until, mut pinged) = (self.now.plus(ms), Vec::new());
            loop {
                let is_calm = self.links.values().all(|link| link.owed_since.is_none());
                let next = self.now.plus(if is_calm { CALM_TURN_MS_MAX } else { TURN_MS_MAX });
                if next > until {
                    return pinged;
                }
                self.now = next;
                self.probes.ask(&mut self.links, next, |member| pinged.push(member));
                for (_, link) in self.links.iter_mut().filter(|(member, _)| answers(**member)) {
                    link.owed_since = None;
                }
            }
        }
    }

    #[test]
    fn the_idle_links_to_a_node_take_turns() {
        let mut bench = Bench::idle();
        let mut pinged = bench.pass(u64::from(LANES) * 1500, |_| true);
        pinged.sort_unstable();
        assert_eq!(pinged, bench.links.keys().copied().collect::<Vec<_>>());
    }

    #[test]
    fn all_links_to_a_silent_node_are_pinged_within_two_seconds() {
        let mut bench = Bench::idle();
        let pinged = bench.pass(2000, |member| member.node != NODES[0]);
        let [silent, other] = NODES.map(|node| {
            bench.links.keys().filter(|it| it.node == node && pinged.contains(it)).count()
        });
        assert_eq!((silent, other), (usize::from(LANES), 1));
    }

    #[test]
    fn a_link_in_use_is_pinged_on_its_own() {
        let mut bench = Bench::idle();
        let last = *bench.links.keys().next_back().unwrap();
        for _ in 0..3 {
            bench.links.get_mut(&last).unwrap().is_used = true;
            assert!(bench.pass(1500, |_| true).contains(&last));
        }
    }
}
