//! Translates the commands that list items. All items are in slab class 1.

use super::text::Refusable;
use super::words::Words;
use super::{BAD_FORMAT, State, Step};
use crate::commands::{Command, Letter};
use crate::listing::{Format, Listing, Next};
use crate::pending::{Form, Text};
use crate::statistics::Tally;
use crate::{Keyspace, decimal};

const SLAB_CLASS: u32 = 1;
/// memcached's slab classes have lower numbers.
const SLAB_CLASSES_END: u32 = 64;

impl Step<'_> {
    /// `stats cachedump <class> <limit>`
    pub(super) fn cache_dump(&mut self, mut words: Words<'_>) -> Refusable {
        let (class, limit) =
            words.next().zip(words.next()).ok_or("CLIENT_ERROR bad command line")?;
        let (class, limit) = decimal::<u32>(class).zip(decimal::<u64>(limit)).ok_or(BAD_FORMAT)?;
        if class >= SLAB_CLASSES_END {
            return Err("CLIENT_ERROR Illegal slab id");
        }
        let limit = if limit == 0 { u64::MAX } else { limit };
        self.begin_listing(Format::CacheDump, if class == SLAB_CLASS { limit } else { 0 });
        Ok(())
    }

    /// `lru_crawler <subcommand> [<argument>]`. Expired items are removed anyway, so tuning the crawler changes nothing.
    pub(super) fn crawl(&mut self, mut words: Words<'_>) -> Refusable {
        match (words.next().unwrap_or_default(), words.next()) {
            (b"metadump", Some(classes)) => {
                self.begin_listing(Format::MetaDump, items_wanted(classes)?);
            }
            (b"mgdump", Some(classes)) => {
                self.begin_listing(Format::MetaGets, items_wanted(classes)?);
            }
            (b"crawl", Some(classes)) => {
                items_wanted(classes)?;
                self.answer_line("OK");
            }
            (b"sleep" | b"tocrawl", Some(number)) => {
                decimal::<u32>(number).ok_or(BAD_FORMAT)?;
                self.answer_line("OK");
            }
            (b"enable" | b"disable", None) => self.answer_line("OK"),
            _ => return Err("ERROR"),
        }
        Ok(())
    }

    fn begin_listing(&mut self, format: Format, items_max: u64) {
        let prefix: &[u8] = match &self.options.keyspace {
            Keyspace::Whole => b"",
            Keyspace::Class { prefix, .. } => prefix,
            Keyspace::Unavailable(message) => return self.abort_listing(message),
        };
        *self.listing = Some(Box::new(Listing::new(format, prefix, items_max)));
        self.requests.state = State::Listing;
    }

    pub(super) fn continue_listing(&mut self) {
        if let Keyspace::Unavailable(message) = &self.options.keyspace {
            return self.abort_listing(message);
        }
        let Some(listing) = self.listing.as_mut() else { return self.requests.close() };
        match listing.advance() {
            Next::Examine(key) => {
                self.add_examination_options();
                self.letters().add(Letter::ReportsSize);
                self.letters().add(Letter::AmongMany);
                self.pending.echo().extend_from_slice(&key);
                self.send_for_key(Command::Get, &key, Form::Listed, Tally::Nothing);
            }
            Next::Scan => {
                listing.put_scan(self.resp);
                self.pending.push(Form::Scan, Tally::Nothing);
            }
            Next::End => {
                let line = listing.format().last_line();
                (*self.listing, self.requests.state) = (None, State::Request);
                self.answer_line(line);
            }
        }
    }

    /// The connection closes, because tools would wait forever for the last line.
    fn abort_listing(&mut self, message: &str) {
        *self.listing = None;
        self.fail(Form::Text(Text::Stats), message);
        self.quit();
    }
}

/// Returns the limit of a listing of these slab classes.
fn items_wanted(classes: &[u8]) -> Result<u64, &'static str> {
    if matches!(classes, b"all" | b"hash") {
        return Ok(u64::MAX);
    }
    classes.split(|byte| *byte == b',').try_fold(0, |wanted, class| match decimal(class) {
        Some(SLAB_CLASS) => Ok(u64::MAX),
        Some(2..SLAB_CLASSES_END) => Ok(wanted),
        _ => Err("BADCLASS invalid class id"),
    })
}
