//! `spanlog metrics`: prints the metrics of a store.

use clap::Args;

use crate::failure::Outcome;
use crate::opening::StoreArgs;
use crate::output::Output;

const AFTER_HELP: &str = "\
Examples:
  spanlog metrics --root /data/log
  spanlog metrics --root /data/log --json

The output is OpenMetrics text. The command works while another process has the store open. It omits
the counters that only that process has, such as flushes and deliveries, unless both set --shared.

In JSON the output is one object: see Metrics in docs/reports.md.";

/// The arguments of `spanlog metrics`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct MetricsArgs {
    #[command(flatten)]
    pub store: StoreArgs,
}

/// Runs `spanlog metrics`.
pub fn run(args: &MetricsArgs, output: &mut Output) -> Outcome<()> {
    let metrics = args.store.target()?.open_read_only(output)?.metrics()?;
    if output.is_json() {
        output.object(&metrics)
    } else {
        metrics.metrics_text().lines().try_for_each(|line| output.line(line))
    }
}
