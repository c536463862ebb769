//! These tests cut and corrupt files, and repair them by truncation.

use std::path::Path;

use ringlane_journal::{FILE_HEADER_BYTES, FRAME_HEADER_BYTES};

use super::simulated_disk::{Files, SimulatedDisk};
use super::{NOW, text_of, write_complete, write_partial};
use crate::journal::repair::truncate_in;

const NAMES: [&str; 3] = ["00000001.journal", "00000002.partial", "00000003.partial"];
const TEXT: &str = "abcde";

/// Three files with one letter in each frame. The last has `c`, which is synced, and `d` and `e`, which are not.
fn three_files() -> Files {
    let disk = SimulatedDisk::empty();
    let mut journal = disk.journal();
    write_complete(&mut journal, "a");
    write_partial(&mut journal, "b");
    write_partial(&mut journal, "c");
    journal.append(&[b"d"], NOW).unwrap();
    journal.append(&[b"e"], NOW).unwrap();
    disk.files()
}

fn changed(files: &Files, file: usize, change: impl FnOnce(&mut Vec<u8>)) -> SimulatedDisk {
    let mut files = files.clone();
    change(files.get_mut(Path::new(NAMES[file])).unwrap());
    SimulatedDisk::new(files, 0)
}

fn each_byte(files: &Files) -> impl Iterator<Item = (usize, usize)> {
    files.values().enumerate().flat_map(|(file, bytes)| (0..bytes.len()).map(move |at| (file, at)))
}

/// The start of the frame that has this byte, and the text before it.
fn locate(file: usize, at: usize) -> (u64, &'static str) {
    let Some(within) = at.checked_sub(FILE_HEADER_BYTES) else { return (0, &TEXT[..file]) };
    let frame_bytes = FRAME_HEADER_BYTES + 1;
    ((at - within % frame_bytes) as u64, &TEXT[..file + within / frame_bytes])
}

fn expect_damage(disk: &SimulatedDisk, file: usize, (offset, text): (u64, &str)) {
    let damage = disk.scan().err().expect("the journal is damaged");
    assert_eq!((&*damage.path, damage.offset), (Path::new(NAMES[file]), offset));
    let result = truncate_in(&disk.directory(), &damage);
    if (offset == 0 && text.is_empty()) || damage.reason.contains("newer release") {
        assert!(result.is_err() && disk.operations() == 0);
        return;
    }
    result.unwrap();
    assert_eq!(text_of(&SimulatedDisk::new(disk.after_power_failure(), 0).chain()), text);
    for files in disk.take_crashes() {
        let interrupted = SimulatedDisk::new(files, 0);
        if let Err(damage) = interrupted.scan() {
            truncate_in(&interrupted.directory(), &damage).unwrap();
        }
        assert_eq!(text_of(&interrupted.chain()), text);
    }
}

#[test]
fn a_cut_at_any_byte_is_a_torn_tail_only_in_the_last_file() {
    let files = three_files();
    for (file, at) in each_byte(&files) {
        let disk = changed(&files, file, |bytes| bytes.truncate(at));
        match (file, locate(file, at)) {
            (2, (offset, text)) => {
                let chain = disk.chain();
                assert_eq!(chain.torn_tail().is_some(), offset > 0 && offset < at as u64);
                let mut journal = disk.journal();
                journal.resume(&chain).unwrap();
                write_partial(&mut journal, "z");
                assert_eq!(text_of(&disk.chain()), format!("{text}z"));
            }
            (1, place @ (0, _)) => expect_damage(&disk, 2, place),
            (_, place) => expect_damage(&disk, file, place),
        }
    }
}

#[test]
fn a_flip_of_any_byte_is_damage_unless_it_was_never_synced() {
    let files = three_files();
    for (file, at) in each_byte(&files) {
        for mask in [1, 0x80, 0xFF] {
            let disk = changed(&files, file, |bytes| bytes[at] ^= mask);
            let (offset, text) = locate(file, at);
            if text.contains('c') {
                assert_eq!(text_of(&disk.chain()), text);
                assert_eq!(disk.chain().torn_tail(), Some((Path::new(NAMES[2]), offset)));
            } else {
                expect_damage(&disk, file, (offset, text));
            }
        }
    }
}

#[test]
fn a_complete_file_that_ends_before_its_seal_is_damaged() {
    let files: Files = three_files().into_iter().take(1).collect();
    for (file, at) in each_byte(&files) {
        expect_damage(&changed(&files, file, |bytes| bytes.truncate(at)), file, locate(file, at));
    }
}

#[test]
fn a_tail_of_zeros_or_of_another_file_is_torn() {
    let files = three_files();
    for tail in [&vec![0; 4096], &files[Path::new(NAMES[0])]] {
        let chain = changed(&files, 2, |bytes| bytes.extend(tail)).chain();
        assert_eq!((&*text_of(&chain), chain.torn_tail().is_some()), (TEXT, true));
    }
}

#[test]
fn a_missing_first_or_middle_file_is_damage() {
    for (file, name) in NAMES[..2].iter().enumerate() {
        let mut files = three_files();
        files.remove(Path::new(name));
        expect_damage(&SimulatedDisk::new(files, 0), file + 1, locate(file, 0));
    }
}

#[test]
fn a_newer_version_is_named_and_never_truncated() {
    let disk = changed(&three_files(), 2, |bytes| bytes[8] = 4);
    assert!(disk.scan().err().unwrap().reason.contains("format version 4"));
    let disk = changed(&disk.files(), 1, |bytes| bytes[FILE_HEADER_BYTES..].fill(0));
    assert!(truncate_in(&disk.directory(), &disk.scan().err().unwrap()).is_err());
}
