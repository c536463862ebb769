//! This module parses one INFO reply and looks up its fields by name.

use std::collections::{BTreeMap, HashMap};
use std::str::FromStr;
use std::time::Instant;

pub struct Info {
    pub at: Instant,
    /// Of a name that comes twice (`lane0`, in Lanes and in Nodes) the first.
    fields: HashMap<String, String>,
}

impl Info {
    pub fn read(text: &str, at: Instant) -> Self {
        let mut fields = HashMap::new();
        for (name, value) in text.lines().filter_map(|line| line.split_once(':')) {
            fields.entry(name.to_owned()).or_insert_with(|| value.to_owned());
        }
        Self { at, fields }
    }

    pub fn text(&self, name: &str) -> &str {
        self.fields.get(name).map_or("", String::as_str)
    }

    /// 0 where there is none.
    pub fn number(&self, name: &str) -> f64 {
        f64::from_str(self.text(name)).unwrap_or(0.0)
    }

    /// Lines such as `lane0:port=7379,keys=3`, in the order of their numbers.
    pub fn rows(&self, name: &str) -> impl Iterator<Item = HashMap<&str, &str>> {
        let lines = (0..).map_while(move |number| self.fields.get(&format!("{name}{number}")));
        lines.map(|line| line.split(',').filter_map(|pair| pair.split_once('=')).collect())
    }

    /// One number of each line that begins with `prefix`, such as `class_`, by the rest of the line's name.
    pub fn of_each(&self, prefix: &str, field: &str) -> BTreeMap<&str, f64> {
        let numbers = self.fields.iter().filter_map(|(name, line)| {
            let name = name.strip_prefix(prefix)?;
            let text =
                line.split(',').find_map(|pair| pair.strip_prefix(field)?.strip_prefix('='))?;
            Some((name, text.parse().ok()?))
        });
        numbers.collect()
    }

    /// Commands that have run, with their calls and the microseconds that these took.
    pub fn commands(&self) -> impl Iterator<Item = (&str, f64, f64)> {
        self.fields.keys().filter_map(|field| {
            let name = field.strip_prefix("cmdstat_")?;
            let (calls, usec) = self.command(name)?;
            Some((name, calls, usec))
        })
    }

    /// Calls of a command, and the microseconds that they took.
    pub fn command(&self, name: &str) -> Option<(f64, f64)> {
        let line = self.fields.get(&format!("cmdstat_{name}"))?;
        let mut numbers = line.split(',').filter_map(|pair| pair.split_once('=')?.1.parse().ok());
        Some((numbers.next()?, numbers.next()?))
    }

    /// By how much a counter has grown each second since `before`; 0 if it was reset.
    pub fn rate(&self, before: &Self, name: &str) -> f64 {
        let seconds = self.at.duration_since(before.at).as_secs_f64();
        let grown = self.number(name) - before.number(name);
        if seconds > 0.0 { grown.max(0.0) / seconds } else { 0.0 }
    }

    /// The part of reads that found their key since `before`, or since the start; None without reads.
    pub fn hit_ratio(&self, before: Option<&Self>) -> Option<f64> {
        let grown = |name| self.number(name) - before.map_or(0.0, |before| before.number(name));
        let (hits, misses) = (grown("keyspace_hits"), grown("keyspace_misses"));
        (hits >= 0.0 && misses >= 0.0 && hits + misses > 0.0).then(|| hits / (hits + misses))
    }
}
