//! The table that defines the options of a store or a record queue: `option_table!`.

use std::ffi::OsStr;
use std::fmt::{self, Debug, Display};
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use super::{DeleteHours, Durability, OnDamage, Placement, Quantifier, Thresholds};
use crate::choices::one_of;
use crate::error::{Error, ErrorKind, Result};
use crate::quantity::{parse_duration_ms, parse_ratio, parse_size_bytes};

/// The description of an option, for reference documentation and for programs that accept options
/// by name.
///
/// ```
/// use spanlog::{OptionKind, Options};
/// let option = Options::LIST.iter().find(|option| option.name == "max_body").unwrap();
/// assert_eq!((option.kind, option.default), (OptionKind::Size, "4MiB"));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OptionInfo {
    /// Name in all languages. Node.js uses camel case, and the command hyphens.
    pub name: &'static str,
    /// Type of the values.
    pub kind: OptionKind,
    /// Default value. It is always valid, even if it is not in `range`.
    pub default: &'static str,
    /// Smallest and largest value. Without them, all values of `kind` are valid.
    pub range: Option<[&'static str; 2]>,
    /// What the option does, in one sentence.
    pub text: &'static str,
}

/// The type of an option's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionKind {
    /// `true` or `false`.
    Flag,
    /// A whole number.
    Number,
    /// A size, as in [`parse_size_bytes`].
    Size,
    /// A duration, as in [`parse_duration_ms`].
    Duration,
    /// One of these names. In a name such as `block=DURATION`, the word in capitals stands for a
    /// value: DURATION, SIZE or NUMBER.
    Choice(&'static [&'static str]),
    /// Disk usage thresholds, as in `clean:75%,force:85%,refuse:90%,floor:10GiB`. Those that are
    /// not given keep their value.
    Thresholds,
    /// Text of this form.
    Text(&'static str),
}

impl OptionInfo {
    /// Returns the error for an invalid value.
    #[doc(hidden)]
    pub fn error(&self, value: &dyn Debug) -> Error {
        let expected = match self.kind {
            OptionKind::Flag => "true or false",
            OptionKind::Number => "a whole number",
            OptionKind::Size => "a size such as 64MiB",
            OptionKind::Duration => "a duration with a unit, such as 72h",
            OptionKind::Choice(names) => &one_of(names),
            OptionKind::Thresholds => "thresholds such as clean:75%,floor:1GiB",
            OptionKind::Text(form) => form,
        };
        let range = self.range.map(|[low, high]| format!(", from {low} to {high}"));
        let range = range.unwrap_or_default();
        let message = format!("option {} is {value:?}: it must be {expected}{range}", self.name);
        Error::new(ErrorKind::Invalid, message)
    }

    /// Returns an error if a value is neither the default nor in the range of the option.
    #[doc(hidden)]
    pub fn check<Table, T>(&self, value: &T, low: &str, high: &str) -> Result<()>
    where
        T: Value<Table> + PartialOrd + Debug,
    {
        let parse = |text| T::parse(text).expect("the table contains valid values");
        let is_valid = (parse(low)..=parse(high)).contains(value) || *value == parse(self.default);
        if is_valid { Ok(()) } else { Err(self.error(value)) }
    }
}

/// The type of an option in the structure `Table`. The parameter allows another crate to add types
/// of the standard library for its own table.
pub trait Value<Table>: Sized {
    /// Description of the type.
    const KIND: OptionKind;

    /// Parses a value. Returns `None` if it is invalid.
    fn parse(text: &str) -> Option<Self>;

    /// Changes the value. Returns `None` if the text is invalid.
    fn update(&mut self, text: &str) -> Option<()> {
        *self = Self::parse(text)?;
        Some(())
    }
}

/// Implements [`Value`] for types, given their descriptions and functions that parse them: for one
/// table, or for all.
#[macro_export]
macro_rules! values {
    (for all; $($type:ty: $kind:expr, $parse:expr;)*) => {
        $($crate::values!(@impl [Table] Table, $type, $kind, $parse);)*
    };
    (for $table:ty; $($type:ty: $kind:expr, $parse:expr;)*) => {
        $($crate::values!(@impl [] $table, $type, $kind, $parse);)*
    };
    (@impl [$($any:ident)?] $table:ty, $type:ty, $kind:expr, $parse:expr) => {
        impl<$($any)?> $crate::options::table::Value<$table> for $type {
            const KIND: $crate::options::table::OptionKind = $kind;

            fn parse(text: &str) -> Option<Self> {
                $parse(text)
            }
        }
    };
}

/// Parses a value with [`FromStr`](std::str::FromStr).
pub fn parsed<T: std::str::FromStr>(text: &str) -> Option<T> {
    text.parse().ok()
}

fn number_or_auto(text: &str) -> Option<Option<u32>> {
    if text == "auto" { Some(None) } else { parsed(text).map(Some) }
}

fn size(text: &str) -> Option<u64> {
    parse_size_bytes(text).ok()
}

/// Parses a duration with a unit.
pub fn duration(text: &str) -> Option<Duration> {
    parse_duration_ms(text).ok().map(Duration::from_millis)
}

/// The number of delay levels whose messages a store can deliver.
pub(super) const MAX_DELAY_LEVELS: usize = 64;

fn delay_levels(text: &str) -> Option<Vec<Duration>> {
    let levels: Vec<_> = text.split_whitespace().map(duration).collect::<Option<_>>()?;
    (1..=MAX_DELAY_LEVELS).contains(&levels.len()).then_some(levels)
}

values! {
    for all;
    bool: OptionKind::Flag, parsed;
    u32: OptionKind::Number, parsed;
    usize: OptionKind::Number, parsed;
    Option<u32>: OptionKind::Number, number_or_auto;
    u64: OptionKind::Size, size;
    Duration: OptionKind::Duration, duration;
    Vec<Duration>: OptionKind::Text("1 to 64 durations separated by spaces"), delay_levels;
    Placement: OptionKind::Choice(Self::NAMES), parsed;
    Quantifier: OptionKind::Choice(Self::NAMES), parsed;
    OnDamage: OptionKind::Choice(Self::NAMES), parsed;
    Durability: OptionKind::Choice(&["group", "async", "async=DURATION,SIZE"]), Self::from_text;
    DeleteHours: OptionKind::Text("hours from 0 to 23 separated by ';', or never"), parsed;
    SocketAddr: OptionKind::Text("an IP address and a port"), parsed;
}

impl<Table> Value<Table> for Thresholds {
    const KIND: OptionKind = OptionKind::Thresholds;

    fn parse(text: &str) -> Option<Self> {
        let mut thresholds = Self::default();
        thresholds.change(text)?;
        Some(thresholds)
    }

    fn update(&mut self, text: &str) -> Option<()> {
        self.change(text)
    }
}

impl Thresholds {
    /// Changes the thresholds that `text` names. Returns `None` if it is invalid.
    pub(super) fn change(&mut self, text: &str) -> Option<()> {
        for part in text.split(',') {
            let (name, value) = part.split_once(':')?;
            let ratio = match name {
                "clean" => &mut self.clean,
                "force" => &mut self.force,
                "refuse" => &mut self.refuse,
                "hysteresis" => &mut self.hysteresis,
                "floor" => {
                    self.floor_bytes = parse_size_bytes(value).ok()?;
                    continue;
                }
                _ => return None,
            };
            *ratio = parse_ratio(value).ok()?;
        }
        Some(())
    }
}

impl Display for Thresholds {
    /// Formats the thresholds as the option `thresholds` accepts them.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { clean, force, refuse, floor_bytes, hysteresis } = self;
        write!(f, "clean:{clean},force:{force},refuse:{refuse},floor:{floor_bytes}")?;
        write!(f, ",hysteresis:{hysteresis}")
    }
}

/// Defines a structure of options with its defaults, setters, ranges and descriptions. This is the
/// only definition of an option; `cargo xtask gen` generates the documentation and types of
/// all languages from it.
///
/// Each row contains one sentence of documentation, the name, the type, the default, and the
/// smallest and largest value if the type allows others. The default may be out of range.
#[macro_export]
macro_rules! option_table {
    (
        $(#[$about:meta])*
        $options:ident, directories: $directories:literal;
        $($(#[doc = $text:literal])+
        $name:ident: $type:ty = $default:literal $(from $low:literal to $high:literal)?;)*
    ) => {
        $(#[$about])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $options {
            #[doc = $directories]
            pub directories: Vec<$crate::options::DirectoryOptions>,
            $(
                $(#[doc = $text])+
                #[doc = concat!(
                    "Default: `", $default, "`", $("; range: `", $low, "` to `", $high, "`",)? "."
                )]
                pub $name: $type,
            )*
        }

        impl Default for $options {
            fn default() -> Self {
                use $crate::options::table::Value;
                Self {
                    directories: Vec::new(),
                    $($name: Value::<Self>::parse($default).expect("the table contains valid values"),)*
                }
            }
        }

        impl $options {
            /// The descriptions of all options except `directories`.
            pub const LIST: &'static [$crate::options::OptionInfo] = &[$(
                $crate::options::OptionInfo {
                    name: stringify!($name),
                    kind: <$type as $crate::options::table::Value<Self>>::KIND,
                    default: $default,
                    range: $crate::options::table::range(&[$($low, $high)?]),
                    text: concat!($($text),+).trim_ascii(),
                },
            )*];

            /// Returns the default options.
            #[must_use]
            pub fn new() -> Self {
                Self::default()
            }

            /// Adds a directory for segment files, given as a path or as
            /// [`DirectoryOptions`].
            #[must_use]
            pub fn directory(
                mut self,
                directory: impl Into<$crate::options::DirectoryOptions>,
            ) -> Self {
                self.directories.push(directory.into());
                self
            }

            $(
                #[doc = concat!("Sets the field `", stringify!($name), "`.")]
                #[must_use]
                pub fn $name(mut self, value: $type) -> Self {
                    self.$name = value;
                    self
                }
            )*

            /// Sets the option `name` to a value given as text. [`Self::LIST`] describes the
            /// options.
            ///
            /// # Errors
            /// `Invalid` if there is no such option, or if the value is invalid. The message
            /// contains what is valid.
            pub fn set(&mut self, name: &str, value: &str) -> $crate::error::Result<()> {
                use $crate::options::table::Value;
                let info = $crate::options::table::find(Self::LIST, name)?;
                let mut changed = self.clone();
                let updated = match name {
                    $(stringify!($name) => Value::<Self>::update(&mut changed.$name, value),)*
                    _ => None,
                };
                updated.ok_or_else(|| info.error(&value))?;
                changed.check_ranges()?;
                *self = changed;
                Ok(())
            }

            /// Parses options of the form `name=value`. `directory=PATH` adds a directory, as in
            /// [`DirectoryOptions::parse`].
            ///
            /// # Errors
            /// `Invalid` for the first option that is unknown or invalid.
            pub fn parse<T: AsRef<std::ffi::OsStr>>(
                texts: impl IntoIterator<Item = T>,
            ) -> $crate::error::Result<Self> {
                let (mut options, mut directories) = (Self::new(), Vec::new());
                for text in texts {
                    match $crate::options::table::split(text.as_ref())? {
                        ("directory", path) => directories.push(path.to_owned()),
                        (name, value) => options.set(name, &value.to_string_lossy())?,
                    }
                }
                // Directories inherit the thresholds, whatever the order of the options.
                for path in directories {
                    let directory =
                        $crate::options::DirectoryOptions::parse(path, options.thresholds)?;
                    options.directories.push(directory);
                }
                Ok(options)
            }

            /// Checks that every value is in the range that the table states.
            fn check_ranges(&self) -> $crate::error::Result<()> {
                use $crate::options::table::find;
                $($(find(Self::LIST, stringify!($name))?.check::<Self, _>(&self.$name, $low, $high)?;)?)*
                Ok(())
            }
        }
    };
}

/// Returns a range, or `None` without limits.
pub const fn range(limits: &[&'static str]) -> Option<[&'static str; 2]> {
    match limits {
        &[low, high] => Some([low, high]),
        _ => None,
    }
}

/// Splits `name=value`.
pub fn split(text: &OsStr) -> Result<(&str, &OsStr)> {
    let bytes = text.as_bytes();
    let at = bytes.iter().position(|&byte| byte == b'=');
    let parts = at.and_then(|at| {
        Some((str::from_utf8(&bytes[..at]).ok()?, OsStr::from_bytes(&bytes[at + 1..])))
    });
    let message = || format!("option is {text:?}: it must have the form name=value");
    parts.ok_or_else(|| Error::new(ErrorKind::Invalid, message()))
}

/// Returns the description of the option `name`.
pub fn find(list: &'static [OptionInfo], name: &str) -> Result<&'static OptionInfo> {
    let info = list.iter().find(|info| info.name == name);
    info.ok_or_else(|| Error::new(ErrorKind::Invalid, format!("unknown option {name}")))
}
