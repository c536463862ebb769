//! This module names the reasons for which a receiver ends a session, and words them for the operator. A failure never
//! harms data: what was merged before it is valid, and the next session continues from the stored `seen`.

use ringlane_base::Database;
use ringlane_base::wire::Malformed;

use crate::status::LinkState;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The connection has ended for this reason.
    Closed(String),
    Silent,
    /// A shard has moved, or a message was lost. That is reported only if it keeps happening.
    Interrupted,
    /// The answers that wait here have reached their limit.
    Overrun,
    MalformedAnswer(Malformed),
    MalformedRequest,
    /// The sender does not know this release's format.
    FormatRefused,
    OtherFormatVersion(u8),
    Unnamed,
    Itself,
    DuplicateName(String),
    OtherName(String),
    ClassDiffers {
        name: String,
        here: String,
        there: String,
    },
    ClockAhead,
    ClockBehind,
    VersionAhead,
}

impl From<Malformed> for Failure {
    fn from(error: Malformed) -> Self {
        if let Malformed::OtherFormatVersion(version) = error {
            Self::OtherFormatVersion(version)
        } else {
            Self::MalformedAnswer(error)
        }
    }
}

impl Failure {
    pub fn state(&self) -> LinkState {
        match self {
            Self::Closed(_)
            | Self::Silent
            | Self::Interrupted
            | Self::Overrun
            | Self::MalformedAnswer(_)
            | Self::MalformedRequest => LinkState::Down,
            Self::FormatRefused
            | Self::OtherFormatVersion(_)
            | Self::Unnamed
            | Self::Itself
            | Self::DuplicateName(_)
            | Self::OtherName(_)
            | Self::ClassDiffers { .. }
            | Self::ClockAhead
            | Self::ClockBehind
            | Self::VersionAhead => LinkState::Refused,
        }
    }

    pub fn message(&self, region: &str) -> String {
        match self {
            Self::Closed(reason) => reason.clone(),
            Self::Silent => format!("the region {region} does not answer; check the network"),
            Self::Interrupted => {
                format!("the region {region} does not serve some of its shards now")
            }
            Self::Overrun => format!("the region {region} sends more than this region can apply"),
            Self::MalformedAnswer(error) => {
                format!("the region {region} sent an invalid answer: {error}")
            }
            Self::MalformedRequest => format!("the region {region} could not read a request"),
            Self::FormatRefused => format!(
                "the region {region} does not support this release's format version; upgrade the older region"
            ),
            Self::OtherFormatVersion(version) => format!(
                "the region {region} uses format version {version}, which this release does not support; upgrade \
                 the older region"
            ),
            Self::Unnamed => format!(
                "the server at the address of {region} has no region name; set 'region {region}' there"
            ),
            Self::Itself => {
                format!("the link {region} leads to this region itself; correct its address")
            }
            Self::DuplicateName(name) => format!(
                "the link {region} leads to another region with the same name as this one, {name}; change the \
                 duplicate name"
            ),
            Self::OtherName(name) => format!(
                "the link {region} leads to a region named {name}; correct the link's name or address"
            ),
            Self::ClassDiffers { name, here, there } => format!(
                "the class {name} differs between the regions: here it {here}, and in {region} it {there}; define \
                 it alike in both"
            ),
            Self::ClockAhead => format!(
                "the clock of the region {region} is a day or more ahead of this region's; correct the wrong clock"
            ),
            Self::ClockBehind => format!(
                "this region's clock is a day or more ahead of that of the region {region}; correct the wrong clock"
            ),
            Self::VersionAhead => format!(
                "the region {region} has versions that are more than a day ahead of this region's clock; correct \
                 the wrong clock, and then wait or restart {region} without its data"
            ),
        }
    }
}

/// This ends no session, so that a cluster with one database can be linked with a server that has sixteen.
pub fn missing_database(region: &str, Database(number): Database) -> String {
    format!(
        "the region {region} sends keys of database {number}, which are dropped because this region has fewer \
         databases; use only the databases that all regions have"
    )
}
