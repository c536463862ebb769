//! This module replays the append-only log of Redis or Valkey: a single file, or the files that a manifest lists.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use ringlane_command::dump::file::Flavour;
use ringlane_disk::load::{self, LogLoad};
use ringlane_serve::Lanes;
use tracing::{info, warn};

use super::commands::Group;
use super::link::READ_BYTES;
use super::snapshot::{Selection, Snapshot};
use super::target::Target;

const MANIFEST_BYTES_MAX: u64 = 1 << 20;

/// The files of a log in their order. They are opened at once, because a running Redis deletes them after a rewrite.
pub struct Log(Vec<(PathBuf, File)>);

#[derive(Default)]
pub struct Replayed {
    pub keys: u64,
    pub commands: u64,
    /// Says which file ended within a command or a transaction.
    pub truncation: Option<String>,
    /// Says which keys were left out.
    pub omission: Option<String>,
}

/// Loads a log into the lanes of this process, which must be in import mode. The files are not changed.
pub fn load_log(load: &LogLoad<'_>, lanes: &Lanes) -> Result<Option<Flavour>, String> {
    let (log, mut target) = (Log::open(load.path)?, Target::local(lanes)?);
    let skips_unsupported = load.options.skips_unsupported;
    target.skip_unsupported(move || skips_unsupported);
    let replayed = log.replay_files(&mut target, |file, target, replayed| {
        replayed.add_within_limit(file, target, load)
    })?;
    let skipped = target.skipped().summary();
    for problem in replayed.truncation.iter().chain(&replayed.omission).chain(&skipped) {
        warn!("{problem}");
    }
    info!(
        "replayed {} keys and {} commands from {}",
        replayed.keys,
        replayed.commands,
        load.path.display()
    );
    Ok(log.0.first().and_then(|(path, _)| load::head(path).ok()).map(|head| head.flavour))
}

impl Log {
    /// Opens a directory with a manifest, a manifest, or a single file.
    pub fn open(path: &Path) -> Result<Self, String> {
        let paths = if path.is_dir() {
            read_manifest(&find_manifest(path)?)?
        } else if is_manifest(path) {
            read_manifest(path)?
        } else {
            vec![path.to_owned()]
        };
        let open = |path: PathBuf| {
            let file = File::open(&path).map_err(|error| unreadable(&path, &error))?;
            Ok((path, file))
        };
        paths.into_iter().map(open).collect::<Result<_, _>>().map(Self)
    }

    pub fn bytes(&self) -> u64 {
        self.0.iter().flat_map(|(_, file)| file.metadata()).map(|it| it.len()).sum()
    }

    /// Reads the whole log, and fails where `replay` would fail because of its bytes.
    pub fn verify(&self, on_read: OnRead<'_>) -> Result<(), String> {
        for (index, (path, file)) in self.0.iter().enumerate() {
            let (mut input, failed) =
                (Watched::buffered(file, on_read), |it| unreadable(path, &it));
            let mut cursor = file;
            let mut seek = |offset| cursor.seek(SeekFrom::Start(offset)).map_err(failed);
            if has_signature(input.fill_buf().map_err(failed)?) {
                let bytes_read = seek(load::verify_preamble(path, &mut input)?)?;
                input = Watched::buffered(file, on_read);
                input.get_mut().bytes_read = bytes_read;
            }
            self.check_end(index, read_groups(&mut input, |_| Ok(())))?;
            seek(0)?;
        }
        Ok(())
    }

    /// Applies the whole log.
    pub fn replay(&self, target: &mut Target, on_read: OnRead<'_>) -> Result<Replayed, String> {
        self.replay_files(target, |file, target, replayed| {
            let mut input = Watched::buffered(file, on_read);
            replayed.add_preamble(&mut input, target)?;
            read_groups(&mut input, |group| {
                replayed.commands += group.commands().len() as u64;
                Ok(target.replay_group(group)?)
            })
        })
    }

    fn replay_files(
        &self,
        target: &mut Target,
        replay: impl Fn(&File, &mut Target, &mut Replayed) -> FileEnd,
    ) -> Result<Replayed, String> {
        let mut replayed = Replayed::default();
        for (index, (path, file)) in self.0.iter().enumerate() {
            let end = replay(file, target, &mut replayed);
            target.settle().map_err(|failure| format!("{}: {failure}", path.display()))?;
            replayed.truncation = self.check_end(index, end)?;
        }
        Ok(replayed)
    }

    /// Describes the incomplete tail of a file. As in Redis, only the last file may have one, after its RDB preamble.
    fn check_end(&self, index: usize, end: FileEnd) -> Result<Option<String>, String> {
        let path = self.0[index].0.display();
        let Some(offset) = end.map_err(|reason| format!("{path}: {reason}"))? else {
            return Ok(None);
        };
        let text =
            format!("{path} ends with an incomplete command or transaction at offset {offset}");
        if index + 1 < self.0.len() {
            return Err(format!("{text}, but is not the last file of the log"));
        }
        Ok(Some(format!("{text}, which was left out")))
    }
}

impl Replayed {
    /// Copies the RDB file with which a file of the log may begin.
    fn add_preamble(
        &mut self,
        input: &mut BufReader<Watched<'_>>,
        target: &mut Target,
    ) -> Result<(), String> {
        if has_signature(input.fill_buf().map_err(|error| error.to_string())?) {
            let copied = Snapshot::open(&mut *input)?.copy(target, &Selection::default())?;
            self.keys += copied.keys;
            self.omission = copied.check_complete().err();
        }
        Ok(target.select(0)?)
    }

    /// Replays one file, and has `load` make room after each read. No client sees the keys yet, so the commands of a
    /// transaction are sent singly.
    fn add_within_limit(
        &mut self,
        file: &File,
        target: &mut Target,
        load: &LogLoad<'_>,
    ) -> FileEnd {
        let (is_in_preamble, has_read) = (Cell::new(true), Cell::new(false));
        let on_read = |_| {
            has_read.set(true);
            // Each key of a preamble is written once, so no command on its way can concern an evicted key.
            if is_in_preamble.get() { load.make_room().map_err(io::Error::other) } else { Ok(()) }
        };
        let mut input = Watched::buffered(file, &on_read);
        self.add_preamble(&mut input, target)?;
        is_in_preamble.set(false);
        load.admit(&[b"SELECT", b"0"], |words| Ok(target.replay(words)?))?;
        let end = read_groups(&mut input, |group| {
            if has_read.take() {
                target.settle()?;
                load.make_room()?;
            }
            self.commands += group.commands().len() as u64;
            let mut send = |words: &[&[u8]]| Ok(target.replay(words)?);
            group.commands().try_for_each(|words| load.admit(&words, &mut send))
        })?;
        target.settle()?;
        load.make_room().map(|()| end)
    }
}

/// The offset of a file's incomplete tail, if it has one.
type FileEnd = Result<Option<u64>, String>;

/// Passes on the commands and transactions up to the end of a file.
fn read_groups(
    input: &mut BufReader<Watched<'_>>,
    mut take: impl FnMut(&Group) -> Result<(), String>,
) -> FileEnd {
    let mut group = Group::default();
    while !input.fill_buf().map_err(|error| error.to_string())?.is_empty() {
        let offset = input.get_ref().bytes_read - input.buffer().len() as u64;
        match group.read(input) {
            Ok(()) => take(&group)?,
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(Some(offset)),
            Err(error) => return Err(format!("{error} at offset {offset}")),
        }
    }
    Ok(None)
}

/// Is told the length of each read, and can end the reading with an error.
pub type OnRead<'a> = &'a dyn Fn(u64) -> io::Result<()>;

/// A file that reports its reads.
pub struct Watched<'a> {
    file: &'a File,
    on_read: OnRead<'a>,
    bytes_read: u64,
}

impl<'a> Watched<'a> {
    pub fn buffered(file: &'a File, on_read: OnRead<'a>) -> BufReader<Self> {
        BufReader::with_capacity(READ_BYTES, Self { file, on_read, bytes_read: 0 })
    }
}

impl Read for Watched<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read(buffer)?;
        self.bytes_read += length as u64;
        (self.on_read)(length as u64).map(|()| length)
    }
}

/// Whether a file with this beginning is an RDB file or has one as its preamble.
pub fn has_signature(head: &[u8]) -> bool {
    head.starts_with(b"REDIS") || head.starts_with(b"VALKEY")
}

pub fn is_manifest(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "manifest")
}

pub fn unreadable(path: &Path, error: &io::Error) -> String {
    format!("cannot read {}: {error}", path.display())
}

fn find_manifest(directory: &Path) -> Result<PathBuf, String> {
    let entries = fs::read_dir(directory).map_err(|error| unreadable(directory, &error))?;
    let finished =
        entries.flatten().filter(|it| !it.file_name().as_encoded_bytes().starts_with(b"temp-"));
    let mut manifests = finished.map(|it| it.path()).filter(|path| is_manifest(path));
    match (manifests.next(), manifests.next()) {
        (Some(manifest), None) => Ok(manifest),
        (None, _) => Err(format!("{} has no manifest of an append-only log", directory.display())),
        (Some(_), Some(_)) => Err(format!(
            "{} has several manifests; give the path of one of them",
            directory.display()
        )),
    }
}

fn read_manifest(path: &Path) -> Result<Vec<PathBuf>, String> {
    let mut text = Vec::new();
    File::open(path)
        .and_then(|file| file.take(MANIFEST_BYTES_MAX + 1).read_to_end(&mut text))
        .map_err(|error| unreadable(path, &error))?;
    let names = parse_manifest(&text).map_err(|reason| format!("{}: {reason}", path.display()))?;
    Ok(names.iter().map(|name| path.with_file_name(name)).collect())
}

/// Returns the name of the base file, if there is one, and then those of the incremental files.
fn parse_manifest(text: &[u8]) -> Result<Vec<String>, String> {
    if text.len() as u64 > MANIFEST_BYTES_MAX {
        return Err("the manifest is larger than 1 MiB".to_owned());
    }
    let (mut base, mut increments, mut last_sequence) = (None, Vec::new(), 0);
    for (index, line) in text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).enumerate() {
        if matches!(line.first(), None | Some(b'#')) {
            continue;
        }
        let words = ringlane_settings::words(line).unwrap_or_default();
        let field = |name: &str| {
            words.as_chunks().0.iter().find(|[it, _]| it == name).map(|[_, value]| value.as_str())
        };
        let name = field("file").filter(|name| !name.contains('/'));
        match (name, field("seq").and_then(|it| it.parse::<u64>().ok()), field("type")) {
            (Some(name), Some(_), Some("b")) if base.is_none() => base = Some(name.to_owned()),
            (Some(name), Some(sequence), Some("i")) if sequence > last_sequence => {
                increments.push(name.to_owned());
                last_sequence = sequence;
            }
            // A rewrite has replaced this file.
            (Some(_), Some(_), Some("h")) => {}
            _ => return Err(format!("line {} of the manifest is invalid", index + 1)),
        }
    }
    let names: Vec<String> = base.into_iter().chain(increments).collect();
    if names.is_empty() { Err("the manifest lists no file".to_owned()) } else { Ok(names) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_lists_the_base_first_and_only_files_beside_it() {
        let text = b"# note\nfile i seq 2 type i startoffset 0\nfile old seq 1 type h\nfile \"a b\" seq 2 type b\n";
        assert_eq!(parse_manifest(text).unwrap(), ["a b", "i"]);
        let long = "file a seq 1 type b".to_owned() + &"\n".repeat(MANIFEST_BYTES_MAX as usize);
        for text in [
            "",
            "file ../a seq 1 type b",
            "file a seq 2 type i\nfile b seq 1 type i",
            "file a",
            &long,
        ] {
            assert!(parse_manifest(text.as_bytes()).is_err(), "{}", text.trim());
        }
    }
}
