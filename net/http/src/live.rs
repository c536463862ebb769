//! Gives one thread the current settings. A request reads them several times, and the lock and the reference count of
//! `Settings::live` would make all threads write to the same memory each time.

use std::ops::Deref;
use std::sync::{Arc, Mutex, PoisonError};

use ringlane_settings::{LiveSettings, Settings};

/// The settings at one moment.
pub struct Live {
    version: u64,
    settings: Arc<LiveSettings>,
}

impl Live {
    fn read(settings: &Settings) -> Arc<Self> {
        // The version comes first, so that it is never newer than the values.
        let version = settings.version();
        Arc::new(Self { version, settings: settings.live() })
    }
}

impl Deref for Live {
    type Target = LiveSettings;

    fn deref(&self) -> &LiveSettings {
        &self.settings
    }
}

/// The settings that one thread has read last.
pub struct LiveCache {
    settings: Arc<Settings>,
    last: Mutex<Arc<Live>>,
}

impl LiveCache {
    pub fn new(settings: Arc<Settings>) -> Self {
        Self { last: Mutex::new(Live::read(&settings)), settings }
    }

    /// The result includes every change that has been completed.
    pub fn get(&self) -> Arc<Live> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if last.version != self.settings.version() {
            *last = Live::read(&self.settings);
        }
        Arc::clone(&last)
    }
}
