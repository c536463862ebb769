//! This module divides the slots of a command among their lanes.

use ringlane_base::{LaneId, Owners, Slot};

/// Groups items by the lane that owns their slot, in ascending order of lane and slot. `begin` creates a group, and
/// `add` adds an item to it.
pub fn by_lane<T, G>(
    owners: &Owners,
    mut items: Vec<(Slot, T)>,
    begin: impl Fn(LaneId) -> G,
    mut add: impl FnMut(&mut G, Slot, T),
) -> Vec<G> {
    items.sort_unstable_by_key(|(slot, _)| (owners.lane_of(*slot), *slot));
    let mut groups = Vec::new();
    let mut last = None;
    for (slot, item) in items {
        let lane = owners.lane_of(slot);
        if last.replace(lane) != Some(lane) {
            groups.push(begin(lane));
        }
        add(groups.last_mut().expect("just pushed, or before"), slot, item);
    }
    groups
}

/// Groups distinct slots by the lane that owns them.
pub fn slots_by_lane(
    owners: &Owners,
    slots: impl Iterator<Item = Slot>,
) -> Vec<(LaneId, Vec<Slot>)> {
    let slots = slots.map(|slot| (slot, ())).collect();
    by_lane(owners, slots, |lane| (lane, Vec::new()), |group, slot, ()| group.1.push(slot))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_lane_has_one_group_whatever_it_owns() {
        let slot = |number| Slot::new(number).expect("a slot");
        let slots = || [16000, 0, 17, 33, 1, 16001].into_iter().map(slot);
        let numbers = |groups: Vec<(LaneId, Vec<Slot>)>| -> Vec<(u16, Vec<u16>)> {
            let numbers = |slots: Vec<Slot>| slots.into_iter().map(Slot::number).collect();
            groups.into_iter().map(|(lane, slots)| (lane.0, numbers(slots))).collect()
        };
        let runs = slots_by_lane(&Owners::in_runs(2), slots());
        assert_eq!(numbers(runs), [(0, vec![0, 1, 17, 33]), (1, vec![16000, 16001])]);
        let stripes = Owners::from_fn(|shard| LaneId(shard.number() % 2));
        let stripes = slots_by_lane(&stripes, slots());
        assert_eq!(numbers(stripes), [(0, vec![0, 1, 33, 16000, 16001]), (1, vec![17])]);
    }
}
