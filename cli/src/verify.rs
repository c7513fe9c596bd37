//! `spanlog verify`: checks all files of a store and reports damage.

use std::time::Instant;

use anstyle::{AnsiColor, Style};
use clap::Args;
use indicatif::HumanBytes;
use spanlog::ErrorKind;
use spanlog::repair::{Finding, Verification, VerificationReport};
use spanlog_args::escape::visible;
use spanlog_args::failure::{Failure, Outcome};
use spanlog_args::store::StoreArgs;

use crate::interrupt::Interrupt;
use crate::output::{Output, counted};
use crate::progress::{self, Unit};

const AFTER_HELP: &str = "\
Examples:
  spanlog verify --root /data/log
  spanlog verify --conf /etc/rocketmq/broker.conf --json

The command reads all records with their checksums and checks that the segments of all directories
form a complete log. It compares the consume queues and the key index with the log, and checks the
watermarks, the offset table, the checkpoint and the cursors. It changes nothing, except that it
lists damaged records for `spanlog disks restore`. Another process may have the store open.

An incomplete record at the end of the log, as left by a crash, is reported as a note, not as
damage: the next open truncates it. To repair damage, use `spanlog repair`.

Exit code: 0 if there is no damage, 1 if there is; see `spanlog --help` for others.

In JSON the output is one object: is_sound, was_closed, records, range, findings (each with kind,
is_damage, is_repairable, path, offset, len_bytes, range, text), more_findings.";

/// The arguments of `spanlog verify`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct VerifyArgs {
    #[command(flatten)]
    pub store: StoreArgs,
}

/// Runs `spanlog verify`. Fails with [`Failure::damaged`] if the store is damaged.
pub fn run(args: &VerifyArgs, output: &mut Output) -> Outcome<()> {
    let target = args.store.target()?;
    let began = Instant::now();
    let mut verification = match Verification::new(&target.root, &target.options) {
        Err(error) if error.kind() == ErrorKind::Corrupt => {
            print(&VerificationReport::of_corrupt_registry(&error), output)?;
            return Err(Failure::damaged());
        }
        begun => begun?,
    };
    run_steps(&mut verification, output)?;
    verification.note_damage();
    print(verification.report(), output)?;
    if !output.is_json() {
        print_summary(verification.report(), began, output)?;
    }
    if !verification.is_sound() {
        return Err(Failure::damaged());
    }
    Ok(())
}

/// Runs all steps of a verification and shows their progress. Fails if a signal is received.
pub fn run_steps(verification: &mut Verification, output: &Output) -> Outcome<()> {
    let interrupt = Interrupt::listen()?;
    let bar = progress::bar(output.shows_progress(), Unit::Bytes, Some(0), "verifying");
    while let Some(progress) = verification.step()? {
        bar.set_length(progress.total);
        bar.set_position(progress.done);
        if interrupt.is_set() {
            return Err(Failure::interrupted("stopped before the verification was complete"));
        }
    }
    bar.finish_and_clear();
    Ok(())
}

/// Prints the findings, or everything in JSON.
fn print(report: &VerificationReport, output: &mut Output) -> Outcome<()> {
    if output.is_json() {
        output.object(report)
    } else {
        report.findings.iter().try_for_each(|finding| print_finding(finding, output))
    }
}

/// Prints a finding as text.
pub fn print_finding(finding: &Finding, output: &mut Output) -> Outcome<()> {
    let (word, color) =
        if finding.is_damage { ("damage", AnsiColor::Red) } else { ("note", AnsiColor::Yellow) };
    let style = Style::new().bold().fg_color(Some(color.into()));
    let word = output.paint(style, format!("{word:<6}"));
    output.styled_line(format_args!("{word}  {}", visible(&finding.to_string())))
}

fn print_summary(report: &VerificationReport, began: Instant, output: &mut Output) -> Outcome<()> {
    if report.more_findings > 0 {
        output.line(format_args!("... and {}", counted(report.more_findings, "more finding")))?;
    }
    let count = report.findings.len() as u64 + report.more_findings;
    let verdict = match (report.is_sound, count) {
        (true, 0) => "no problems found".to_owned(),
        (true, _) => "no damage found".to_owned(),
        (false, _) => format!("DAMAGED: {}", counted(count, "finding")),
    };
    let bytes = HumanBytes(report.range.end.since(report.range.start));
    let records = counted(report.records, "record");
    let seconds = began.elapsed().as_secs_f64();
    output.line(format_args!("{verdict}; read {records}, {bytes}, in {seconds:.2} s"))
}
