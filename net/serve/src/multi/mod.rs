//! This module runs commands over several slots or lanes. A command locks slots or claims keys (`net/locks`). If its keys
//! belong to several lanes, one lane coordinates it (`coordinator`). The module also implements transactions
//! (`transaction`, `queue`, `split`), SCAN over all lanes (`scan`), and bulk commands, which have very many keys (`bulk`, `one_slot`).
//!
//! One lane coordinates a command over several lanes, usually the lane of its connection (`docs/decisions/locks.md`).
//! The command runs there on a scratch store that holds only its keys. MSET usually needs none, because its pairs
//! travel in the messages that unlock its keys.

pub mod bulk;
mod bulk_check;
pub mod bulk_commands;
pub mod bulk_replies;
pub mod coordinator;
pub mod offered;
pub mod one_slot;
pub mod queue;
pub mod recheck;
pub mod scan;
pub mod slot_access;
pub mod split;
pub mod transaction;
