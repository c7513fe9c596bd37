//! The options of a store: those of the engine, and those of the features. They are the only
//! configuration: the crate reads no environment variables and has no global settings.

mod addresses;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::options::value::parsed;
use spanlog_engine::options::{
    DeleteHours, DirectoryOptions, Durability, OnDamage, OptionKind, Options as EngineOptions,
    Placement, Quantifier, Thresholds,
};
use spanlog_engine::{store_options, values};

pub use addresses::AddressSet;

store_options! {
    /// The options for opening a [`Store`](crate::Store). Opening fails if a value is out of range;
    /// values are never clamped.
    ///
    /// ```
    /// use spanlog::{Options, Placement};
    /// let mut options = Options::new()
    ///     .directory("/mnt/a/log")
    ///     .directory("/mnt/b/log")
    ///     .placement(Placement::FreeSpace);
    /// options.set("retention", "24h")?;
    /// assert!(options.validate().is_ok());
    /// assert!(options.segment_size(100).validate().is_err());
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    Options;

    /// Whether several processes may have the store open for writing; all of them must set it. One
    /// of them serves the others, with its options, and another one takes over when it ends.
    shared: bool = "false";
    /// Time after which a call fails with the error `unresponsive` if the owner of a shared store
    /// has not answered.
    owner_timeout: Duration = "20s" from "100ms" to "1d";
    /// Whether delayed messages are delivered when they are due; otherwise they stay parked, and
    /// retention keeps the log from the first parked message on.
    deliver: bool = "true";
    /// The `peer_listen` addresses of all nodes of a replication group, separated by commas. The
    /// store follows the leader among them, until it is promoted itself.
    peers: Vec<String> = "none";
    /// Address of the HA port of a RocketMQ master, which the store follows until a node of its
    /// group is promoted.
    master: Option<String> = "none";
    /// Number of followers that must have a message before its append returns; more than 0 implies
    /// group durability.
    min_followers: u32 = "0" from "0" to "64";
    /// Time after which an append that waits for followers fails with the error `unreplicated`.
    replication_timeout: Duration = "10s" from "0ms" to "1d";
    /// Address on which the store serves its log to followers: an IP address and a port, or only a
    /// port on 127.0.0.1. Port 0 selects a free port.
    peer_listen: Option<SocketAddr> = "none";
    /// Time after which connecting to another node, the TLS handshake, a read or a write fails.
    peer_timeout: Duration = "5s" from "10ms" to "1d";
    /// IP addresses and networks from which `peer_listen` accepts connections, separated by commas.
    peer_allow: AddressSet = "127.0.0.0/8,::1";
    /// PEM file with the certificate chain of this node, valid for the host name or IP address by
    /// which others reach it. With `peer_key` and `peer_ca`, it enables mutual TLS between nodes.
    peer_cert: Option<PathBuf> = "none";
    /// PEM file with the private key of `peer_cert`.
    peer_key: Option<PathBuf> = "none";
    /// PEM file with the certificate authorities that sign the certificates of all nodes.
    peer_ca: Option<PathBuf> = "none";
    /// Those addresses of `peer_allow` from which a node with TLS also accepts plain connections,
    /// for RocketMQ slaves.
    peer_allow_plain: AddressSet = "none";
}

values! {
    for Options;
    Option<SocketAddr>: OptionKind::Text("a port, an IP address and a port, or none"),
        address_or_none;
    Option<String>: OptionKind::Text("HOST:PORT, or none"), host_or_none;
    Vec<String>: OptionKind::Text("HOST:PORT separated by ',', or none"), hosts_or_none;
    Option<PathBuf>: OptionKind::Text("a path, or none"), path_or_none;
    AddressSet: OptionKind::Text(addresses::FORM), parsed;
}

impl From<&Options> for EngineOptions {
    fn from(options: &Options) -> Self {
        macro_rules! copy {
            ($($name:ident),*) => { Self { $($name: options.$name.clone()),* } };
        }
        copy!(
            directories,
            placement,
            segment_size,
            key_index,
            durability,
            thresholds,
            clean_on,
            force_on,
            refuse_on,
            refuse_reads,
            retention,
            delete_hours,
            forced_clean,
            cold_after,
            move_rate,
            record_checksum,
            max_body,
            store_host,
            on_damage,
            allow_offline,
            adopt,
            read_only,
            create,
            background,
            delay_levels,
            queue_file_size,
            index_slots,
            index_entries,
            max_maps,
            prefault,
            checkpoint_interval,
            checkpoint_bytes,
            probe_interval,
            clean_interval,
            max_forced_per_round
        )
    }
}

impl Options {
    /// Checks that every value is in range. Opening a store does this too, and also checks that the
    /// directories exist and are distinct.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] for the first option that is out of range. The message contains its
    /// name, its value and the valid range.
    pub fn validate(&self) -> Result<()> {
        self.for_engine().validate()?;
        self.check_ranges()?;
        self.tls_files()?;
        if self.min_followers > 0 && self.peer_listen.is_none() && !self.read_only {
            let text = "option min_followers is set: it needs the option peer_listen";
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        Ok(())
    }

    /// Returns the thresholds of a directory: its own, or the store's.
    #[must_use]
    pub fn thresholds_of(&self, directory: &DirectoryOptions) -> Thresholds {
        directory.thresholds.unwrap_or(self.thresholds)
    }

    /// Returns the options of the engine.
    pub(crate) fn for_engine(&self) -> EngineOptions {
        self.into()
    }

    /// Returns these options with the lengths of the files that the engine has found.
    pub(crate) fn in_effect(&self, engine: &EngineOptions) -> Self {
        Self {
            segment_size: engine.segment_size,
            queue_file_size: engine.queue_file_size,
            index_slots: engine.index_slots,
            index_entries: engine.index_entries,
            ..self.clone()
        }
    }

    /// Returns true if the store connects to other nodes or accepts their connections.
    pub(crate) fn replicates(&self) -> bool {
        !self.read_only && (self.peer_listen.is_some() || self.has_source())
    }

    /// Returns true if the options name a node that the store may follow.
    pub(crate) fn has_source(&self) -> bool {
        !self.peers.is_empty() || self.master.is_some()
    }

    /// Returns the certificate, the key and the authorities for TLS. Fails if only some are set.
    pub(crate) fn tls_files(&self) -> Result<Option<[&Path; 3]>> {
        let text = "options peer_cert, peer_key and peer_ca must be set together";
        match [&self.peer_cert, &self.peer_key, &self.peer_ca].map(Option::as_deref) {
            [Some(cert), Some(key), Some(ca)] => Ok(Some([cert, key, ca])),
            [None, None, None] => Ok(None),
            _ => Err(Error::new(ErrorKind::Invalid, text)),
        }
    }
}

/// Checks that a shared store or queue may start threads.
pub(crate) fn check_shared(shared: bool, background: bool) -> Result<()> {
    let text = "option background is false: it must be true if the option shared is set";
    if shared && !background { Err(Error::new(ErrorKind::Invalid, text)) } else { Ok(()) }
}

fn address_or_none(text: &str) -> Option<Option<SocketAddr>> {
    let local = || Some((Ipv4Addr::LOCALHOST, parsed(text)?).into());
    if text == "none" { Some(None) } else { parsed(text).or_else(local).map(Some) }
}

fn path_or_none(text: &str) -> Option<Option<PathBuf>> {
    (!text.is_empty()).then(|| (text != "none").then(|| text.into()))
}

/// Parses `HOST:PORT`, or a port on 127.0.0.1. Names are resolved for each connection.
fn host_and_port(text: &str) -> Option<String> {
    let (host, port) = text.trim().rsplit_once(':').unwrap_or(("127.0.0.1", text.trim()));
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]%".contains(&byte);
    let port = parsed::<u16>(port).filter(|_| !host.is_empty() && host.bytes().all(is_valid))?;
    Some(format!("{host}:{port}"))
}

fn host_or_none(text: &str) -> Option<Option<String>> {
    if text == "none" { Some(None) } else { host_and_port(text).map(Some) }
}

fn hosts_or_none(text: &str) -> Option<Vec<String>> {
    if text == "none" { Some(Vec::new()) } else { text.split(',').map(host_and_port).collect() }
}

#[cfg(test)]
#[path = "options_tests.rs"]
mod tests;
