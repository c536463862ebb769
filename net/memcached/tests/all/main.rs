//! These tests drive the translator through its public interface, with a scripted server behind it.

mod support;

mod binary;
mod injection;
mod limits;
mod meta;
mod operations;
mod text;
