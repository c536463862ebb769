//! This module gives back the pages of the program's file. Starting a server touches code all over that file, and the
//! kernel maps the neighbours of each page too. Most of it never runs again, but it would count against `maxmemory`.
//! The pages stay in the page cache, so those that are still needed return without reading the disk.

use std::ops::Range;

use rustix::mm::{Advice, madvise};

/// After a release, an access makes at most this much resident, or one page if pages are larger.
const PIECE_BYTES: usize = 32 << 10;

/// Unmaps the resident pages of the program's code and constants. Without `/proc` it does nothing.
pub fn release() {
    let Ok(smaps) = std::fs::read("/proc/self/smaps") else { return };
    for range in unchanged_ranges(&String::from_utf8_lossy(&smaps), release as fn() as usize) {
        split(&range);
        // SAFETY: the range is mapped from the program's file, cannot be written and has no changed page, so the next
        // access finds the same bytes. If the call fails, the pages merely stay resident.
        let _ = unsafe { madvise(range.start as *mut _, range.len(), Advice::LinuxDontNeed) };
    }
    tracing::debug!("gave back the resident pages of the program");
}

/// Splits a mapping into pieces, by giving every second one a different flag. The kernel maps a whole folio of the page cache
/// at once, but only within one mapping. The folios of a newly written file are so large that nearly all pages would return.
fn split(range: &Range<usize>) {
    let piece = PIECE_BYTES.max(rustix::param::page_size());
    // The first page stays in core dumps, because it identifies the program. By default they omit the other pages anyway.
    let first = (range.start + 1).next_multiple_of(2 * piece);
    for start in (first..range.end).step_by(2 * piece) {
        // SAFETY: the flag affects only core dumps. If the call fails, more pages merely become resident.
        let _ = unsafe {
            madvise(start as *mut _, piece.min(range.end - start), Advice::LinuxDontDump)
        };
    }
}

/// One entry of `/proc/self/smaps`.
struct Mapping<'a> {
    range: Range<usize>,
    is_writable: bool,
    /// The device and the inode, which is 0 for memory without a file.
    file: (&'a str, &'a str),
    /// No page differs from the file, as those with relocations or a debugger's breakpoints do.
    is_unchanged: bool,
}

impl<'a> Mapping<'a> {
    /// Parses the first line of an entry.
    fn parse(line: &'a str) -> Option<Self> {
        let mut words = line.split_ascii_whitespace();
        let (start, end) = words.next()?.split_once('-')?;
        let address = |digits| usize::from_str_radix(digits, 16).ok();
        Some(Self {
            range: address(start)?..address(end)?,
            is_writable: words.next()?.contains('w'),
            file: (words.nth(1)?, words.next()?),
            is_unchanged: false,
        })
    }
}

/// Returns the read-only, unchanged mappings of the file that is mapped at `address`.
fn unchanged_ranges(smaps: &str, address: usize) -> Vec<Range<usize>> {
    let mut mappings: Vec<Mapping<'_>> = Vec::new();
    for line in smaps.lines() {
        match (line.split_once(':').filter(|it| !it.0.contains(' ')), mappings.last_mut()) {
            (Some(("Anonymous", size)), Some(last)) => last.is_unchanged = size.trim() == "0 kB",
            (Some(("Swap", size)), Some(last)) => last.is_unchanged &= size.trim() == "0 kB",
            (Some(_), _) => {}
            (None, _) => mappings.extend(Mapping::parse(line)),
        }
    }
    let program = mappings.iter().find(|it| it.range.contains(&address)).map(|it| it.file);
    mappings.retain(|it| Some(it.file) == program && it.file.1 != "0");
    mappings
        .into_iter()
        .filter(|it| it.is_unchanged && !it.is_writable)
        .map(|it| it.range)
        .collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    #[test]
    fn a_released_page_is_not_resident_and_returns_unchanged_with_few_neighbours() {
        // The kernel may map 2 MiB at once, so the page must be far from anything else that is read.
        static CONSTANT: [u8; 6 << 20] = [7; 6 << 20];
        let (byte, page_bytes) = (&raw const CONSTANT[3 << 20], rustix::param::page_size());
        let pagemap = std::fs::File::open("/proc/self/pagemap").unwrap();
        let is_resident = |address: usize| {
            let mut entry = [0; 8];
            pagemap.read_exact_at(&mut entry, 8 * (address / page_bytes) as u64).unwrap();
            u64::from_ne_bytes(entry) >> 63 == 1
        };
        let around = byte as usize - (1 << 20)..byte as usize + (1 << 20);
        for was_released in [false, true] {
            // SAFETY: the pointer is that of a static.
            assert_eq!(unsafe { byte.read_volatile() }, 7);
            assert!(is_resident(byte as usize));
            if was_released {
                let pages = around.clone().step_by(page_bytes).filter(|it| is_resident(*it));
                assert!(pages.count() <= PIECE_BYTES.div_ceil(page_bytes));
            }
            release();
            assert!(!is_resident(byte as usize));
        }
    }

    #[test]
    fn only_unchanged_read_only_pages_of_the_program_are_released() {
        let smaps = [
            ("1000-2000 r--p 00000000 fe:00 77 /bin/a: b", 0, 0),
            ("2000-3000 r-xp 00001000 fe:00 77 /bin/a: b", 0, 0),
            ("3000-4000 r--p 00002000 fe:00 77 /bin/a: b", 4, 0),
            ("4000-5000 r--p 00003000 fe:00 77 /bin/a: b", 0, 4),
            ("5000-6000 rw-p 00004000 fe:00 77 /bin/a: b", 0, 0),
            ("6000-7000 r-xp 00000000 fe:00 78 /lib/c", 0, 0),
            ("7000-8000 r-xp 00000000 00:00 0", 0, 0),
        ]
        .map(|(line, changed, swapped)| {
            format!(
                "{line}\nRss:  4 kB\nAnonymous:  {changed} kB\nSwap:  {swapped} kB\nVmFlags: rd\n"
            )
        })
        .concat();
        assert_eq!(unchanged_ranges(&smaps, 0x2100), [0x1000..0x2000, 0x2000..0x3000]);
        assert_eq!(unchanged_ranges(&smaps, 0x7100), []);
        assert_eq!(unchanged_ranges(&smaps, 0x9000), []);
    }
}
