//! Blocking TCP connections between the nodes of a replication group, with optional mutual TLS.

mod endpoint;
mod stream;
mod tcp;
#[cfg_attr(not(feature = "tls"), path = "without_tls.rs")]
mod tls;

pub use endpoint::Network;
pub use stream::Stream;
