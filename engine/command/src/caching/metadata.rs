//! Implements `META` and `TAG.ADD`.

use ringlane_base::Shard;
use ringlane_store::Annotations;

use super::arguments::{check_annotations, check_tags, write_stamp};
use crate::parse::is;
use crate::strings::{length_of, write_value};
use crate::{CommandError, Context};

/// `META key [VALUE]`
pub fn meta(context: &mut Context<'_>) -> Result<(), CommandError> {
    let with_value = match context.args.from(2) {
        [] => false,
        [word] if is(word, "value") => true,
        _ => return Err(CommandError::Fixed("ERR syntax error: the only option of META is VALUE")),
    };
    let key = context.key(1);
    let Context { store, reply, .. } = context;
    if with_value {
        length_of(store.get(&key))?;
    }
    let Some(metadata) = store.metadata(&key) else {
        reply.null();
        return Ok(());
    };
    let flags = metadata.attributes.flags;
    reply.map(9 + usize::from(flags != 0) + usize::from(with_value));
    reply.bulk(b"version");
    write_stamp(*reply, metadata.stamp);
    for (name, ms) in [
        ("created_at", metadata.created().map(|at| at.0)),
        ("updated_at", metadata.stamp.map(|stamp| stamp.time().0)),
        ("ttl", store.expiry(&key).flatten().map(|at| at.left_ms(store.now()))),
        ("sliding", metadata.attributes.sliding_ms.map(u64::from)),
    ] {
        reply.bulk(name.as_bytes());
        match ms {
            Some(ms) => reply.integer(ms as i64),
            None => reply.null(),
        }
    }
    reply.bulk(b"tags");
    reply.array(metadata.tags().count());
    metadata.tags().for_each(|tag| reply.bulk(tag));
    for (name, text) in
        [("class", metadata.class()), ("node", store.node_name().map(str::as_bytes))]
    {
        reply.bulk(name.as_bytes());
        match text {
            Some(text) => reply.bulk(text),
            None => reply.null(),
        }
    }
    reply.bulk(b"shard");
    reply.integer(Shard::of(key.slot).number().into());
    if flags != 0 {
        reply.bulk(b"flags");
        reply.integer(flags.into());
    }
    if with_value {
        reply.bulk(b"value");
        write_value(*reply, store.peek(&key))?;
    }
    Ok(())
}

/// `TAG.ADD key tag [tag ...]`
pub fn add_tags(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (key, annotations) =
        (context.key(1), Annotations { tags: context.args.from(2), ..Annotations::default() });
    check_tags(annotations.tags)?;
    check_annotations(context.store, &key, annotations, true)?;
    let added = context.store.annotate(&key, annotations);
    context.reply.integer(added as i64);
    Ok(())
}
