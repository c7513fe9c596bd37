//! The gRPC protocol of RocketMQ 5.
//!
//! A request passes through `request` (authentication, sizes), `calls` (corrections of the proxy),
//! the crate `rocketmq-proxy` (validation) and `services` to a method of the broker.

mod acknowledge;
mod calls;
mod consume;
mod message;
mod producers;
mod proxy;
mod pull;
mod request;
mod send;
mod services;
mod transactions;

pub use calls::Grpc;
pub use proxy::service;
