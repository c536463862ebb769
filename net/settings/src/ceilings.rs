//! Holds the sizes above which the machine cannot support a setting.

use crate::kind::Value;
use crate::table::{Id, Row};

pub(crate) struct Ceiling {
    pub id: Id,
    pub bytes: u64,
    /// A clause that names the machine's limit.
    pub reason: String,
}

impl Ceiling {
    /// The text that sets the value to this ceiling, if it is above it. A size of 0 means no limit.
    pub fn lowered(&self, value: &Value) -> Option<String> {
        let is_above = |bytes: u64| bytes == 0 || bytes > self.bytes;
        if let Value::BufferLimits(limits) = value {
            let (limit, hard) = (limits.normal, self.bytes);
            return is_above(limit.hard_bytes)
                .then(|| format!("normal {hard} {} {}", limit.soft_bytes, limit.soft_seconds));
        }
        matches!(value, Value::Bytes(bytes) if is_above(*bytes)).then(|| self.bytes.to_string())
    }

    /// Why the row may not have this value, if so.
    pub fn refusal(&self, row: &Row, value: &Value) -> Option<String> {
        let Self { bytes, reason, .. } = self;
        (row.is(self.id) && self.lowered(value).is_some())
            .then(|| format!("argument must be between 1 and {bytes} inclusive, because {reason}"))
    }
}
