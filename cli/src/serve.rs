//! `spanlog serve`: serves the state of a store over HTTP, and keeps a store open, so that it leads
//! or follows.

mod exposition;
mod http;
mod monitor;

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use spanlog::report::Replication;
use spanlog::{ErrorKind, Options, Store};
use spanlog_args::cluster::ClusterArgs;
use spanlog_args::directory::NewPaths;
use spanlog_args::failure::{Cause, Failure, Outcome};
use spanlog_args::options::Serving;
use spanlog_args::store::{StoreArgs, Target};
use spanlog_etcd::{Agent, EtcdArgs};

use crate::interrupt::Interrupt;
use crate::opening::Open;
use crate::output::Output;
use crate::replication::{summary, to_json};
use crate::status::{TimeoutArgs, Watchdog};

const AFTER_HELP: &str = "\
Examples:
  spanlog serve --root /data/log --http 9470           # watches the store of another program
  spanlog serve --root /data/log --http 9470 --owner   # also deletes, moves and delivers
  spanlog serve --root /data/log --etcd http://etcd:2379 --group orders \\
      --peer-listen 10.0.0.1:7000 --peer-allow-plain 10.0.0.0/24    # on each node of a group
  spanlog serve --root /data/a --peer-listen 7001 --peer-allow-plain 127.0.0.1
  spanlog serve --root /data/b --leader 127.0.0.1:7001              # a standby, without etcd
  spanlog serve --root /data/copy --master broker:10912
  spanlog serve --root /data/log --peer-listen 10912 --peer-allow-plain 127.0.0.1 \\
      --name-server localhost:9876 --broker-name a

With --http, the command serves:
  /         the page of `spanlog inspect map`, live
  /metrics  metrics for Prometheus
  /healthz  200, or 503 if `spanlog disks` would fail; the text lists the problems
There is no authentication and no TLS, and no message is shown. The first line of the output is the
URL, in JSON {\"http\": ADDRESS}. Without --owner and the options of replication, that is all: the
command takes no lock and changes no file, and the program of the store can start and stop at any
time. If the program opens the store with `shared`, its counters, its moves, and disks on which its
writes hang are shown too.

Otherwise the command opens the store with --shared, and delivers delayed messages. SIGINT and
SIGTERM close the store; the exit code is then 0.

With --etcd, the store is a node of a group that elects its leader, and --min-followers is 1 unless
given. Programs in any language use the node by opening its store with the options shared and
create=false. A leader that gets a signal hands over first. A poisoned store is reopened. A store
that has lost files or a disk is copied again, once another node is known to have all messages.

Without --etcd, only the replication options of the store's owner apply. If another process has
opened the store first, this command takes over when that process ends. With --read-only it never
does, and only reports and registers the owner.

The command prints a line when the store is open, and whenever its state or its followers change.
In JSON each line is the object of `spanlog replication`.";

/// Time between two looks at the state and at signals.
const POLL: Duration = Duration::from_millis(50);

/// Pause before the store is opened again.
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
    etcd: EtcdArgs,
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(flatten)]
    pub store: StoreArgs<Serving>,
}

/// A running command.
struct Server<'a> {
    args: &'a ServeArgs,
    target: Target,
    interrupt: Interrupt,
    output: &'a mut Output,
    /// The summary of the last report that was printed.
    printed: String,
    /// The incarnation of the owner that was last found poisoned.
    poisoned: Option<u64>,
}

/// Runs `spanlog serve`.
pub fn run(args: &ServeArgs, output: &mut Output) -> Outcome<()> {
    let interrupt = Interrupt::listen()?;
    let mut target = args.store.target()?;
    if target.options.group.is_some() != args.etcd.is_given() {
        return Err(Failure::usage("--etcd and --group need each other"));
    }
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
    let mut new_paths = Some(NewPaths::find(&target.root, &target.options.directories));
    let printed = String::new();
    let mut server = Server { args, target, interrupt, output, printed, poisoned: None };
    while let Some(store) = server.open()? {
        if let Some(paths) = new_paths.take() {
            paths.warn("store", "spanlog init");
        }
        let store = Arc::new(store);
        let outcome = server.serve(&store);
        let closed = store.close();
        outcome?;
        if server.interrupt.is_set() {
            closed?;
        }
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
    /// Opens the store, unless a signal arrives first.
    fn open(&mut self) -> Outcome<Option<Store>> {
        while !self.interrupt.is_set() {
            let opened = if self.args.etcd.is_given() {
                let Target { root, options, .. } = &mut self.target;
                self.args.etcd.open(root, options, &|| self.interrupt.is_set()).map_err(Into::into)
            } else {
                self.target.clone().open(self.output).map(Some)
            };
            match opened {
                // The disk may recover, and another command may have locked the store.
                Err(failure) if self.poisoned.is_some() => {
                    log::warn!("cannot reopen the store yet: {failure}");
                }
                outcome => return outcome,
            }
            sleep(RETRY);
        }
        Ok(None)
    }

    /// Serves until a signal arrives or the store must be reopened.
    fn serve(&mut self, store: &Arc<Store>) -> Outcome<()> {
        let args = self.args;
        let start = || Agent::start(Arc::clone(store), &self.target.options, &args.etcd, None);
        let _agent = args.etcd.is_given().then(start).transpose()?;
        let listen = &mut self.target.options.peer_listen;
        match (*listen, store.replication()?.address) {
            // The port that the system has chosen stays the same.
            (Some(address), Some(bound)) if address.port() == 0 => *listen = bound.parse().ok(),
            (Some(_), None) => log::warn!("not listening until the owner of the store ends"),
            _ => {}
        }
        args.cluster.while_registered(store, || self.watch(store))
    }

    fn watch(&mut self, store: &Store) -> Outcome<()> {
        while !self.interrupt.is_set() {
            let report = match store.replication() {
                // Another program owns the store, and is paused.
                Err(error) if error.kind() == ErrorKind::Unresponsive => continue,
                report => report?,
            };
            self.print(&report)?;
            // Once is enough: if another program owns the store, reopening it here does not help.
            let is_new = self.poisoned != Some(report.incarnation);
            if self.args.etcd.is_given() && report.is_poisoned && is_new {
                // The agent hands over meanwhile.
                sleep(RETRY);
                log::warn!("reopening the store, which is poisoned");
                self.poisoned = Some(report.incarnation);
                break;
            }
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
