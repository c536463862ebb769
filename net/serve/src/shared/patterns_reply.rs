//! This module writes the reply to PATTERNS. Each lane of the cluster that is a primary contributes its report as a bulk
//! string.

use ringlane_command::Reply;
use ringlane_command::merge::MISFIT;
use ringlane_io::reply_buffer::{ReplyBuffer, Stretch};
use ringlane_session::reply::RespReply;
use ringlane_store::PatternReport;

use crate::shared::refused_reply::unwrap_part;

pub fn write(
    replies: &ReplyBuffer,
    parts: impl Iterator<Item = Stretch>,
    reply: &mut RespReply<'_>,
) {
    let mut report = PatternReport::default();
    for part in parts {
        let added =
            unwrap_part(replies, part).and_then(|it| report.add_encoded(&it).or(Err(MISFIT)));
        if let Err(error) = added {
            return reply.error_line(&error);
        }
    }
    let patterns = report.take_patterns();
    reply.map(2);
    reply.bulk(b"patterns");
    reply.array(patterns.len());
    for (database, glob, figures) in patterns {
        reply.map(8);
        write_number("database", database.0.into(), reply);
        reply.bulk(b"pattern");
        reply.bulk(&glob);
        write_number("keys", figures.keys, reply);
        write_number("bytes", figures.bytes, reply);
        write_number("hits", figures.hits, reply);
        write_number("misses", figures.misses, reply);
        write_number("evictions", figures.evictions, reply);
        write_number("keys-without-expiry", figures.keys_without_expiry, reply);
    }
    reply.bulk(b"largest-keys");
    reply.array(report.largest_keys().len());
    for key in report.largest_keys() {
        reply.map(4);
        write_number("database", key.database.0.into(), reply);
        for word in [b"key", &key.name[..], b"type", key.type_name.name().as_bytes()] {
            reply.bulk(word);
        }
        write_number("bytes", key.bytes, reply);
    }
}

fn write_number(name: &str, number: u64, reply: &mut RespReply<'_>) {
    reply.bulk(name.as_bytes());
    reply.integer(i64::try_from(number).unwrap_or(i64::MAX));
}
