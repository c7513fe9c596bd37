//! `spanlog inspect metrics`: prints the metrics of a store.

use spanlog::report::Observer;
use spanlog_args::failure::Outcome;
use spanlog_args::store::Target;

use crate::output::Output;

/// The end of the help.
pub const AFTER_HELP: &str = "\
Examples:
  spanlog inspect metrics --root /data/log
  spanlog inspect metrics --root /data/log --json

The output is OpenMetrics text. The command works while another process has the store open. It omits
the counters that only that process has, such as flushes and deliveries, unless that process shares
the store. `spanlog serve --http` serves the metrics to Prometheus.

In JSON the output is one object: see Metrics in docs/reference/reports.md.";

/// Runs `spanlog inspect metrics`.
pub fn run(target: Target, output: &mut Output) -> Outcome<()> {
    // The metrics are needed most when a disk is lost.
    let options = target.options.shared(true).allow_offline(true);
    let metrics = Observer::new(target.root, options).metrics()?;
    if output.is_json() {
        output.object(&metrics)
    } else {
        metrics.metrics_text().lines().try_for_each(|line| output.line(line))
    }
}
