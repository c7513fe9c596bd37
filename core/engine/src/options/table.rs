//! [`option_table!`](crate::option_table), and the functions that its expansion calls.

use std::ffi::OsStr;
use std::fmt::Debug;
use std::os::unix::ffi::OsStrExt;

use super::directory::DirectoryOptions;
use super::given::{Given, Setting};
use super::value::{OptionKind, Value};
use crate::error::{Error, ErrorKind, Result};
use crate::options::choices::one_of;

/// The description of an option, for reference documentation and for programs that accept options
/// by name.
///
/// ```
/// use spanlog::config::OptionKind;
/// use spanlog::Options;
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
    /// Whether the option is saved, and when a change takes effect.
    pub scope: OptionScope,
}

/// Whether an option is saved with its store or record queue, and when a change takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionScope {
    /// It is saved. A change takes effect at once.
    Live,
    /// It is saved. A change takes effect when the files are opened again.
    Reopen,
    /// It is fixed when the files are created.
    Creation,
    /// It is not saved, and applies to one opening.
    Opening,
}

impl OptionScope {
    /// Returns true if the option is part of the saved policy.
    #[must_use]
    pub fn is_saved(self) -> bool {
        matches!(self, Self::Live | Self::Reopen)
    }
}

/// A structure that [`option_table!`](crate::option_table) has defined.
pub trait Table: Clone + Default {
    /// The descriptions of its options.
    const OPTIONS: &'static [OptionInfo];

    /// Returns the value of an option as text, if there is such an option.
    fn text(&self, name: &str) -> Option<String>;

    /// Sets an option, and marks it as given.
    fn put(&mut self, name: &str, value: &str) -> Result<()>;

    /// Checks that all values are valid.
    fn check(&self) -> Result<()>;

    /// Returns the directories.
    fn directory_list(&self) -> &[DirectoryOptions];

    /// Returns the directories for changing them.
    fn directories_mut(&mut self) -> &mut Vec<DirectoryOptions>;

    /// Returns the marks of the options that were set.
    fn marks(&self) -> &Given;

    /// Returns the marks for changing them.
    fn marks_mut(&mut self) -> &mut Given;

    /// Returns the values of the options whose scope is `selected`.
    fn settings(&self, selected: fn(OptionScope) -> bool) -> Vec<Setting> {
        let options = Self::OPTIONS.iter().filter(|option| selected(option.scope));
        options.filter_map(|option| Some((option.name.into(), self.text(option.name)?))).collect()
    }

    /// Returns the given values of the options whose scope is `selected`.
    fn given_settings(&self, selected: fn(OptionScope) -> bool) -> Vec<Setting> {
        let defaults = Self::default();
        let mut settings = Vec::new();
        for &OptionInfo { name, kind, scope, .. } in Self::OPTIONS {
            if selected(scope)
                && self.marks().of(name) != Some(false)
                && let Some(text) = self.text(name)
                && let Some(default) = defaults.text(name)
                && let Some(given) = self.marks().filter(name, kind, &text, &default)
            {
                settings.push((name.to_owned(), given));
            }
        }
        settings
    }

    /// Returns these options with other values.
    fn with_settings(&self, settings: &[Setting]) -> Result<Self> {
        let mut options = self.clone();
        for (name, value) in settings {
            if options.text(name).as_ref() != Some(value) {
                options.put(name, value)?;
            }
        }
        Ok(options)
    }

    /// Returns options in which exactly these values are given.
    fn from_settings(settings: &[Setting]) -> Result<Self> {
        let mut options = Self::default();
        settings.iter().try_for_each(|(name, value)| options.put(name, value))?;
        Ok(options)
    }

    /// Returns the changes that these options ask of a handle whose options are `in_force`.
    ///
    /// If they include one that is not saved, they are an edited copy of `in_force`, and only the
    /// edits count. The rest would replace `auto` by its current value, cancel changes that wait
    /// for a reopening, and add directories that were removed.
    fn changes_from(&self, in_force: &Self) -> Result<Self> {
        if self.given_settings(|scope| !scope.is_saved()).is_empty() {
            return Ok(self.clone());
        }
        let mut settings = self.given_settings(|_| true);
        settings.retain(|(name, _)| self.text(name) != in_force.text(name));
        let mut changes = Self::from_settings(&settings)?;
        for directory in self.directory_list() {
            if !in_force.directory_list().contains(directory) {
                changes.directories_mut().push(directory.clone());
            }
        }
        Ok(changes)
    }

    /// Marks the options of a handle, so that [`Table::changes_from`] recognizes a copy of them
    /// even if all that are not saved have their defaults.
    #[must_use]
    fn marked_in_force(mut self) -> Self {
        self.marks_mut().mark("read_only", true);
        self
    }

    /// Returns these options as they are for an opening that changes nothing that is saved.
    #[must_use]
    fn without_changes(&self) -> Self {
        let mut options = self.clone();
        for option in Self::OPTIONS.iter().filter(|option| option.scope.is_saved()) {
            options.marks_mut().mark(option.name, false);
        }
        for directory in options.directories_mut() {
            *directory = DirectoryOptions::new(&directory.path);
        }
        options
    }
}

impl OptionInfo {
    /// Returns the error for an invalid value.
    #[doc(hidden)]
    pub fn error(&self, value: &dyn Debug) -> Error {
        let expected = match self.kind {
            OptionKind::Flag => "true or false",
            OptionKind::Number => "a whole number",
            OptionKind::Size => "a size such as 64MiB",
            OptionKind::Duration => "a duration with a unit (ms, s, m, h or d), such as 72h",
            OptionKind::Choice(names) => &one_of(names),
            OptionKind::Thresholds => "thresholds such as clean:75%,refuse:1GiB",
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
/// smallest and largest value if the type allows others. The default may be out of range. An
/// option is saved and can change at any time, unless the row ends with another [`OptionScope`].
/// The field `directories` has no row, so its documentation follows the name of the structure:
///
/// ```text
/// /// The documentation of the structure.
/// MyOptions, directories: "The documentation of the field.";
///
/// /// Maximum length of a record.
/// max_record: u64 = "4MiB" from "1B" to "1GiB";
/// /// Whether to create the files.
/// create: bool = "true" in Opening;
/// ```
#[macro_export]
macro_rules! option_table {
    (
        $(#[$about:meta])*
        $options:ident, directories: $directories:literal;
        $($(#[doc = $text:literal])+
        $name:ident: $type:ty = $default:literal $(from $low:literal to $high:literal)?
            $(in $scope:ident)?;)*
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
            /// The options that were set. Public only for conversions between tables.
            #[doc(hidden)]
            pub given: $crate::options::Given,
        }

        impl Default for $options {
            fn default() -> Self {
                use $crate::options::table::literal;
                Self {
                    directories: Vec::new(),
                    $($name: literal::<Self, _>($default),)*
                    given: $crate::options::Given::default(),
                }
            }
        }

        impl $crate::options::Table for $options {
            const OPTIONS: &'static [$crate::options::OptionInfo] = Self::LIST;

            fn text(&self, name: &str) -> Option<String> {
                self.get(name)
            }

            fn put(&mut self, name: &str, value: &str) -> $crate::error::Result<()> {
                self.set(name, value)
            }

            fn check(&self) -> $crate::error::Result<()> {
                self.validate()
            }

            fn directory_list(&self) -> &[$crate::options::DirectoryOptions] {
                &self.directories
            }

            fn directories_mut(&mut self) -> &mut Vec<$crate::options::DirectoryOptions> {
                &mut self.directories
            }

            fn marks(&self) -> &$crate::options::Given {
                &self.given
            }

            fn marks_mut(&mut self) -> &mut $crate::options::Given {
                &mut self.given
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
                    scope: [
                        $($crate::options::OptionScope::$scope,)?
                        $crate::options::OptionScope::Live,
                    ][0],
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
                    self.given.mark(stringify!($name), true);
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
                changed.check_range_of(info)?;
                changed.given.mark_text(name, info.kind, value);
                *self = changed;
                Ok(())
            }

            /// Returns the value of the option `name` as [`Self::set`] accepts it, or `None` if
            /// there is no such option.
            #[must_use]
            pub fn get(&self, name: &str) -> Option<String> {
                use $crate::options::value::Value;
                match name {
                    $(stringify!($name) => Some(Value::<Self>::text(&self.$name)),)*
                    _ => None,
                }
            }

            /// Returns the values of all options except `directories`, by name.
            #[must_use]
            pub fn values(
                &self,
            ) -> std::collections::BTreeMap<&'static str, $crate::options::OptionValue> {
                let value = |option: &$crate::options::OptionInfo| {
                    Some((option.name, option.kind.value(self.get(option.name)?)))
                };
                Self::LIST.iter().filter_map(value).collect()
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
                Self::LIST.iter().try_for_each(|info| self.check_range_of(info))
            }

            fn check_range_of(
                &self,
                info: &$crate::options::OptionInfo,
            ) -> $crate::error::Result<()> {
                match info.name {
                    $($(stringify!($name) => info.check::<Self, _>(&self.$name, $low, $high),)?)*
                    _ => Ok(()),
                }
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
    let bytes = text.as_bytes();
    if let Some(at) = bytes.iter().position(|&byte| byte == b'=')
        && let Ok(name) = str::from_utf8(&bytes[..at])
    {
        return Ok((name, OsStr::from_bytes(&bytes[at + 1..])));
    }
    let message = format!("option is {text:?}: it must have the form name=value");
    Err(Error::new(ErrorKind::Invalid, message))
}

/// Returns the description of the option `name`.
pub fn find(list: &'static [OptionInfo], name: &str) -> Result<&'static OptionInfo> {
    if let Some(info) = list.iter().find(|info| info.name == name) {
        return Ok(info);
    }
    let error = Error::new(ErrorKind::Invalid, format!("unknown option {name}"));
    if name == "shared" {
        return Err(error.with_advice("processes can only share a store"));
    }
    Err(error)
}
