//! Changing the limits of a topic.

use std::time::Duration;

use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::log::LogState;
use spanlog_engine::options::millis;
use spanlog_engine::record::{check_topic, is_system_topic};

use crate::cursor::is_dead_letter_topic;
use crate::journal::{Limits, needed_capacity};
use crate::store::LocalStore;

impl LocalStore {
    pub(crate) fn set_topic_limits(
        &self,
        topic: &str,
        retention: Option<Duration>,
        quota: u64,
    ) -> Result<()> {
        self.engine.begin_change()?;
        check_topic(topic)?;
        if is_system_topic(topic) {
            let text = format!("cannot limit the system topic {topic}");
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        if quota > 0 && is_dead_letter_topic(topic) {
            let text = format!("topic {topic} cannot have a quota: dead letters are never refused");
            return Err(Error::new(ErrorKind::Invalid, text).with_advice("give it a retention"));
        }
        self.engine.log().status().check_not(LogState::EndMissing)?;
        let limits = Limits {
            retention_ms: retention.filter(|&time| time != Duration::MAX).map(millis),
            quota_bytes: (quota > 0).then_some(quota),
        };
        let term = self.journal.term();
        let mut save = || {
            self.journal.update(|values| {
                let is_new = Limits::of(values, topic) != limits;
                Ok(Vec::from_iter(is_new.then(|| limits.change(topic))))
            })
        };
        if let Err(error) = save() {
            let Some(needed) = needed_capacity(&self.engine, &error) else { return Err(error) };
            self.cleaner.make_capacity(needed, error, &mut save)?;
        }
        self.limited.load(topic)?;
        if limits.retention_ms.is_some() {
            self.engine.directories().shortage().request_round();
        }
        self.journal.check_term(term, self.journal.make_durable())
    }
}
