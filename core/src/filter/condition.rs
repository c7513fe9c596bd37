//! Conditions as trees, and their evaluation. Values are compared as in RocketMQ.
#![cfg_attr(not(feature = "sql"), allow(dead_code, reason = "only the parser builds conditions"))]

use std::borrow::Cow;
use std::cmp::Ordering;

pub const EQUAL: &[Ordering] = &[Ordering::Equal];

#[derive(Clone, Debug, PartialEq)]
pub enum Condition {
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
pub enum Operand<'a> {
    Property(String),
    Text(Cow<'a, str>),
    Integer(i64),
    Float(f64),
    Boolean(bool),
}

/// Result of an evaluation: true, false or unknown. Fails if a number is compared with text that is
/// not a number.
pub type Outcome = std::result::Result<Option<bool>, ()>;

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
    pub fn evaluate<'a>(&'a self, property: &impl Fn(&str) -> Option<&'a str>) -> Outcome {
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
    use Operand::{Boolean, Float, Integer, Property, Text};
    debug_assert!(
        !matches!((left, right), (Property(_), _) | (_, Property(_))),
        "both are resolved"
    );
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
