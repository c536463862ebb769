//! This module turns the notifications of an origin into INVALIDATE commands. Whenever a notification may have been
//! lost, it invalidates all classes of the origin instead.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlane_serve::{Caller, Lanes};
use ringlane_settings::Settings;
use ringlane_store::{CLASS_TAG_PREFIX, TAGS_MAX, is_valid_tag};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::failure::{FailureLog, WarningLimit, one_line, timed_out};

/// The limits on the notifications that wait. As many again may be in progress.
const BACKLOG_MAX: usize = 65_536;
const BACKLOG_BYTES_MAX: usize = 4 * 1024 * 1024;
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// This is longer than INVALIDATE waits for a failover.
const REPLY_WAIT_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
struct Backlog {
    keys: Vec<String>,
    tags: Vec<String>,
    bytes: usize,
    /// Why the classes must be invalidated, if they must.
    gap: Option<&'static str>,
}

impl Backlog {
    /// Returns false if the payload is invalid.
    fn push(&mut self, payload: &str) -> bool {
        let is_full = self.keys.len() + self.tags.len() >= BACKLOG_MAX
            || self.bytes + payload.len() > BACKLOG_BYTES_MAX;
        let is_tag = |tag: &str| is_valid_tag(tag.as_bytes()) && !tag.starts_with(CLASS_TAG_PREFIX);
        let (names, name) = match payload.split_once(' ') {
            Some(("key", key)) => (&mut self.keys, key),
            Some(("tag", tag)) if is_tag(tag) => (&mut self.tags, tag),
            _ => return false,
        };
        if is_full {
            self.gap = Some("too many notifications were waiting");
        } else {
            names.push(name.to_owned());
            self.bytes += payload.len();
        }
        true
    }
}

pub struct Invalidator {
    origin: String,
    settings: Arc<Settings>,
    lanes: Lanes,
    backlog: RefCell<Backlog>,
    has_work: Notify,
    log: FailureLog,
    invalid_payloads: WarningLimit,
}

impl Invalidator {
    pub fn new(origin: &str, settings: &Arc<Settings>, lanes: &Lanes) -> Self {
        Self {
            origin: origin.to_owned(),
            settings: Arc::clone(settings),
            lanes: lanes.clone(),
            backlog: RefCell::default(),
            has_work: Notify::new(),
            log: FailureLog::new(format!("invalidation for origin {origin}")),
            invalid_payloads: WarningLimit::default(),
        }
    }

    pub fn origin(&self) -> &str {
        &self.origin
    }

    pub fn notify(&self, payload: &str) {
        if self.backlog.borrow_mut().push(payload) {
            self.has_work.notify_one();
        } else if self.invalid_payloads.borrow_mut().admits(Instant::now()) {
            tracing::warn!(
                "ignored the notification '{}' from origin {}: expected 'key KEY' or 'tag TAG'",
                one_line(payload),
                self.origin
            );
        }
    }

    pub fn invalidate_classes(&self, cause: &'static str) {
        self.backlog.borrow_mut().gap = Some(cause);
        self.has_work.notify_one();
    }

    pub async fn run(self: Rc<Self>) {
        loop {
            self.has_work.notified().await;
            let backlog = self.backlog.take();
            if let Some(cause) = backlog.gap {
                while !self.try_classes().await {
                    sleep(RETRY_PAUSE).await;
                }
                tracing::info!("invalidated the classes of origin {} because {cause}", self.origin);
            }
            for (form, names) in [("TAGS", &backlog.tags), ("KEYS", &backlog.keys)] {
                for batch in names.chunks(TAGS_MAX) {
                    self.invalidate_batch(form, batch).await;
                }
            }
        }
    }

    /// Returns whether all classes were invalidated. Each attempt lists them again, since one may have been deleted.
    async fn try_classes(&self) -> bool {
        let live = self.settings.live();
        for class in live.classes.all() {
            if class.origin.as_deref() == Some(self.origin())
                && let Err(reason) = self.invalidate("CLASS", &[class.name().to_owned()]).await
                && !reason.starts_with("ERR no such class")
            {
                self.log.failed(&reason);
                return false;
            }
        }
        true
    }

    async fn invalidate_batch(&self, form: &str, names: &[String]) {
        while let Err(reason) = self.invalidate(form, names).await {
            self.log.failed(&reason);
            // Repeating a command that is refused for good would hold up all later notifications.
            if reason.starts_with("ERR ") {
                self.invalidate_classes("a notification could not be applied");
                return;
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn invalidate(&self, form: &str, names: &[String]) -> Result<(), String> {
        let words = ["INVALIDATE", form].into_iter().chain(names.iter().map(String::as_str));
        let words: Vec<_> = words.map(str::as_bytes).collect();
        let pending =
            self.lanes.run(Caller::default(), &words).map_err(|_| "a lane is too busy")?;
        let reply = timeout(REPLY_WAIT_MAX, pending.recv_async())
            .await
            .map_err(|_| timed_out(REPLY_WAIT_MAX))?
            .map_err(|_| "the command was cancelled")?;
        if let Some(error) = reply.to_bytes().strip_prefix(b"-") {
            return Err(one_line(String::from_utf8_lossy(error).trim_end()));
        }
        self.log.succeeded();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_names_one_key_or_tag() {
        let mut backlog = Backlog::default();
        assert!(backlog.push("key user:a b") && backlog.push("tag team:1"));
        for payload in ["", "key", "user:1", "tag ", "tag a b", "tag class:user"] {
            assert!(!backlog.push(payload), "{payload}");
        }
        assert_eq!(backlog.keys, ["user:a b"]);
        assert_eq!(backlog.tags, ["team:1"]);
    }

    #[test]
    fn a_full_backlog_falls_back_to_the_classes() {
        for (key_bytes, room) in [(1, BACKLOG_MAX), (4092, BACKLOG_BYTES_MAX / 4096)] {
            let (mut backlog, payload) =
                (Backlog::default(), format!("key {}", "k".repeat(key_bytes)));
            for _ in 0..=room {
                assert!(backlog.gap.is_none() && backlog.push(&payload));
            }
            assert!(backlog.gap.is_some());
            assert_eq!(backlog.keys.len(), room);
        }
    }
}
