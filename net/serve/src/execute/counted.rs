//! This module says which statistics a command adds to on the lane where it runs.

use ringlane_message::parcel::Request;

/// What to count of a command once it has run.
#[derive(Clone, Copy)]
pub enum Counted<'a> {
    /// Its error and its time, for this request.
    Whole(&'a Request),
    /// Its error alone: the time is counted where the command was taken up.
    Error,
    /// Its error and its time, but no call: this is a part of a command that is counted where it was taken up.
    Part,
    /// Nothing: a script has called the command, and counts its calls itself.
    Nothing,
}
