//! `spanlog serve`: keeps a store open, so that it leads or follows.

mod cluster;
mod remoting;

use std::thread::sleep;
use std::time::Duration;

use clap::Args;
use spanlog::{ErrorKind, Replication, ReplicationState, Store};

use crate::failure::{Cause, Outcome};
use crate::interrupt::Interrupt;
use crate::opening::{StoreArgs, Target};
use crate::options::Serving;
use crate::output::Output;
use crate::replication::{summary, to_json};

const AFTER_HELP: &str = "\
Examples:
  spanlog serve --root /data/a --peer-listen 7001 --peers 7001,7002 --min-followers 1
  spanlog serve --root /data/b --peer-listen 7002 --peers 7001,7002 --min-followers 1
  spanlog promote --root /data/a
  spanlog append --root /data/a --topic orders 'two teapots'
  spanlog serve --root /data/copy --master broker:10912
  spanlog serve --root /data/log --peer-listen 10912 --name-server localhost:9876 --broker-name a

The command opens the store with --shared, delivers delayed messages, and reopens the store when
replication requires it. SIGINT and SIGTERM close the store; the exit code is then 0.

The options of replication are not saved, and only those of the owner apply. If another process has
opened the store first, or takes it over while this one reopens it or has ended, the store is
replicated only if that process has the same options. This command takes over when that process
ends. With --read-only it never does, and only reports and registers the owner.

The command prints a line when the store is open, and whenever its state or its followers change.
In JSON each line is the object of `spanlog replication`.";

/// Time between two looks at the state and at signals.
const POLL: Duration = Duration::from_millis(50);

/// Pause before the store is opened again if that has not helped.
const RETRY: Duration = Duration::from_secs(1);

/// The arguments of `spanlog serve`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct ServeArgs {
    #[command(flatten)]
    cluster: cluster::ClusterArgs,
    #[command(flatten)]
    pub store: StoreArgs<Serving>,
}

/// A running command.
struct Server<'a> {
    target: Target,
    interrupt: Interrupt,
    output: &'a mut Output,
    /// The summary of the last report that was printed.
    printed: String,
}

/// Runs `spanlog serve`.
pub fn run(args: &ServeArgs, output: &mut Output) -> Outcome<()> {
    let interrupt = Interrupt::listen()?;
    let mut target = args.store.target()?;
    target.options = target.options.shared(true).deliver(true);
    let mut server = Server { target, interrupt, output, printed: String::new() };
    let mut next = Some(server.open()?);
    while let Some(store) = next {
        let outcome = args.cluster.while_registered(&store, || server.watch(&store));
        outcome.and(store.close().map_err(Into::into))?;
        next = server.reopen()?;
    }
    Ok(())
}

impl Server<'_> {
    fn open(&mut self) -> Outcome<Store> {
        let store = self.target.clone().open(self.output)?;
        let report = store.replication()?;
        let listen = &mut self.target.options.peer_listen;
        match (*listen, &report.address) {
            // The port that the system has chosen stays the same.
            (Some(address), Some(bound)) if address.port() == 0 => *listen = bound.parse().ok(),
            (Some(_), None) => log::warn!("not listening until the owner of the store ends"),
            _ => {}
        }
        self.print(&report)?;
        if report.state == ReplicationState::Reopen {
            sleep(RETRY);
        }
        Ok(store)
    }

    /// Opens the store unless a signal arrives. Waits for a command that has locked it meanwhile.
    fn reopen(&mut self) -> Outcome<Option<Store>> {
        while !self.interrupt.is_set() {
            match self.open() {
                Err(failure) if failure.cause == Cause::Store(ErrorKind::Locked) => {
                    log::warn!("cannot reopen the store yet: {failure}");
                    sleep(RETRY);
                }
                outcome => return outcome.map(Some),
            }
        }
        Ok(None)
    }

    /// Prints changes until a signal arrives or the store must be reopened.
    fn watch(&mut self, store: &Store) -> Outcome<()> {
        while !self.interrupt.is_set() {
            let report = store.replication()?;
            self.print(&report)?;
            if report.state == ReplicationState::Reopen {
                break;
            }
            sleep(POLL);
        }
        Ok(())
    }

    fn print(&mut self, report: &Replication) -> Outcome<()> {
        let line = summary(report);
        let output = &mut *self.output;
        if line == self.printed {
            return Ok(());
        }
        let written =
            if output.is_json() { output.object(&to_json(report)) } else { output.line(&line) };
        self.printed = line;
        match written.and_then(|()| output.flush()) {
            // A script may read only the first line.
            Err(failure) if failure.cause == Cause::OutputClosed => Ok(()),
            outcome => outcome,
        }
    }
}
