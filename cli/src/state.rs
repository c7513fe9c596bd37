//! `spanlog state`: the table in which a program keeps its metadata.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::json;
use spanlog::state::{StateEntry, StateUpdate};
use spanlog::{Error, ErrorKind, quantity};
use spanlog_args::failure::Outcome;
use spanlog_args::store::StoreArgs;

use crate::message::{body_text, text_or_base64, time_text};
use crate::opening::Open;
use crate::output::Output;
use crate::plan::Apply;

const AFTER_HELP: &str = "\
Examples:
  spanlog state set --root /data/log --ttl 1h lock/backup host-7
  spanlog state list --root /data/log lock/
  spanlog state get --root /data/log lock/backup
  spanlog state delete --root /data/log lock/backup --apply

In JSON, list and get print one object for each entry: key, value (null unless it is UTF-8),
value_base64 (otherwise), expires_ms (or null).";

/// The arguments of `spanlog state`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct StateArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List entries, ordered by key
    List {
        /// List only keys that start with this text
        prefix: Option<String>,
        #[command(flatten)]
        store: StoreArgs,
    },
    /// Print a value, byte for byte
    Get(KeyArgs),
    /// Set a value
    Set {
        #[command(flatten)]
        entry: KeyArgs,
        /// The value
        value: OsString,
        /// Let the entry expire after this time
        #[arg(long, value_name = "DURATION", value_parser = quantity::parse_duration)]
        ttl: Option<Duration>,
    },
    /// Delete an entry, if it exists
    Delete {
        #[command(flatten)]
        apply: Apply,
        #[command(flatten)]
        entry: KeyArgs,
    },
}

#[derive(Args, Debug)]
struct KeyArgs {
    /// The key
    key: String,
    #[command(flatten)]
    store: StoreArgs,
}

/// Runs `spanlog state`.
pub fn run(args: &StateArgs, output: &mut Output) -> Outcome<()> {
    match &args.action {
        Action::List { prefix, store } => {
            let store = store.target()?.open_read_only(output)?;
            let entries = store.scan_state(prefix.as_deref().unwrap_or(""), None, usize::MAX)?;
            entries.iter().try_for_each(|entry| print(entry, output))
        }
        Action::Get(KeyArgs { key, store }) => {
            let first = store.target()?.open_read_only(output)?.scan_state(key, None, 1)?.pop();
            let Some(entry) = first.filter(|entry| entry.key == *key) else {
                let text = format!("the state has no key {key:?}");
                return Err(Error::new(ErrorKind::Invalid, text).into());
            };
            if output.is_json() { print(&entry, output) } else { output.bytes(&entry.value) }
        }
        Action::Set { entry, value, ttl } => {
            let update = StateUpdate::new().set(&entry.key, Some(value.as_bytes()));
            let store = entry.store.target()?.open_for_change(output)?;
            store.update_state(&update.ttl(*ttl))?;
            // Closing the store makes the change durable.
            Ok(store.close()?)
        }
        Action::Delete { apply, entry: KeyArgs { key, store } } => {
            let store = apply.open(store.target()?, output)?;
            if apply.is_given {
                store.update_state(&StateUpdate::new().set(key, None))?;
            }
            store.close()?;
            let text = format!("{} the entry {key}", apply.tense("would delete", "deleted"));
            apply.report(store.root(), json!({ "key": key }), text, output)
        }
    }
}

fn print(entry: &StateEntry, output: &mut Output) -> Outcome<()> {
    let StateEntry { key, value, expires_ms, .. } = entry;
    if output.is_json() {
        let (text, base64) = text_or_base64(value);
        return output.object(
            &json!({ "key": key, "value": text, "value_base64": base64, "expires_ms": expires_ms }),
        );
    }
    let expiry = expires_ms.map(|time_ms| format!(" (expires {})", time_text(time_ms)));
    output.line(format_args!("{key}{}  {}", expiry.unwrap_or_default(), body_text(value)))
}
