//! `spanlog copy`: copies a store to other directories, or updates an earlier copy.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use indicatif::{HumanBytes, HumanDuration};
use serde_json::json;
use spanlog::config::DirectoryOptions;
use spanlog::internal::disk::{Disk, OsDisk};
use spanlog::repair::StoreCopy;
use spanlog::report::BackupReport;
use spanlog::{Error, ErrorKind, Options, Store, quantity};
use spanlog_args::directory;
use spanlog_args::failure::{Failure, Outcome};
use spanlog_args::store::StoreArgs;

use crate::interrupt::Interrupt;
use crate::opening::Open;
use crate::output::{Output, counted};
use crate::progress::{self, Unit};

const AFTER_HELP: &str = "\
Examples:
  spanlog copy --root /data/log /data/new --copy-directory /mnt/a --copy-directory /mnt/b
  spanlog copy --conf broker.conf /data/new --copy-segment-size 256MiB
  spanlog copy --root /data/log /backup/log    # backup; later runs copy new messages

The copy has the same bytes at the same positions, and the cursors and the state of the same moment.
The destination must be empty, or a backup of this store that no program has changed. A new copy has
an unlimited retention, so it keeps messages that expire in the source; `spanlog config` changes
that. With another segment size, positions differ, and the copy cannot be updated.

The source is opened read-only, so another process may write it at the same time. Each record is
verified as it is copied. If some are damaged or offline, all others are copied, and the command
fails unless it has `--on-damage skip` or `--allow-offline`. `spanlog verify` checks a whole copy,
and `spanlog disks restore` puts the messages of a lost disk back.";

/// The arguments of `spanlog copy`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct CopyArgs {
    /// Root directory of the copy: a new store, or an earlier copy to update
    pub destination: PathBuf,
    /// Directory for the segments of the copy; repeat the option for each directory
    /// [default: commitlog in the root directory]
    #[arg(long, value_name = "DIR[=SETTING,...]",
        value_parser = directory::parser())]
    pub copy_directory: Vec<OsString>,
    /// Size of the segment files of the copy [default: as in the source]
    #[arg(long, value_name = "SIZE", value_parser = quantity::parse_size_bytes)]
    pub copy_segment_size: Option<u64>,
    #[command(flatten)]
    pub store: StoreArgs,
}

/// Runs `spanlog copy`.
pub fn run(args: &CopyArgs, output: &mut Output) -> Outcome<()> {
    let source = args.store.target()?.open_read_only(output)?;
    let directories = directory::options(&args.copy_directory, Options::new().thresholds)?;
    prepare_owner(&source, &args.destination, &directories)?;
    let size = args.copy_segment_size.unwrap_or(source.options().segment_size);
    let opened = StoreCopy::open_target(&source, &args.destination, &directories, size);
    let target = opened.inspect_err(|error| {
        if matches!(error.kind(), ErrorKind::Locked | ErrorKind::Offline) {
            log::warn!("to put the messages of a lost disk back, use `spanlog disks restore`");
        }
    })?;
    let segment_size = target.options().segment_size;
    let interrupt = Interrupt::listen()?;
    let report = copy(StoreCopy::new(&source, &target)?, &interrupt, output)?;
    if output.is_json() {
        return output.object(&json!({
            "root": args.destination.to_string_lossy(),
            "records": report.records,
            "bytes": report.bytes,
            "end": report.end,
            "segment_size": segment_size,
        }));
    }
    let records = counted(report.records, "record");
    output.line(format_args!("copied and verified {records}, {}", HumanBytes(report.bytes)))
}

/// Under `sudo`, gives the copy to the owner of the source, who has to read it in a restore.
fn prepare_owner(
    source: &Store,
    destination: &Path,
    directories: &[DirectoryOptions],
) -> spanlog::Result<()> {
    let disk = OsDisk::for_store(source.root())?;
    let owner = disk.user();
    disk.grant_dir(destination)?;
    let receiver = OsDisk::for_store(destination)?.user();
    if receiver != owner && receiver != 0 {
        let text = format!(
            "the copy would give the messages to user {receiver}: choose a directory of root or of \
             the store's owner"
        );
        return Err(Error::new(ErrorKind::Invalid, text).at(destination));
    }
    if destination.is_dir()
        && let Err(error) = disk.list(destination)
    {
        log::warn!("the store cannot restore from this copy yet: {error}");
    }
    directory::grant(destination, directories)
}

fn copy(mut copy: StoreCopy<'_>, interrupt: &Interrupt, output: &Output) -> Outcome<BackupReport> {
    let bar = progress::bar(output.shows_progress(), Unit::Bytes, Some(0), "copying");
    while let Some(progress) = copy.step().inspect_err(|_| copy.note_damage())? {
        bar.set_length(progress.total);
        bar.set_position(progress.done);
        if interrupt.is_set() {
            let text = "stopped: the copy is incomplete, run the command again to continue; with \
                        another segment size, destroy the copy first";
            return Err(Failure::interrupted(text));
        }
    }
    bar.finish_and_clear();
    Ok(copy.close()?)
}

/// Returns the age of the last backup, for people.
pub fn age_text(age_ms: Option<u64>) -> String {
    let Some(age_ms) = age_ms else { return "never".to_owned() };
    format!("{} ago", HumanDuration(Duration::from_millis(age_ms)))
}
