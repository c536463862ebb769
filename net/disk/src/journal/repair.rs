//! This module has the two ways past a journal that must not be loaded as it is: setting it aside, and truncating it.

use std::fs::{self, File};
use std::io::{self, ErrorKind, IoSlice};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use ringlane_journal::{Fault, FileReader, FrameHeader};

use super::chain::{is_named_complete, open};
use super::directory::{Directory, Kind, Name};
use super::disk::{Disk, Lock, RealDisk, create_directory, lacks_space, parent};
use super::{Damage, PROPERTIES_FILE};

/// How many names are tried for the directory to which a journal is moved.
pub(super) const PLACES_MAX: u64 = 100;

/// Durably moves the files to where no start reads them, and returns that place. A lock on the directory stays valid.
pub fn set_aside(directory: &Path, reason: &str) -> io::Result<PathBuf> {
    // If the files were renamed one by one, a crash could leave half of the journal in each place.
    let place = keep_copy(directory, reason)?;
    Directory::real(directory).remove_all()?;
    Ok(place)
}

/// Durably gives the files second names, under which they outlive a rewrite, and returns that place.
pub fn keep_copy(directory: &Path, reason: &str) -> io::Result<PathBuf> {
    let source = Directory::real(directory);
    let files: Vec<PathBuf> = source.names()?.into_iter().map(|it| source.path_of(it)).collect();
    keep_files(directory, &files, reason)
}

/// Does what `keep_copy` does for some files of a journal.
pub fn keep_files(directory: &Path, files: &[PathBuf], reason: &str) -> io::Result<PathBuf> {
    let time = UNIX_EPOCH.elapsed().unwrap_or_default();
    match create_place(directory, reason, time.as_secs()) {
        Ok(place) => {
            link_files(files, &place).inspect_err(|_| drop(fs::remove_dir_all(&place)))?;
            Ok(place)
        }
        // A new directory needs a block, and further names in the old one usually do not.
        Err(error) if lacks_space(&error) => {
            let suffix = format!("{reason}-{}", time.as_secs());
            for file in files {
                let mut second = file.as_os_str().to_owned();
                second.push(format!(".{suffix}"));
                fs::hard_link(file, second)?;
            }
            RealDisk.sync_directory(directory).map(|()| directory.join(format!("*.{suffix}")))
        }
        Err(error) => Err(error),
    }
}

pub(super) fn create_place(directory: &Path, reason: &str, unix_time: u64) -> io::Result<PathBuf> {
    for time in unix_time..unix_time + PLACES_MAX {
        let mut place = directory.components().as_path().as_os_str().to_owned();
        place.push(format!(".{reason}-{time}"));
        match create_directory(place.as_ref()) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            result => return result.map(|()| place.into()),
        }
    }
    Err(io::Error::new(
        ErrorKind::AlreadyExists,
        "all names for setting the journal aside are taken",
    ))
}

fn link_files(files: &[PathBuf], place: &Path) -> io::Result<()> {
    for from in files {
        let to = place.join(from.file_name().unwrap_or_default());
        // The journal may be on a volume of its own, or on a file system without hard links.
        if fs::hard_link(from, &to).is_err() {
            fs::copy(from, &to)?;
            File::open(&to)?.sync_all()?;
        }
    }
    RealDisk.sync_directory(place)
}

/// Ends a journal at its damage, for `ringlane check --truncate`. Returns the number of bytes that were cut off.
///
/// It refuses a journal that is in use, is unreadable or needs a newer release, and one of which nothing would be left.
pub fn truncate(damage: &Damage) -> io::Result<u64> {
    let directory = parent(&damage.path);
    let _lock = Lock::take(directory)?;
    // What is left no longer supersedes the snapshots of its lineage, so a save must keep them.
    match fs::remove_file(directory.join(PROPERTIES_FILE)) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => RealDisk.sync_directory(directory)?,
    }
    truncate_in(&Directory::real(directory), damage)
}

pub(super) fn truncate_in(directory: &Directory, damage: &Damage) -> io::Result<u64> {
    let (disk, path) = (directory.disk(), &*damage.path);
    let mut bytes = disposable_size(disk, path)?;
    let live = directory.live_names()?;
    let name = path.file_name().and_then(Name::parse);
    let position = live.iter().position(|&it| Some(it) == name);
    let later = position.map_or(&[][..], |at| &live[at + 1..]);
    for &name in later {
        bytes += disposable_size(disk, &directory.path_of(name))?;
    }
    // The newest file goes first, so that the same damage is found again after an interruption.
    let remove = |names: &[Name]| names.iter().rev().try_for_each(|&name| directory.remove(name));

    if damage.offset == 0 {
        let at =
            position.filter(|&at| at > 0 && live[0].kind == Kind::Complete).ok_or_else(|| {
                io::Error::other(
                    "the journal is damaged at its beginning, so nothing would be left of it",
                )
            })?;
        return remove(&live[at..]).map(|()| bytes);
    }
    let kept = open(disk, path, Some(damage.offset)).and_then(FileReader::verify);
    let kept = kept.map_err(|fault| refusal(path, &fault))?;
    let output = disk.edit(path)?;
    remove(later)?;
    output.truncate(kept.end)?;
    output.sync()?;
    if kept.sealed_at.is_none() && is_named_complete(path) {
        let seal = FrameHeader::seal(kept.end, kept.written_at).encode(kept.header.id, kept.end);
        output.write_all(&mut [IoSlice::new(&seal)], kept.end)?;
        output.sync()?;
    }
    Ok(bytes.saturating_sub(kept.end))
}

/// Returns the size of a file, unless this process is unable to judge its contents.
fn disposable_size(disk: &dyn Disk, path: &Path) -> io::Result<u64> {
    let (input, size) = disk.read(path)?;
    match FileReader::new(input, size).and_then(FileReader::verify) {
        Err(fault) if !fault.cause.is_corruption() => Err(refusal(path, &fault)),
        Ok(_) | Err(_) => Ok(size),
    }
}

fn refusal(path: &Path, fault: &Fault) -> io::Error {
    io::Error::other(format!("{} at offset {}: {}", path.display(), fault.offset, fault.cause))
}
