//! The options of a store: those of the engine, and those of the features. They are the only
//! configuration: the crate reads no environment variables and has no global settings.

mod addresses;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use spanlog_engine::directory::Policy;
use spanlog_engine::disk::{Disk, OsDisk};
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::files::with_remedy;
use spanlog_engine::options::value::parsed;
use spanlog_engine::options::{
    Compression, DeleteHours, Durability, OnDamage, OptionKind, Options as EngineOptions,
    Placement, Quantifier, Redundancy, Table, Thresholds,
};
use spanlog_engine::{store_options, values};

#[cfg(any(doc, test))]
use spanlog_engine::options::DirectoryOptions;

pub use addresses::AddressSet;

store_options! {
    /// The options for opening a [`Store`](crate::Store). Opening fails if a value is out of range;
    /// values are never clamped.
    ///
    /// Most options are [saved](crate::config::OptionScope) with the store. One that is not *given*
    /// has its saved value, and one that is given changes it. An option is given if its setter or
    /// [`Options::set`] was called, or if its field does not have the default value.
    ///
    /// ```
    /// use spanlog::config::Placement;
    /// use spanlog::Options;
    /// let mut options = Options::new()
    ///     .directory("/mnt/a/log")
    ///     .directory("/mnt/b/log")
    ///     .placement(Placement::FreeSpace);
    /// options.set("retention", "24h")?;
    /// assert!(options.validate().is_ok());
    /// assert!(options.segment_size(100).validate().is_err());
    /// # Ok::<(), spanlog::Error>(())
    /// ```
    #[non_exhaustive]
    Options;

    /// Time after which a call fails with the error `unresponsive` if the owner of a shared store
    /// has not answered.
    owner_timeout: Duration = "20s" from "100ms" to "1d" in Opening;
    /// Whether delayed messages are delivered when they are due; otherwise they stay parked, and
    /// retention keeps the log from the first parked message on.
    deliver: bool = "true" in Opening;
    /// Whether `advance_clock` is allowed, with which tests skip delays.
    test_clock: bool = "false" in Opening;
    /// Name of the replication group of which the store is a member. It refuses appends until the
    /// group makes it the leader. `spanlog serve --etcd` connects it with the group.
    group: Option<String> = "none" in Opening;
    /// Address of a leader without a group, which the store follows until it is promoted.
    leader: Option<String> = "none" in Opening;
    /// Address of the HA port of a RocketMQ master, which the store follows until it is promoted.
    master: Option<String> = "none" in Opening;
    /// Number of followers that must have a message before its append returns; more than 0 implies
    /// group durability.
    min_followers: u32 = "0" from "0" to "64" in Opening;
    /// Time after which an append that waits for followers fails with the error `unreplicated`.
    replication_timeout: Duration = "10s" from "0ms" to "1d" in Opening;
    /// Address on which the store serves its log to followers: an IP address and a port, or only a
    /// port on 127.0.0.1. Port 0 selects a free port.
    peer_listen: Option<SocketAddr> = "none" in Opening;
    /// Time after which connecting to another node, the TLS handshake, a read or a write fails.
    peer_timeout: Duration = "5s" from "10ms" to "1d" in Opening;
    /// PEM file with the certificate chain of this node, valid for the host name or IP address by
    /// which others reach it. With `peer_key` and `peer_ca`, it enables mutual TLS between nodes.
    peer_cert: Option<PathBuf> = "none" in Opening;
    /// PEM file with the private key of `peer_cert`.
    peer_key: Option<PathBuf> = "none" in Opening;
    /// PEM file with the certificate authorities that sign the certificates of all nodes.
    peer_ca: Option<PathBuf> = "none" in Opening;
    /// IP addresses and networks, separated by commas, that `peer_listen` serves without TLS and
    /// without authentication: nodes and RocketMQ slaves. Every user there can read the whole log.
    peer_allow_plain: AddressSet = "none" in Opening;
}

values! {
    for Options;
    Option<SocketAddr>: OptionKind::Text("a port, an IP address and a port, or none"),
        address_or_none, |address: &Self| or_none(address.as_ref());
    Option<String>: OptionKind::Text("a name or HOST:PORT, or none"), name_or_none,
        |name: &Self| or_none(name.as_ref());
    Option<PathBuf>: OptionKind::Text("a path, or none"), path_or_none,
        |path: &Self| or_none(path.as_deref().map(Path::display));
    AddressSet: OptionKind::Text(addresses::FORM), parsed, Self::to_string;
}

impl From<&Options> for EngineOptions {
    fn from(options: &Options) -> Self {
        macro_rules! copy {
            ($($name:ident),*) => { Self { $($name: options.$name.clone()),* } };
        }
        copy!(
            directories,
            given,
            placement,
            redundancy,
            segment_size,
            key_index,
            durability,
            capacity,
            thresholds,
            clean_on,
            force_on,
            refuse_on,
            refuse_reads,
            retention,
            delete_hours,
            forced_clean,
            id_window,
            cold_after,
            move_rate,
            scrub_interval,
            record_checksum,
            compression,
            max_body,
            store_host,
            on_damage,
            allow_offline,
            adopt,
            read_only,
            create,
            background,
            delay_levels,
            shared,
            queue_file_size,
            index_slots,
            index_entries,
            zero_copy,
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
        self.check_replication()
    }

    fn check_replication(&self) -> Result<()> {
        let invalid = |text: &str| Err(Error::new(ErrorKind::Invalid, text));
        let has_tls = self.tls_files()?.is_some();
        if [&self.group, &self.leader, &self.master].into_iter().flatten().count() > 1 {
            return invalid("options group, leader and master exclude each other");
        }
        if let Some(text) = self.leader.as_ref().or(self.master.as_ref())
            && host_and_port(text).is_none()
        {
            return invalid(&format!("option leader or master is {text:?}: it must be HOST:PORT"));
        }
        if self.read_only {
            return Ok(());
        }
        if (self.min_followers > 0 || self.group.is_some()) && self.peer_listen.is_none() {
            return invalid("options min_followers and group need the option peer_listen");
        }
        if self.peer_listen.is_some() && !has_tls && self.peer_allow_plain == AddressSet::default()
        {
            return invalid(
                "option peer_listen needs peer_cert, peer_key and peer_ca; or peer_allow_plain, \
                 to serve the log without authentication",
            );
        }
        Ok(())
    }

    /// Returns the address of the leader or master that the options name.
    #[cfg(feature = "replication")]
    pub(crate) fn source(&self) -> Option<String> {
        host_and_port(self.leader.as_ref().or(self.master.as_ref())?)
    }

    /// Returns the options that are saved with the store at `root`, without opening it. Returns
    /// `None` if there is no store, or if it has none yet.
    ///
    /// # Errors
    /// `Corrupt`, `Version` or `Io` if their file cannot be used.
    pub fn saved(root: impl AsRef<Path>) -> Result<Option<Self>> {
        saved_options(&OsDisk::for_store(&root)?, root.as_ref()).map_err(with_remedy)
    }

    /// Returns options that do not share the store, whatever is saved, and do not change that.
    #[must_use]
    pub fn exclusive(mut self) -> Self {
        self.shared = false;
        self.given.mark("shared", false);
        self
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
        let has_source = self.leader.is_some() || self.master.is_some();
        !self.read_only && (self.peer_listen.is_some() || has_source)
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

/// Returns the options that are saved at `root`, if there are any.
pub(crate) fn saved_options<T: Table>(disk: &dyn Disk, root: &Path) -> Result<Option<T>> {
    Policy::read::<T>(disk, root)?.map(|policy| policy.complete(&T::default())).transpose()
}

/// Sets the option `shared` to its saved value unless it is given. Opening reports any error.
pub(crate) fn share_as_saved(disk: &dyn Disk, root: &Path, options: &mut Options) {
    if options.marks().of("shared").is_none()
        && !options.shared
        && let Ok(Some(saved)) = saved_options::<Options>(disk, root)
        && saved.shared
    {
        options.shared = true;
        options.marks_mut().mark("shared", false);
    }
}

/// Returns `options` with the values that are saved at `root` now, given or not. A process that
/// cannot read them keeps `options`.
pub(crate) fn with_saved<T: Table>(disk: &dyn Disk, root: &Path, options: &T) -> T {
    let saved = Policy::read::<T>(disk, root).ok().flatten();
    let changed = saved.and_then(|policy| options.with_settings(&policy.settings).ok());
    changed.unwrap_or_else(|| options.clone())
}

/// Checks that a shared store may start threads.
pub(crate) fn check_shared(shared: bool, background: bool) -> Result<()> {
    let text = "option background is false: it must be true if the option shared is set";
    if shared && !background { Err(Error::new(ErrorKind::Invalid, text)) } else { Ok(()) }
}

fn or_none(value: Option<impl ToString>) -> String {
    value.map_or("none".into(), |value| value.to_string())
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
    if host.is_empty() || !host.bytes().all(is_name_byte) {
        return None;
    }
    let port = parsed::<u16>(port)?;
    Some(format!("{host}:{port}"))
}

fn name_or_none(text: &str) -> Option<Option<String>> {
    let is_valid = (1..=255).contains(&text.len()) && text.bytes().all(is_name_byte);
    is_valid.then(|| (text != "none").then(|| text.to_owned()))
}

fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b".-_:[]%".contains(&byte)
}

#[cfg(test)]
#[path = "options_tests.rs"]
mod tests;
