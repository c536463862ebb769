//! This is a seeded simulation of plain reads. Readers wait for the loads of one key while it is invalidated, a client-side
//! cache holds its absence, and connections take, fill and abandon the lease of another key.

use ringlane_base::{ClientId, Database, Due, LaneId};

use super::{Checked, SEEDS, STEPS, TAG, TERMS, node, number, require};
use crate::{
    Annotations, Class, Classes, Expiry, Holder, Key, LeaseEnd, LeaseTerms, Lookup, NewValue,
    PatternWalk, Role, Stamp, Store,
};
use ringlane_entries::rule::Rule;
use ringlane_entries::rule::leave_out;

const LOAD: LeaseTerms = LeaseTerms { holder: Holder::Origin, ..TERMS };

/// A read that waits.
struct Reader {
    /// The store's clock when it began to wait.
    since: Stamp,
    /// The origin's version when it came.
    version: i64,
    loads: usize,
}

struct World {
    random: fastrand::Rng,
    store: Store,
    row: Key<'static>,
    /// The origin's version of the row. Every third one is a deletion.
    version: i64,
    /// The running loads, with the versions that they have read.
    loads: Vec<(Stamp, i64)>,
    readers: Vec<Reader>,
    /// A client-side cache holds the absence of the row.
    is_absence_cached: bool,
    page: Key<'static>,
    holder: Option<ClientId>,
}

impl World {
    fn any_client(&mut self) -> ClientId {
        ClientId { lane: LaneId(self.random.u16(..2)), number: self.random.u16(..2) }
    }

    fn step(&mut self) -> Checked {
        let client = self.any_client();
        match self.random.u8(..9) {
            0 | 1 if self.must_wait()? => {
                let since = self.store.clock();
                self.readers.push(Reader { since, version: self.version, loads: 0 });
            }
            2 | 3 => self.invalidate()?,
            4 => self.finish_load()?,
            5 | 6 => self.read_page(client)?,
            7 => {
                let expiry = Expiry::At(Due::after(1, self.store.now()));
                self.store.set(&self.page, NewValue::Integer(0), expiry).unwrap();
                self.holder = None;
            }
            8 => {
                while self.store.end_lease_of(&(client..=client), self.store.clock()) {}
                self.holder.take_if(|holder| *holder == client);
            }
            _ => {}
        }
        if !self.readers.is_empty() && !self.must_wait()? {
            self.readers.clear();
        }
        let client = self.any_client();
        require(
            self.store.is_leased_to(&self.page, client) == (self.holder == Some(client)),
            "the wrong client misses a value",
        )
    }

    /// Makes one attempt to read the row.
    fn must_wait(&mut self) -> Result<bool, &'static str> {
        match self.store.lease(&self.row, LOAD) {
            Lookup::Hit => {
                let is_current = number(self.store.get(&self.row)) == Some(self.version);
                return require(is_current, "a read is stale").map(|()| false);
            }
            Lookup::Absent => {
                self.store.note_tracked(&self.row);
                self.is_absence_cached = true;
                return require(self.version % 3 == 0, "a read is stale").map(|()| false);
            }
            Lookup::Miss(token) => self.loads.push((token, self.version)),
            Lookup::Busy(_) => require(!self.loads.is_empty(), "a read waits for no load")?,
            other => panic!("{other:?}"),
        }
        require(self.loads.len() == 1, "loads run side by side").map(|()| true)
    }

    fn invalidate(&mut self) -> Checked {
        self.version += 1;
        let is_flushed = match self.random.u8(..4) {
            0 => self.store.invalidate(TAG).was_tracked,
            1 => self.store.invalidate(b"class:rows").was_tracked,
            2 => {
                self.store.invalidate_key(&self.row);
                false
            }
            _ => {
                let (walk, is_row) =
                    (&mut PatternWalk::default(), |key: &[u8]| key.starts_with(b"row"));
                while !self.store.invalidate_matching(Database(0), is_row, walk, 1000, |_| false) {}
                false
            }
        };
        let is_told = !self.store.take_ended_absences().is_empty() || is_flushed;
        require(!std::mem::take(&mut self.is_absence_cached) || is_told, "an absence stays cached")
    }

    /// Ends a load, and answers the readers as the lane does.
    fn finish_load(&mut self) -> Checked {
        let Some((token, version)) = self.loads.pop() else { return Ok(()) };
        let is_valid = if version % 3 == 0 {
            self.store.end_lease(&self.row, token, LeaseEnd::Absent(1000))
        } else {
            let value = NewValue::Integer(version);
            self.store.fill(&self.row, token, value, Expiry::Never, Annotations::default()).unwrap()
        };
        for reader in self.readers.extract_if(.., |it| !is_valid && it.since < token) {
            require(version >= reader.version, "a read is stale")?;
        }
        self.readers.iter_mut().try_for_each(|reader| {
            reader.loads += 1;
            require(is_valid || reader.loads < 2, "a read waits for a third load")
        })
    }

    fn read_page(&mut self, client: ClientId) -> Checked {
        let terms = LeaseTerms { holder: Holder::PlainClient(client), stale_ms: 10, ..TERMS };
        let is_right = match self.store.lease(&self.page, terms) {
            Lookup::Miss(_) | Lookup::Stale(Some(_)) => self.holder.replace(client).is_none(),
            Lookup::Own(_) => self.holder == Some(client),
            Lookup::Busy(_) | Lookup::Stale(None) => self.holder.is_some_and(|it| it != client),
            other => panic!("{other:?}"),
        };
        require(is_right, "a lease has the wrong holder")
    }
}

fn run(seed: u64) -> Checked {
    let mut store = node(Role::Own, 1);
    let rows = Class::parse(&["rows", "row:", "origin", "db", "tags", "t"]).unwrap();
    store.set_classes(&Classes::default().with(rows).unwrap());
    let mut world = World {
        random: fastrand::Rng::with_seed(seed),
        row: store.key(Database(0), b"row:{s}"),
        page: store.key(Database(0), b"page:{s}"),
        store,
        version: 0,
        loads: Vec::new(),
        readers: Vec::new(),
        is_absence_cached: false,
        holder: None,
    };
    (0..STEPS).try_for_each(|_| world.step())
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
        (Rule::OneLoadAtATime, "loads run side by side"),
        (Rule::DepartureEndsLease, "a lease has the wrong holder"),
        (Rule::OnlyHolderMissesStale, "the wrong client misses a value"),
        (Rule::ReportEndedAbsence, "an absence stays cached"),
    ] {
        leave_out(Some(rule));
        assert!((0..SEEDS).any(|seed| run(seed) == Err(fault)), "no seed misses {rule:?}");
    }
}
