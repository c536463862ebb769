//! The progress of a listing of all items. It alternates between one `SCAN` and an `MC.GET` for each of its keys, which
//! also checks that the client may read the key. A client that does not read its replies holds up only its own listing.

use crate::commands::Command;
use crate::{KEY_BYTES_MAX, LISTED_KEYS_PER_SCAN};

/// The command that asked for a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    CacheDump,
    MetaDump,
    MetaGets,
}

impl Format {
    pub fn last_line(self) -> &'static str {
        match self {
            Self::CacheDump | Self::MetaDump => "END",
            Self::MetaGets => "EN",
        }
    }
}

/// What a listing does next.
pub enum Next {
    /// The key is without the prefix of its class.
    Examine(Vec<u8>),
    Scan,
    End,
}

#[derive(Debug)]
pub struct Listing {
    format: Format,
    prefix: Vec<u8>,
    /// How many more items the client wants.
    items_left: u64,
    /// None once the last `SCAN` has been answered.
    cursor: Option<Vec<u8>>,
    /// The next string of the reply to `SCAN` is its cursor.
    awaits_cursor: bool,
    keys: Vec<Vec<u8>>,
}

impl Listing {
    pub fn new(format: Format, prefix: &[u8], items_max: u64) -> Self {
        Self {
            format,
            prefix: prefix.to_vec(),
            items_left: items_max,
            cursor: Some(b"0".to_vec()),
            awaits_cursor: false,
            keys: Vec::new(),
        }
    }

    pub fn format(&self) -> Format {
        self.format
    }

    pub fn has_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Unless it `has_keys`, this may be called only when all earlier commands have been answered.
    pub fn advance(&mut self) -> Next {
        match self.keys.pop() {
            Some(key) => Next::Examine(key),
            None if self.cursor.is_some() && self.items_left > 0 => Next::Scan,
            None => Next::End,
        }
    }

    pub fn put_scan(&mut self, resp: &mut Vec<u8>) {
        let mut pattern: Vec<u8> = self.prefix.iter().flat_map(|byte| [b'\\', *byte]).collect();
        pattern.push(b'*');
        let (cursor, count) =
            (self.cursor.take().unwrap_or_default(), LISTED_KEYS_PER_SCAN.to_string());
        let arguments: [&[u8]; 7] =
            [&cursor, b"MATCH", &pattern, b"COUNT", count.as_bytes(), b"TYPE", b"string"];
        Command::Scan.put(&arguments, resp);
        self.awaits_cursor = true;
    }

    /// A longer string in the reply to `SCAN` is no key of an item, so only this much of it is needed.
    pub fn string_bytes_max(&self) -> usize {
        self.prefix.len() + KEY_BYTES_MAX + 1
    }

    /// Takes the next string of the reply to `SCAN`.
    pub fn add_string(&mut self, string: &[u8]) {
        if std::mem::take(&mut self.awaits_cursor) {
            self.cursor = (string != b"0").then(|| string.to_vec());
        } else if let Some(key) = string.strip_prefix(&self.prefix[..])
            && (1..=KEY_BYTES_MAX).contains(&key.len())
            && (self.format != Format::CacheDump || is_word(key))
        {
            self.keys.push(key.to_vec());
        }
    }

    /// Returns false if the client has got as many items as it asked for.
    pub fn admits_item(&mut self) -> bool {
        let is_wanted = self.items_left > 0;
        self.items_left -= u64::from(is_wanted);
        is_wanted
    }

    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.keys.capacity() * (size_of::<Vec<u8>>() + KEY_BYTES_MAX)
    }
}

/// Whether a key can stand in a line as it is.
pub fn is_word(key: &[u8]) -> bool {
    key.iter().all(|byte| *byte != b' ' && !byte.is_ascii_control())
}
