//! `spanlog init` and `spanlog config`: the options that are saved with a store.

use std::path::Path;

use clap::Args;
use serde_json::json;
use spanlog::config::{DirectoryOptions, OptionChange, OptionInfo, OptionScope};
use spanlog::internal::disk::{Disk, OsDisk};
use spanlog::report::Protection;
use spanlog::{Error, ErrorKind, Options, Store};
use spanlog_args::directory::{self, NewPaths};
use spanlog_args::failure::{Failure, Outcome};
use spanlog_args::options::{Initial, Saved};
use spanlog_args::store::{StoreArgs, Target};

use crate::opening::Open;
use crate::output::Output;
use crate::redundancy;
use crate::table::Table;

const INIT_HELP: &str = "\
Examples:
  spanlog init --root /data/log
  spanlog init --root /data/log --directory /mnt/a/log --directory /mnt/b/log --retention 30d
  spanlog init --root /data/log --retention unlimited    # nothing expires

The options are saved with the store, and apply to every program and command that opens it.
`spanlog config` changes them. The store is shared unless you give --shared=false, so that all
commands work while a program has it open. The output is that of `spanlog config`.";

const CONFIG_HELP: &str = "\
Examples:
  spanlog config --root /data/log
  spanlog config --root /data/log --retention 7d --durability group
  spanlog config --root /data/log --thresholds force:80%       # the other thresholds stay
  spanlog config --root /data/log --directory /mnt/a/log=force:70%
  spanlog config --root /data/log --shared                     # commands can join programs

Options that are not given stay as they are, and so do directories. A directory that is new is
added. If a program shares the store, the change takes effect there at once; the output names the
few options that need a restart. A program that starts again with its old options undoes nothing.
The output lists the changes, or else all options.

In JSON the output is one object: root, options, directories (each with path, role, thresholds),
changes (each with name, old, new, needs_reopen).";

/// The arguments of `spanlog init`.
#[derive(Args, Debug)]
#[command(after_help = INIT_HELP)]
pub struct InitArgs {
    #[command(flatten)]
    pub store: StoreArgs<Initial>,
}

/// The arguments of `spanlog config`.
#[derive(Args, Debug)]
#[command(after_help = CONFIG_HELP)]
pub struct ConfigArgs {
    #[command(flatten)]
    pub store: StoreArgs<Saved>,
}

/// Runs `spanlog init`.
pub fn init(args: &InitArgs, output: &mut Output) -> Outcome<()> {
    let mut target = args.store.target()?;
    if Options::saved(&target.root)?.is_some() {
        return Err(exists("store", "spanlog config", &target.root));
    }
    let is_shared = target.options.shared || !args.store.options.has("shared");
    target.options = target.options.exclusive().background(false);
    directory::grant(&target.root, &target.options.directories)?;
    let store = target.clone().open(output)?;
    store.configure(&Options::new().shared(is_shared))?;
    let inspection = store.inspect()?;
    if inspection.redundancy.protection == Protection::Unprotected
        && redundancy::has_several_disks(&inspection.directories)
    {
        log::warn!("the store is {}", redundancy::UNPROTECTED);
    }
    store.close()?;
    show(target, &[], output)
}

/// Returns the error for creating what exists.
pub fn exists(noun: &str, command: &str, root: &Path) -> Failure {
    let text = format!("the {noun} exists already: `{command}` changes its options");
    Error::new(ErrorKind::Invalid, text).at(root).into()
}

/// Runs `spanlog config`.
pub fn run(args: &ConfigArgs, output: &mut Output) -> Outcome<()> {
    let StoreArgs { options: given, paths, .. } = &args.store;
    let mut changes = Options::new();
    given.only(true).apply(&mut changes)?;
    let opening = StoreArgs { options: given.only(false), ..args.store.clone() };
    let mut target = opening.target()?;
    if target.saved.is_some() && target.conf.is_none() {
        // The opening needs only those that the store has: they may be mounted at a new path.
        let disk = OsDisk::for_store(&target.root)?;
        for given in std::mem::take(&mut target.options.directories) {
            if let Ok(Some(_)) = disk.label(&given.path) {
                target.options.directories.push(DirectoryOptions::new(given.path));
            }
        }
        changes.directories = directory::options(paths, changes.thresholds)?;
    }
    if given.only(true).is_empty() && changes.directories.is_empty() {
        return show(target, &[], output);
    }
    let store = target.clone().open_for_change(output)?;
    let disks = store.disks()?;
    let mut new = changes.directories.clone();
    // The empty mount point of a disk that is offline stays as it is.
    new.retain(|given| disks.iter().all(|disk| disk.path != given.path));
    let new_paths = NewPaths::find(store.root(), &new);
    directory::grant(store.root(), &new)?;
    let mut made = store.configure(&changes)?;
    new_paths.warn("store", "spanlog init");
    if !store.options().shared {
        // No process has the store open with the old values.
        made.iter_mut().for_each(|change| change.needs_reopen = false);
    }
    store.close()?;
    if output.is_json() || made.is_empty() {
        return show(target, &made, output);
    }
    made.iter().try_for_each(|change| output.line(change))
}

/// Returns the options that belong to a store or queue, and not to one opening.
pub fn lasting(list: &'static [OptionInfo]) -> impl Iterator<Item = &'static OptionInfo> {
    list.iter().filter(|option| option.scope != OptionScope::Opening)
}

/// Prints the options. `get` returns the value of one, and `default` that of new options.
pub fn print_options(
    list: &'static [OptionInfo],
    get: impl Fn(&str) -> Option<String>,
    default: impl Fn(&str) -> Option<String>,
    output: &mut Output,
) -> Outcome<()> {
    let mut table = Table::new(&["option", "value"]);
    for option in lasting(list) {
        let mut value = get(option.name).unwrap_or_default();
        if option.scope == OptionScope::Creation {
            value += " (fixed)";
        } else if get(option.name) != default(option.name) && option.default != "auto" {
            value += &format!(" (default: {})", option.default);
        }
        table.row([option.name.replace('_', "-").into(), value.into()]);
    }
    table.write(output)
}

fn show(mut target: Target, changes: &[OptionChange], output: &mut Output) -> Outcome<()> {
    let directories = if target.saved.is_some() { Vec::new() } else { target.options.directories };
    if target.conf.is_none() || Options::saved(&target.root)?.is_some() {
        target.options = Options::new();
    }
    target.options.directories = directories;
    target.options.allow_offline = true;
    let store = target.open_read_only(output)?;
    if output.is_json() {
        return print_json(&store, changes, output);
    }
    let options = store.options();
    let defaults = Options::new();
    print_options(Options::LIST, |name| options.get(name), |name| defaults.get(name), output)?;
    output.line("")?;
    let mut table = Table::new(&["directory", "role", "thresholds"]);
    for disk in store.disks()? {
        let is_inherited = disk.thresholds == options.thresholds;
        let thresholds = if is_inherited { "inherit".into() } else { disk.thresholds.to_string() };
        let path = disk.path.display().to_string();
        table.row([path.into(), disk.role.to_string().into(), thresholds.into()]);
    }
    table.write(output)
}

fn print_json(store: &Store, changes: &[OptionChange], output: &mut Output) -> Outcome<()> {
    let mut options = store.options().values();
    options.retain(|name, _| lasting(Options::LIST).any(|option| option.name == *name));
    let directory = |disk: spanlog::report::DirectoryReport| {
        let thresholds = disk.thresholds.to_string();
        json!({"path": disk.path.to_string_lossy(), "role": disk.role, "thresholds": thresholds})
    };
    output.object(&json!({
        "root": store.root().to_string_lossy(),
        "options": options,
        "directories": store.disks()?.into_iter().map(directory).collect::<Vec<_>>(),
        "changes": changes,
    }))
}
