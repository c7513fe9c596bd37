//! Filter conditions on message properties, in the subset of SQL-92 that RocketMQ documents.
//!
//! Values are compared as in RocketMQ. Only the parser depends on the feature `sql`.
#![cfg_attr(not(feature = "sql"), allow(dead_code, reason = "only the parser builds conditions"))]

#[cfg(feature = "sql")]
mod sql;

use std::borrow::Cow;
use std::cmp::Ordering;

#[cfg(feature = "sql")]
use self::sql::parse;
use spanlog_engine::error::{Error, ErrorKind, Result};
use spanlog_engine::record::MessageView;

/// Maximum length of a condition, in bytes. It also limits the recursion over a long chain of
/// operators.
const MAX_LEN_BYTES: usize = 4096;

const EQUAL: &[Ordering] = &[Ordering::Equal];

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
/// use spanlog::PropertyFilter;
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

#[derive(Clone, Debug, PartialEq)]
enum Condition {
    Constant(bool),
    Not(Box<Condition>),
    All(Vec<Condition>),
    Any(Vec<Condition>),
    /// True if the order of the left to the right operand is one of these.
    Compare(Operand<'static>, &'static [Ordering], Operand<'static>),
    /// True if the property equals one of the strings.
    IsIn(String, Vec<String>),
    IsNull(Operand<'static>),
}

#[derive(Clone, Debug, PartialEq)]
enum Operand<'a> {
    Property(String),
    Text(Cow<'a, str>),
    Integer(i64),
    Float(f64),
    Boolean(bool),
}

/// Result of an evaluation: true, false or unknown. Fails if a number is compared with text that is
/// not a number.
type Outcome = std::result::Result<Option<bool>, ()>;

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

impl Operand<'static> {
    /// Returns the operand's value for one message: the text of a property, if it has one.
    fn resolve<'a>(&'a self, property: &impl Fn(&str) -> Option<&'a str>) -> Option<Operand<'a>> {
        match self {
            Self::Property(name) => property(name).map(|text| Operand::Text(text.into())),
            Self::Text(text) => Some(Operand::Text(Cow::Borrowed(text))),
            constant => Some(constant.clone()),
        }
    }
}

impl Condition {
    fn evaluate<'a>(&'a self, property: &impl Fn(&str) -> Option<&'a str>) -> Outcome {
        match self {
            Self::Constant(boolean) => Ok(Some(*boolean)),
            Self::Not(inner) => Ok(inner.evaluate(property)?.map(|boolean| !boolean)),
            Self::All(parts) => evaluate_chain(parts, property, false),
            Self::Any(parts) => evaluate_chain(parts, property, true),
            Self::Compare(left, orders, right) => {
                match (left.resolve(property), right.resolve(property)) {
                    (Some(left), Some(right)) => compare(&left, orders, &right).map(Some),
                    // In RocketMQ, a missing property on the right side is not equal to any value.
                    (Some(_), None) if *orders == EQUAL => Ok(Some(false)),
                    _ => Ok(None),
                }
            }
            Self::IsIn(name, texts) => {
                Ok(property(name).map(|value| texts.iter().any(|text| text == value)))
            }
            Self::IsNull(operand) => Ok(Some(operand.resolve(property).is_none())),
        }
    }
}

/// Evaluates a chain of `AND` (`decisive` is false) or `OR` (`decisive` is true). One part with the
/// decisive value determines the result; otherwise, one unknown part makes the result unknown.
fn evaluate_chain<'a>(
    parts: &'a [Condition],
    property: &impl Fn(&str) -> Option<&'a str>,
    decisive: bool,
) -> Outcome {
    let mut outcome = Some(!decisive);
    for part in parts {
        match part.evaluate(property)? {
            Some(boolean) if boolean == decisive => return Ok(Some(decisive)),
            Some(_) => {}
            None => outcome = None,
        }
    }
    Ok(outcome)
}

/// Returns true if the order of the two values is one of `orders`. Requires: neither is a property.
fn compare(
    left: &Operand<'_>,
    orders: &[Ordering],
    right: &Operand<'_>,
) -> std::result::Result<bool, ()> {
    use Operand::{Boolean, Float, Integer, Text};
    let order = match (left, right) {
        (Text(left), Text(right)) if orders == EQUAL => return Ok(left == right),
        (Text(left), Text(right)) => parse_float(left)?.partial_cmp(&parse_float(right)?),
        (Text(left), Integer(right)) => Some(parse_integer(left)?.cmp(right)),
        (Integer(left), Text(right)) => Some(left.cmp(&parse_integer(right)?)),
        (Text(left), Float(right)) => parse_float(left)?.partial_cmp(right),
        (Float(left), Text(right)) => left.partial_cmp(&parse_float(right)?),
        (Integer(left), Integer(right)) => Some(left.cmp(right)),
        (Integer(left), Float(right)) => (*left as f64).partial_cmp(right),
        (Float(left), Integer(right)) => left.partial_cmp(&(*right as f64)),
        (Float(left), Float(right)) => left.partial_cmp(right),
        (Text(text), Boolean(boolean)) | (Boolean(boolean), Text(text)) => {
            return Ok(text.eq_ignore_ascii_case("true") == *boolean);
        }
        (Boolean(left), Boolean(right)) => return Ok(left == right),
        _ => return Ok(false),
    };
    Ok(order.is_some_and(|order| orders.contains(&order)))
}

fn parse_integer(text: &str) -> std::result::Result<i64, ()> {
    text.parse().map_err(|_| ())
}

fn parse_float(text: &str) -> std::result::Result<f64, ()> {
    text.trim().parse().map_err(|_| ())
}

#[cfg(feature = "sql")]
#[cfg(test)]
#[path = "condition_tests.rs"]
mod tests;
