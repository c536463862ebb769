//! This module holds the connections of a lane: their input, their replies, and the reasons why each may have to wait.

pub mod connection;
pub mod departure;
pub mod description;
pub mod dials;
pub mod input;
pub mod parked;
pub mod replies;
pub mod role_check;
pub mod role_port;
pub mod settling;
pub mod upstream;
