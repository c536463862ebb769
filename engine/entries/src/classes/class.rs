//! This module defines a class, which is a policy for the keys with one prefix, and reads and writes its options.

use std::sync::Arc;

use crate::metadata::{CLASS_TAG_PREFIX, TAG_BYTES_MAX, is_valid_tag};

const NAME_BYTES_MAX: usize = 64;
const PREFIX_BYTES_MAX: usize = 256;
/// The limits of the option `tags`.
const TEMPLATES_MAX: usize = 16;
const TEMPLATES_BYTES_MAX: usize = 512;
const DAY_MS: u64 = 86_400_000;
const DURATION_MS_MAX: u64 = 3650 * DAY_MS;
const UNITS: [(&str, u64); 5] =
    [("d", DAY_MS), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];
/// The longest lease, and the longest wait for one.
pub const LEASE_MS_MAX: u64 = 3_600_000;
const ABSENT_TTL_MS: u64 = 1000;

/// The names of the options, in the order in which they are shown.
pub const CLASS_OPTIONS: [&str; 19] = [
    "ttl",
    "ttl-max",
    "jitter",
    "sliding",
    "stale",
    "lease",
    "holder-wait",
    "tags",
    "versions",
    "share",
    "evict",
    "consistency",
    "origin",
    "write",
    "absent-ttl",
    "stale-on-error",
    "regions",
    "home",
    "compression",
];

/// The lowest consistency level of the commands on a class's keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Consistency {
    #[default]
    Async,
    Quorum,
    Strong,
}

/// Whether and when writes reach the origin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WriteMode {
    #[default]
    No,
    Through,
    Behind,
}

/// How a class's keys are shared with other regions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RegionMode {
    #[default]
    Local,
    /// Changes and deletions remove the key in the other regions.
    Invalidate,
    /// Values are copied to the other regions.
    Copy,
    /// The increments of all regions add up.
    Sum,
}

impl RegionMode {
    pub const ALL: [Self; 4] = [Self::Local, Self::Invalidate, Self::Copy, Self::Sum];

    /// The value of the option `regions`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Invalidate => "invalidate",
            Self::Copy => "copy",
            Self::Sum => "sum",
        }
    }
}

const FLAGS: [(&str, bool); 4] = [("yes", true), ("no", false), ("true", true), ("false", false)];
const LEVELS: [(&str, Consistency); 3] = [
    ("async", Consistency::Async),
    ("quorum", Consistency::Quorum),
    ("strong", Consistency::Strong),
];
const MODES: [(&str, WriteMode); 3] =
    [("no", WriteMode::No), ("through", WriteMode::Through), ("behind", WriteMode::Behind)];

/// `docs/caching.md` describes the options. A duration or percentage of 0 turns its option off.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct Class {
    tag: String,
    prefix: String,
    pub ttl_ms: u64,
    pub ttl_ms_max: u64,
    pub jitter_percent: u8,
    pub is_sliding: bool,
    pub stale_ms: u64,
    pub lease_ms: u64,
    /// How long a GET waits if its own connection holds the key's lease. None means until the lease ends.
    pub holder_wait_ms: Option<u64>,
    templates: Vec<String>,
    pub has_versions: bool,
    pub share_percent: u8,
    pub is_kept: bool,
    pub consistency: Consistency,
    pub origin: Option<Arc<str>>,
    pub write: WriteMode,
    pub absent_ttl_ms: u64,
    pub stale_on_error_ms: u64,
    pub regions: RegionMode,
    /// The only region that takes writes.
    pub home: Option<Arc<str>>,
    pub is_compressed: bool,
}

impl Class {
    /// Parses `NAME PREFIX [OPTION VALUE ...]`. The error says what is wrong.
    pub fn parse(words: &[&str]) -> Result<Self, String> {
        let [name, prefix, options @ ..] = words else {
            return Err("a class needs a name and a prefix".to_owned());
        };
        check_name("class", name)?;
        if prefix.len() > PREFIX_BYTES_MAX {
            return Err(format!("the prefix of a class may have at most {PREFIX_BYTES_MAX} bytes"));
        }
        let (tag, prefix) = (format!("{CLASS_TAG_PREFIX}{name}"), (*prefix).to_owned());
        let mut class = Self { tag, prefix, absent_ttl_ms: ABSENT_TTL_MS, ..Self::default() };
        for pair in options.chunks(2) {
            // The errors below quote their input, and a URL may hold a password.
            if !pair[0].eq_ignore_ascii_case("tags") && pair.iter().any(|it| it.contains("://")) {
                return Err("a class option takes a name, not a URL: origins and regions are defined in the settings file".to_owned());
            }
            let Some(option) = CLASS_OPTIONS.iter().find(|it| it.eq_ignore_ascii_case(pair[0]))
            else {
                return Err(format!(
                    "unknown class option '{:.64}'; the options are {}",
                    pair[0],
                    CLASS_OPTIONS.join(", ")
                ));
            };
            let value =
                pair.get(1).ok_or_else(|| format!("the class option {option} needs a value"))?;
            class.set(option, value).map_err(|reason| {
                format!("bad value '{value:.64}' for the class option {option}: {reason}")
            })?;
        }
        // Evicting a counter would lose the increments of all regions.
        class.is_kept |= class.regions == RegionMode::Sum;
        class.conflict().map_or(Ok(class), |reason| Err(reason.to_owned()))
    }

    fn set(&mut self, option: &str, value: &str) -> Result<(), String> {
        match option {
            "ttl" => self.ttl_ms = parse_duration(value)?,
            "ttl-max" => self.ttl_ms_max = parse_duration(value)?,
            "jitter" => self.jitter_percent = parse_percent(value)?,
            "sliding" => self.is_sliding = parse_choice(value, &FLAGS)?,
            "stale" => self.stale_ms = parse_duration(value)?,
            "lease" => self.lease_ms = parse_duration(value)?,
            "holder-wait" => self.holder_wait_ms = Some(parse_duration(value)?),
            "tags" => self.templates = parse_templates(value)?,
            "versions" => self.has_versions = parse_choice(value, &FLAGS)?,
            "share" => self.share_percent = parse_percent(value)?,
            "evict" => self.is_kept = !parse_choice(value, &FLAGS)?,
            "consistency" => self.consistency = parse_choice(value, &LEVELS)?,
            "origin" => self.origin = Some(check_name("origin", value).map(|()| value.into())?),
            "write" => self.write = parse_choice(value, &MODES)?,
            "absent-ttl" => self.absent_ttl_ms = parse_duration(value)?,
            "stale-on-error" => self.stale_on_error_ms = parse_duration(value)?,
            "regions" => {
                self.regions = parse_choice(value, &RegionMode::ALL.map(|it| (it.name(), it)))?;
            }
            "home" => self.home = Some(check_name("region", value).map(|()| value.into())?),
            "compression" => self.is_compressed = parse_choice(value, &FLAGS)?,
            _ => unreachable!("it is one of CLASS_OPTIONS"),
        }
        Ok(())
    }

    fn conflict(&self) -> Option<&'static str> {
        let conflicts = [
            (self.is_sliding && self.stale_ms > 0, "a class cannot have both stale and sliding"),
            (
                self.regions == RegionMode::Sum && self.origin.is_some(),
                "a class with regions sum cannot have an origin, because the loads of all regions would add up",
            ),
            (self.lease_ms > LEASE_MS_MAX, "the lease of a class may be at most 1h"),
            (
                self.holder_wait_ms.is_some() && self.lease_ms == 0,
                "the class option holder-wait needs lease",
            ),
            (
                self.is_sliding && self.ttl_ms > u64::from(u32::MAX),
                "a sliding ttl may be at most 49d",
            ),
            (
                self.write != WriteMode::No && self.origin.is_none(),
                "the class option write needs an origin",
            ),
            (
                self.stale_on_error_ms > 0 && (self.origin.is_none() || self.stale_ms == 0),
                "the class option stale-on-error needs origin and stale",
            ),
        ];
        conflicts.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
    }

    /// The values in the order of `CLASS_OPTIONS`.
    fn values(&self) -> [String; CLASS_OPTIONS.len()] {
        [
            format_duration(self.ttl_ms),
            format_duration(self.ttl_ms_max),
            format!("{}%", self.jitter_percent),
            format_choice(&self.is_sliding, &FLAGS),
            format_duration(self.stale_ms),
            format_duration(self.lease_ms),
            self.holder_wait_ms.map_or_default(format_duration),
            self.templates.join(","),
            format_choice(&self.has_versions, &FLAGS),
            format!("{}%", self.share_percent),
            format_choice(&!self.is_kept, &FLAGS),
            format_choice(&self.consistency, &LEVELS),
            self.origin.as_deref().unwrap_or_default().to_owned(),
            format_choice(&self.write, &MODES),
            format_duration(self.absent_ttl_ms),
            format_duration(self.stale_on_error_ms),
            self.regions.name().to_owned(),
            self.home.as_deref().unwrap_or_default().to_owned(),
            format_choice(&self.is_compressed, &FLAGS),
        ]
    }

    /// The options that differ from their defaults, with their values.
    pub fn options(&self) -> Vec<(&'static str, String)> {
        let defaults = Self { absent_ttl_ms: ABSENT_TTL_MS, ..Self::default() }.values();
        let all = CLASS_OPTIONS.into_iter().zip(self.values()).zip(defaults);
        all.filter_map(|(option, default)| (option.1 != default).then_some(option)).collect()
    }

    /// Returns the arguments from which `parse` recreates this class.
    pub fn words(&self) -> Vec<String> {
        let options = self.options().into_iter().flat_map(|(name, value)| [name.to_owned(), value]);
        [self.name().to_owned(), self.prefix.clone()].into_iter().chain(options).collect()
    }

    pub fn name(&self) -> &str {
        &self.tag[CLASS_TAG_PREFIX.len()..]
    }

    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The tag that all keys of the class have.
    pub fn tag(&self) -> &[u8] {
        self.tag.as_bytes()
    }

    /// Whether an ordinary GET that misses takes a lease or loads the value from an origin.
    #[inline]
    pub fn fills_misses(&self) -> bool {
        self.lease_ms > 0 || self.origin.is_some()
    }

    /// Returns the oldest node protocol that supports all options of this class.
    pub fn protocol(&self) -> u16 {
        if self.holder_wait_ms.is_some() { 4 } else { 3 }
    }

    /// Whether reads of the class's keys must be served by the primary.
    pub fn needs_primary(&self) -> bool {
        self.fills_misses() || self.is_sliding || self.consistency != Consistency::Async
    }

    /// Whether a write adds nothing to a key but the tag of the class and, perhaps, the no-eviction mark `KEPT`.
    #[inline]
    pub fn only_marks(&self) -> bool {
        self.ttl_ms == 0
            && self.ttl_ms_max == 0
            && self.templates.is_empty()
            && !self.has_versions
            && !self.fills_misses()
    }

    /// The tags that the option `tags` gives a key of this class. A template is skipped if it names a part, such as
    /// `{2}`, that the key lacks.
    pub fn tags_of<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = Vec<u8>> + 'a {
        self.templates.iter().filter_map(move |template| {
            let mut tag = expand_template(template, &key[self.prefix.len()..], |part, tag| {
                for byte in part.iter().take(TAG_BYTES_MAX) {
                    match byte {
                        b' ' => tag.extend(b"%20"),
                        b',' => tag.extend(b"%2C"),
                        _ => tag.push(*byte),
                    }
                }
                true
            })?;
            tag.truncate(TAG_BYTES_MAX);
            (!tag.is_empty() && !tag.starts_with(CLASS_TAG_PREFIX.as_bytes())).then_some(tag)
        })
    }
}

/// Replaces `{key}` by `key`, and `{1}` to `{9}` by its parts between colons. `append` writes a replacement, or refuses
/// it. Returns None if it refuses one, a part is missing, or braces hold anything else.
pub fn expand_template(
    template: &str,
    key: &[u8],
    append: impl Fn(&[u8], &mut Vec<u8>) -> bool,
) -> Option<Vec<u8>> {
    let mut parts = template.split('{');
    let mut out = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (placeholder, literal) = part.split_once('}')?;
        let part = match placeholder.as_bytes() {
            b"key" => key,
            [digit @ b'1'..=b'9'] => {
                key.split(|byte| *byte == b':').nth(usize::from(digit - b'1'))?
            }
            _ => return None,
        };
        append(part, &mut out).then_some(())?;
        out.extend(literal.as_bytes());
    }
    Some(out)
}

/// Checks the placeholders of a template.
pub fn check_template(template: &str) -> Result<(), String> {
    let expanded = expand_template(template, b"::::::::", |_, _| true);
    expanded.map(drop).ok_or_else(|| "the only placeholders are {key} and {1} to {9}".to_owned())
}

fn parse_templates(text: &str) -> Result<Vec<String>, String> {
    let templates = text.split([',', ' ']).filter(|it| !it.is_empty());
    if text.len() > TEMPLATES_BYTES_MAX || templates.clone().count() > TEMPLATES_MAX {
        return Err(format!(
            "a class may have at most {TEMPLATES_MAX} tags with {TEMPLATES_BYTES_MAX} bytes in all"
        ));
    }
    let parse = |template: &str| {
        if !is_valid_tag(template.as_bytes()) || template.starts_with(CLASS_TAG_PREFIX) {
            return Err(format!(
                "a tag has at most {TAG_BYTES_MAX} bytes and does not begin with '{CLASS_TAG_PREFIX}'"
            ));
        }
        check_template(template).map(|()| template.to_owned())
    };
    templates.map(parse).collect()
}

/// Checks the name of a class or of an origin, which appears in URLs and in the labels of metrics.
pub fn check_name(kind: &str, name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(format!(
        "invalid {kind} name '{name:.64}': use 1 to {NAME_BYTES_MAX} ASCII letters, digits, hyphens and underscores"
    ))
}

/// Reads a duration such as `500ms` or `10m` into milliseconds. A number without a unit counts seconds.
pub fn parse_duration(text: &str) -> Result<u64, String> {
    let (number, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let factor = parse_choice(if unit.is_empty() { "s" } else { unit }, &UNITS).ok();
    let ms = number
        .parse::<u64>()
        .ok()
        .zip(factor)
        .and_then(|(number, factor)| number.checked_mul(factor));
    ms.filter(|ms| *ms <= DURATION_MS_MAX).ok_or_else(|| {
        "expected a duration such as 500ms, 30s, 10m, 2h or 7d, up to 3650d".to_owned()
    })
}

fn format_duration(ms: u64) -> String {
    let (unit, factor) = UNITS
        .into_iter()
        .find(|(_, factor)| ms >= *factor && ms.is_multiple_of(*factor))
        .unwrap_or(("", 1));
    format!("{}{unit}", ms / factor)
}

fn parse_percent(text: &str) -> Result<u8, String> {
    let percent = text.strip_suffix('%').unwrap_or(text).parse().ok();
    percent
        .filter(|it| *it <= 100)
        .ok_or_else(|| "expected a percentage from 0% to 100%".to_owned())
}

fn parse_choice<T: Copy>(text: &str, choices: &[(&str, T)]) -> Result<T, String> {
    let found = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
    let names = || choices.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
    found.map(|(_, value)| *value).ok_or_else(|| format!("expected one of {}", names()))
}

fn format_choice<T: PartialEq>(value: &T, choices: &[(&str, T)]) -> String {
    choices.iter().find(|(_, it)| it == value).expect("every value has a name").0.to_owned()
}
