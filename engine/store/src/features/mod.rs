//! This module connects the features to the store. Each is a crate that knows the entries, but no other feature.
//!
//! Callers read a feature through its view, as in `store.regions().summaries(shard)`. Changes go through the store, and
//! so do the reads that need the entries.
mod caching;
mod cold;
mod compression;
mod regions;
