//! This module describes the data and the requests for which a plan is made.

/// What a class sends to other regions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegionMode {
    Local,
    Invalidate,
    Copy,
}

#[derive(Debug)]
pub struct Workload {
    /// The items that each region holds.
    pub items: f64,
    pub key_bytes: usize,
    pub value_bytes: usize,
    pub expiring_share: f64,
    /// The requests per second in all regions together.
    pub requests: f64,
    pub write_share: f64,
    pub pipeline_depth: f64,
    /// Whether clients send each request to the lane of its key.
    pub has_cluster_clients: bool,
    pub region_mode: RegionMode,
    /// None if the keys' class does not compress.
    pub compression_ratio: Option<f64>,
    /// The share of the reads that need the disk. None means that all items are read equally often.
    pub cold_read_share: Option<f64>,
}
