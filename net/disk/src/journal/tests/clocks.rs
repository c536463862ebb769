//! These tests check how the steady clocks of earlier processes are converted.

use ringlane_base::{Millis, Now};

use super::simulated_disk::SimulatedDisk;

fn at(wall: u64, steady: u64) -> Now {
    Now { wall: Millis(wall), steady: Millis(steady) }
}

/// How long ago the first frame was written, which was at the steady time 100.
fn age(disk: &SimulatedDisk, now: Now) -> i64 {
    now.steady.0 as i64 - (100 + disk.chain().frames(now).next().unwrap().unwrap().ahead_ms)
}

#[test]
fn uptime_counts_by_the_steady_clock_and_downtime_by_the_wall_clock() {
    let disk = SimulatedDisk::empty();
    let mut journal = disk.journal();
    journal.begin_file(at(5_000, 100)).unwrap();
    journal.completion_job().run().unwrap();
    assert_eq!(age(&disk, at(5_030, 7)), 30);
    assert_eq!(age(&disk, at(4_000, 7)), 0, "the wall clock went back");

    journal.begin_file(at(90_000, 110)).unwrap();
    journal.append(&[], at(2_000, 120)).unwrap();
    assert_eq!(disk.chain().written_at(), at(2_000, 120));
    assert_eq!(age(&disk, at(2_005, 9_000)), 20 + 5);

    for (start, expected) in [(at(2_300, 50), 20 + 300 + 1), (at(10, 70_000), 20 + 300 + 1 + 1)] {
        let mut journal = disk.journal();
        journal.resume(&disk.chain()).unwrap();
        journal.begin_file(start).unwrap();
        journal.append(&[], start.plus(1)).unwrap();
        assert_eq!(age(&disk, start.plus(1)), expected);
        assert_eq!(disk.chain().frames(start.plus(9)).last().unwrap().unwrap().ahead_ms, 0);
    }
}
