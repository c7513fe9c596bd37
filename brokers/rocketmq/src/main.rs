//! Serves a spanlog store to RocketMQ 5 clients.
//!
//! A request passes through `server` (connections), `request` (authentication, sizes), `grpc`
//! (corrections of the proxy), the crate `rocketmq-proxy` (validation) and `services` to a method
//! of [`Broker`], which checks the permissions. At a follower, `forward` passes the connection to
//! the leader instead.
#![recursion_limit = "256"]

mod acknowledge;
mod acl;
mod args;
mod broker;
mod catalog;
mod cluster;
mod connection;
mod consume;
mod forward;
mod grpc;
mod message;
mod offsets;
mod produce;
mod producers;
mod proxy;
mod request;
mod role;
mod server;
mod services;
mod status;
mod subscription;
mod takeover;
mod tls;
mod transactions;

use std::io::{self, Write};
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;

use clap::Parser;
use spanlog::{Error, ErrorKind, Options, Store};
use spanlog_cli::{Failure, Outcome};
use spanlog_etcd::{Agent, Leaders};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::{block_in_place, spawn_blocking};
use tokio::time::sleep;

use crate::acl::Acl;
use crate::args::Args;
use crate::broker::Broker;
use crate::cluster::Cluster;
use crate::role::ROLE_INTERVAL;
use crate::tls::Tls;

#[tokio::main]
async fn main() -> ExitCode {
    let args = Args::parse();
    spanlog_cli::start_logger(args.verbose, false);
    // Each connection and each subscription has a descriptor, and the store needs some too.
    if let Err(error) = rlimit::increase_nofile_limit(u64::MAX) {
        log::warn!("cannot raise the limit on open files: {error}");
    }
    run(&args).await.map_or_else(|failure| failure.report(false, false), |()| ExitCode::SUCCESS)
}

async fn run(args: &Args) -> Outcome<()> {
    // Mistakes in these options must be reported before a broker's store is changed.
    let tls = Tls::new(args.tls_cert.as_deref().zip(args.tls_key.as_deref()))?;
    let acl = args.acl.as_deref().map(Acl::read).transpose()?;
    let cannot_listen = |error| Failure::other(&format!("listen on {}", args.listen), &error);
    let listener = TcpListener::bind(args.listen).await.map_err(cannot_listen)?;
    let address = listener.local_addr().map_err(cannot_listen)?;
    if !address.ip().is_loopback() && acl.is_none() {
        log::warn!("without --acl, every client that reaches {address} can send and consume");
    }
    let public_address = public_address(args, address)?;
    let (store, options) = open_store(args)?;
    let mut cluster = None;
    let mut agent = None;
    if let Some((address, group)) = public_address.zip(options.group.clone()) {
        agent =
            Some(Agent::start(Arc::clone(&store), &options, &args.etcd, Some(address.clone()))?);
        let leaders = Leaders::watch(&args.etcd)?;
        cluster = Some(Cluster::new(leaders, group, address));
    }
    let broker = Arc::new(Broker::new(store, acl, cluster, args));
    if options.min_followers == 0 {
        // Otherwise this waits for followers, and the background step has to repeat it.
        broker.update_role()?;
    }
    let service = proxy::service(&broker)?;
    stop_on_signal(&broker).map_err(|error| Failure::other("handle signals", &error))?;
    // Standard output may be closed.
    let _ = writeln!(io::stdout(), "listening on {address}");
    // A leader hands over at once, however long its clients take to disconnect.
    let leave_group = async {
        broker.shutdown.cancelled().await;
        spawn_blocking(move || drop(agent)).await
    };
    let serve = server::serve(listener, tls, service, args.max_connections);
    let serve = async { drop(tokio::join!(serve, maintain(&broker), leave_group)) };
    let serve = || block_in_place(|| Handle::current().block_on(serve));
    args.name_servers.while_registered(&broker.store, serve);
    let is_poisoned = broker.store.replication().is_ok_and(|report| report.is_poisoned);
    broker.store.close()?;
    if is_poisoned {
        return Err(
            Error::new(ErrorKind::Poisoned, "restart the broker to recover its store").into()
        );
    }
    Ok(())
}

/// Returns the address that routes have for this broker, if it uses etcd.
fn public_address(args: &Args, bound: SocketAddr) -> Outcome<Option<String>> {
    match &args.public_address {
        _ if !args.etcd.is_given() => Ok(None),
        Some(address) => Ok(Some(address.clone())),
        None if bound.ip().is_unspecified() => {
            Err(Failure::usage(format!("--listen {bound} with --etcd needs --public-address")))
        }
        None => Ok(Some(bound.to_string())),
    }
}

/// Returns the store, and the options with which it was opened.
fn open_store(args: &Args) -> Outcome<(Arc<Store>, Options)> {
    let target = args.store.target()?;
    if target.options.read_only {
        return Err(Failure::usage("cannot serve a read-only store"));
    }
    if target.options.group.is_some() && !args.etcd.is_given() {
        return Err(Failure::usage("--group needs --etcd; for consumers, use --consumer-group"));
    }
    if !target.options.key_index {
        // Transactions and the retries of a RocketMQ broker are found by their ids.
        log::warn!("enabling the key index, which the broker needs");
    }
    let mut options = target.options.deliver(true).key_index(true);
    let store = if args.etcd.is_given() {
        args.etcd.open(&target.root, &mut options, &|| false)?.expect("it is never canceled")
    } else {
        Store::open(target.root, options.clone())?
    };
    Ok((Arc::new(store), options))
}

/// Runs the background steps until the broker shuts down.
async fn maintain(broker: &Arc<Broker>) {
    let options = broker.store.options();
    let is_replicated = options.peer_listen.is_some() || options.leader.is_some();
    let follow_role = async {
        if is_replicated {
            broker.repeat(ROLE_INTERVAL, Broker::follow_role).await;
        }
    };
    let follow_leader = async {
        let Some(cluster) = &broker.cluster else { return };
        while broker.shutdown.run_until_cancelled(sleep(ROLE_INTERVAL)).await.is_some() {
            cluster.update_destination();
        }
    };
    tokio::join!(
        follow_role,
        follow_leader,
        broker.repeat(subscription::MAINTENANCE_INTERVAL, Broker::maintain),
        broker.repeat(subscription::MAINTENANCE_INTERVAL, Broker::renew_leases),
        broker.repeat(broker.transaction_check, Broker::check_transactions),
    );
}

fn stop_on_signal(broker: &Broker) -> io::Result<()> {
    for kind in [SignalKind::terminate(), SignalKind::interrupt()] {
        let mut signal = signal(kind)?;
        let shutdown = broker.shutdown.clone();
        tokio::spawn(async move {
            signal.recv().await;
            shutdown.cancel();
        });
    }
    Ok(())
}
