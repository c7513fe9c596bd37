//! `spanlog serve`: serves the state of a store over HTTP, and keeps a store open, so that it leads
//! or follows.

mod cluster;
mod exposition;
mod http;
mod monitor;
mod remoting;

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use spanlog::{ErrorKind, Options, Replication, Store};

use crate::failure::{Cause, Outcome};
use crate::interrupt::Interrupt;
use crate::opening::{StoreArgs, Target};
use crate::options::Serving;
use crate::output::Output;
use crate::replication::{summary, to_json};
use crate::status::{TimeoutArgs, Watchdog};

const AFTER_HELP: &str = "\
Examples:
  spanlog serve --root /data/log --http 9470           # watches the store of another program
  spanlog serve --root /data/log --http 9470 --owner   # also deletes, moves and delivers
  spanlog serve --root /data/a --peer-listen 7001 --peers 7001,7002 --min-followers 1
  spanlog serve --root /data/b --peer-listen 7002 --peers 7001,7002 --min-followers 1
  spanlog promote --root /data/a
  spanlog append --root /data/a --topic orders 'two teapots'
  spanlog serve --root /data/copy --master broker:10912
  spanlog serve --root /data/log --peer-listen 10912 --name-server localhost:9876 --broker-name a

With --http, the command serves:
  /         the page of `spanlog map`, live
  /metrics  metrics for Prometheus
  /healthz  200, or 503 if `spanlog disks` would fail; the text lists the problems
There is no authentication and no TLS, and no message is shown. The first line of the output is the
URL, in JSON {\"http\": ADDRESS}. Without --owner and the options of replication, that is all: the
command takes no lock and changes no file, and the program of the store can start and stop at any
time. If the program opens the store with `shared`, its counters, its moves, and disks on which its
writes hang are shown too.

Otherwise the command opens the store with --shared, delivers delayed messages, and reopens it when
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
    /// Serve the state of the store, read-only. A port without a host is on 127.0.0.1
    #[arg(long, value_name = "[HOST:]PORT", value_parser = http::parse_address)]
    http: Option<SocketAddr>,
    /// With --http, also keep the store open for writing, as without --http
    #[arg(long, requires = "http")]
    owner: bool,
    #[command(flatten)]
    timeout: TimeoutArgs,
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
    if let Some(address) = args.http {
        let bound = monitor::start(address, Watchdog::new(target.clone(), args.timeout))?;
        print_line(output, &json!({"http": bound}), &format!("serving http://{bound}/"))?;
        if !args.owner && !is_replicated(&target.options) && !args.cluster.is_given() {
            while !interrupt.is_set() {
                sleep(POLL);
            }
            return Ok(());
        }
    }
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

fn is_replicated(options: &Options) -> bool {
    options.peer_listen.is_some() || options.master.is_some() || options.leader.is_some()
}

/// Prints an object or a line at once.
fn print_line(output: &mut Output, object: &Value, line: &str) -> Outcome<()> {
    let written = if output.is_json() { output.object(object) } else { output.line(line) };
    match written.and_then(|()| output.flush()) {
        // A script may read only the first line.
        Err(failure) if failure.cause == Cause::OutputClosed => Ok(()),
        outcome => outcome,
    }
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
            sleep(POLL);
        }
        Ok(())
    }

    fn print(&mut self, report: &Replication) -> Outcome<()> {
        let line = summary(report);
        if line == self.printed {
            return Ok(());
        }
        self.printed = line;
        print_line(self.output, &to_json(report), &self.printed)
    }
}
