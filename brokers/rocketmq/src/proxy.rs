//! Configures the crate `rocketmq-proxy`.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use rocketmq_proxy::{
    DefaultMessagingProcessor, ProxyAuthConfig, ProxyAuthRuntime, ProxyConfig, ProxyGrpcService,
    RuntimeConfig,
};
use rocketmq_runtime::{ChildServiceContext, RuntimeContext};
use spanlog::record::MAX_DELAY_MS;
use spanlog_cli::{Failure, Outcome};

use crate::broker::Broker;
use crate::grpc::Grpc;
use crate::services::Services;

/// Returns the gRPC service of a broker.
pub fn service(broker: &Arc<Broker>, acl: Option<ProxyAuthRuntime>) -> Outcome<Grpc> {
    let services = Arc::new(Services(Arc::clone(broker)));
    let processor = Arc::new(DefaultMessagingProcessor::new(services.clone()));
    let proxy =
        ProxyGrpcService::try_new(config(broker).into(), processor, broker.sessions.clone())
            .map_err(|error| Failure::other("start the proxy", &io::Error::other(error)))?
            .with_settings_policy_provider(services)
            .with_cpu_crypto_executor(context().cpu_crypto().clone())
            .with_auth_runtime(acl);
    Ok(Grpc { broker: Arc::clone(broker), proxy })
}

/// Reads the accounts and permissions in a `plain_acl.yml`.
pub async fn read_acl(path: Option<&Path>) -> Outcome<Option<ProxyAuthRuntime>> {
    let Some(path) = path else { return Ok(None) };
    let failure = |error| Failure::file("read the access control list", path, &error);
    fs::File::open(path).map_err(failure)?;
    let config = ProxyAuthConfig {
        acl_file: path.to_string_lossy().into_owned(),
        // Otherwise the proxy keeps a copy of the secrets in the working directory.
        auth_config_path: String::new(),
        authentication_enabled: true,
        authorization_enabled: true,
        ..ProxyAuthConfig::default()
    };
    let acl = ProxyAuthRuntime::from_proxy_config(&config, &context()).await;
    acl.map_err(|error| failure(io::Error::other(error)))
}

/// Returns the maximum size of a request: the largest body, and room for its properties.
pub fn max_request_bytes(broker: &Broker) -> usize {
    broker.store.options().max_body as usize + (64 << 10)
}

fn context() -> ChildServiceContext {
    RuntimeContext::from_current("proxy").service_context("proxy")
}

fn config(broker: &Broker) -> ProxyConfig {
    let mut config = ProxyConfig { runtime: unlimited(), ..ProxyConfig::default() };
    // The store checks the size of a body, and reports it with a more specific status.
    config.grpc.max_message_body_size = max_request_bytes(broker);
    config.grpc.max_decompressed_request_bytes = max_request_bytes(broker);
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
