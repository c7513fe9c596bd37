//! The command-line options that `spanlog serve` and the RocketMQ broker share.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use spanlog::quantity::parse_duration;
use spanlog::{Error, ErrorKind, Options, Result};

/// How a node reaches etcd, and how the other nodes reach it.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Automatic failover", about = None, long_about = None)]
pub struct EtcdArgs {
    /// Client URLs of the members of etcd, separated by commas. Needs --group and --peer-listen
    #[arg(long, value_name = "URLS", value_delimiter = ',')]
    pub etcd: Vec<String>,
    /// Address at which the other nodes reach this one, and its name [default: --peer-listen]
    #[arg(long, value_name = "HOST:PORT", requires = "etcd", value_parser = parse_address)]
    pub advertise: Option<String>,
    /// Time after which a silent node has failed, in whole seconds
    #[arg(long, value_name = "DURATION", default_value = "3s", requires = "etcd",
        value_parser = parse_lease)]
    pub lease: Duration,
    /// Certificate authorities of etcd (PEM), for https URLs
    #[arg(long, value_name = "FILE", requires = "etcd")]
    pub etcd_ca: Option<PathBuf>,
    /// Client certificate for etcd (PEM)
    #[arg(long, value_name = "FILE", requires_all = ["etcd_ca", "etcd_key"])]
    pub etcd_cert: Option<PathBuf>,
    /// Private key of the client certificate (PEM)
    #[arg(long, value_name = "FILE", requires = "etcd_cert")]
    pub etcd_key: Option<PathBuf>,
    /// User of etcd
    #[arg(long, value_name = "NAME", requires_all = ["etcd", "etcd_password_file"])]
    pub etcd_user: Option<String>,
    /// File whose first line is the password of the user
    #[arg(long, value_name = "FILE", requires = "etcd_user")]
    pub etcd_password_file: Option<PathBuf>,
    /// Start of all keys
    #[arg(long, value_name = "PREFIX", default_value = "/spanlog", requires = "etcd")]
    pub etcd_prefix: String,
}

impl EtcdArgs {
    /// Returns true if the store is to be a node of a group.
    #[must_use]
    pub fn is_given(&self) -> bool {
        !self.etcd.is_empty()
    }

    /// Returns the name of the group, if the options are those of a node.
    pub(crate) fn group<'a>(&self, options: &'a Options) -> Result<&'a str> {
        let (Some(group), Some(listen)) = (&options.group, options.peer_listen) else {
            return Err(invalid("--etcd needs --group and --peer-listen"));
        };
        if group.contains('/') {
            return Err(invalid(format!("invalid group {group}: expected a name without '/'")));
        }
        if options.read_only {
            return Err(invalid("--etcd cannot be used with --read-only"));
        }
        if self.advertise.is_none() && listen.ip().is_unspecified() {
            return Err(invalid(format!(
                "other nodes cannot connect to {listen}: use --advertise"
            )));
        }
        Ok(group)
    }
}

pub fn invalid(text: impl Into<String>) -> Error {
    Error::new(ErrorKind::Invalid, text)
}

fn parse_address(text: &str) -> Result<String> {
    let is_port = |port: &str| port.parse::<u16>().is_ok_and(|port| port > 0);
    match text.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && is_port(port) => Ok(text.to_owned()),
        _ => Err(invalid("expected HOST:PORT")),
    }
}

fn parse_lease(text: &str) -> Result<Duration> {
    let lease = parse_duration(text)?;
    match lease.as_secs() {
        1..=3600 if lease.subsec_millis() == 0 => Ok(lease),
        _ => Err(invalid("expected whole seconds from 1s to 1h")),
    }
}
