//! `spanlog generate`: shell completions and manual pages.

use std::fs;
use std::path::PathBuf;

use clap::{Args, Command, Subcommand};
use clap_complete::Shell;
use spanlog_args::failure::{Failure, Outcome};

use crate::output::Output;

const AFTER_HELP: &str = "\
Examples:
  spanlog generate completions bash > ~/.local/share/bash-completion/completions/spanlog
  spanlog generate man ~/.local/share/man/man1";

/// The arguments of `spanlog generate`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct GenerateArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Print a shell completion script
    Completions {
        /// Shell to generate the script for
        shell: Shell,
    },
    /// Write the manual pages of all commands
    Man {
        /// Directory for the pages; it is created if necessary
        dir: PathBuf,
    },
}

/// Runs `spanlog generate`. `all` is the definition of the whole command.
pub fn run(args: &GenerateArgs, mut all: Command, output: &mut Output) -> Outcome<()> {
    match &args.action {
        Action::Completions { shell } => {
            let mut text = Vec::new();
            clap_complete::generate(*shell, &mut all, "spanlog", &mut text);
            output.bytes(&text)
        }
        Action::Man { dir } => fs::create_dir_all(dir)
            .and_then(|()| clap_mangen::generate_to(all, dir))
            .map_err(|error| Failure::file("write the manual pages", dir, &error)),
    }
}
