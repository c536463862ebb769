//! This module connects the features to the store. Each is a crate that knows the entries, but no other feature.
mod caching;
mod cold;
mod compression;
mod regions;
