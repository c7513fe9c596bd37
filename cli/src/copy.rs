//! `spanlog copy`: copies a store to other directories, or updates an earlier copy.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use indicatif::HumanBytes;
use serde_json::json;
use spanlog::internal::disk::{Disk, OsDisk};
use spanlog::repair::{StoreCopy, Verification};
use spanlog::{Error, ErrorKind, Options, Position, Store, quantity};
use spanlog_args::directory;
use spanlog_args::failure::{Failure, Outcome};
use spanlog_args::store::StoreArgs;

use crate::interrupt::Interrupt;
use crate::opening::Open;
use crate::output::{Output, counted};
use crate::progress::{self, Unit};
use crate::verify::run_steps;

const AFTER_HELP: &str = "\
Examples:
  spanlog copy --root /data/log /data/new --copy-directory /mnt/a --copy-directory /mnt/b
  spanlog copy --conf broker.conf /data/new --copy-segment-size 256MiB
  spanlog copy --root /data/log /backup/log    # backup; later runs copy new messages

The copy has the same messages, queue offsets, store times and unique IDs as the source. Records
that are in no consume queue are copied too. Positions differ, and so do RocketMQ message IDs, which
contain the position. Empty consume queues keep their next offset. Cursors continue at their first
unacknowledged message. A new copy has an unlimited retention, so it keeps messages that expire in
the source; `spanlog config` changes that.

The source is opened read-only, so another process may write it at the same time. To copy a damaged
store, use `--on-damage skip`. `spanlog disks restore` puts the messages of a lost disk back.

At the end the copy is verified. Exit code: 0 if it has no damage, 1 if it has.";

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

/// Runs `spanlog copy`. Fails with [`Failure::damaged`] if the verification of the copy fails.
pub fn run(args: &CopyArgs, output: &mut Output) -> Outcome<()> {
    let source = args.store.target()?.open_read_only(output)?;
    let options = args.options(&source.options())?.deliver(false);
    prepare_owner(&source, &args.destination, &options)?;
    let target = open_target(&source, &args.destination, options)?;
    let segment_size = target.options().segment_size;
    let is_new = target.watermarks()?.appended == Position::ZERO;
    let interrupt = Interrupt::listen()?;
    let transfer = StoreCopy::new(&source, &target)?;
    // Not zero if the source has deleted messages.
    let first_start = target.watermarks()?.start;
    let records = copy(transfer, &interrupt, output)?;
    let retention = target.options().retention;
    let bytes = target.watermarks()?.appended - target.watermarks()?.start;
    target.close()?;
    let mut verification = Verification::new(&args.destination, &Options::new())?;
    run_steps(&mut verification, output)?;
    let report = verification.report();
    let deleted_bytes = report.range.start.since(first_start);
    let is_whole = !is_new || has_all(records, report.records, deleted_bytes, retention);
    let is_sound = verification.is_sound() && is_whole;
    if output.is_json() {
        output.object(&json!({
            "root": args.destination.to_string_lossy(),
            "records": records,
            "bytes": bytes,
            "segment_size": segment_size,
            "is_sound": is_sound,
        }))?;
    } else {
        output.line(format_args!(
            "copied {}, {}; the copy is {}",
            counted(records, "record"),
            HumanBytes(bytes),
            if is_sound { "valid" } else { "DAMAGED" }
        ))?;
    }
    if is_sound { Ok(()) } else { Err(Failure::damaged()) }
}

/// Returns true if a new copy has all the records that it got. It may lack those that its own
/// retention has already deleted.
fn has_all(copied: u64, found: u64, deleted_bytes: u64, retention: Duration) -> bool {
    let has_expired = retention != Duration::MAX && deleted_bytes > 0;
    if has_expired { found < copied } else { found == copied }
}

impl CopyArgs {
    /// Returns the options of the copy. It gets the others from the source, except that it deletes
    /// nothing.
    fn options(&self, source: &Options) -> Outcome<Options> {
        let mut options = Options::new().exclusive();
        options.directories = directory::options(&self.copy_directory, options.thresholds)?;
        // An existing store keeps its sizes. It may be no copy at all, if the path is mistyped.
        let is_of_broker = self.destination.join("checkpoint").exists();
        if is_of_broker || matches!(Options::saved(&self.destination), Ok(Some(_))) {
            return Ok(options);
        }
        Ok(options
            .segment_size(self.copy_segment_size.unwrap_or(source.segment_size))
            .queue_file_size(source.queue_file_size)
            .index_slots(source.index_slots)
            .index_entries(source.index_entries))
    }
}

/// Opens the copy with the delay levels of the source, to which its records refer.
fn open_target(source: &Store, destination: &Path, options: Options) -> Outcome<Store> {
    let target = Store::open(destination, options.clone()).inspect_err(|error| {
        if matches!(error.kind(), ErrorKind::Locked | ErrorKind::Offline) {
            log::warn!("to put the messages of a lost disk back, use `spanlog disks restore`");
        }
    })?;
    if target.options().delay_levels == source.options().delay_levels {
        return Ok(target);
    }
    // This saves the levels if the target is a copy of the source. They apply once it is opened
    // again.
    StoreCopy::new(source, &target)?;
    target.close()?;
    Ok(Store::open(destination, options)?)
}

/// Under `sudo`, gives the copy to the owner of the source, who has to read it in a restore.
fn prepare_owner(source: &Store, destination: &Path, options: &Options) -> spanlog::Result<()> {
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
    directory::grant(destination, &options.directories)
}

fn copy(mut copy: StoreCopy<'_>, interrupt: &Interrupt, output: &Output) -> Outcome<u64> {
    let bar = progress::bar(output.shows_progress(), Unit::Bytes, Some(0), "copying");
    while let Some(progress) = copy.step()? {
        bar.set_length(progress.total);
        bar.set_position(progress.done);
        if interrupt.is_set() {
            let text = "stopped: the copy is incomplete, run the command again to continue";
            return Err(Failure::interrupted(text));
        }
    }
    bar.finish_and_clear();
    Ok(copy.records())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_own_retention_excuses_a_new_copy_for_missing_records() {
        let second = Duration::from_secs(1);
        assert!(has_all(10, 10, 0, Duration::MAX));
        assert!(has_all(10, 10, 0, second));
        assert!(has_all(10, 7, 4096, second));
        assert!(!has_all(10, 7, 0, second), "nothing has expired");
        assert!(!has_all(10, 7, 4096, Duration::MAX), "nothing can expire");
        assert!(!has_all(10, 11, 4096, second));
    }
}
