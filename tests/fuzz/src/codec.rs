//! This check uses the input as a list of strings, which are both the parts that arrive on a compressed link and the
//! messages that are sent on one.

use std::iter;

use ringlane_base::wire::{Reader, Wire};
use ringlane_codec::{Assembler, BLOCK_BYTES_MAX, Backlog, Compressor, Decompressor};

const MESSAGE_BYTES_MAX: usize = 3 * BLOCK_BYTES_MAX;

/// Panics if a message exceeds its limit, or if one that was sent does not arrive unchanged.
pub fn check(data: &[u8]) {
    let mut from = Reader::new(data);
    let strings: Vec<&[u8]> = iter::from_fn(|| Wire::read(&mut from).ok()).collect();
    // The links share a decompressor as on a lane, so bad input on the first must not harm the second.
    let (mut assembler, decompressor) = (Assembler::default(), &mut Decompressor::default());
    for part in &strings {
        let Ok(message) = assembler.read_part(part, decompressor, MESSAGE_BYTES_MAX) else { break };
        assert!(message.is_none_or(|it| it.len() <= MESSAGE_BYTES_MAX));
    }

    let (mut backlog, mut compressor) = (Backlog::default(), Compressor::default());
    let mut assembler = Assembler::default();
    for string in strings {
        let message = string.repeat(1 + string.len() % 16);
        backlog.push(message.clone());
        let arrived = (0..=message.len()).find_map(|_| {
            let mut part = Vec::new();
            backlog.write_part((string.len() % 5 > 0).then_some(&mut compressor), &mut part);
            assembler.read_part(&part, decompressor, message.len()).expect("the part is valid")
        });
        assert_eq!((arrived, backlog.bytes()), (Some(message), 0));
    }
}
