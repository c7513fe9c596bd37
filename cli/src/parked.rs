//! `spanlog parked`: delayed messages and open transactions.

use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::json;
use spanlog::embedding::{Next, Task};
use spanlog::report::ParkedMessage;
use spanlog::{Error, ErrorKind, Store, quantity};
use spanlog_args::failure::Outcome;
use spanlog_args::store::StoreArgs;

use crate::count::Count;
use crate::message::time_text;
use crate::opening::Open;
use crate::output::{Output, counted};
use crate::plan::Apply;
use crate::table::{Cell, Table};

const AFTER_HELP: &str = "\
Examples:
  spanlog append --root /data/log --topic reminders --keys order-7 --delay 2h 'please pay'
  spanlog parked delayed --root /data/log
  spanlog parked cancel --root /data/log --topic reminders order-7 --apply
  spanlog parked transactions --root /data/log --min-age 1m

A program delivers delayed messages while it has the store open. Commands other than
`spanlog parked deliver` do not, unless the store is shared.";

/// The arguments of `spanlog parked`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct ParkedArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List delayed messages, earliest first
    Delayed {
        /// List only messages of this topic
        #[arg(long)]
        topic: Option<String>,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Cancel delayed messages
    Cancel {
        /// Topic of the messages
        #[arg(long)]
        topic: String,
        /// Key or unique ID of the messages
        key: String,
        #[command(flatten)]
        apply: Apply,
        #[command(flatten)]
        store: StoreArgs,
    },
    /// Deliver the delayed messages that are due
    Deliver(StoreArgs),
    /// List open transactions, oldest first
    Transactions {
        /// List only transactions that are at least this old
        #[arg(long, value_name = "DURATION", default_value = "0s",
            value_parser = quantity::parse_duration)]
        min_age: Duration,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Append a prepared message to its topic
    Commit(DecisionArgs),
    /// Discard a prepared message
    Rollback {
        #[command(flatten)]
        apply: Apply,
        #[command(flatten)]
        decision: DecisionArgs,
    },
}

#[derive(Args, Debug)]
struct ListArgs {
    #[command(flatten)]
    count: Count<256>,
    #[command(flatten)]
    store: StoreArgs,
}

#[derive(Args, Debug)]
struct DecisionArgs {
    /// ID of the transaction
    id: String,
    #[command(flatten)]
    store: StoreArgs,
}

/// Runs `spanlog parked`.
pub fn run(args: &ParkedArgs, output: &mut Output) -> Outcome<()> {
    match &args.action {
        Action::Delayed { topic, list } => {
            let store = list.store.target()?.open_read_only(output)?;
            let delayed = store.delayed(topic.as_deref(), list.count.get())?;
            list.count.warn_if_reached(delayed.len());
            print(delayed, "due", output)
        }
        Action::Transactions { min_age, list } => {
            let store = list.store.target()?.open_read_only(output)?;
            let open = store.transactions(*min_age, list.count.get())?;
            list.count.warn_if_reached(open.len());
            print(open, "created", output)
        }
        Action::Cancel { topic, key, apply, store } => cancel(topic, key, *apply, store, output),
        Action::Deliver(store) => change(store, output, deliver),
        Action::Commit(decision) => {
            change(&decision.store, output, |store| store.commit(&decision.id))
        }
        Action::Rollback { apply, decision } => rollback(decision, *apply, output),
    }
}

/// Without background threads, only the command can deliver. Closing updates the files of a broker.
fn open(args: &StoreArgs, is_writing: bool, output: &Output) -> Outcome<Store> {
    let target = args.target()?;
    if is_writing { target.open_for_delivery(output) } else { target.open_read_only(output) }
}

fn change(
    args: &StoreArgs,
    output: &Output,
    work: impl FnOnce(&Store) -> spanlog::Result<()>,
) -> Outcome<()> {
    let store = open(args, true, output)?;
    work(&store)?;
    Ok(store.close()?)
}

fn cancel(
    topic: &str,
    key: &str,
    apply: Apply,
    store: &StoreArgs,
    output: &mut Output,
) -> Outcome<()> {
    let store = open(store, apply.is_given, output)?;
    let count = if apply.is_given {
        store.cancel(topic, key)?
    } else {
        let has_key = |row: &ParkedMessage| row.id == key || row.keys.iter().any(|one| one == key);
        store.delayed(Some(topic), usize::MAX)?.into_iter().filter(has_key).count()
    };
    store.close()?;
    let verb = apply.tense("would cancel", "canceled");
    let text = format!("{verb} {}", counted(count as u64, "message"));
    apply.report(store.root(), json!({ "canceled": count }), text, output)
}

fn rollback(args: &DecisionArgs, apply: Apply, output: &mut Output) -> Outcome<()> {
    let id = &args.id;
    let store = open(&args.store, apply.is_given, output)?;
    if apply.is_given {
        store.rollback(id)?;
    } else if store.transactions(Duration::ZERO, usize::MAX)?.iter().all(|row| row.id != *id) {
        return Err(
            Error::new(ErrorKind::Invalid, format!("transaction {id:?} is not open")).into()
        );
    }
    store.close()?;
    let text = format!("{} transaction {id}", apply.tense("would roll back", "rolled back"));
    apply.report(store.root(), json!({ "id": id }), text, output)
}

fn deliver(store: &Store) -> spanlog::Result<()> {
    while store.run(Task::Deliver)? == Next::Again {}
    Ok(())
}

fn print(messages: Vec<ParkedMessage>, time: &'static str, output: &mut Output) -> Outcome<()> {
    if output.is_json() {
        return messages.iter().try_for_each(|message| output.object(message));
    }
    let mut table = Table::new(&[time, "topic", "queue", "position", "id", "keys"]);
    for ParkedMessage { id, topic, queue, keys, time_ms, position, .. } in messages {
        let queue = queue.to_string();
        let position = position.to_string();
        table.row([time_text(time_ms), topic, queue, position, id, keys.join(" ")].map(Cell::from));
    }
    table.write(output)
}
