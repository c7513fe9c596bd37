//! Converts the configuration file of a RocketMQ broker to the root and options of a store. Names
//! and defaults are those of RocketMQ's `MessageStoreConfig` and `BrokerConfig`.
//!
//! Like a broker, this accepts nearly any value: one that a broker cannot parse keeps the default,
//! and one that is out of range is clamped, both with a warning. Unrelated keys are ignored, since
//! a broker has hundreds. `ignored.rs` lists those that deserve a warning.

mod ignored;

use std::fs::{self, File};
use std::net::ToSocketAddrs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use spanlog::config::{DeleteHours, DirectoryOptions, Role};
use spanlog::{Durability, Error, ErrorKind, Options};

use crate::failure::{Failure, Outcome};
use crate::input::read_whole;
use crate::properties::{self, Property};
use crate::spelling::VERBATIM;

/// The store described by a configuration file.
#[derive(Clone, Debug)]
pub struct Conf {
    /// Root directory.
    pub root: PathBuf,
    /// Options for opening it.
    pub options: Options,
    /// The directories in which a broker looks for segments.
    pub searched: Vec<PathBuf>,
}

/// The values read so far.
#[derive(Debug, Default)]
struct Values {
    root: Option<PathBuf>,
    writable: Vec<PathBuf>,
    /// The entries of `storePathCommitLog` for a broker, which only splits it at commas.
    listed: Vec<PathBuf>,
    /// Whether `storePathCommitLog` has a comma.
    is_list: bool,
    retiring: Vec<PathBuf>,
    is_sync: bool,
    interval_ms: Option<u64>,
    options: Options,
}

/// Why a value is not used as it is.
#[derive(Debug)]
enum Problem {
    /// The default stays in effect, as in a broker. The text describes what was expected.
    Ignored(&'static str),
    /// This value is used instead.
    Replaced(String),
    /// The store cannot be opened. The text describes what was expected.
    Refused(String),
}

/// Sets a value, which may be followed by whitespace.
type Setter = fn(&mut Values, &str) -> Result<(), Problem>;
type Key = &'static str;

/// RocketMQ stores file and message sizes as signed 32-bit integers.
const MAX_SIZE: u32 = i32::MAX.unsigned_abs();

/// The default of `mappedFileSizeCommitLog`.
const SEGMENT_BYTES: u64 = 1 << 30;

/// The default of `maxHashSlotNum`.
pub const INDEX_SLOTS: u32 = 5_000_000;

/// The default of `maxIndexNum`.
pub const INDEX_ENTRIES: u32 = 20_000_000;

const DAY_MS: u32 = 24 * 60 * 60 * 1000;

/// The supported keys and their setters.
const KEYS: [(Key, Setter); 25] = [
    ("storePathRootDir", |values, text| match text.trim() {
        "" => Err(Problem::Refused("a path".into())),
        path => set(&mut values.root, Some(path.into())),
    }),
    ("storePathCommitLog", |values, text| {
        values.is_list = text.contains(',');
        values.listed = text.split(',').map(|entry| entry.trim().into()).collect();
        set(&mut values.writable, paths(text)?)
    }),
    ("readOnlyCommitLogStorePaths", |values, text| set(&mut values.retiring, paths(text)?)),
    ("mappedFileSizeCommitLog", |values, text| {
        number(text, 4096..=MAX_SIZE, |len| values.options.segment_size = len.into())
    }),
    ("mappedFileSizeConsumeQueue", |values, text| {
        // Round up to a multiple of the entry size, as the broker does.
        let slot = &mut values.options.queue_file_size;
        number(text, 20..=MAX_SIZE - 20, |len| *slot = len.next_multiple_of(20).into())
    }),
    ("flushDiskType", |values, text| match text.trim() {
        "ASYNC_FLUSH" => Ok(()),
        "SYNC_FLUSH" => set(&mut values.is_sync, true),
        _ => Err(Problem::Ignored("ASYNC_FLUSH or SYNC_FLUSH")),
    }),
    ("flushIntervalCommitLog", |values, text| {
        number(text, 1..=DAY_MS, |ms| values.interval_ms = Some(ms.into()))
    }),
    ("fileReservedTime", |values, text| {
        let slot = &mut values.options.retention;
        number(text, 0..=MAX_SIZE, |hours| *slot = Duration::from_secs(3600) * hours)
    }),
    ("deleteWhen", |values, text| hours(text, &mut values.options.delete_hours)),
    ("diskMaxUsedSpaceRatio", |values, text| {
        percent(text, 10..=95, &mut values.options.thresholds.clean)
    }),
    ("diskSpaceCleanForciblyRatio", |values, text| {
        percent(text, 30..=85, &mut values.options.thresholds.force)
    }),
    ("diskSpaceWarningLevelRatio", |values, text| {
        percent(text, 35..=90, &mut values.options.thresholds.refuse)
    }),
    ("cleanFileForciblyEnable", |values, text| boolean(text, &mut values.options.forced_clean)),
    ("deleteFileBatchMax", |values, text| {
        number(text, 1..=MAX_SIZE, |count| values.options.max_forced_per_round = count)
    }),
    ("cleanResourceInterval", |values, text| {
        let slot = &mut values.options.clean_interval;
        number(text, 10..=DAY_MS, |ms| *slot = Duration::from_millis(ms.into()))
    }),
    ("messageIndexEnable", |values, text| boolean(text, &mut values.options.key_index)),
    ("maxHashSlotNum", |values, text| {
        number(text, 1..=MAX_SIZE / 4 - 100, |count| values.options.index_slots = Some(count))
    }),
    ("maxIndexNum", |values, text| {
        number(text, 2..=MAX_SIZE / 20 - 100, |count| values.options.index_entries = Some(count))
    }),
    ("maxMessageSize", |values, text| {
        number(text, 1..=MAX_SIZE, |len| values.options.max_body = len.into())
    }),
    ("enabledAppendPropCRC", |values, text| boolean(text, &mut values.options.record_checksum)),
    // A broker does not start with invalid levels either.
    ("messageDelayLevel", |values, text| {
        let expected = "1 to 64 delays such as 5s, 1m, 2h or 7d, separated by spaces";
        values.options.set("delay_levels", text).map_err(|_| Problem::Refused(expected.into()))
    }),
    ("brokerIP1", |values, text| {
        // The name may only be known in the broker's container.
        let found = (text.trim(), 0).to_socket_addrs().ok().and_then(|mut found| found.next());
        let found = found.ok_or(Problem::Ignored("an IP address or a resolvable host name"))?;
        values.options.store_host.set_ip(found.ip());
        Ok(())
    }),
    ("listenPort", |values, text| {
        let host = &mut values.options.store_host;
        number(text, 1..=65_535, |port| host.set_port(port.try_into().expect("it was clamped")))
    }),
    // DLedger keeps its log in another place, so opening would create a second, empty store.
    ("enableDLegerCommitLog", |_, text| {
        if text.eq_ignore_ascii_case("true") {
            return Err(Problem::Refused("false: DLedger commit logs are not supported".into()));
        }
        boolean(text, &mut false)
    }),
    ("storeType", |values, text| match text.trim().to_ascii_lowercase().as_str() {
        "default" => Ok(()),
        "defaultrocksdb" => {
            // The consume queue files do not match those in RocksDB, which may also contain offsets
            // of messages that are no longer in the log.
            log::warn!(
                "the broker keeps its consume queues in RocksDB: opening the store read-only"
            );
            set(&mut values.options.read_only, true)
        }
        _ => Err(Problem::Ignored("default or defaultRocksDB")),
    }),
];

fn set<T>(slot: &mut T, value: T) -> Result<(), Problem> {
    *slot = value;
    Ok(())
}

/// Other broker keys that resemble one of the above. They are not reported as typos.
const LOOK_ALIKES: [&str; 2] = ["brokerIP2", "brokerId"];

impl Conf {
    /// Reads a configuration file.
    ///
    /// # Errors
    /// `other` if it cannot be read; `invalid`, with line, key and value, if it describes no
    /// store that can be opened.
    pub fn read(path: &Path) -> Outcome<Self> {
        let bytes = File::open(path)
            .and_then(read_whole)
            .map_err(|error| Failure::file("read the configuration", path, &error))?;
        Ok(Self::parse(&bytes, path)?)
    }

    /// Parses the content of the file `path`.
    pub fn parse(bytes: &[u8], path: &Path) -> spanlog::Result<Self> {
        let bytes = strip_byte_order_mark(bytes, path);
        let fault = |(line, what)| invalid(path, format!("line {line}: {what}"));
        let mut values =
            Values { options: Options::new().segment_size(SEGMENT_BYTES), ..Values::default() };
        let properties = properties::parse(bytes).map_err(fault)?;
        for (at, property) in properties.iter().enumerate() {
            let Property { key, line, .. } = property;
            let again = properties[at + 1..].iter().find(|later| later.key == *key);
            let warning = match (KEYS.iter().find(|row| row.0 == key), again) {
                (Some((_, setter)), None) => values.apply(*setter, property, path)?,
                (Some(_), Some(again)) => {
                    Some(format!("{key} is overridden in line {}", again.line))
                }
                (None, None) => ignored::warning(property).or_else(|| typo(key)),
                (None, Some(_)) => None,
            };
            warning.inspect(|text| warn(path, &format!("line {line}: {text}")));
        }
        values.finish(path)
    }
}

impl Values {
    /// Sets a value. Returns a warning if it is probably not what its author meant.
    fn apply(
        &mut self,
        setter: Setter,
        property: &Property,
        path: &Path,
    ) -> spanlog::Result<Option<String>> {
        let Property { key, value, line, .. } = property;
        let outcome = setter(self, value);
        if let Ok(()) | Err(Problem::Replaced(_)) = outcome {
            self.mark_given(key)?;
        }
        let remark = match outcome {
            Ok(()) => suspicion(property),
            Err(Problem::Ignored(expected)) => {
                Some(format!("using the default, because it is not {expected}"))
            }
            Err(Problem::Replaced(other)) => Some(format!("using {other}")),
            Err(Problem::Refused(expected)) => {
                let text = format!("line {line}: {key} is {value:?}: it must be {expected}");
                return Err(invalid(path, text));
            }
        };
        Ok(remark.map(|remark| format!("{key} is {value:?}: {remark}")))
    }

    /// Makes the option of `key` count as given. Otherwise a value that equals the default would
    /// not replace a saved one.
    fn mark_given(&mut self, key: &str) -> spanlog::Result<()> {
        let (name, prefix) = match key {
            "fileReservedTime" => ("retention", ""),
            "deleteWhen" => ("delete_hours", ""),
            "diskMaxUsedSpaceRatio" => ("thresholds", "clean:"),
            "diskSpaceCleanForciblyRatio" => ("thresholds", "force:"),
            "diskSpaceWarningLevelRatio" => ("thresholds", "refuse:"),
            "cleanFileForciblyEnable" => ("forced_clean", ""),
            "deleteFileBatchMax" => ("max_forced_per_round", ""),
            "cleanResourceInterval" => ("clean_interval", ""),
            "messageIndexEnable" => ("key_index", ""),
            "maxMessageSize" => ("max_body", ""),
            "enabledAppendPropCRC" => ("record_checksum", ""),
            _ => return Ok(()),
        };
        let text = self.options.get(name).expect("the option exists");
        let parts: Vec<_> = text.split(',').filter(|part| part.starts_with(prefix)).collect();
        self.options.set(name, &parts.join(","))
    }

    fn finish(mut self, path: &Path) -> spanlog::Result<Conf> {
        let root = match self.root.take() {
            Some(root) => root,
            None => default_root(path)?,
        };
        let searched = self.searched(&root);
        self.set_directories(&root);
        self.set_durability();
        self.set_index();
        Ok(Conf { root, options: self.options, searched })
    }

    fn searched(&self, root: &Path) -> Vec<PathBuf> {
        match (self.writable.is_empty(), self.is_list) {
            (true, _) => vec![root.join("commitlog")],
            (false, false) => self.listed.clone(),
            (false, true) => [&self.listed[..], &self.retiring].concat(),
        }
    }

    /// Sets the directories from the two path lists. A path in both lists takes no new segments, as
    /// in a broker. A broker ignores the read-only paths unless there are several writable ones;
    /// here they are always used.
    fn set_directories(&mut self, root: &Path) {
        if self.writable.is_empty() && !self.retiring.is_empty() {
            self.writable.push(root.join("commitlog"));
        }
        let retiring = std::mem::take(&mut self.retiring);
        let mut named: Vec<PathBuf> = Vec::new();
        let resolved = |path: &PathBuf| path.canonicalize().unwrap_or_else(|_| path.clone());
        let no_new: Vec<_> = retiring.iter().map(resolved).collect();
        let writable = self.writable.drain(..).filter(|path| !no_new.contains(&resolved(path)));
        let rows: Vec<_> = writable
            .map(|path| (path, Role::ReadWrite))
            .chain(retiring.iter().map(|path| (path.clone(), Role::Retiring)))
            .collect();
        for (path, role) in rows {
            if !named.contains(&path) {
                named.push(path.clone());
                self.options.directories.push(DirectoryOptions::new(path).role(role));
            }
        }
    }

    fn set_durability(&mut self) {
        if self.is_sync {
            self.options.durability = Durability::Group;
        } else if let Durability::Async { interval, .. } = &mut self.options.durability {
            *interval = self.interval_ms.map_or(*interval, Duration::from_millis);
        }
    }

    /// Sets the size of key index files. In a broker it does not depend on the segment size.
    fn set_index(&mut self) {
        let options = &mut self.options;
        let is_usual = options.segment_size == SEGMENT_BYTES
            && options.index_slots.is_none()
            && options.index_entries.is_none();
        if !is_usual {
            options.index_slots.get_or_insert(INDEX_SLOTS);
            options.index_entries.get_or_insert(INDEX_ENTRIES);
        }
    }
}

/// Returns a warning if an unknown key resembles a supported one.
fn typo(key: &str) -> Option<String> {
    let plain: String = key.chars().filter(char::is_ascii_graphic).collect();
    let is_similar = |row: &&(Key, Setter)| strsim::osa_distance(row.0, &plain) <= 2;
    let (known, _) = KEYS.iter().find(is_similar).filter(|_| !LOOK_ALIKES.contains(&&*plain))?;
    Some(format!("ignoring unknown key {}, did you mean {known}?", key.escape_default()))
}

/// Returns why a valid value may differ from what an editor shows.
fn suspicion(property: &Property) -> Option<String> {
    if property.has_non_ascii {
        return Some("a broker reads non-ASCII bytes as Latin-1; use \\uXXXX instead".into());
    }
    let invisible = property.value.chars().find(|&c| c != '\t' && is_invisible(c))?;
    Some(format!("it contains the invisible character U+{:04X}", u32::from(invisible)))
}

fn is_invisible(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{a0}' | '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{feff}')
        || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2064}')
}

/// Removes a byte order mark, which some editors add. Java treats it as part of the first key.
fn strip_byte_order_mark<'a>(bytes: &'a [u8], path: &Path) -> &'a [u8] {
    let Some(rest) = bytes.strip_prefix(b"\xEF\xBB\xBF") else { return bytes };
    warn(path, "ignoring a byte order mark; the broker ignores the whole first line");
    rest
}

fn warn(path: &Path, text: &str) {
    log::warn!(target: VERBATIM, "{}: {text}", path.display());
}

fn invalid(path: &Path, text: String) -> Error {
    Error::new(ErrorKind::Invalid, text).at(path)
}

/// Returns RocketMQ's default root, `~/store`. If it does not exist or is empty, warns that the
/// configuration file does not set the root, because the store will not be found there.
fn default_root(path: &Path) -> spanlog::Result<PathBuf> {
    let missing = || invalid(path, "storePathRootDir is missing".into());
    let root = std::env::home_dir().ok_or_else(missing)?.join("store");
    if !fs::read_dir(&root).is_ok_and(|mut entries| entries.next().is_some()) {
        let root = root.display();
        warn(path, &format!("storePathRootDir is not set, using RocketMQ's default {root}"));
    }
    Ok(root)
}

/// Parses a list of paths. Trailing commas are accepted: RocketMQ's documentation recommends one.
fn paths(text: &str) -> Result<Vec<PathBuf>, Problem> {
    if text.trim_matches([',', ' ', '\t']).is_empty() {
        return Ok(Vec::new());
    }
    let entries = DirectoryOptions::new(text.trim()).split(&Path::is_dir);
    let refused = |error: Error| Problem::Refused(format!("a list of paths: {}", error.message()));
    Ok(entries.map_err(refused)?.into_iter().map(|entry| entry.path).collect())
}

/// Calls `set` with the nearest number in `range`. Java parses no number that whitespace follows.
fn number(text: &str, range: RangeInclusive<u32>, set: impl FnOnce(u32)) -> Result<(), Problem> {
    let expected = "a whole number below 2^31 with nothing after it";
    let given: i32 = text.parse().map_err(|_| Problem::Ignored(expected))?;
    let number = given.max(0).unsigned_abs().clamp(*range.start(), *range.end());
    set(number);
    if i64::from(number) != i64::from(given) {
        return Err(Problem::Replaced(format!("{number}, the nearest valid value")));
    }
    Ok(())
}

fn percent(text: &str, range: RangeInclusive<u32>, ratio: &mut f64) -> Result<(), Problem> {
    number(text, range, |percent| *ratio = f64::from(percent) / 100.0)
}

/// Java reads every other text than `true` as false.
fn boolean(text: &str, flag: &mut bool) -> Result<(), Problem> {
    *flag = text.eq_ignore_ascii_case("true");
    if !*flag && !text.trim().eq_ignore_ascii_case("false") {
        return Err(Problem::Replaced("false, as a broker does".into()));
    }
    Ok(())
}

/// Keeps the valid hours: a broker never deletes at the others.
fn hours(text: &str, hours: &mut DeleteHours) -> Result<(), Problem> {
    let entries = text.trim().trim_end_matches(';').split(';');
    let is_valid = |entry: &&str| entry.parse::<u8>().is_ok_and(|hour| hour < 24);
    let (valid, invalid): (Vec<_>, Vec<_>) = entries.partition(is_valid);
    *hours = valid.join(";").parse().unwrap_or(DeleteHours::NEVER);
    if invalid.is_empty() { Ok(()) } else { Err(Problem::Replaced(hours.to_string())) }
}

#[cfg(test)]
#[path = "conf_tests.rs"]
mod tests;
