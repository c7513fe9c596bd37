//! Serves a spanlog store to RocketMQ 5 clients.
//!
//! A request passes through `server` (connections), `request` (authentication, sizes), `grpc`
//! (corrections of the proxy), the crate `rocketmq-proxy` (validation) and `services` to a method
//! of [`Broker`], which checks the permissions.
#![recursion_limit = "256"]

mod acknowledge;
mod acl;
mod args;
mod broker;
mod catalog;
mod connection;
mod consume;
mod grpc;
mod message;
mod offsets;
mod produce;
mod producers;
mod proxy;
mod request;
mod server;
mod services;
mod status;
mod subscription;
mod takeover;
mod tls;
mod transactions;

use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::Arc;

use clap::Parser;
use spanlog::Store;
use spanlog_cli::{Failure, Outcome};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

use crate::acl::Acl;
use crate::args::Args;
use crate::broker::Broker;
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
    let broker = Arc::new(Broker::new(open_store(args)?, acl, args));
    let service = proxy::service(&broker)?;
    stop_on_signal(&broker).map_err(|error| Failure::other("handle signals", &error))?;
    // Standard output may be closed.
    let _ = writeln!(io::stdout(), "listening on {address}");
    tokio::join!(
        server::serve(listener, tls, service, args.max_connections),
        broker.repeat(subscription::MAINTENANCE_INTERVAL, Broker::maintain),
        broker.repeat(subscription::MAINTENANCE_INTERVAL, Broker::renew_leases),
        broker.repeat(args.transaction_check, Broker::check_transactions),
    );
    Ok(broker.store.close()?)
}

fn open_store(args: &Args) -> Outcome<Store> {
    let target = args.store.target()?;
    if target.options.read_only {
        return Err(Failure::usage("cannot serve a read-only store"));
    }
    if !target.options.key_index {
        // Transactions and the retries of a RocketMQ broker are found by their ids.
        log::warn!("enabling the key index, which the broker needs");
    }
    let store = Store::open(target.root, target.options.deliver(true).key_index(true))?;
    takeover::import(&store)?;
    args.topics.iter().try_for_each(|(name, topic)| catalog::save(&store, name, topic))?;
    args.groups.iter().try_for_each(|(name, group)| catalog::save(&store, name, group))?;
    Ok(store)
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
