//! Stores the simulated data: numeric registers, which are keys in the server's own store.

use std::collections::BTreeMap;
use std::rc::Rc;

use ringlane_base::{Database, HashSeed, SLOTS_PER_SHARD, Slot};
use ringlane_cluster_core::Shard;
use ringlane_store::{
    Effect, Effects, Expiry, Exported, NewValue, Options, OwnedValue, Store, Value,
};

/// A register, counted over all shards: neighbours are of different shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Register(pub u16);

/// Registers that a run may have.
const REGISTERS_MAX: u16 = 12;

const DATABASE: Database = Database(0);

/// The keys of the registers, each in a slot to itself.
#[derive(Clone)]
pub struct Names {
    shards: u16,
    names: Rc<[String]>,
}

impl Names {
    pub fn new(shards: u16) -> Self {
        let mut slots = Vec::new();
        let name = |register| {
            let names = (0u32..).map(|number| number.to_string());
            let mut free =
                names.map(|name| (Slot::of(name.as_bytes()), name)).filter(|(slot, _)| {
                    Shard::of(*slot).number() == register % shards && !slots.contains(slot)
                });
            let (slot, name) = free.next().expect("each slot has keys");
            slots.push(slot);
            name
        };
        Self { shards, names: (0..REGISTERS_MAX).map(name).collect() }
    }

    pub fn shard_of(&self, register: Register) -> Option<Shard> {
        Shard::new(register.0 % self.shards)
    }

    fn of(&self, register: Register) -> &[u8] {
        self.names[usize::from(register.0)].as_bytes()
    }

    /// An empty store for them.
    pub fn store(&self) -> Store {
        let slots = 0..self.shards * SLOTS_PER_SHARD as u16;
        Store::new(Options { hash_seed: HashSeed(7), random_seed: 7, databases: 1, slots })
    }

    pub fn get(&self, store: &mut Store, register: Register) -> Option<u64> {
        match store.get(&store.key(DATABASE, self.of(register)))? {
            Value::Integer(value) => Some(value as u64),
            other => panic!("{register:?} holds {other:?}"),
        }
    }

    pub fn set(&self, store: &mut Store, register: Register, value: u64) {
        let key = store.key(DATABASE, self.of(register));
        let value = NewValue::Integer(value as i64);
        store.set(&key, value, Expiry::Never).expect("no limit is set");
    }

    /// Checks the register out for a slow write.
    pub fn check_out(&self, store: &mut Store, register: Register) {
        let key = store.key(DATABASE, self.of(register));
        store.pin(key.slot);
        store.check_out(&key);
    }

    /// Returns the register with its new value.
    pub fn give_back(&self, store: &mut Store, register: Register, value: u64) {
        let key = store.key(DATABASE, self.of(register));
        let integer = value as i64;
        let value = OwnedValue::Integer(integer);
        store.give_back(&key, Some(Exported { value, expiry: None, metadata: None }));
        let mut effects = Effects::default();
        effects.push(&Effect::Integer { key: key.into(), integer, expiry: None });
        store.record_effects(&effects);
        store.unpin(key.slot);
    }

    /// All that a store holds of a shard.
    pub fn all(&self, store: &mut Store, shard: Shard) -> BTreeMap<Register, u64> {
        let here = (0..REGISTERS_MAX).map(Register);
        let here = here.filter(|register| self.shard_of(*register) == Some(shard));
        here.filter_map(|register| Some((register, self.get(store, register)?))).collect()
    }
}
