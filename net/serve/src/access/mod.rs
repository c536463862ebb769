//! This module applies ACL users to connections. The rules themselves are in `engine/access`, and the
//! current table is in the settings.

pub mod check;
pub mod credentials;
pub mod for_threads;
pub mod log;
pub mod login;
pub mod logins;
pub mod misspelt;
pub mod relay;
pub mod review;
pub mod waiting;
