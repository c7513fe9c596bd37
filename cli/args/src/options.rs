//! The flags that set options of stores and record queues. Only `init` and `config` have those that
//! are saved; any other command would change the store by accident.

use std::fmt::Debug;
use std::marker::PhantomData;

use clap::builder::ValueParser;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use spanlog::config::{OptionInfo, OptionKind, OptionScope};
use spanlog::{Options, QueueOptions, Result};

use crate::spelling::{WITHOUT_FLAG, with_flags};

/// The options of one opening that every command has.
const OF_ALL: [&str; 3] = ["on_damage", "allow_offline", "adopt"];

/// The options that every command accepts, and that few users need.
const UNLISTED: [&str; 2] = ["shared", "owner_timeout"];

/// Selects the options for which a command has flags.
pub trait Flags: Clone + Debug + Send + Sync + 'static {
    /// Whether a saved option that is not given has its default.
    const HAS_DEFAULTS: bool = true;

    /// Returns true if the help lists the option.
    fn lists(option: &OptionInfo) -> bool;

    /// Returns true if the command accepts the option, although the help may not list it.
    fn accepts(option: &OptionInfo) -> bool {
        Self::lists(option) || UNLISTED.contains(&option.name)
    }
}

/// The flags of most commands.
#[derive(Clone, Debug)]
pub struct Usual;

impl Flags for Usual {
    fn lists(option: &OptionInfo) -> bool {
        OF_ALL.contains(&option.name)
    }
}

/// The flags of a command that creates a missing store. The lengths of its files cannot change an
/// existing one.
#[derive(Clone, Debug)]
pub struct Creating;

impl Flags for Creating {
    fn lists(option: &OptionInfo) -> bool {
        Usual::lists(option)
    }

    fn accepts(option: &OptionInfo) -> bool {
        Usual::accepts(option) || option.scope == OptionScope::Creation
    }
}

/// The flags of a command that can be a node of a replication group.
#[derive(Clone, Debug)]
pub struct Serving;

impl Flags for Serving {
    fn lists(option: &OptionInfo) -> bool {
        option.scope == OptionScope::Opening
    }

    fn accepts(option: &OptionInfo) -> bool {
        Self::lists(option) || Creating::accepts(option)
    }
}

/// The flags of `config`.
#[derive(Clone, Debug)]
pub struct Saved;

impl Flags for Saved {
    const HAS_DEFAULTS: bool = false;

    fn lists(option: &OptionInfo) -> bool {
        option.scope.is_saved() || Usual::lists(option)
    }
}

/// The flags of `init`.
#[derive(Clone, Debug)]
pub struct Initial;

impl Flags for Initial {
    fn lists(option: &OptionInfo) -> bool {
        option.scope != OptionScope::Opening || matches!(option.name, "adopt" | "allow_offline")
    }
}

/// The flags of a program that owns its store: all options.
#[derive(Clone, Debug)]
pub struct AllFlags;

impl Flags for AllFlags {
    fn lists(_: &OptionInfo) -> bool {
        true
    }
}

/// The options of a store or a record queue.
pub trait Configure: Clone + Debug + Default + Send + Sync + 'static {
    /// The options.
    const LIST: &'static [OptionInfo];
    /// Heading of the flags in the help.
    const HEADING: &'static str;

    /// Sets an option.
    fn set(&mut self, name: &str, value: &str) -> Result<()>;
}

impl Configure for Options {
    const LIST: &'static [OptionInfo] = Self::LIST;
    const HEADING: &'static str = "Store options";

    fn set(&mut self, name: &str, value: &str) -> Result<()> {
        self.set(name, value)
    }
}

impl Configure for QueueOptions {
    const LIST: &'static [OptionInfo] = Self::LIST;
    const HEADING: &'static str = "Queue options";

    fn set(&mut self, name: &str, value: &str) -> Result<()> {
        self.set(name, value)
    }
}

/// The options given on the command line. Others have the value of the configuration file, the
/// saved one, or the default.
#[derive(Clone, Debug)]
pub struct OptionArgs<T, F> {
    given: Vec<(&'static str, String)>,
    options: PhantomData<(T, F)>,
}

impl<T: Configure, F: Flags> OptionArgs<T, F> {
    /// Returns true if the option is given.
    pub fn has(&self, name: &str) -> bool {
        self.given.iter().any(|given| given.0 == name)
    }

    /// Returns only the given options that are saved, or only the others.
    pub fn only(&self, is_saved: bool) -> Self {
        let is_selected = |name: &str| {
            T::LIST.iter().any(|option| option.name == name && option.scope.is_saved() == is_saved)
        };
        let given = self.given.iter().filter(|given| is_selected(given.0)).cloned().collect();
        Self { given, options: PhantomData }
    }

    /// Returns true if no option is given.
    pub fn is_empty(&self) -> bool {
        self.given.is_empty()
    }

    /// Changes the options that are given.
    pub fn apply(&self, options: &mut T) -> Result<()> {
        self.given.iter().try_for_each(|(name, value)| options.set(name, value))
    }
}

/// Returns the options that have a flag.
fn flags<T: Configure, F: Flags>() -> impl Iterator<Item = &'static OptionInfo> {
    T::LIST.iter().filter(|option| !WITHOUT_FLAG.contains(&option.name) && F::accepts(option))
}

/// Returns the flag of an option.
fn flag<T: Configure, F: Flags>(option: &'static OptionInfo) -> Arg {
    let parse = |text: &str| match T::default().set(option.name, text) {
        Ok(()) => Ok(text.to_owned()),
        Err(error) => Err(with_flags(&error.to_string())),
    };
    let range = option.range.map_or(String::new(), |[low, high]| format!("; {low} to {high}"));
    // An option that `config` does not get stays as it is.
    let default = if F::HAS_DEFAULTS || !option.scope.is_saved() { "default" } else { "initially" };
    let text = option.text.trim_end_matches('.');
    let arg = Arg::new(option.name)
        .hide(!F::lists(option))
        .long(option.name.replace('_', "-"))
        .help(format!("{text} [{default}: {}{range}]", option.default))
        .value_parser(ValueParser::new(parse));
    match option.kind {
        OptionKind::Flag => arg
            .value_name("BOOL")
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true"),
        OptionKind::Number => arg.value_name("N"),
        OptionKind::Size => arg.value_name("SIZE"),
        OptionKind::Duration => arg.value_name("DURATION"),
        OptionKind::Choice(_) => arg.value_name("NAME"),
        OptionKind::Thresholds => arg.value_name("NAME:VALUE,..."),
        OptionKind::Text(_) => arg.value_name("VALUE"),
    }
}

impl<T: Configure, F: Flags> Args for OptionArgs<T, F> {
    fn augment_args(command: Command) -> Command {
        command.next_help_heading(T::HEADING).args(flags::<T, F>().map(flag::<T, F>))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<T: Configure, F: Flags> FromArgMatches for OptionArgs<T, F> {
    fn from_arg_matches(matches: &ArgMatches) -> std::result::Result<Self, clap::Error> {
        let value = |name| Some((name, matches.get_one::<String>(name)?.clone()));
        let given = flags::<T, F>().filter_map(|option| value(option.name)).collect();
        Ok(Self { given, options: PhantomData })
    }

    fn update_from_arg_matches(
        &mut self,
        matches: &ArgMatches,
    ) -> std::result::Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
