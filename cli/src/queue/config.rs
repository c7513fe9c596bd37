//! `spanlog queue init` and `spanlog queue config`: the options that are saved with a record queue.

use clap::Args;
use serde_json::json;
use spanlog::config::OptionChange;
use spanlog::{Queue, QueueOptions};
use spanlog_args::directory::{self, NewPaths};
use spanlog_args::failure::Outcome;
use spanlog_args::options::{Initial, Saved};

use crate::config::{exists, lasting, print_options};
use crate::output::Output;
use crate::queue::opening::QueueArgs;

const INIT_HELP: &str = "\
The options are saved with the queue, and `spanlog queue config` changes them.";

const CONFIG_HELP: &str = "\
Options that are not given stay as they are. A change fails while a program has the queue open. In
JSON the output is one object: root, options, changes (each with name, old, new, needs_reopen).";

/// The arguments of `spanlog queue init`.
#[derive(Args, Debug)]
#[command(after_help = INIT_HELP)]
pub struct InitArgs {
    #[command(flatten)]
    pub queue: QueueArgs<Initial>,
}

/// The arguments of `spanlog queue config`.
#[derive(Args, Debug)]
#[command(after_help = CONFIG_HELP)]
pub struct ConfigArgs {
    #[command(flatten)]
    pub queue: QueueArgs<Saved>,
}

/// Runs `spanlog queue init`.
pub fn init(args: &InitArgs, output: &mut Output) -> Outcome<()> {
    let QueueArgs { root, options: flags } = &args.queue;
    if QueueOptions::saved(root)?.is_some() {
        return Err(exists("queue", "spanlog queue config", root));
    }
    let options = flags.options()?;
    directory::grant(root, &options.directories)?;
    let queue = Queue::open(root, options)?;
    queue.close()?;
    show(&queue, &[], output)
}

/// Runs `spanlog queue config`.
pub fn run(args: &ConfigArgs, output: &mut Output) -> Outcome<()> {
    let QueueArgs { root, options: flags } = &args.queue;
    let mut changes = QueueOptions::new();
    flags.given.only(true).apply(&mut changes)?;
    changes.directories = directory::options(&flags.paths, changes.thresholds)?;
    let mut options = QueueOptions::new().create(false);
    flags.given.only(false).apply(&mut options)?;
    let read_only = || Queue::open(root, options.clone().read_only(true));
    if flags.given.only(true).is_empty() && changes.directories.is_empty() {
        return show(&read_only()?, &[], output);
    }
    let queue = Queue::open(root, options.clone().background(false))?;
    let new_paths = NewPaths::find(root, &changes.directories);
    directory::grant(root, &changes.directories)?;
    let made = queue.configure(&changes)?;
    new_paths.warn("queue", "spanlog queue init");
    queue.close()?;
    if output.is_json() || made.is_empty() {
        return show(&read_only()?, &made, output);
    }
    made.iter().try_for_each(|change| output.line(change))
}

fn show(queue: &Queue, changes: &[OptionChange], output: &mut Output) -> Outcome<()> {
    let options = queue.options();
    if !output.is_json() {
        let defaults = QueueOptions::new();
        let list = QueueOptions::LIST;
        return print_options(list, |name| options.get(name), |name| defaults.get(name), output);
    }
    let mut values = options.values();
    values.retain(|name, _| lasting(QueueOptions::LIST).any(|option| option.name == *name));
    let root = queue.root().to_string_lossy();
    output.object(&json!({"root": root, "options": values, "changes": changes}))
}
