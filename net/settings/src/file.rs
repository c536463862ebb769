//! Reads and replaces the configuration file, and detects its character encoding and its format. The first line
//! that is not blank or a comment decides the format: in TOML it has a `=`. A value in Redis's format may also
//! begin with `=`, and then the rest of the file and its name decide. `toml.rs` and `conf.rs` interpret the lines.

use std::borrow::Cow;
use std::fmt;
use std::fs::{File, Metadata, Permissions};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

use ringlane_files::Temporary;

use crate::regions::definition::REGIONS;
use crate::section::{SECTIONS, Section};
use crate::settings::Values;
use crate::sources::{Origin, SourceError};
use crate::table::{Id, Machine, Row, When};
use crate::{conf, toml};

/// One setting, class or origin of a file.
#[derive(Clone)]
pub(crate) struct Entry {
    pub name: String,
    /// In the spelling that the row's kind reads.
    pub text: String,
    pub origin: Origin,
}

/// Why the file could not be rewritten.
#[derive(Debug, thiserror::Error)]
pub enum RewriteError {
    /// The server was started without one.
    #[error("ERR The server is running without a config file")]
    NoFile,
    /// Nothing was changed on disk.
    #[error("ERR Rewriting config file: {0}")]
    Failed(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    Toml,
    Redis,
}

/// Returns the settings of a file in order, with those of included files in place of the `include` line. If
/// `is_first`, no other source precedes the file, so the defaults of its format apply as well.
pub(crate) fn entries(path: &str, bytes: &[u8], is_first: bool) -> Result<Vec<Entry>, SourceError> {
    let text = decoded(path, bytes)?;
    match format_of(path, &text) {
        Format::Toml => toml::entries(path, utf8(path, &text)?),
        Format::Redis => {
            let mut entries = conf::entries(path, &text)?;
            if is_first && !entries.is_empty() {
                entries.splice(0..0, conf::presumed(path));
            }
            Ok(entries)
        }
    }
}

/// What is written to the file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    All,
    /// Only the region's name and links.
    Regions,
}

impl Part {
    pub(crate) fn sections(self) -> impl Iterator<Item = &'static dyn Section> {
        SECTIONS.into_iter().filter(move |it| self == Self::All || it.keyword() == REGIONS)
    }

    pub(crate) fn has(self, row: &Row) -> bool {
        row.when != When::Load && (self == Self::All || row.is(Id::Region))
    }
}

/// Brings the file up to `values`, in its own format.
pub(crate) fn rewrite(
    path: &Path,
    values: &Values,
    part: Part,
    machine: &Machine,
) -> Result<(), RewriteError> {
    let failed = |error: &dyn fmt::Display| RewriteError::Failed(error.to_string());
    part.sections().try_for_each(|it| it.check(values)).map_err(RewriteError::Failed)?;
    let bytes = match std::fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(failed(&error)),
    };
    let name = path.display().to_string();
    let text = decoded(&name, &bytes).map_err(|error| failed(&error))?;
    let written = match format_of(&name, &text) {
        Format::Toml => {
            let text = utf8(&name, &text).map_err(|error| failed(&error))?;
            toml::rewritten(text, values, part, machine)?.into_bytes()
        }
        Format::Redis => {
            conf::rewritten(&name, &text, values, part, machine).map_err(|error| failed(&error))?
        }
    };
    write_in_place(path, &written).map_err(|error| failed(&error))
}

/// The text without its byte-order mark, and in UTF-8 if the mark says that it is UTF-16. Other bytes
/// stay: comments may hold what they like.
pub(crate) fn decoded<'a>(path: &str, bytes: &'a [u8]) -> Result<Cow<'a, [u8]>, SourceError> {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let units = bytes[2..].as_chunks().0.iter().copied().map(unit);
        let text = char::decode_utf16(units).map(|it| it.unwrap_or(char::REPLACEMENT_CHARACTER));
        Cow::Owned(text.collect::<String>().into_bytes())
    };
    let text = match bytes {
        [0xEF, 0xBB, 0xBF, text @ ..] => Cow::Borrowed(text),
        [0xFF, 0xFE, ..] => utf16(u16::from_le_bytes),
        [0xFE, 0xFF, ..] => utf16(u16::from_be_bytes),
        _ => Cow::Borrowed(bytes),
    };
    match text.iter().position(|byte| *byte == 0) {
        Some(place) => Err(not_text(path, &text, place)),
        None => Ok(text),
    }
}

fn utf8<'a>(path: &str, text: &'a [u8]) -> Result<&'a str, SourceError> {
    std::str::from_utf8(text).map_err(|error| not_text(path, text, error.valid_up_to()))
}

fn not_text(path: &str, text: &[u8], place: usize) -> SourceError {
    SourceError::Malformed {
        path: path.to_owned(),
        line: text[..place].split(|byte| *byte == b'\n').count(),
        reason: NOT_UTF8.to_owned(),
    }
}

pub(crate) const NOT_UTF8: &str = "the text is not valid UTF-8; save the file as UTF-8";

fn format_of(path: &str, text: &[u8]) -> Format {
    let has_extension =
        |name: &str| Path::new(path).extension().is_some_and(|it| it.eq_ignore_ascii_case(name));
    let lines = text.split(|byte| matches!(byte, b'\n' | b'\r')).map(<[u8]>::trim_ascii);
    let mut formats = lines.filter(|line| !line.is_empty() && line[0] != b'#').map(format_of_line);
    match formats.next() {
        // Nothing is set yet: this decides how REWRITE will write.
        None if has_extension("conf") => Format::Redis,
        None => Format::Toml,
        Some(Some(format)) => format,
        Some(None) if str::from_utf8(text).is_ok_and(toml::is_well_formed) => Format::Toml,
        Some(None) => {
            let by_name = if has_extension("toml") { Format::Toml } else { Format::Redis };
            formats.flatten().next().unwrap_or(by_name)
        }
    }
}

/// The format that a line is in. None: it could be either, as `requirepass =abc` could.
fn format_of_line(line: &[u8]) -> Option<Format> {
    let name = line.iter().take_while(|byte| !byte.is_ascii_whitespace() && **byte != b'=').count();
    if line[0] == b'[' || line[name..].starts_with(b"=") {
        Some(Format::Toml)
    } else if !line[name..].trim_ascii_start().starts_with(b"=") {
        Some(Format::Redis)
    } else if conf::words(line).is_ok_and(|words| words.len() == 2) {
        None
    } else {
        Some(Format::Toml)
    }
}

const PRIVATE_MODE: u32 = 0o600;

/// A reader finds the old file or the new one, never half of either, also after a crash. The file keeps its mode,
/// and a new one is private.
pub(crate) fn write_in_place(path: &Path, text: &[u8]) -> std::io::Result<()> {
    // Through a link to the file that it names: mounted settings are often links.
    let target = std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let mut beside = target.clone().into_os_string();
    beside.push(format!(".{}.new", std::process::id()));
    let old = std::fs::metadata(&target).ok();
    let permissions =
        old.as_ref().map_or(Permissions::from_mode(PRIVATE_MODE), Metadata::permissions);
    // The text may hold passwords, so the file is private from its creation.
    let file =
        File::options().write(true).create(true).truncate(true).mode(PRIVATE_MODE).open(&beside)?;
    if let Some(old) = old {
        // The mode was meant for these. Only root may give a file away, and others only to a group of their own.
        let _ = fchown(&file, Some(old.uid()), Some(old.gid()))
            .or_else(|_| fchown(&file, None, Some(old.gid())));
    }
    Temporary { file: &file, path: beside.as_ref() }.replace(&target, |mut file| {
        file.set_permissions(permissions)?;
        file.write_all(text)
    })?;
    if let Some(directory) = target.parent() {
        // The file is in place, even if the file system cannot sync a directory.
        let _ =
            File::open(Path::new(".").join(directory)).and_then(|directory| directory.sync_all());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_that_says_something_tells_the_format() {
        for (path, text, expected) in [
            ("a.toml", "# a = b\n\nmaxmemory = \"1gb\"", Format::Toml),
            ("a.conf", "port=1", Format::Toml),
            ("a", "[section]", Format::Toml),
            ("a", "  \"port\" = 1", Format::Toml),
            ("a.toml", "port 1\nrequirepass a=b", Format::Redis),
            ("a", "requirepass a=b", Format::Redis),
            ("redis.conf", "requirepass =abc", Format::Redis),
            ("", "requirepass\t=\r\n", Format::Redis),
            ("a.toml", "requirepass =123\r\nport 1", Format::Redis),
            ("a", "requirepass =a=b\nmasterauth =c\nport 1", Format::Redis),
            ("a.conf", "port =1\nbind =[\n\"::1\"\n]", Format::Toml),
            ("a.conf", "requirepass =abc\nport = 1", Format::Toml),
            ("a.conf", "requirepass = abc", Format::Toml),
            ("a.toml", "requirepass =abc", Format::Toml),
            ("a.conf", "# nothing", Format::Redis),
            ("a", "# nothing", Format::Toml),
        ] {
            assert_eq!(format_of(path, text.as_bytes()), expected, "{text:?}");
        }
    }

    #[test]
    fn encodings_that_a_mark_names_are_read() {
        let utf16 = |unit: fn(u16) -> [u8; 2]| -> Vec<u8> {
            "\u{FEFF}port 7\r\n".encode_utf16().flat_map(unit).collect()
        };
        for bytes in [
            b"port 7\r\n".to_vec(),
            b"\xEF\xBB\xBFport 7\n".to_vec(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ] {
            let entries = entries("r.conf", &bytes, false).expect("read");
            assert_eq!((&*entries[0].name, &*entries[0].text), ("port", "7"), "{bytes:?}");
        }
        let without_mark: Vec<u8> = "port 7".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let refused = entries("r.conf", &without_mark, true).err().expect("refused").to_string();
        assert_eq!(refused, format!("r.conf, line 1: {NOT_UTF8}"));
    }
}
