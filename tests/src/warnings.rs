//! Collects the warnings that a store logs.

use std::cell::RefCell;

thread_local! {
    static COLLECTED: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// Runs `work`, and returns its result with the warnings and errors that this thread has logged.
/// Requires: the program has no other logger.
pub fn with_warnings<T>(work: impl FnOnce() -> T) -> (T, Vec<String>) {
    // An earlier call may have installed it.
    let _ = log::set_logger(&Collector);
    log::set_max_level(log::LevelFilter::Warn);
    COLLECTED.set(Some(Vec::new()));
    log::warn!("the first warning");
    let outcome = work();
    let mut warnings = COLLECTED.take().expect("calls are not nested");
    assert!(!warnings.is_empty(), "the program has another logger");
    warnings.remove(0);
    (outcome, warnings)
}

struct Collector;

impl log::Log for Collector {
    fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
        metadata.level() <= log::Level::Warn
    }

    fn log(&self, record: &log::Record<'_>) {
        COLLECTED.with_borrow_mut(|collected| {
            if let Some(warnings) = collected {
                warnings.push(record.args().to_string());
            }
        });
    }

    fn flush(&self) {}
}
