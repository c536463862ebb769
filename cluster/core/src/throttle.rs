//! Limits how often changes of the classes or the users are passed on. They can be large, and only one of those for a
//! version can succeed.

use ringlane_base::Millis;

/// The version for which a change was last admitted, and when.
#[derive(Clone, Copy, Debug, Default)]
pub struct Throttle(Option<(u64, Millis)>);

impl Throttle {
    /// Admits a change of this version, unless another one was admitted within `again_ms`.
    pub fn admits(&mut self, version: u64, again_ms: u64, now: Millis) -> bool {
        let is_repeated = self
            .0
            .is_some_and(|(last, at)| last == version && now >= at && now.since(at) < again_ms);
        if !is_repeated {
            self.0 = Some((version, now));
        }
        !is_repeated
    }
}
