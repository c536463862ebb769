//! These fixtures let tests build and read messages without a lane.

use std::collections::VecDeque;

use bytes::Bytes;
use ringlane_base::{Database, HashSeed, KeyHash, LaneId, Slot};
use ringlane_io::ring::ConnectionId;
use ringlane_store::Key;

use crate::block::{Block, Cursor, Next, OpenBlock};
use crate::exec_options::Slices;
use crate::lane_message::LaneMessage;
use crate::mailer::Mailer;
use crate::notes::{Kind, Message, Note, Source};
use crate::parcel::Parcel;

pub fn id(index: u32) -> ConnectionId {
    ConnectionId { index, generation: 1 }
}

pub fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

pub fn key(bytes: &[u8]) -> Key<'_> {
    let hash = KeyHash::of(HashSeed(7), bytes);
    Key { bytes, slot: Slot::of(bytes), hash, database: Database(0) }
}

pub fn message(channel: &str, payload: &str) -> Message {
    Message {
        kind: Kind::Channel,
        channel: bytes(channel),
        payload: bytes(payload),
        source: Source::Clients,
        owner: None,
    }
}

/// Takes the notes that are queued for a lane.
pub fn notes(mailer: &mut Mailer, to: u16) -> Vec<Note> {
    let notes = mailer.take_messages(LaneId(to)).into_iter().flat_map(|message| {
        let LaneMessage::Notes(notes) = message else { panic!("only notes are expected") };
        notes
    });
    notes.collect()
}

/// Returns the strings and integers of encoded replies, separated by spaces.
pub fn words(encoded: &[u8]) -> String {
    let lines = std::str::from_utf8(encoded).expect("text").lines();
    lines.filter(|line| !line.starts_with(['*', '>', '$'])).collect::<Vec<_>>().join(" ")
}

/// The contents of a block in their order. Each record becomes a parcel of its own.
pub fn messages_of(mut block: Block) -> VecDeque<LaneMessage> {
    let (mut cursor, mut messages) = (Cursor::default(), VecDeque::new());
    loop {
        let mut parcel = Box::<Parcel>::default();
        messages.push_back(match block.next(&mut cursor) {
            Next::Request => {
                let mut words = Slices::new();
                let request = block.request(&cursor, &mut words);
                parcel.push(request.named(words[0]), &words[1..], &[]);
                block.pass_request(&mut cursor);
                LaneMessage::Requests(parcel)
            }
            Next::Answer => {
                let (number, stretch) = block.take_answer(&mut cursor).expect("it was found");
                let return_to = cursor.header().return_to(number);
                parcel.replies.append(block.replies(), stretch);
                parcel.answers.push((return_to, parcel.replies.whole()));
                LaneMessage::Answers(parcel)
            }
            Next::Message => block.take_message(&mut cursor),
            Next::End => return messages,
        });
    }
}

/// Returns a block that contains only this message.
pub fn block_of(message: LaneMessage) -> Block {
    let mut open = OpenBlock::default();
    open.add_message(message);
    open.close()
}
