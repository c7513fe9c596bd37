//! A follower passes the bytes of its connections to the leader, which also does TLS and checks the
//! permissions. Clients thus need no new route when the leader changes.

use std::future::pending;
use std::io;
use std::time::Duration;

use tokio::io::copy;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::cluster::{Cluster, Destination};

/// Time that the leader has to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Time after which a leader that did not accept a connection is tried again.
const RETRY: Duration = Duration::from_secs(2);

/// Decides which broker serves one connection. Without etcd, it has no receiver.
pub struct Forwarder(Option<watch::Receiver<Destination>>);

impl Forwarder {
    pub fn new(cluster: Option<&Cluster>) -> Self {
        Self(cluster.map(|cluster| {
            // Otherwise a new leader could pass the connection to the old one, and get it back.
            cluster.update_destination();
            cluster.destination.subscribe()
        }))
    }

    /// Connects to the leader. Returns `None` if this broker has to serve the client: it answers
    /// queries for routes even if it does not lead.
    pub async fn connect(&mut self) -> Option<TcpStream> {
        let (_, address) = self.0.as_mut()?.borrow_and_update().clone()?;
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(&address)).await;
        let connected = connected.unwrap_or_else(|elapsed| Err(elapsed.into()));
        connected.inspect_err(|error| log::info!("cannot forward to {address}: {error}")).ok()
    }

    /// Copies in both directions until one side closes its connection, or the leader changes.
    /// Cancels `answered` with the leader's first byte: it closes those that do not authenticate.
    pub async fn forward(
        self,
        mut client: TcpStream,
        mut leader: TcpStream,
        answered: &CancellationToken,
    ) -> io::Result<()> {
        let mut destination = self.0.expect("there is a leader");
        leader.set_nodelay(true)?;
        let (mut from_client, mut to_client) = client.split();
        let (mut from_leader, mut to_leader) = leader.split();
        let respond = async {
            from_leader.peek(&mut [0]).await?;
            answered.cancel();
            copy(&mut from_leader, &mut to_client).await
        };
        tokio::select! {
            copied = copy(&mut from_client, &mut to_leader) => copied.map(drop),
            copied = respond => copied.map(drop),
            _ = destination.changed() => Ok(()),
        }
    }

    /// Returns when a client that this broker serves should reconnect, to be forwarded.
    pub async fn wait_for_leader(self) {
        let Some(mut destination) = self.0 else { return pending().await };
        let _ = timeout(RETRY, destination.changed()).await;
        let _ = destination.wait_for(Option::is_some).await;
    }
}
