//! This module writes and reads a set of shards as ascending ranges, such as `0-340,512,700-1023`.

use ringlane_base::{Shard, ShardSet};

pub fn format_shards(shards: ShardSet) -> String {
    let numbers: Vec<u16> = shards.iter().map(Shard::number).collect();
    let ranges = numbers.chunk_by(|a, b| a + 1 == *b).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    ranges.collect::<Vec<_>>().join(",")
}

pub fn parse_shards(text: &str) -> Option<ShardSet> {
    let mut shards = ShardSet::default();
    for range in text.split_terminator(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (first, last): (u16, u16) = (first.parse().ok()?, last.parse().ok()?);
        if first > last {
            return None;
        }
        for number in first..=last {
            shards.insert(Shard::new(number)?);
        }
    }
    Some(shards)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_read_as_they_are_written() {
        for text in ["", "7", "0-1023", "0-340,512,700-701"] {
            assert_eq!(format_shards(parse_shards(text).unwrap()), text);
        }
        for text in ["1024", "0-1024", "5-4", "1,,2", "a", "-1"] {
            assert_eq!(parse_shards(text), None, "{text}");
        }
    }
}
