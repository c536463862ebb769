//! Implements PFADD, PFCOUNT and PFMERGE. The encoding and the arithmetic are in `registers`.

pub mod registers;
pub mod rows;

use ringlane_store::regions::RegionMode;
use ringlane_store::{Expiry, Key, NewValue, NoticeClasses, OutOfMemory, Store, Value};

use crate::hyperloglog::registers::{Corrupted, Registers, Sketch};
use crate::strings::{already_shares, with_bytes};
use crate::{CommandError, Context};

/// The cost of merging one sketch (`HyperLogLog` value), as a multiple of the cost of returning one element.
const VISITS_PER_SKETCH: usize = 64;

const NOT_A_SKETCH: CommandError =
    CommandError::Fixed("WRONGTYPE Key is not a valid HyperLogLog string value.");

impl From<Corrupted> for CommandError {
    fn from(_: Corrupted) -> Self {
        Self::Fixed("INVALIDOBJ Corrupted HLL object detected")
    }
}

/// Returns a copy of the key's sketch, or None if the key does not exist.
fn sketch_of(context: &mut Context<'_>, key: &Key<'_>) -> Result<Option<Sketch>, CommandError> {
    read_sketch(context.store.get(key))
}

/// Like `sketch_of`, but looks the key up for a write.
fn sketch_to_change(
    context: &mut Context<'_>,
    key: &Key<'_>,
) -> Result<Option<Sketch>, CommandError> {
    read_sketch(context.store.get_to_change(key))
}

fn read_sketch(value: Option<Value<'_>>) -> Result<Option<Sketch>, CommandError> {
    let Some(value) = value else { return Ok(None) };
    with_bytes(value, |bytes| Sketch::of(bytes).map(Some).ok_or(NOT_A_SKETCH))?
}

fn put(store: &mut Store, key: &Key<'_>, sketch: &Sketch) -> Result<(), OutOfMemory> {
    store.set(key, NewValue::Text(sketch.bytes()), Expiry::Keep)
}

/// Whether this region may by itself change the estimate that is cached in the value's header. It may not if the key is
/// copied between regions, because GET must return the same bytes in all of them.
fn has_own_estimate(store: &Store, key: &Key<'_>) -> bool {
    store.sharing(key.bytes) != RegionMode::Copy
}

/// `PFADD key [element [element …]]`
pub fn pfadd(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.new_key(1)?;
    let elements = context.args.from(2);
    // Most additions to a large sketch change no register. This check avoids copying the sketch for them.
    let is_unchanged = match context.store.peek(&key) {
        Some(value) => with_bytes(value, |bytes| registers::dense_has_all(bytes, elements))?,
        None => false,
    };
    if is_unchanged {
        context.store.touch(&key);
        context.reply.integer(0);
        return Ok(());
    }
    let old = sketch_to_change(context, &key)?;
    let mut changed = old.is_none();
    let sketch = old.unwrap_or_else(Sketch::empty);
    let mut sketch = sketch.with_sparse_limit(context.limits.hll_sparse_bytes_max);
    for element in elements {
        changed |= sketch.add(element)?;
    }
    if changed {
        sketch.invalidate_estimate();
        put(context.store, &key, &sketch)?;
        context.notify(NoticeClasses::STRING, "pfadd", &key);
    }
    context.reply.integer(i64::from(changed));
    Ok(())
}

/// `PFCOUNT key [key …]`. For several keys, it estimates the cardinality of their union.
pub fn pfcount(context: &mut Context<'_>) -> Result<(), CommandError> {
    let estimate = match context.args.len() {
        2 => count_one(context)?,
        count => {
            context.limits.claim((count - 1).saturating_mul(VISITS_PER_SKETCH))?;
            let mut union = Registers::default();
            for index in 1..count {
                let key = context.key(index);
                if let Some(sketch) = sketch_of(context, &key)? {
                    sketch.merge_into(&mut union)?;
                }
            }
            union.estimate()
        }
    };
    context.reply.integer(estimate as i64);
    Ok(())
}

/// Returns the estimate for one key, and caches it in the value's header.
fn count_one(context: &mut Context<'_>) -> Result<u64, CommandError> {
    let key = context.key(1);
    let Some(mut sketch) = sketch_of(context, &key)? else { return Ok(0) };
    if let Some(estimate) = sketch.cached_estimate() {
        return Ok(estimate);
    }
    let mut registers = Registers::default();
    sketch.merge_into(&mut registers)?;
    let estimate = registers.estimate();
    if has_own_estimate(context.store, &key) {
        sketch.cache_estimate(estimate);
        // The value does not grow. If the write still runs out of memory, the next call recomputes the estimate.
        let _ = context.store.quietly_if(true, |store| put(store, &key, &sketch));
    }
    Ok(estimate)
}

/// `PFMERGE destkey [sourcekey [sourcekey …]]`
pub fn pfmerge(context: &mut Context<'_>) -> Result<(), CommandError> {
    let to = context.new_key(1)?;
    context.limits.claim((context.args.len() - 1).saturating_mul(VISITS_PER_SKETCH))?;
    let mut union = Registers::default();
    let mut dense = false;
    for index in 1..context.args.len() {
        let key = context.key(index);
        if let Some(sketch) = sketch_of(context, &key)? {
            dense |= sketch.is_dense();
            sketch.merge_into(&mut union)?;
        }
    }
    let merged = sketch_to_change(context, &to)?.unwrap_or_else(Sketch::empty);
    let mut merged = merged.with_sparse_limit(context.limits.hll_sparse_bytes_max);
    if dense {
        merged.make_dense()?;
    }
    merged.raise(&union)?;
    let is_same = already_shares(context.store, &to, merged.bytes());
    if !is_same || has_own_estimate(context.store, &to) {
        merged.invalidate_estimate();
    }
    context.store.quietly_if(is_same, |store| put(store, &to, &merged))?;
    context.notify(NoticeClasses::STRING, "pfadd", &to);
    context.reply.simple("OK");
    Ok(())
}
