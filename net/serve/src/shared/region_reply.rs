//! This module writes the reply to REGION STATUS. Each lane of the cluster that is a primary contributes a part, which is a
//! bulk string with a format version and its `LaneStatus`.

use ringlane_base::SHARD_COUNT;
use ringlane_base::wire::{Wire, read_whole};
use ringlane_cluster_regions::{LinkState, LinkStatus};
use ringlane_command::merge::MISFIT;
use ringlane_command::{CommandError, Reply};
use ringlane_io::reply_buffer::{ReplyBuffer, Stretch};
use ringlane_resp::Value;
use ringlane_session::reply::RespReply;
use ringlane_settings::{RegionLink, Regions};

use crate::shared::region_status::{LaneStatus, SharedRegionStatus};

/// Format version 2 needs protocol 4, and has two more fields.
pub fn write_part(status: &LaneStatus, speaks_4: bool, reply: &mut RespReply<'_>) {
    let mut part = vec![if speaks_4 { 2 } else { 1 }];
    status.write(&mut part);
    if speaks_4 {
        (status.summaries, status.outage_ms_max).write(&mut part);
    }
    reply.bulk(&part);
}

pub fn write(
    replies: &ReplyBuffer,
    parts: &[Stretch],
    regions: &Regions,
    shared: &SharedRegionStatus,
    reply: &mut RespReply<'_>,
) {
    let lanes: Result<Vec<_>, _> =
        parts.iter().map(|part| read_part(replies.plain(*part))).collect();
    let sum = match lanes {
        Ok(lanes) => LaneStatus::sum(regions, lanes),
        Err(error) => return reply.error_line(&error),
    };
    let numbers = [
        ("ready", (!shared.awaits_first_sync(regions)).into()),
        ("tombstones", sum.tombstones),
        ("tombstone_bytes", sum.tombstone_bytes),
        ("tombstone_bytes_max", sum.tombstone_bytes_max),
        ("tombstones_dropped", sum.tombstones_dropped),
        ("summaries", sum.summaries),
        ("outage_seconds_max", sum.outage_seconds_max()),
    ];
    begin_map(&[("region", regions.name())], &numbers, "links", reply);
    reply.map(sum.links.len());
    for (link, status) in regions.links().iter().zip(&sum.links) {
        reply.bulk(link.name.as_bytes());
        write_link(link, status, reply);
    }
}

fn read_part(part: &[u8]) -> Result<LaneStatus, CommandError> {
    match Value::parse(part) {
        Ok(Some((Value::Bulk(bytes), _))) => match &bytes[..] {
            [1, status @ ..] => read_whole(status).map_err(|_| MISFIT),
            [2, fields @ ..] => {
                let (status, (summaries, outage_ms_max)) =
                    read_whole(fields).map_err(|_| MISFIT)?;
                Ok(LaneStatus { summaries, outage_ms_max, ..status })
            }
            _ => Err(MISFIT),
        },
        Ok(Some((Value::Error(text), _))) => {
            Err(CommandError::Text(String::from_utf8_lossy(&text).replace(['\r', '\n'], " ")))
        }
        Ok(_) | Err(_) => Err(MISFIT),
    }
}

fn write_link(link: &RegionLink, status: &LinkStatus, reply: &mut RespReply<'_>) {
    let (address, counts, all) = (link.address.to_string(), status.counts, SHARD_COUNT as u64);
    // A lane reports a new link or shard only with its next tick.
    let state =
        if status.shards < all { status.state.max(LinkState::Connecting) } else { status.state };
    let texts = [
        ("address", Some(&*address)),
        ("state", Some(state.name())),
        ("error", status.error.as_deref()),
    ];
    let numbers = [
        ("shards_synced", status.shards.min(all).saturating_sub(status.shards_behind)),
        ("sessions", status.sessions),
        ("conflicts", counts.conflicts),
        ("resets", counts.resets),
        ("scans", counts.scans),
        ("failures", counts.failures),
        ("keys_received", counts.keys_received),
        ("bytes_received", counts.bytes_received),
        ("bytes_sent", counts.bytes_sent),
        ("lag_ms", status.lag_ms),
        ("round_trip_ms", status.round_trip_ms),
    ];
    begin_map(&texts, &numbers, "clock_offset_ms", reply);
    reply.integer(status.clock_offset_ms);
}

/// Writes a map up to the value of its last field.
fn begin_map(
    texts: &[(&str, Option<&str>)],
    numbers: &[(&str, u64)],
    last: &str,
    reply: &mut RespReply<'_>,
) {
    reply.map(texts.len() + numbers.len() + 1);
    for (name, text) in texts {
        reply.bulk(name.as_bytes());
        match text {
            Some(text) => reply.bulk(text.as_bytes()),
            None => reply.null(),
        }
    }
    for (name, number) in numbers {
        reply.bulk(name.as_bytes());
        reply.integer(i64::try_from(*number).unwrap_or(i64::MAX));
    }
    reply.bulk(last.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_version_1_opens_and_malformed_parts_do_not() {
        let mut sample =
            *b"$35\r\n\x01\x07\0\0\0\0\0\0\0\x08\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\r\n";
        assert_eq!(read_part(&sample).ok().map(|it| it.tombstone_bytes_max), Some(9));
        sample[5] = 2;
        for part in [&sample[..], b"", b":1\r\n", b"$1\r\n\x01\r\n", b"-ERR no\r\n"] {
            assert!(read_part(part).is_err());
        }
    }
}
