//! These integration tests talk to a real server through its ports.

mod support;

mod admin;
mod blocking;
mod caching;
mod clocks;
mod collisions;
mod connections;
mod counters;
mod differential;
mod handshakes;
mod heavy;
mod hostile;
mod inbox;
mod long;
mod main_port;
mod metrics;
mod nodes;
mod offload;
mod pipelines;
mod pubsub;
mod pushes;
mod script_scans;
mod scripts;
mod sort;
mod tracking;
mod transactions;
mod undeclared_keys;
