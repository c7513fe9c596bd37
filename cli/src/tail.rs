//! `spanlog tail`: prints the last messages and follows new ones.

use clap::Args;
use spanlog::TagFilter;

use crate::failure::Outcome;
use crate::output::Output;
use crate::read::{Begin, Reading, Shown};

const AFTER_HELP: &str = "\
Examples:
  spanlog tail --root /data/log
  spanlog tail --root /data/log --topic orders -n 100 -f
  spanlog tail --root /data/log --tags 'paid || shipped' -f

Messages are printed in the order in which they were appended, in the format of `spanlog read`.
The store is opened read-only, so another process may write it at the same time.";

/// The arguments of `spanlog tail`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct TailArgs {
    /// Number of last messages to print
    #[arg(short = 'n', long, value_name = "N", default_value_t = 10)]
    pub last: u64,
    /// Print only messages with one of these tags, as in 'paid || shipped'
    #[arg(long, value_name = "TAGS", value_parser = TagFilter::parse, default_value = "*")]
    pub tags: TagFilter,
    /// The options shared with `spanlog read`.
    #[command(flatten)]
    pub shown: Shown,
}

/// Runs `spanlog tail`.
pub fn run(args: &TailArgs, output: &mut Output) -> Outcome<()> {
    let begin = Begin::Last(args.last);
    let shown = &args.shown;
    let tags = &args.tags;
    Reading { shown, begin, tags, condition: None, verify: false, summary: false }.run(output)
}
