//! `spanlog completions` and `spanlog man`.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use clap::{Args, Command};
use clap_complete::Shell;
use clap_mangen::Man;

use crate::failure::{Failure, Outcome};
use crate::output::Output;

/// The arguments of `spanlog completions`.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  spanlog completions bash > \
    ~/.local/share/bash-completion/completions/spanlog")]
pub struct CompletionsArgs {
    /// Shell to generate the script for
    pub shell: Shell,
}

/// The arguments of `spanlog man`.
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  spanlog man | man -l -\n  spanlog man append\n  \
    spanlog man --dir ~/.local/share/man/man1")]
pub struct ManArgs {
    /// Subcommand to document [default: spanlog itself]
    #[arg(conflicts_with = "dir")]
    pub command: Option<String>,
    /// Write the manual pages of all subcommands to this directory
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}

/// Runs `spanlog completions`. `all` is the definition of the whole command.
pub fn completions(args: &CompletionsArgs, mut all: Command, output: &mut Output) -> Outcome<()> {
    let mut text = Vec::new();
    clap_complete::generate(args.shell, &mut all, "spanlog", &mut text);
    output.bytes(&text)
}

/// Runs `spanlog man`. `all` is the definition of the whole command.
pub fn man(args: &ManArgs, all: Command, output: &mut Output) -> Outcome<()> {
    let mut all = all.disable_help_subcommand(true);
    all.build();
    if let Some(dir) = &args.dir {
        return write_all(&all, dir);
    }
    let page = match &args.command {
        None => all,
        Some(name) => all
            .find_subcommand(name)
            .cloned()
            .ok_or_else(|| Failure::usage(format!("unknown command: {name}")))?,
    };
    let text = render(page).map_err(|error| Failure::other("generate the manual page", &error))?;
    output.bytes(&text)
}

fn render(command: Command) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    Man::new(command).render(&mut text)?;
    Ok(text)
}

fn write_all(all: &Command, dir: &Path) -> Outcome<()> {
    fs::create_dir_all(dir).map_err(|error| Failure::file("create the directory", dir, &error))?;
    for command in all.get_subcommands().chain([all]) {
        // The display name is the page name that `man` expects, such as spanlog-append.
        let name = command.get_display_name().unwrap_or(command.get_name());
        let path = dir.join(format!("{name}.1"));
        let written = render(command.clone()).and_then(|text| fs::write(&path, text));
        written.map_err(|error| Failure::file("write the manual page", &path, &error))?;
    }
    Ok(())
}
