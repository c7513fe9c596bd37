//! [`option_table!`](crate::option_table), and the functions that its expansion calls.

use std::ffi::OsStr;
use std::fmt::Debug;
use std::os::unix::ffi::OsStrExt;

use super::value::{OptionKind, Value};
use crate::choices::one_of;
use crate::error::{Error, ErrorKind, Result};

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
        let parse = literal::<Table, T>;
        let range = parse(low)..=parse(high);
        debug_assert!(!range.is_empty(), "the range of option {} has values", self.name);
        let is_valid = range.contains(value) || *value == parse(self.default);
        if is_valid { Ok(()) } else { Err(self.error(value)) }
    }
}

/// Defines a structure of options with its defaults, setters, ranges and descriptions. This is the
/// only definition of an option; `cargo xtask gen` generates the documentation and types of
/// all languages from it.
///
/// Each row contains one sentence of documentation, the name, the type, the default, and the
/// smallest and largest value if the type allows others. The default may be out of range. The
/// field `directories` has no row, so its documentation follows the name of the structure:
///
/// ```text
/// /// The documentation of the structure.
/// MyOptions, directories: "The documentation of the field.";
///
/// /// Maximum length of a record.
/// max_record: u64 = "4MiB" from "1B" to "1GiB";
/// /// Whether to create the files.
/// create: bool = "true";
/// ```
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
                use $crate::options::table::literal;
                Self {
                    directories: Vec::new(),
                    $($name: literal::<Self, _>($default),)*
                }
            }
        }

        impl $options {
            /// The descriptions of all options except `directories`.
            pub const LIST: &'static [$crate::options::OptionInfo] = &[$(
                $crate::options::OptionInfo {
                    name: stringify!($name),
                    kind: <$type as $crate::options::value::Value<Self>>::KIND,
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
                use $crate::options::value::Value;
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
                let mut options = Self::new();
                let mut directories = Vec::new();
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
                $($(
                    let info = find(Self::LIST, stringify!($name))?;
                    info.check::<Self, _>(&self.$name, $low, $high)?;
                )?)*
                Ok(())
            }
        }
    };
}

/// Parses a value that is written in a table.
pub fn literal<Table, T: Value<Table>>(text: &str) -> T {
    T::parse(text).expect("the table contains valid values")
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
    let invalid = || {
        let message = format!("option is {text:?}: it must have the form name=value");
        Error::new(ErrorKind::Invalid, message)
    };
    let bytes = text.as_bytes();
    let at = bytes.iter().position(|&byte| byte == b'=').ok_or_else(invalid)?;
    let name = str::from_utf8(&bytes[..at]).map_err(|_| invalid())?;
    Ok((name, OsStr::from_bytes(&bytes[at + 1..])))
}

/// Returns the description of the option `name`.
pub fn find(list: &'static [OptionInfo], name: &str) -> Result<&'static OptionInfo> {
    let info = list.iter().find(|info| info.name == name);
    info.ok_or_else(|| Error::new(ErrorKind::Invalid, format!("unknown option {name}")))
}
