//! Configures the crate `rocketmq-proxy`.

use std::io;
use std::sync::Arc;

use rocketmq_proxy::{DefaultMessagingProcessor, ProxyConfig, ProxyGrpcService, RuntimeConfig};
use spanlog::record::MAX_DELAY_MS;
use spanlog_args::failure::{Failure, Outcome};
use tokio::sync::Semaphore;

use crate::broker::Broker;
use crate::grpc::calls::Grpc;
use crate::grpc::producers::Producers;
use crate::grpc::services::Services;

/// Maximum size of a request without the bodies of its messages.
pub const MAX_METADATA_BYTES: usize = 64 << 10;

/// Number of compressed requests that are processed at a time.
const GZIP_SLOTS: usize = 16;

/// Returns the gRPC service of a broker.
pub fn service(broker: &Arc<Broker>) -> Outcome<Grpc> {
    let producers = Arc::<Producers>::default();
    let services = Services { broker: Arc::clone(broker), producers: Arc::clone(&producers) };
    let services = Arc::new(services);
    let processor = Arc::new(DefaultMessagingProcessor::new(services.clone()));
    let proxy =
        ProxyGrpcService::try_new(config(broker).into(), processor, broker.sessions.clone())
            .map_err(|error| Failure::other("start the proxy", &io::Error::other(error)))?
            .with_settings_policy_provider(services);
    let gzip_slots = Semaphore::new(GZIP_SLOTS);
    Ok(Grpc { broker: Arc::clone(broker), proxy, producers, gzip_slots })
}

/// Returns the maximum size of a request to send messages.
pub fn max_send_bytes(broker: &Broker) -> usize {
    broker.max_body + MAX_METADATA_BYTES
}

fn config(broker: &Broker) -> ProxyConfig {
    let mut config = ProxyConfig { runtime: unlimited(), ..ProxyConfig::default() };
    // The store checks the size of a body, and reports it with a more specific status.
    config.grpc.max_message_body_size = max_send_bytes(broker);
    config.grpc.max_decompressed_request_bytes = max_send_bytes(broker);
    // The proxy would refuse concurrent compressed requests, so `Grpc` decompresses them.
    config.grpc.gzip_decode_slots = 0;
    config.grpc.timer_max_delay_ms = MAX_DELAY_MS;
    // Every topic takes all types of messages.
    config.settings.validate_message_type = false;
    config.session.min_long_polling_timeout_ms = 0;
    // The proxy would continue to renew rejected messages, which would never be retried.
    config.session.auto_renew_enabled = false;
    config
}

/// Lifts the proxy's budgets. They are shared, so one slow client could use them up, and messages
/// of others would be refused after their delivery was counted. See `connection` for the limits.
fn unlimited() -> RuntimeConfig {
    let permits = 1 << 30;
    RuntimeConfig {
        route_permits: permits,
        producer_permits: permits,
        consumer_permits: permits,
        consumer_response_permits: permits,
        client_manager_permits: permits,
        consumer_response_bytes: usize::MAX,
        process_memory_limit_bytes: 1 << 50,
        ..RuntimeConfig::default()
    }
}
