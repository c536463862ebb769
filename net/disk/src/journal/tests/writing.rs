//! These tests check what writing costs, and what it leaves behind after errors.

use super::simulated_disk::{Faults, SimulatedDisk};
use super::{NOW, text_of, write_complete, write_partial};
use crate::journal::{RewriteEnd, Target};

#[test]
fn a_frame_takes_one_write_and_one_sync() {
    let disk = SimulatedDisk::empty();
    let mut journal = disk.journal();
    write_complete(&mut journal, "");
    let before = disk.operations();
    journal.append(&[b"a", b"", b"b", b""], NOW).unwrap();
    journal.sync_job().run().unwrap();
    journal.sync_job().run().unwrap();
    assert_eq!(disk.operations() - before, 2);
}

#[test]
fn a_failed_sync_is_never_followed_by_a_successful_one() {
    let disk = SimulatedDisk::empty();
    let mut journal = disk.journal();
    write_complete(&mut journal, "a");
    journal.append(&[b"b"], NOW).unwrap();
    disk.set_faults(Faults { fails_syncs: true, ..Faults::default() });
    assert!(journal.sync_job().run().is_err());
    disk.set_faults(Faults::default());
    assert_eq!(journal.sync_job().run().unwrap_err().to_string(), "the sync failed");
    assert!(journal.append(&[], NOW).is_err() && journal.begin_file(NOW).is_err());
}

#[test]
fn retries_on_a_full_disk_keep_the_old_chain_and_leave_no_files() {
    let disk = SimulatedDisk::empty();
    let mut journal = disk.journal();
    write_complete(&mut journal, "a");
    write_partial(&mut journal, "b");
    journal.give_up();
    let before = disk.files();
    for capacity in 0..500 {
        disk.set_faults(Faults { capacity: Some(capacity), ..Faults::default() });
        assert!(journal.begin_file(NOW).and_then(|()| journal.append(&[&[0; 500]], NOW)).is_err());
        assert_eq!(text_of(&disk.chain()), "ab");
        journal.give_up();
        assert_eq!(disk.files(), before);
    }
    disk.set_faults(Faults::default());
    write_complete(&mut journal, "c");
    assert_eq!((&*text_of(&disk.chain()), disk.files().len()), ("c", 1));
}

#[test]
fn a_rewrite_leaves_room_for_the_current_file_and_gives_its_space_back() {
    let disk = SimulatedDisk::empty();
    let mut journal = disk.journal();
    write_complete(&mut journal, "a");
    disk.set_faults(Faults { capacity: Some(4000), ..Faults::default() });
    journal.begin_rewrite(NOW).unwrap();
    while journal.append_to(Target::Rewrite, &[0; 20], NOW).is_ok() {}
    journal.append(&[&[b'b'; 300]], NOW).unwrap();
    assert!(journal.append(&[&[b'c'; 3000]], NOW).is_err());
    assert_eq!(journal.end_rewrite(), RewriteEnd::Abandoned);
    journal.append(&[&[b'c'; 3000]], NOW).unwrap();
    assert_eq!(text_of(&disk.chain()), format!("a{}{}", "b".repeat(300), "c".repeat(3000)));
    assert_eq!(disk.files().len(), 1);
}

#[test]
fn files_that_never_counted_are_removed_by_the_next_attempt() {
    let disk = SimulatedDisk::empty();
    for _ in 0..3 {
        let mut journal = disk.journal();
        write_partial(&mut journal, "a");
        write_partial(&mut journal, "b");
        assert!(disk.scan().unwrap().is_none());
        assert_eq!(disk.files().len(), 1);
    }
}
