//! [`PropertyFilter`], a parsed condition with its text.

use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::record::MessageView;

use crate::filter::condition::Condition;
#[cfg(feature = "sql")]
use crate::filter::sql::parse;

/// Maximum length of a condition, in bytes. It also limits the recursion over a long chain of
/// operators.
const MAX_LEN_BYTES: usize = 4096;

/// A filter condition on message properties, in the subset of SQL-92 that RocketMQ supports.
///
/// A condition consists of the comparisons `=`, `<>`, `<`, `<=`, `>`, `>=`, `BETWEEN`,
/// `IN ('a', 'b')` and `IS NULL`, combined with `AND`, `OR` and `NOT`. Operands are properties,
/// numbers, strings in single quotes, `TRUE` and `FALSE`. Tags and keys are the properties `TAGS`
/// and `KEYS`. A property name that is a reserved word of SQL must be in double quotes.
///
/// Properties are text. They are converted to the type of the number that they are compared with:
/// `price > 10` accepts only integers, `price > 10.0` any number. If text that is not a number is
/// compared with a number, the message does not match, even under `NOT`. A comparison with a
/// missing property is neither true nor false, and neither is its negation.
///
/// ```
/// # if cfg!(not(feature = "sql")) { return Ok(()); }
/// use spanlog::read::PropertyFilter;
/// let filter = PropertyFilter::parse("price > 10 AND region = 'eu'")?;
/// let message = |name: &str| match name {
///     "price" => Some("12"),
///     "region" => Some("eu"),
///     _ => None,
/// };
/// assert!(filter.matches_with(message));
/// assert_eq!(PropertyFilter::parse("price >").unwrap_err().offset(), Some(7));
/// # Ok::<(), spanlog::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq)]
pub struct PropertyFilter {
    condition: Box<Condition>,
    text: Box<str>,
}

impl PropertyFilter {
    /// Parses a condition. Without the feature `sql`, no condition is supported.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if the text is not a supported condition, with the offset of the
    /// error in the text, in bytes; [`ErrorKind::TooLarge`] if the text has more than 4,096 bytes.
    pub fn parse(text: &str) -> Result<Self> {
        if text.len() > MAX_LEN_BYTES {
            let error = Error::new(ErrorKind::TooLarge, "the condition has more than 4096 bytes");
            return Err(error.with_limit(MAX_LEN_BYTES as u64));
        }
        Ok(Self { condition: parse(text)?.into(), text: text.into() })
    }

    /// Returns the text that was parsed.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns true if the message matches the condition.
    #[must_use]
    pub fn matches<'a>(&'a self, view: &MessageView<'a>) -> bool {
        self.matches_with(|name| view.property(name))
    }

    /// Returns true if the condition is met by the properties that the function `property` returns.
    pub fn matches_with<'a>(&'a self, property: impl Fn(&str) -> Option<&'a str>) -> bool {
        matches!(self.condition.evaluate(&property), Ok(Some(true)))
    }
}

#[cfg(not(feature = "sql"))]
fn parse(_: &str) -> Result<Condition> {
    let text = "cannot use a condition: spanlog was built without the feature sql";
    Err(Error::new(ErrorKind::Invalid, text))
}
