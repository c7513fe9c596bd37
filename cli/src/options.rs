//! A flag for each option of stores and record queues.

use std::fmt::Debug;
use std::marker::PhantomData;

use clap::builder::ValueParser;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use spanlog::{OptionInfo, OptionKind, Options, QueueOptions, Result};

/// Options that have no flag, because each command sets them itself.
const WITHOUT_FLAG: [&str; 3] = ["create", "background", "deliver"];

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

/// The options given on the command line. Others keep the value of the existing store, of the
/// configuration file, or the default.
#[derive(Clone, Debug)]
pub struct OptionArgs<T> {
    given: Vec<(&'static str, String)>,
    options: PhantomData<T>,
}

impl<T: Configure> OptionArgs<T> {
    /// Returns true if the option is given.
    pub fn has(&self, name: &str) -> bool {
        self.given.iter().any(|given| given.0 == name)
    }

    /// Changes the options that are given.
    pub fn apply(&self, options: &mut T) -> Result<()> {
        self.given.iter().try_for_each(|(name, value)| options.set(name, value))
    }
}

/// Returns the options that have a flag.
fn flags<T: Configure>() -> impl Iterator<Item = &'static OptionInfo> {
    T::LIST.iter().filter(|option| !WITHOUT_FLAG.contains(&option.name))
}

/// Returns the flag of an option.
fn flag<T: Configure>(option: &'static OptionInfo) -> Arg {
    let parse = |text: &str| T::default().set(option.name, text).map(|()| text.to_owned());
    let range = option.range.map_or(String::new(), |[low, high]| format!("; {low} to {high}"));
    let arg = Arg::new(option.name)
        .long(option.name.replace('_', "-"))
        .help(format!("{} [default: {}{range}]", option.text.trim_end_matches('.'), option.default))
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

impl<T: Configure> Args for OptionArgs<T> {
    fn augment_args(command: Command) -> Command {
        command.next_help_heading(T::HEADING).args(flags::<T>().map(flag::<T>))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<T: Configure> FromArgMatches for OptionArgs<T> {
    fn from_arg_matches(matches: &ArgMatches) -> std::result::Result<Self, clap::Error> {
        let value = |name| Some((name, matches.get_one::<String>(name)?.clone()));
        let given = flags::<T>().filter_map(|option| value(option.name)).collect();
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
