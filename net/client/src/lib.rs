//! This crate is a blocking RESP client. `ringlane import`, `ping` and `top` use it, as do the tools in `perf` and the
//! tests. It never reconnects, follows no redirects, and sends only the commands that its caller asks for.

mod connection;
mod endpoint;
mod error;
mod reader;
mod socket;
#[cfg(feature = "tls")]
mod tls;
mod values;

pub use connection::{Connection, Login, Pipeline};
pub use endpoint::{Endpoint, Stream, connect_tcp};
pub use error::Error;
pub use reader::ReplyReader;
pub use socket::Socket;
pub use values::{accepted, bytes, elements, number};
