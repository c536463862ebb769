//! This module collects keyspace notifications of the classes that `notify-keyspace-events` enables. It knows nothing
//! about channels; the caller publishes them.
//! The classes and their letters are those of <https://redis.io/docs/latest/develop/use/keyspace-notifications/>.

use bitflags::bitflags;
use ringlane_base::Database;

use crate::{Entries, Key};

/// The most memory of the notices that are kept between two calls of `Entries::take_notices`. Further ones are merged
/// into a record of their loss. A lane takes them every turn, so only one huge script or transaction can get there.
pub const NOTICE_BYTES_MAX: usize = 64 << 20;

bitflags! {
    /// A set of event classes, and the kinds of channel on which they are published.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
    pub struct NoticeClasses: u16 {
        /// `K`: published as `__keyspace@<db>__:<key>`.
        const KEYSPACE = 1;
        /// `E`: published as `__keyevent@<db>__:<event>`.
        const KEYEVENT = 1 << 1;
        /// `g`: DEL, EXPIRE, RENAME, … whatever the type.
        const GENERIC = 1 << 2;
        /// `$`: string commands.
        const STRING = 1 << 3;
        /// `l`: list commands.
        const LIST = 1 << 4;
        /// `s`: set commands.
        const SET = 1 << 5;
        /// `h`: hash commands.
        const HASH = 1 << 6;
        /// `z`: sorted set commands.
        const SORTED_SET = 1 << 7;
        /// `x`: emitted by the store when a key expires.
        const EXPIRED = 1 << 8;
        /// `e`: emitted by the store when it evicts a key.
        const EVICTED = 1 << 9;
        /// `t`: stream commands.
        const STREAM = 1 << 10;
        /// `d`: module events, which are never emitted because there are no modules.
        const MODULE = 1 << 11;
        /// `n`: emitted by the store when a key is created. Not part of `A`.
        const NEW = 1 << 12;
        /// `m`: emitted by the store when a read finds no key. Not part of `A`.
        const KEY_MISS = 1 << 13;
    }
}

impl NoticeClasses {
    /// `A`: the alias for all event classes except `n` and `m`.
    pub const ANY_CHANGE: Self = Self::GENERIC
        .union(Self::STRING)
        .union(Self::LIST)
        .union(Self::SET)
        .union(Self::HASH)
        .union(Self::SORTED_SET)
        .union(Self::EXPIRED)
        .union(Self::EVICTED)
        .union(Self::STREAM)
        .union(Self::MODULE);

    /// The letters in the order in which they are printed. `A` does not cover `n` and the letters after it.
    const LETTERS: [(Self, char); 14] = [
        (Self::GENERIC, 'g'),
        (Self::STRING, '$'),
        (Self::LIST, 'l'),
        (Self::SET, 's'),
        (Self::HASH, 'h'),
        (Self::SORTED_SET, 'z'),
        (Self::EXPIRED, 'x'),
        (Self::EVICTED, 'e'),
        (Self::STREAM, 't'),
        (Self::MODULE, 'd'),
        (Self::NEW, 'n'),
        (Self::KEYSPACE, 'K'),
        (Self::KEYEVENT, 'E'),
        (Self::KEY_MISS, 'm'),
    ];

    /// Parses the letters of `notify-keyspace-events`, in any order. Returns None if a letter is unknown.
    pub fn parse(letters: &str) -> Option<Self> {
        letters.chars().try_fold(Self::empty(), |classes, letter| {
            let alias = (letter == 'A').then_some(Self::ANY_CHANGE);
            let named = || Self::LETTERS.into_iter().find(|&(_, its)| its == letter);
            let class = alias.or_else(|| named().map(|(class, _)| class))?;
            Some(classes | class)
        })
    }

    /// Formats the classes as letters in Redis's order, using the alias `A` where possible.
    pub fn letters(self) -> String {
        let all = self.contains(Self::ANY_CHANGE);
        let rest = if all { self - Self::ANY_CHANGE } else { self };
        let alias = if all { "A" } else { "" };
        let letters = Self::LETTERS.into_iter().filter(|&(class, _)| rest.contains(class));
        alias.chars().chain(letters.map(|(_, letter)| letter)).collect()
    }
}

/// A keyspace notification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The name of the event in Redis, such as `set`, `expired` or `rename_from`.
    pub event: &'static str,
    pub key: Box<[u8]>,
    pub database: Database,
    /// If this is not 0, so many notices of this event were dropped, and `key` is the common prefix of their keys.
    pub dropped: u32,
}

/// The notices that a store has emitted since they were last taken.
#[derive(Default)]
pub struct Notices {
    mask: NoticeClasses,
    kept: Vec<Notice>,
    bytes: usize,
    /// One record for each event and database with dropped notices.
    lost: Vec<Notice>,
}

impl Notices {
    #[inline]
    pub fn wants(&self, class: NoticeClasses) -> bool {
        self.mask.intersects(class)
    }

    #[inline]
    pub fn record(
        &mut self,
        class: NoticeClasses,
        event: &'static str,
        key: &[u8],
        database: Database,
    ) {
        if self.wants(class) {
            self.keep(event, key, database);
        }
    }

    #[cold]
    fn keep(&mut self, event: &'static str, key: &[u8], database: Database) {
        let is_same = |it: &&mut Notice| (it.event, it.database) == (event, database);
        if self.bytes < NOTICE_BYTES_MAX {
            self.bytes += size_of::<Notice>() + key.len();
            self.kept.push(Notice { event, key: key.into(), database, dropped: 0 });
        } else if let Some(lost) = self.lost.iter_mut().find(is_same) {
            let common = lost.key.iter().zip(key).take_while(|(a, b)| a == b).count();
            if common < lost.key.len() {
                lost.key = key[..common].into();
            }
            lost.dropped = lost.dropped.saturating_add(1);
        } else {
            self.lost.push(Notice { event, key: key.into(), database, dropped: 1 });
        }
    }
}

impl Entries {
    /// Sets the event classes to record. With none, or with neither `K` nor `E`, a notice costs one predictable branch.
    pub fn set_notice_mask(&mut self, mask: NoticeClasses) {
        let published = mask.intersects(NoticeClasses::KEYSPACE | NoticeClasses::KEYEVENT);
        self.notices.mask = if published { mask } else { NoticeClasses::empty() };
    }

    /// Returns the enabled classes, which are empty if neither `K` nor `E` was set.
    pub fn notice_mask(&self) -> NoticeClasses {
        self.notices.mask
    }

    /// Emits an event for the key. Command handlers call this after making their change. The store itself emits
    /// `expired`, `evicted`, `new` and `keymiss`.
    #[inline]
    pub fn notify(&mut self, class: NoticeClasses, event: &'static str, key: &Key<'_>) {
        self.notices.record(class, event, key.bytes, key.database);
    }

    /// Whether events of this class are enabled.
    #[inline]
    pub fn is_noticed(&self, class: NoticeClasses) -> bool {
        self.notices.wants(class)
    }

    /// Whether any notices are pending.
    #[inline]
    pub fn has_notices(&self) -> bool {
        !self.notices.kept.is_empty()
    }

    /// Takes the notices that were emitted since the last call, in order.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        self.notices.bytes = 0;
        self.notices.kept.append(&mut self.notices.lost);
        std::mem::take(&mut self.notices.kept)
    }

    /// Adds the notices of a store that ran a command on behalf of this one, and has applied the limit to them.
    pub fn add_notices(&mut self, notices: Vec<Notice>) {
        if self.notices.kept.is_empty() {
            self.notices.kept = notices;
        } else {
            self.notices.kept.extend(notices);
        }
    }

    /// Replaces the enabled classes, and returns the previous ones.
    pub fn replace_notices(&mut self, mask: NoticeClasses) -> NoticeClasses {
        std::mem::replace(&mut self.notices.mask, mask)
    }
}
