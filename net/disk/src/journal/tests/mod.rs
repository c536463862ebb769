//! These tests run the journal on real files and on a simulated disk.

mod clocks;
mod crashes;
mod damage;
mod real_files;
mod simulated_disk;
mod writing;

use ringlane_base::{Millis, Now};

use super::{Chain, Journal};

const NOW: Now = Now { wall: Millis(1_000), steady: Millis(1_000) };

/// Begins a file and writes one synced frame.
fn write_partial(journal: &mut Journal, text: &str) {
    journal.begin_file(NOW).unwrap();
    journal.append(&[text.as_bytes()], NOW).unwrap();
    journal.sync_job().run().unwrap();
}

fn write_complete(journal: &mut Journal, text: &str) {
    write_partial(journal, text);
    journal.completion_job().run().unwrap();
}

/// The contents of all frames.
fn text_of(chain: &Chain) -> String {
    String::from_utf8(chain.frames(NOW).flat_map(|frame| frame.unwrap().records).collect()).unwrap()
}
