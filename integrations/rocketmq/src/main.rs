//! Serves a spanlog store to RocketMQ's clients.
//!
//! `server` accepts a connection, and passes it to `grpc` or to `classic`, depending on its first
//! byte. At a follower, `forward` passes it to the leader instead. The two protocols authenticate
//! and convert requests. What they have in common is in the other modules, mostly as methods of
//! [`Broker`], which check the permissions.
#![recursion_limit = "256"]

mod acl;
mod args;
mod broker;
mod catalog;
mod changes;
mod classic;
mod cluster;
mod connection;
mod forward;
mod grpc;
mod offsets;
mod produce;
mod role;
mod routes;
mod server;
mod statistics;
mod status;
mod stop;
mod subscription;
mod takeover;
mod tls;
mod transactions;

use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::process::ExitCode;
use std::sync::Arc;

use clap::Parser;
use spanlog::{Error, ErrorKind, Options, Store};
use spanlog_args::directory::NewPaths;
use spanlog_args::failure::{Failure, Outcome};
use spanlog_args::logger;
use spanlog_etcd::{Agent, Leaders};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::block_in_place;
use tokio::time::sleep;
use tokio_util::task::TaskTracker;

use crate::acl::Acl;
use crate::args::Args;
use crate::broker::Broker;
use crate::classic::Classic;
use crate::cluster::Cluster;
use crate::role::ROLE_INTERVAL;
use crate::server::Server;
use crate::subscription::{IDLE_TIMEOUT, MAINTENANCE_INTERVAL};
use crate::tls::Tls;

/// An address outside of all networks (RFC 5737).
const ANY_REMOTE: &str = "192.0.2.1:9";

/// The ports of RocketMQ's proxy, name server and broker. By default, rocketmq-dashboard uses the
/// "VIP channel" of a broker, which is two ports lower. For other ports, the broker does not
/// take that one unasked, because another program may need it.
const USUAL_PORTS: [u16; 3] = [8081, 9876, 10911];

#[tokio::main]
async fn main() -> ExitCode {
    let args = Args::parse();
    logger::start(args.verbose, false);
    // Each connection and each subscription has a descriptor, and the store needs some too.
    if let Err(error) = rlimit::increase_nofile_limit(u64::MAX) {
        log::warn!("cannot raise the limit on open files: {error}");
    }
    run(&args).await.map_or_else(|failure| failure.report(false, false), |()| ExitCode::SUCCESS)
}

async fn run(args: &Args) -> Outcome<()> {
    // Mistakes in these options must be reported before a broker's store is changed.
    let tls = Tls::new(args.tls_cert.clone().zip(args.tls_key.clone()))?;
    let acl = args.acl.as_deref().map(Acl::read).transpose()?;
    let listeners = listen(&args.listen).await?;
    let addresses: io::Result<Vec<_>> = listeners.iter().map(TcpListener::local_addr).collect();
    let addresses = addresses.map_err(|error| Failure::other("find the port", &error))?;
    for address in &args.listen {
        if !address.ip().is_loopback() && acl.is_none() {
            log::warn!("without --acl, whoever reaches {address} can read and delete all topics");
        }
    }
    let public_address = public_address(args, addresses[0])?;
    let (store, options) = open_store(args, addresses[0])?;
    let mut cluster = None;
    let mut agent = None;
    if let Some((address, group)) = public_address.zip(options.group.clone()) {
        let started = Agent::start(Arc::clone(&store), &options, &args.etcd, Some(address.clone()));
        agent = Some(Arc::new(started?));
        let leaders = Leaders::watch(&args.etcd)?;
        cluster = Some(Cluster::new(leaders, group, address));
    }
    let broker = Arc::new(Broker::new(store, acl, cluster, args));
    if options.min_followers == 0 {
        // Otherwise this waits for followers, and the background step has to repeat it.
        broker.update_role()?;
    }
    let grpc = Arc::new(grpc::service(&broker)?);
    let classic = Classic::new(Arc::clone(&broker), args);
    let served = TaskTracker::new();
    let server = Arc::new(Server { broker: Arc::clone(&broker), tls, grpc, classic, served });
    handle_signals(&server).map_err(|error| Failure::other("handle signals", &error))?;
    for address in addresses {
        // Standard output may be closed.
        let _ = writeln!(io::stdout(), "listening on {address}");
    }
    let leave_group = async {
        if let Some((cluster, agent)) = broker.cluster.as_ref().zip(agent.clone()) {
            server.leave_group(cluster, agent).await;
        }
    };
    let serve = server.serve(listeners, args.max_connections);
    let serve = async { tokio::join!(serve, maintain(&server), leave_group) };
    let serve = || block_in_place(|| Handle::current().block_on(serve));
    args.name_servers.while_registered(&broker.store, serve);
    drop(agent);
    let is_poisoned = broker.store.replication().is_ok_and(|report| report.is_poisoned);
    broker.store.close()?;
    if is_poisoned {
        return Err(
            Error::new(ErrorKind::Poisoned, "restart the broker to recover its store").into()
        );
    }
    Ok(())
}

/// Listens on the `addresses`, and then on their VIP channels as far as those are free.
async fn listen(addresses: &[SocketAddr]) -> Outcome<Vec<TcpListener>> {
    let mut listeners = Vec::new();
    for address in addresses {
        let cannot_listen = |error| Failure::other(&format!("listen on {address}"), &error);
        listeners.push(TcpListener::bind(address).await.map_err(cannot_listen)?);
    }
    let usual = addresses.iter().filter(|address| USUAL_PORTS.contains(&address.port()));
    let channels = usual.map(|address| SocketAddr::new(address.ip(), address.port() - 2));
    for channel in channels.filter(|channel| !addresses.contains(channel)) {
        match TcpListener::bind(channel).await {
            Ok(listener) => listeners.push(listener),
            Err(error) => log::warn!("cannot listen on {channel} for the VIP channel: {error}"),
        }
    }
    Ok(listeners)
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

/// Returns the address for the ids of messages. `mqadmin` and the Go client connect to it.
fn store_host(args: &Args, bound: SocketAddr) -> SocketAddr {
    let public = args.public_address.as_ref().and_then(|text| text.to_socket_addrs().ok()?.next());
    let address = public.unwrap_or(bound);
    if !address.ip().is_unspecified() {
        return address;
    }
    // This only selects the interface of the default route. Nothing is sent.
    let probe = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0));
    let local = probe.and_then(|probe| probe.connect(ANY_REMOTE).and_then(|()| probe.local_addr()));
    SocketAddr::new(local.map_or(Ipv4Addr::LOCALHOST.into(), |local| local.ip()), address.port())
}

/// Returns the store, and the options with which it was opened.
fn open_store(args: &Args, bound: SocketAddr) -> Outcome<(Arc<Store>, Options)> {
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
    if options.store_host == Options::new().store_host {
        options = options.store_host(store_host(args, bound));
    }
    let new_paths = NewPaths::find(&target.root, &options.directories);
    let store = if args.etcd.is_given() {
        args.etcd.open(&target.root, &mut options, &|| false)?.expect("it is never canceled")
    } else {
        Store::open(target.root, options.clone())?
    };
    new_paths.warn("store", "spanlog init");
    Ok((Arc::new(store), options))
}

/// Runs the background steps until the broker shuts down.
async fn maintain(server: &Arc<Server>) {
    let broker = &server.broker;
    let options = broker.store.options();
    let is_replicated = options.peer_listen.is_some() || options.leader.is_some();
    let follow_role = async {
        if is_replicated {
            broker.repeat(ROLE_INTERVAL, broker, Broker::follow_role).await;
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
        broker.publish_topics(),
        server.classic.announce_topics(),
        broker.repeat(MAINTENANCE_INTERVAL, broker, Broker::maintain),
        broker.repeat(MAINTENANCE_INTERVAL, broker, Broker::renew_leases),
        broker.repeat(IDLE_TIMEOUT, &server.classic, Classic::maintain),
        broker.repeat(broker.transaction_check, server, Server::check_transactions),
    );
}

fn handle_signals(server: &Arc<Server>) -> io::Result<()> {
    for kind in [SignalKind::terminate(), SignalKind::interrupt()] {
        let mut signal = signal(kind)?;
        let broker = Arc::clone(&server.broker);
        tokio::spawn(async move {
            while signal.recv().await.is_some() {
                broker.stop();
            }
        });
    }
    let mut hangup = signal(SignalKind::hangup())?;
    let server = Arc::clone(server);
    tokio::spawn(async move {
        while hangup.recv().await.is_some() {
            block_in_place(|| reload(&server));
        }
    });
    Ok(())
}

/// Reads the accounts and the certificate again. A mistake in a file leaves the old ones in force.
fn reload(server: &Server) {
    let accounts = server.broker.acl.as_ref().map_or(Ok(()), Acl::reload);
    for failure in [accounts, server.tls.reload()].into_iter().filter_map(Result::err) {
        log::error!("{failure}; keeping the previous version");
    }
    log::info!("finished reloading the accounts and the certificate");
}
