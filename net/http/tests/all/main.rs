//! The HTTP API of a real server.

mod support;

mod access;
mod alerts;
mod bad_input;
mod budget;
mod cache;
mod caching;
mod commands;
mod conditions;
mod console;
mod isolation;
mod origins;
mod uploads;
mod upstash;
