//! The TLS configuration of a node.

use crate::error::{Error, ErrorKind, Result};
use crate::options::Options;

/// The certificates of a node.
#[derive(Debug)]
pub enum Tls {}

impl Tls {
    /// Returns `None` if TLS is not configured.
    pub fn load(options: &Options) -> Result<Option<Self>> {
        let text = "option peer_cert is set, but spanlog was built without the feature tls";
        options.peer_cert.as_ref().map_or(Ok(None), |_| Err(Error::new(ErrorKind::Invalid, text)))
    }
}
