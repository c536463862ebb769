//! Writes an RDB file. Its version and the sizes of its databases are known only at the end, so zeros are written first
//! and overwritten then.

use std::collections::BTreeMap;
use std::io;

use crc::{Digest, Table};
use ringlane_base::{Database, Millis};
use ringlane_store::{Classes, Stamp};

use super::format::{Flavour, HEAD_BYTES, aux, opcode, write_aux};
use super::outlet::Batch;
use crate::dump::checksum::{CRC, with_filled};
use crate::dump::write::{length, string};
use crate::dump::{VERSION, VERSION_VALKEY};

/// The first byte of a length of 64 bits.
const LONG_LENGTH: u8 = 0x81;

/// The destination of a writer, such as a file. It must start empty.
pub trait Target {
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()>;
}

/// The data that precedes the keys in a file.
pub struct Preface<'a> {
    pub flavour: Flavour,
    pub created: Millis,
    pub classes: &'a Classes,
    pub libraries: &'a [Vec<u8>],
}

/// The RESIZEDB item of a database, with which Redis and Valkey size their tables at once.
#[derive(Default)]
struct Sizes {
    offset: u64,
    keys: u64,
    expiring: u64,
}

impl Sizes {
    fn encode(&self) -> Vec<u8> {
        let (keys, expiring) = (self.keys.to_be_bytes(), self.expiring.to_be_bytes());
        [&[opcode::RESIZE_DATABASE, LONG_LENGTH][..], &keys, &[LONG_LENGTH], &expiring].concat()
    }
}

pub struct Writer<T> {
    target: T,
    length: u64,
    digest: Digest<'static, u64, Table<16>>,
    version: u16,
    selected: Option<Database>,
    sizes: BTreeMap<Database, Sizes>,
}

impl<T: Target> Writer<T> {
    pub fn begin(target: T, preface: &Preface<'_>) -> io::Result<Self> {
        let mut out = vec![0; HEAD_BYTES];
        write_aux(aux::RINGLANE_VERSION, env!("CARGO_PKG_VERSION").as_bytes(), &mut out);
        let flavour = match preface.flavour {
            Flavour::Redis => "redis",
            Flavour::Valkey => "valkey",
        };
        write_aux(aux::FLAVOUR, flavour.as_bytes(), &mut out);
        write_aux(b"ctime", preface.created.seconds().to_string().as_bytes(), &mut out);
        if !preface.classes.all().is_empty() {
            write_aux(aux::CLASSES, &preface.classes.encode(), &mut out);
        }
        for library in preface.libraries {
            out.push(opcode::FUNCTION);
            string(library, &mut out);
        }
        let (digest, sizes) = (CRC.digest(), BTreeMap::new());
        let mut writer =
            Self { target, length: 0, digest, version: VERSION, selected: None, sizes };
        writer.append(&out)?;
        Ok(writer)
    }

    /// Adds an AUX field, which readers that do not know it ignore.
    pub fn add_aux(&mut self, name: &[u8], value: &[u8]) -> io::Result<()> {
        let mut out = Vec::new();
        write_aux(name, value, &mut out);
        self.append(&out)
    }

    /// Appends a batch. Databases may appear in any order and repeatedly, but each key only once.
    pub fn add(&mut self, batch: &Batch) -> io::Result<()> {
        if batch.keys == 0 {
            return self.append(&batch.bytes);
        }
        let mut out = Vec::new();
        if self.selected.replace(batch.database) != Some(batch.database) {
            out.push(opcode::SELECT_DATABASE);
            length(batch.database.0.into(), &mut out);
        }
        let sizes = self.sizes.entry(batch.database).or_insert_with(|| {
            let sizes = Sizes { offset: self.length + out.len() as u64, ..Sizes::default() };
            out.resize(out.len() + sizes.encode().len(), 0);
            sizes
        });
        sizes.keys += batch.keys;
        sizes.expiring += batch.expiring;
        self.version = self.version.max(batch.version);
        self.append(&out)?;
        self.append(&batch.bytes)
    }

    /// Completes the file, and returns the number of its keys. `clock` is the greatest stamp that any store has issued.
    pub fn finish(mut self, clock: Stamp) -> io::Result<u64> {
        let mut out = Vec::new();
        if clock != Stamp::default() {
            write_aux(aux::CLOCK, clock.to_string().as_bytes(), &mut out);
        }
        out.push(opcode::END);
        self.append(&out)?;
        let head = match self.version {
            VERSION_VALKEY => format!("VALKEY{VERSION_VALKEY:03}"),
            version => format!("REDIS{version:04}"),
        };
        let mut checksum = self.digest.finalize();
        let sizes = self.sizes.values().map(|sizes| (sizes.offset, sizes.encode()));
        for (offset, bytes) in sizes.chain([(0, head.into_bytes())]) {
            self.target.write_at(&bytes, offset)?;
            checksum = with_filled(checksum, &bytes, self.length - offset - bytes.len() as u64);
        }
        self.target.write_at(&checksum.to_le_bytes(), self.length)?;
        Ok(self.sizes.values().map(|sizes| sizes.keys).sum())
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.digest.update(bytes);
        self.target.write_at(bytes, self.length)?;
        self.length += bytes.len() as u64;
        Ok(())
    }
}
