//! Stops a broker. A leader first hands over, and forwards its clients to the next one until they
//! have new routes (`docs/design/integrations.md`).

use std::sync::Arc;
use std::time::Duration;

use spanlog_etcd::Agent;
use tokio::task::spawn_blocking;
use tokio::time::{timeout, timeout_at};

use crate::broker::Broker;
use crate::cluster::{Cluster, HAND_OVER_TIME};
use crate::connection::SHUTDOWN_TIMEOUT;
use crate::server::Server;

/// Time that connections have to stop reading. New requests wait meanwhile, so a frame that is
/// still arriving must not take longer.
const PAUSE_TIME: Duration = Duration::from_millis(500);

impl Broker {
    /// Handles a signal to stop. A second one ends the forwarding.
    pub fn stop(&self) {
        match &self.cluster {
            Some(cluster)
                if !cluster.leaving.is_cancelled() && cluster.needed_until().is_some() =>
            {
                log::warn!("forwarding until clients have new routes; a second signal stops that");
                cluster.leaving.cancel();
            }
            _ => self.shutdown.cancel(),
        }
    }
}

impl Server {
    /// Hands over when the broker is to stop, and shuts it down once no client needs it.
    pub async fn leave_group(&self, cluster: &Cluster, agent: Arc<Agent>) {
        let shutdown = &self.broker.shutdown;
        let finish = async {
            cluster.leaving.cancelled().await;
            self.finish_requests().await;
        };
        shutdown.run_until_cancelled(finish).await;
        // Clients may take long to disconnect.
        let _ = spawn_blocking(move || agent.hand_over()).await;
        if let Some(until) = cluster.needed_until() {
            shutdown.run_until_cancelled(timeout_at(until, wait_until_leaderless(cluster))).await;
        }
        shutdown.cancel();
    }

    /// Lets the requests that have begun succeed, and passes their offsets on to the followers.
    async fn finish_requests(&self) {
        self.served.close();
        let _ = timeout(PAUSE_TIME, self.served.wait()).await;
        let broker = &self.broker;
        let finish = async {
            broker.work.close();
            broker.work.wait().await;
            broker.blocking(Broker::maintain).await
        };
        if let Ok(Err(refusal)) = timeout(SHUTDOWN_TIMEOUT, finish).await {
            log::warn!("cannot flush the offsets of the consumers: {}", refusal.text);
        }
    }
}

async fn wait_until_leaderless(cluster: &Cluster) {
    let mut destination = cluster.destination.subscribe();
    while timeout(HAND_OVER_TIME, destination.wait_for(Option::is_some)).await.is_ok() {
        let _ = destination.wait_for(Option::is_none).await;
    }
}
