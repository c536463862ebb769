//! This is a seeded simulation of a primary, a replica, an origin and some clients. It interleaves writes, leases,
//! invalidations, deliveries, eviction, checked-out values, full syncs and failovers between nodes whose clocks differ.
//! Each `Rule` is left out in turn, and the simulation must then find a fault. `reads` does the same for the
//! rules of plain reads.

mod reads;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringlane_base::{Database, HashSeed, Millis, Now, SLOTS_PER_SHARD, Shard, Slot};

use crate::{
    Annotations, Budget, Class, Classes, Detail, Expiry, Holder, HotCopy, Intent, Key, LeaseTerms,
    Listener, Lookup, NewValue, Options, Removal, Role, Stamp, Store, SyncProgress, Value,
};
use ringlane_entries::rule::Rule;
use ringlane_entries::rule::leave_out;

const SEEDS: u64 = 300;
const STEPS: usize = 300;
const TAG: &[u8] = b"t";
const TAGGED: Annotations<'_> =
    Annotations { tags: &[TAG], sliding_ms: None, is_versioned: false, flags: None };
/// Clients compute these keys from a database.
const COMPUTED: [&str; 2] = ["a{s}", "b{s}"];
/// This key is written behind to the origin.
const BEHIND: &str = "behind:{s}";
const LOCK: &str = "lock{s}";
pub(super) const TERMS: LeaseTerms =
    LeaseTerms { holder: Holder::Token, lease_ms: 60_000, stale_ms: 0, only_looks: false };

type Checked = Result<(), &'static str>;

fn require(holds: bool, fault: &'static str) -> Checked {
    if holds { Ok(()) } else { Err(fault) }
}

fn shard() -> Shard {
    Shard::of(Slot::of(b"s"))
}

pub(super) fn node(role: Role, wall_ms: u64) -> Store {
    let first = (shard().index() * SLOTS_PER_SHARD) as u16;
    let mut store = Store::new(Options {
        hash_seed: HashSeed(1),
        random_seed: 1,
        databases: 1,
        slots: first..first + SLOTS_PER_SHARD as u16,
    });
    store.keep_shards();
    store.begin_turn(Now { wall: Millis(wall_ms), steady: Millis(1) });
    store.set_role(shard(), role);
    store.listen(Listener::Replicas, Detail::Changes);
    let class = Class::parse(&["behind", "behind:", "origin", "db", "write", "behind"]).unwrap();
    store.set_classes(&Classes::default().with(class).unwrap());
    store
}

fn number(value: Option<Value<'_>>) -> Option<i64> {
    value.map(|value| if let Value::Integer(number) = value { number } else { panic!("{value:?}") })
}

struct World {
    random: fastrand::Rng,
    primary: Store,
    replica: Store,
    epoch: u64,
    /// The current value of each key. No read may return another.
    truth: BTreeMap<&'static str, i64>,
    /// The values that clients have computed under a lease and not stored yet.
    computing: Vec<(&'static str, Stamp, i64)>,
    tokens: BTreeSet<Stamp>,
    copies: Vec<(&'static str, Arc<HotCopy>)>,
    last_lock: Stamp,
    is_locked: bool,
    origin: i64,
    /// The write that the origin has taken, and whose response is on its way.
    delivered: Option<Stamp>,
}

impl World {
    fn key(&self, name: &'static str) -> Key<'static> {
        self.primary.key(Database(0), name.as_bytes())
    }

    fn change(&mut self, name: &'static str) -> i64 {
        *self.truth.entry(name).and_modify(|it| *it += 1).or_default()
    }

    fn replicate(&mut self) -> Checked {
        let mut fits = true;
        self.primary.take_groups(&mut |shard, group| {
            fits &= self.replica.follow(shard, group, Millis(1)).is_ok();
        });
        require(fits, "a group does not fit")
    }

    fn step(&mut self) -> Checked {
        let name = COMPUTED[self.random.usize(..COMPUTED.len())];
        let key = self.key(name);
        match self.random.u8(..17) {
            0..3 => self.read(name)?,
            3..5 if !self.computing.is_empty() => {
                let (name, token, value) =
                    self.computing.swap_remove(self.random.usize(..self.computing.len()));
                self.primary
                    .fill(&self.key(name), token, NewValue::Integer(value), Expiry::Never, TAGGED)
                    .unwrap();
            }
            5 => {
                let value = NewValue::Integer(self.change(name));
                self.primary
                    .set_with(&key, value, Expiry::Never, Intent::Annotated(TAGGED))
                    .unwrap();
            }
            6 => {
                self.change(name);
                self.primary.remove(&key, Removal::Deleted);
            }
            7 => self.invalidate(),
            8 => self.run_transaction(name)?,
            9 => self.copies.extend(self.primary.lend(&key).map(|copy| (name, copy))),
            10 => _ = self.primary.evict_one(),
            11 => self.toggle_lock()?,
            12 | 13 => self.use_origin()?,
            14 => self.fail_over(),
            15 if self.random.bool() => self.replace_replica(),
            _ => _ = self.primary.work(Budget { units: self.random.u32(1..50) }),
        }
        self.replicate()?;
        self.check_copies()
    }

    fn read(&mut self, name: &'static str) -> Checked {
        let (key, truth) = (self.key(name), self.truth[name]);
        if let Lookup::Miss(token) = self.primary.lease(&key, TERMS) {
            require(self.tokens.insert(token), "a token is repeated")?;
            self.computing.push((name, token, truth));
        }
        let values = [&mut self.primary, &mut self.replica].map(|store| number(store.get(&key)));
        require(values.iter().flatten().all(|value| *value == truth), "a read is stale")
    }

    fn invalidate(&mut self) {
        for name in COMPUTED {
            self.change(name);
        }
        self.primary.invalidate(TAG);
    }

    /// Checks a value out, and perhaps invalidates its tag before it comes back.
    fn run_transaction(&mut self, name: &'static str) -> Checked {
        let key = self.key(name);
        self.primary.pin(key.slot);
        require(
            !self.copies.iter().any(|(_, copy)| copy.is_valid(Millis(1))),
            "a locked key can be read",
        )?;
        let (value, invalidates) = (self.primary.check_out(&key), self.random.bool());
        if invalidates {
            self.invalidate();
            self.replicate()?;
        }
        self.primary.give_back(&key, value);
        if self.random.bool() {
            self.replicate()?;
        }
        self.primary.unpin(key.slot);
        if invalidates {
            self.primary.invalidate_again(TAG, shard());
        }
        Ok(())
    }

    fn toggle_lock(&mut self) -> Checked {
        let key = self.key(LOCK);
        self.is_locked = !self.is_locked;
        if !self.is_locked {
            return require(self.primary.remove(&key, Removal::Deleted), "a lock is lost");
        }
        let token = self.primary.entries.next_stamp(key.slot);
        self.primary
            .set_with(&key, NewValue::Integer(token.0 as i64), Expiry::Never, Intent::Lock(token))
            .unwrap();
        require(std::mem::replace(&mut self.last_lock, token) < token, "a fencing token goes back")
    }

    fn use_origin(&mut self) -> Checked {
        let key = self.key(BEHIND);
        match self.random.u8(..3) {
            0 => {
                let value = NewValue::Integer(self.change(BEHIND));
                self.primary.set(&key, value, Expiry::Never).unwrap();
                self.primary.queue_for_origin(&key, Some(value));
            }
            1 => {
                if let Lookup::Miss(token) = self.primary.lease(&key, TERMS) {
                    self.primary
                        .fill(
                            &key,
                            token,
                            NewValue::Integer(self.origin),
                            Expiry::Never,
                            Annotations::default(),
                        )
                        .unwrap();
                }
                require(
                    number(self.primary.get(&key)) == Some(self.truth[BEHIND]),
                    "a load is stale",
                )?;
            }
            _ => match (self.delivered.take(), self.primary.undelivered(&key)) {
                (Some(stamp), _) => _ = self.primary.clear_undelivered(&key, stamp),
                (None, Some(write)) => {
                    self.origin = str::from_utf8(write.value.unwrap()).unwrap().parse().unwrap();
                    self.delivered = Some(write.stamp);
                }
                (None, None) => require(self.origin == self.truth[BEHIND], "a write is lost")?,
            },
        }
        Ok(())
    }

    fn fail_over(&mut self) {
        // A stamp has room for 16 epochs, and these clocks stand still.
        if self.epoch < 15 {
            self.primary.set_role(shard(), Role::Replica);
            std::mem::swap(&mut self.primary, &mut self.replica);
            self.primary.set_role(shard(), Role::Own);
            self.epoch += 1;
            self.primary.set_epochs(|_| self.epoch);
            self.delivered = None;
        }
    }

    fn replace_replica(&mut self) {
        self.replica = node(Role::Replica, self.random.u64(1..4));
        let (sync, mut progress) = (self.primary.begin_sync(shard()), SyncProgress::Some);
        while progress != SyncProgress::All {
            let group;
            (progress, group) = self.primary.next_sync_part(sync, 50);
            self.replica.follow(shard(), &group, Millis(1)).unwrap();
        }
        self.primary.end_sync(sync);
    }

    fn check_copies(&mut self) -> Checked {
        self.copies.retain(|(_, copy)| copy.is_valid(Millis(1)));
        require(
            self.copies.iter().all(|(name, copy)| copy.value == self.truth[name].to_string()),
            "a hot copy is stale",
        )
    }
}

fn run(seed: u64) -> Checked {
    let mut world = World {
        random: fastrand::Rng::with_seed(seed),
        primary: node(Role::Own, 2),
        replica: node(Role::Replica, 1),
        epoch: 0,
        truth: COMPUTED.into_iter().chain([BEHIND]).map(|name| (name, 0)).collect(),
        computing: Vec::new(),
        tokens: BTreeSet::new(),
        copies: Vec::new(),
        last_lock: Stamp(0),
        is_locked: false,
        origin: 0,
        delivered: None,
    };
    (0..STEPS).try_for_each(|_| world.step())?;
    world.primary.flush(None);
    while world.primary.work(Budget { units: 1000 }).more {}
    require(world.primary.entries.tags().bytes() == 0, "tag records are left")
}

#[test]
fn no_seed_finds_a_fault() {
    for seed in 0..SEEDS {
        assert_eq!(run(seed), Ok(()), "seed {seed}");
    }
}

#[test]
fn each_rule_is_needed() {
    for (rule, fault) in [
        (Rule::EpochInStamp, "a token is repeated"),
        (Rule::StampsRaiseClock, "a fencing token goes back"),
        (Rule::SyncBringsClock, "a fencing token goes back"),
        (Rule::ReplicateInvalidation, "a read is stale"),
        (Rule::SyncSkipsInvalidated, "a read is stale"),
        (Rule::InvalidateAgain, "a read is stale"),
        (Rule::DemotionVoidsLeases, "a read is stale"),
        (Rule::WriteVoidsLease, "a read is stale"),
        (Rule::AbsentDeletionVoidsLease, "a read is stale"),
        (Rule::RecentTagsRefuseFill, "a read is stale"),
        (Rule::NeverEvictKept, "a lock is lost"),
        (Rule::OutboxBeforeOrigin, "a load is stale"),
        (Rule::ClearSameStamp, "a write is lost"),
        (Rule::RevokeAtWrite, "a hot copy is stale"),
        (Rule::RevokeAtEviction, "a hot copy is stale"),
        (Rule::RevokeAtTag, "a hot copy is stale"),
        (Rule::RevokeAtLock, "a locked key can be read"),
    ] {
        leave_out(Some(rule));
        assert!((0..SEEDS).any(|seed| run(seed) == Err(fault)), "no seed misses {rule:?}");
    }
}
