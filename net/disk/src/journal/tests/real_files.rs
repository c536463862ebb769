//! These tests check what the simulated disk leaves out: locks, permissions, other directories and system calls.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};
use tempfile::TempDir;

use super::{NOW, text_of, write_complete, write_partial};
use crate::journal::repair::{PLACES_MAX, create_place};
use crate::journal::{Chain, Damage, Journal, exists, set_aside, truncate};

const FIRST: &str = "00000001.journal";

fn journal_with(text: &str) -> (TempDir, PathBuf, Journal) {
    let root = TempDir::new().unwrap();
    let path = root.path().join("journal");
    assert!(!exists(&path) && Chain::scan(&path).unwrap().is_none());
    let mut journal = Journal::open(&path).unwrap();
    write_complete(&mut journal, text);
    (root, path, journal)
}

fn chain(path: &Path) -> Chain {
    Chain::scan(path).unwrap().unwrap()
}

#[test]
fn a_large_frame_of_more_parts_than_one_write_takes_survives_a_restart() {
    let (_root, path, mut journal) = journal_with("");
    let text = "0123456".repeat(50_000);
    journal.append(&text.as_bytes().chunks(100).collect::<Vec<_>>(), NOW).unwrap();
    drop(journal);
    let mut journal = Journal::open(&path).unwrap();
    journal.resume(&chain(&path)).unwrap();
    write_partial(&mut journal, "z");
    let chain = chain(&path);
    assert_eq!(text_of(&chain), text + "z");
    let last = chain.frames(NOW).last().unwrap().unwrap();
    assert_eq!((last.bytes_read, last.has_valid_slices), (chain.bytes(), false));
    assert_eq!(text_of(&Chain::scan_file(&last.path).unwrap()), "z");
}

#[test]
fn setting_aside_keeps_the_files_private_and_the_directory_locked() {
    let (_root, path, _journal) = journal_with("a");
    let place = set_aside(&path, "damaged").unwrap();
    assert!(!exists(&path));
    assert_eq!(text_of(&chain(&place)), "a");
    assert_eq!(Journal::open(&path).err().unwrap().kind(), ErrorKind::WouldBlock);
    for private in [path, place.join(FIRST), place] {
        assert_eq!(private.metadata().unwrap().permissions().mode() & 0o077, 0);
    }
}

#[test]
fn either_of_the_two_locks_excludes_a_server() {
    let root = TempDir::new().unwrap();
    let path = root.path().join("missing/journal");
    drop(Journal::open(&path).unwrap());
    // An older release locks only the directory, and NFS shows other hosts only the lock of the file.
    for locked in [path.clone(), path.join("lock")] {
        let file = fs::File::open(locked).unwrap();
        flock(&file, FlockOperation::NonBlockingLockExclusive).unwrap();
        assert_eq!(Journal::open(&path).err().unwrap().kind(), ErrorKind::WouldBlock);
        flock(&file, FlockOperation::Unlock).unwrap();
    }
    Journal::open(&path).unwrap();
}

#[test]
fn setting_aside_never_reuses_a_directory() {
    let root = TempDir::new().unwrap();
    let path = root.path().join("journal/");
    for time in 0..PLACES_MAX {
        fs::create_dir(root.path().join(format!("journal.old-{time}"))).unwrap();
    }
    assert!(create_place(&path, "old", 0).is_err());
    assert!(create_place(&path, "old", 1).unwrap().ends_with(format!("journal.old-{PLACES_MAX}")));
}

#[test]
fn a_journal_is_truncated_only_while_no_server_has_it() {
    let (_root, path, mut journal) = journal_with("a");
    let (offset, reason) = (journal.bytes(), String::new());
    let damage = Damage { path: path.join(FIRST), offset, reason, is_corruption: true };
    journal.append(&[b"b"], NOW).unwrap();
    write_partial(&mut journal, "c");
    assert_eq!(truncate(&damage).unwrap_err().kind(), ErrorKind::WouldBlock);
    drop(journal);
    let outdated = chain(&path);
    assert_eq!(truncate(&damage).unwrap(), outdated.bytes() - damage.offset);
    assert_eq!(text_of(&chain(&path)), "a");
    assert!(outdated.frames(NOW).last().unwrap().is_err());
}

#[test]
fn removal_leaves_other_files_alone() {
    let (_root, path, mut journal) = journal_with("a");
    // This size makes the file one that is freed in the background.
    fs::File::options().write(true).open(path.join(FIRST)).unwrap().set_len(1 << 27).unwrap();
    for name in ["1.journal", "00000001.journal.bak"] {
        fs::write(path.join(name), "").unwrap();
    }
    journal.remove().unwrap();
    assert_eq!((exists(&path), fs::read_dir(&path).unwrap().count()), (false, 3), "with the lock");
}

#[test]
fn a_rewrite_restores_a_directory_that_was_deleted() {
    let (_root, path, mut journal) = journal_with("a");
    fs::remove_dir_all(&path).unwrap();
    write_complete(&mut journal, "b");
    assert_eq!(text_of(&chain(&path)), "b");
}
