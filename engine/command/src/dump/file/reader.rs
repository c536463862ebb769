//! Reads the items of an RDB file one after the other.

use std::io::Read;
use std::ops::Range;

use ringlane_base::Millis;
use ringlane_store::{Classes, Stamp};

use super::entry::Entry;
use super::error::{Cause, ReadError};
use super::format::{self, FREQ_OFFSET, Flavour, HEAD_BYTES, aux, opcode};
use super::parts::Parts;
use super::skip;
use super::window::Window;
use crate::dump::read::Bytes;
use crate::dump::{VERSION_MAX, VERSION_VALKEY, rdb_type};

/// The first version that ends with a checksum.
const VERSION_WITH_CHECKSUM: u16 = 5;

pub enum Item<'a> {
    Entry(Entry<'a>),
    /// The source of a function library.
    Library(&'a [u8]),
    /// The classes of a standalone server. They precede all keys.
    Classes(Classes),
    /// The greatest stamp issued before the file was written. Every store must raise its stamp clock to this value.
    Clock(Stamp),
    /// Valid encoded effects that restore version vectors, tombstones and counters.
    Regions(&'a [u8]),
    /// Any other AUX field, such as `ctime` (in seconds) or `repl-stream-db`.
    Aux {
        name: &'a [u8],
        value: &'a [u8],
    },
    /// The reader has skipped data that Ringlane does not support: that of a module, or an array of Redis 8.8. `key` is
    /// the key that had this value. It is `None` for a module's own state, in which case no key is lost.
    Unsupported {
        name: String,
        database: u32,
        key: Option<&'a [u8]>,
    },
}

/// The kind of item that `locate` has found. Its bytes are in the reader's buffers, from which `Item` borrows them.
enum Located {
    Entry { kind: u8, key: Range<usize> },
    Part { kind: u8 },
    Library,
    Classes(Box<Classes>),
    Clock(Stamp),
    Regions,
    Aux,
    Unsupported { name: String, has_key: bool },
    End,
}

/// The attributes that have been read for the next key.
#[derive(Clone, Copy, Default)]
struct Pending {
    expiry: Option<Millis>,
    eviction_bits: Option<u8>,
    has_metadata: bool,
}

/// Reads a file of Redis 2.0 to 8.8, of Valkey up to 9.1, or of Ringlane. It buffers its source, and holds one encoded
/// value at a time.
pub struct Reader<R> {
    window: Window<R>,
    version: u16,
    flavour: Flavour,
    is_from_ringlane: bool,
    /// Whether nothing follows the RDB data in the source, so that the source's last bytes are the checksum.
    is_whole_file: bool,
    has_ended: bool,
    offset: u64,
    database: u32,
    pending: Pending,
    announced_keys: u64,
    part_bytes: usize,
    /// The collection that is being read in parts, until its last part has been returned.
    parts: Option<Parts>,
    /// These buffers hold decoded strings.
    name: Vec<u8>,
    value: Vec<u8>,
    metadata: Vec<u8>,
}

impl<R: Read> Reader<R> {
    /// Reads the signature and the version.
    pub fn new(source: R) -> Result<Self, ReadError> {
        let mut window = Window::new(source);
        let head = window.array().and_then(parse_head);
        let (flavour, version) = head.map_err(|cause| ReadError { offset: 0, cause })?;
        Ok(Self {
            window,
            version,
            flavour,
            is_from_ringlane: false,
            is_whole_file: false,
            has_ended: false,
            offset: 0,
            database: 0,
            announced_keys: 0,
            part_bytes: usize::MAX,
            parts: None,
            pending: Pending::default(),
            name: Vec::new(),
            value: Vec::new(),
            metadata: Vec::new(),
        })
    }

    /// Like `new`, for a source that ends where the file ends. On an unknown type code, this reader uses the checksum
    /// to distinguish a new type from corruption.
    pub fn of_whole_file(source: R) -> Result<Self, ReadError> {
        Ok(Self { is_whole_file: true, ..Self::new(source)? })
    }

    /// Makes the reader split collections longer than `part_bytes` into several entries of about that size.
    pub fn split_collections(&mut self, part_bytes: usize) {
        self.part_bytes = part_bytes;
    }

    /// Whether the next item is a further part of the last entry's collection, which must go to `Restorer::extend`.
    #[inline]
    pub fn is_within_entry(&self) -> bool {
        self.parts.is_some()
    }

    pub fn version(&self) -> u16 {
        self.version
    }

    /// Returns the file's flavour. It may change until the first key, because Valkey before 9 identifies itself only in
    /// an AUX field.
    pub fn flavour(&self) -> Flavour {
        self.flavour
    }

    /// Returns the number of keys that the file has declared so far. The number is not validated.
    pub fn announced_keys(&self) -> u64 {
        self.announced_keys
    }

    /// Returns the file offset just after the last item that was read, or after the checksum once the file has ended.
    pub fn consumed(&self) -> u64 {
        self.window.consumed()
    }

    /// Returns the bytes that were read beyond `consumed`, and the source that continues them.
    pub fn into_rest(self) -> (Vec<u8>, R) {
        self.window.into_rest()
    }

    /// Returns None at the end of the file, once the checksum has been verified. An error is final.
    #[inline]
    pub fn next_item(&mut self) -> Result<Option<Item<'_>>, ReadError> {
        let located = self.locate().map_err(|cause| ReadError { offset: self.offset, cause })?;
        let entry = |Pending { expiry, eviction_bits, has_metadata }, key, kind, body| {
            let metadata = if has_metadata { &self.metadata[..] } else { &[] };
            let (database, version) = (self.database, self.version);
            Item::Entry(Entry {
                database,
                key,
                expiry,
                eviction_bits,
                metadata,
                version,
                kind,
                body,
            })
        };
        Ok(Some(match located {
            Located::Entry { kind, key } => {
                let item = self.window.item();
                let body = &item[key.end..];
                let Some(key) = Bytes(&item[key]).string_in(&mut self.name) else {
                    return Err(ReadError { offset: self.offset, cause: Cause::Invalid("a key") });
                };
                entry(std::mem::take(&mut self.pending), key, kind, body)
            }
            Located::Part { kind } => {
                let pending = self.pending;
                if self.parts.take_if(|parts| parts.is_done()).is_some() {
                    self.pending = Pending::default();
                }
                entry(pending, &self.name[..], kind, &self.value[..])
            }
            Located::Library => Item::Library(&self.value),
            Located::Classes(classes) => Item::Classes(*classes),
            Located::Clock(stamp) => Item::Clock(stamp),
            Located::Regions => Item::Regions(&self.value),
            Located::Aux => Item::Aux { name: &self.name, value: &self.value },
            Located::Unsupported { name, has_key } => Item::Unsupported {
                name,
                database: self.database,
                key: has_key.then_some(&self.name),
            },
            Located::End => return Ok(None),
        }))
    }

    #[inline]
    fn locate(&mut self) -> Result<Located, Cause> {
        while !self.has_ended {
            self.window.begin_item();
            if let Some(parts) = &mut self.parts {
                parts.advance(&mut self.window, self.part_bytes)?;
                return Ok(Located::Part { kind: parts.write(&self.window, &mut self.value) });
            }
            self.offset = self.window.consumed();
            match self.window.byte()? {
                kind if rdb_type::is_supported(kind, self.version) => {
                    let key = self.window.string()?;
                    return match Parts::skip_if_short(
                        &mut self.window,
                        kind,
                        self.version,
                        self.part_bytes,
                    )? {
                        None => Ok(Located::Entry { kind, key }),
                        Some(parts) => self.begin_parts(parts, key),
                    };
                }
                opcode::EXPIRY_MS => {
                    self.pending.expiry = expiry_of(i64::from_le_bytes(self.window.array()?));
                }
                opcode::FREQ => {
                    let frequency = self.window.byte()?;
                    self.pending.eviction_bits = Some(if self.is_from_ringlane {
                        frequency.wrapping_sub(FREQ_OFFSET) & 15
                    } else {
                        format::bits_of_frequency(frequency)
                    });
                }
                code => {
                    if let Some(located) = self.read_other(code)? {
                        return Ok(located);
                    }
                }
            }
        }
        Ok(Located::End)
    }

    #[cold]
    fn begin_parts(&mut self, parts: Parts, key: Range<usize>) -> Result<Located, Cause> {
        let name = Bytes(&self.window.item()[key]).string();
        name.ok_or(Cause::Invalid("a key"))?[..].clone_into(&mut self.name);
        Ok(Located::Part { kind: self.parts.insert(parts).write(&self.window, &mut self.value) })
    }

    fn read_other(&mut self, code: u8) -> Result<Option<Located>, Cause> {
        let window = &mut self.window;
        match code {
            opcode::AUX => return self.read_aux(),
            opcode::IDLE => {
                self.pending.eviction_bits = Some(format::bits_of_idle(window.length()?));
            }
            opcode::EXPIRY_SECONDS => {
                self.pending.expiry =
                    expiry_of(i64::from(i32::from_le_bytes(window.array()?)) * 1000);
            }
            opcode::SELECT_DATABASE => {
                self.database = u32::try_from(window.length()?)
                    .map_err(|_| Cause::Invalid("the number of a database"))?;
            }
            opcode::RESIZE_DATABASE => {
                self.announced_keys = self.announced_keys.saturating_add(window.length()?);
                window.skip_lengths(1)?;
            }
            opcode::SLOT_INFO => window.skip_lengths(3)?,
            opcode::KEY_META_OR_SLOT_IMPORT if self.version == VERSION_VALKEY => {
                window.skip_string()?;
                window.each(|window| window.skip_lengths(2))?;
            }
            opcode::KEY_META_OR_SLOT_IMPORT => {
                window.each(|window| window.skip(4).and_then(|()| skip::module_fields(window)))?;
                return Ok(Some(Located::Unsupported {
                    name: "key metadata".into(),
                    has_key: false,
                }));
            }
            opcode::FUNCTION => {
                read_string(window, &mut self.value)?;
                return Ok(Some(Located::Library));
            }
            opcode::FUNCTION_EARLY => return self.read_early_library().map(Some),
            opcode::MODULE_AUX | rdb_type::MODULE => {
                let has_key = code == rdb_type::MODULE;
                if has_key {
                    read_string(window, &mut self.name)?;
                    self.pending = Pending::default();
                }
                let name = module_name(window.length()?);
                skip::module_fields(window)?;
                return Ok(Some(Located::Unsupported { name, has_key }));
            }
            rdb_type::ARRAY if self.version != VERSION_VALKEY => {
                read_string(window, &mut self.name)?;
                self.pending = Pending::default();
                skip::array(window)?;
                let name = rdb_type::unsupported_name(code);
                return Ok(Some(Located::Unsupported { name, has_key: true }));
            }
            opcode::END => {
                if self.version >= VERSION_WITH_CHECKSUM {
                    window.verify()?;
                }
                self.has_ended = true;
            }
            _ => {
                if self.is_whole_file && self.version >= VERSION_WITH_CHECKSUM {
                    window.verify_rest()?;
                }
                return Err(Cause::UnknownType(code));
            }
        }
        Ok(None)
    }

    fn read_aux(&mut self) -> Result<Option<Located>, Cause> {
        read_string(&mut self.window, &mut self.name)?;
        read_string(&mut self.window, &mut self.value)?;
        match &self.name[..] {
            aux::METADATA | aux::METADATA_WITH_FLAGS => {
                format::read_metadata(&self.value)
                    .map_err(|_| Cause::Invalid("the metadata of a key"))?;
                std::mem::swap(&mut self.metadata, &mut self.value);
                self.pending.has_metadata = true;
                return Ok(None);
            }
            aux::CLASSES => {
                let classes = Classes::decode(&self.value)
                    .map_err(|_| Cause::Invalid("the definition of the classes"))?;
                return Ok(Some(Located::Classes(Box::new(classes))));
            }
            aux::CLOCK => {
                let stamp = Stamp::parse(&self.value).ok_or(Cause::Invalid("the clock"))?;
                return Ok(Some(Located::Clock(stamp)));
            }
            aux::REGIONS => {
                format::check_region_effects(&self.value)
                    .map_err(|_| Cause::Invalid("the state for other regions"))?;
                return Ok(Some(Located::Regions));
            }
            aux::RINGLANE_VERSION => self.is_from_ringlane = true,
            aux::VALKEY_VERSION => self.flavour = Flavour::Valkey,
            aux::FLAVOUR if self.value == b"valkey" => self.flavour = Flavour::Valkey,
            _ => {}
        }
        Ok(Some(Located::Aux))
    }

    /// Reads a function library as the release candidates of Redis 7.0 wrote it: a name, an engine, an optional
    /// description and code. Converts it to the current form, in which the code starts with a `#!engine name=…` line.
    fn read_early_library(&mut self) -> Result<Located, Cause> {
        let mut engine = Vec::new();
        read_string(&mut self.window, &mut self.name)?;
        read_string(&mut self.window, &mut engine)?;
        if self.window.length()? != 0 {
            self.window.skip_string()?;
        }
        read_string(&mut self.window, &mut self.value)?;
        self.value = [b"#!", &engine[..], b" name=", &self.name, b"\n", &self.value].concat();
        Ok(Located::Library)
    }
}

fn parse_head(head: [u8; HEAD_BYTES]) -> Result<(Flavour, u16), Cause> {
    let (flavour, digits, known) = match head.strip_prefix(b"VALKEY") {
        Some(digits) => (Flavour::Valkey, digits, VERSION_VALKEY..=VERSION_VALKEY),
        None => {
            (Flavour::Redis, head.strip_prefix(b"REDIS").ok_or(Cause::NotRdb)?, 1..=VERSION_MAX)
        }
    };
    let version =
        str::from_utf8(digits).ok().and_then(|it| it.parse().ok()).ok_or(Cause::NotRdb)?;
    if known.contains(&version) {
        Ok((flavour, version))
    } else {
        Err(Cause::UnknownVersion(version))
    }
}

/// Converts an RDB expiry, where -1 means none. The result is never 0, which means no expiry to RESTORE.
fn expiry_of(time: i64) -> Option<Millis> {
    (time != -1).then_some(Millis(time.max(1) as u64))
}

fn read_string(window: &mut Window<impl Read>, into: &mut Vec<u8>) -> Result<(), Cause> {
    let position = window.string()?;
    let text = Bytes(&window.item()[position]).string();
    text.ok_or(Cause::Invalid("a compressed string"))?[..].clone_into(into);
    Ok(())
}

/// Extracts the name from the id of a module's type, which packs nine six-bit characters and a ten-bit version.
fn module_name(id: u64) -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    (0..9).map(|place| char::from(ALPHABET[(id >> (58 - 6 * place)) as usize & 63])).collect()
}
