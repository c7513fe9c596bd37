//! The flags that stand for options in errors and warnings.

use spanlog::{Options, QueueOptions, internal};

/// Options that have no flag, because each command sets them itself.
pub const WITHOUT_FLAG: [&str; 3] = ["create", "background", "deliver"];

/// The log target of warnings that name no option, but may contain words that look like one.
pub const VERBATIM: &str = "verbatim";

/// The options of cursors that messages mention.
const OF_CURSORS: [&str; 6] =
    ["by_priority", "hold_age", "hold_bytes", "max_attempts", "max_pending", "visibility"];

/// Spells the options in a message of the core as flags.
pub fn with_flags(message: &str) -> String {
    internal::respell_options(message, |name| {
        let is_listed = Options::LIST.iter().chain(QueueOptions::LIST).any(|one| one.name == name);
        let has_flag = is_listed && !WITHOUT_FLAG.contains(&name) || OF_CURSORS.contains(&name);
        has_flag.then(|| format!("--{}", name.replace('_', "-")))
    })
}
