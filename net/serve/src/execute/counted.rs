//! This module says which statistics a command adds to on the lane where it runs.

use ringlane_message::parcel::Request;

/// The statistics to record once a command has run.
#[derive(Clone, Copy)]
pub enum Counted<'a> {
    /// Records the call, its error and its duration for this request.
    Whole(&'a Request),
    /// Records only the error. The code that dispatched the command records its duration.
    Error,
    /// Records the error and the duration, but no call. This is one part of a command that the client's lane counts.
    Part,
    /// Records nothing, because a script has called the command and counts its own calls.
    Nothing,
}
