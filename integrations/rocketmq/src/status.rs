//! Errors, with the status codes of RocketMQ's protocol.

use rocketmq_proxy::v2::Code;
use rocketmq_proxy::{ProxyError, ProxyPayloadStatus};
use rocketmq_proxy_core::error::canonical;
use spanlog::record::MessageView;
use spanlog::{Error, ErrorKind};

/// The result of a request.
pub type Reply<T> = Result<T, Refusal>;

/// Why a request failed. The client gets the code and the text.
#[derive(Clone, Debug)]
pub struct Refusal {
    pub code: Code,
    pub text: String,
}

impl Refusal {
    pub fn new(code: Code, text: impl Into<String>) -> Self {
        Self { code, text: text.into() }
    }

    /// Returns a conversion of the store's errors that reports invalid arguments as `invalid`.
    pub fn invalid_as(invalid: Code) -> impl Fn(Error) -> Self {
        move |error| {
            let code = match error.kind() {
                ErrorKind::Invalid | ErrorKind::Gone | ErrorKind::LeaseLost => invalid,
                ErrorKind::TooLarge => Code::PayloadTooLarge,
                // Clients retry after a delay.
                ErrorKind::Full => Code::TooManyRequests,
                ErrorKind::NotLeader | ErrorKind::Offline => Code::HaNotAvailable,
                ErrorKind::Unreplicated => Code::SlavePersistenceTimeout,
                _ => {
                    log::error!("{error}");
                    Code::InternalServerError
                }
            };
            Self::new(code, error.message())
        }
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self::invalid_as(Code::BadRequest)(error)
    }
}

/// For the services whose results have no status. The proxy replaces the text by its own.
impl From<Refusal> for ProxyError {
    fn from(Refusal { code, text }: Refusal) -> Self {
        log::info!("refusing a request: {text}");
        match code {
            Code::TopicNotFound => canonical::topic_not_found(text).into(),
            Code::ConsumerGroupNotFound => canonical::subscription_group_not_found(text).into(),
            Code::Forbidden => canonical::authorization_denied("request").into(),
            Code::TooManyRequests => Self::too_many_requests("store"),
            Code::InternalServerError | Code::HaNotAvailable | Code::SlavePersistenceTimeout => {
                canonical::internal("store", text).into()
            }
            _ => canonical::argument(text).into(),
        }
    }
}

/// Returns the status of a response.
pub fn status<T>(reply: &Reply<T>) -> ProxyPayloadStatus {
    match reply {
        Ok(_) => ProxyPayloadStatus::new(Code::Ok.into(), "OK"),
        Err(refusal) => ProxyPayloadStatus::new(refusal.code.into(), &refusal.text),
    }
}

/// Parses a record that the store has returned.
pub fn parse_record(record: &[u8]) -> Reply<MessageView<'_>> {
    MessageView::parse(record)
        .map_err(|damage| Refusal::new(Code::MessageCorrupted, damage.to_string()))
}
