//! Filter conditions on message properties, in the subset of SQL-92 that RocketMQ documents.
//!
//! sqlparser parses the text. The result is converted into a smaller tree that contains only what
//! RocketMQ supports, and values are compared as in RocketMQ.

use std::borrow::Cow;
use std::cmp::Ordering;

use sqlparser::ast::{BinaryOperator, Expr, InTarget, Spanned, UnaryOperator, Value};
use sqlparser::dialect::GenericDialect;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

use crate::error::{Error, ErrorKind, Result};
use crate::record::MessageView;

/// Maximum length of a condition, in bytes. It also limits the recursion over a long chain of
/// operators.
const MAX_LEN_BYTES: usize = 4096;

/// Maximum nesting depth. Each level uses 70 KiB of stack in an unoptimized build.
const MAX_DEPTH: usize = 16;

const EQUAL: &[Ordering] = &[Ordering::Equal];
const LESS: &[Ordering] = &[Ordering::Less];
const LESS_OR_EQUAL: &[Ordering] = &[Ordering::Less, Ordering::Equal];
const GREATER: &[Ordering] = &[Ordering::Greater];
const GREATER_OR_EQUAL: &[Ordering] = &[Ordering::Greater, Ordering::Equal];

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

/// Result of a conversion of sqlparser's expressions.
type Parsed<T> = std::result::Result<T, ParserError>;

impl PropertyFilter {
    /// Parses a condition.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if the text is not a supported condition, with the offset of the
    /// error in the text, in bytes; [`ErrorKind::TooLarge`] if the text has more than 4,096 bytes.
    pub fn parse(text: &str) -> Result<Self> {
        if text.len() > MAX_LEN_BYTES {
            let error = Error::new(ErrorKind::TooLarge, "the condition has more than 4096 bytes");
            return Err(error.with_limit(MAX_LEN_BYTES as u64));
        }
        let dialect = GenericDialect {};
        let parser = Parser::new(&dialect).with_recursion_limit(MAX_DEPTH);
        let failed = |error| parse_error(text, error);
        let mut parser = parser.try_with_sql(text).map_err(failed)?;
        let expression = parser.parse_expr().map_err(failed)?;
        let next = parser.peek_token();
        if next.token != Token::EOF {
            let start = next.span.start;
            return Err(invalid("expected end of text", text, start.line, start.column));
        }
        Ok(Self { condition: condition(&expression).map_err(failed)?.into(), text: text.into() })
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

fn invalid(what: &str, text: &str, line: u64, column: u64) -> Error {
    // Lines and columns start at 1. Columns are counted in characters.
    let before = text.split_inclusive('\n').take(line.saturating_sub(1) as usize);
    let at = before.map(str::len).sum::<usize>();
    let rest = text.get(at..).unwrap_or_default();
    let skipped = rest.chars().take(column.saturating_sub(1) as usize);
    let at = at + skipped.map(char::len_utf8).sum::<usize>();
    let at = if line == 0 { text.len() } else { at };
    Error::new(ErrorKind::Invalid, format!("cannot parse the condition: {what}"))
        .with_offset(at as u64)
}

/// Converts an error of sqlparser, which contains the position only in its message.
fn parse_error(text: &str, error: ParserError) -> Error {
    let (ParserError::TokenizerError(what) | ParserError::ParserError(what)) = error else {
        return invalid("nested too deeply", text, 0, 0);
    };
    let Some((what, position)) = what.rsplit_once(" at Line: ") else {
        return invalid(&what, text, 0, 0);
    };
    let numbers = position.split_once(", Column: ");
    let number = |digits: &str| digits.trim().parse().unwrap_or(0);
    let (line, column) = numbers.map_or((0, 0), |(line, column)| (number(line), number(column)));
    invalid(what, text, line, column)
}

/// Returns an error for an expression that RocketMQ does not support. Like sqlparser's errors, it
/// ends with the position.
fn unsupported<T>(what: &str, expression: &Expr) -> Parsed<T> {
    Err(ParserError::ParserError(format!("{what}{}", expression.span().start)))
}

/// Converts an expression of sqlparser.
fn condition(expression: &Expr) -> Parsed<Condition> {
    match expression {
        Expr::Nested(inner) => condition(inner),
        Expr::UnaryOp { op: UnaryOperator::Not, expr } => Ok(not(condition(expr)?)),
        Expr::IsNull(inner) => Ok(Condition::IsNull(operand(inner)?)),
        Expr::IsNotNull(inner) => Ok(not(Condition::IsNull(operand(inner)?))),
        Expr::BinaryOp { op: BinaryOperator::And, .. } => {
            let mut parts = Vec::new();
            flatten(expression, &BinaryOperator::And, &mut parts)?;
            Ok(Condition::All(parts))
        }
        Expr::BinaryOp { op: BinaryOperator::Or, .. } => {
            let mut parts = Vec::new();
            flatten(expression, &BinaryOperator::Or, &mut parts)?;
            Ok(Condition::Any(parts))
        }
        Expr::BinaryOp { left, op, right } => comparison(expression, left, op, right),
        Expr::Between { expr, negated, low, high } => {
            between(expression, expr, *negated, low, high)
        }
        Expr::In { expr, target: InTarget::List(list), negated, global: false } => {
            is_in(expr, list, *negated)
        }
        Expr::Value(value) if matches!(value.value, Value::Boolean(_)) => {
            Ok(Condition::Constant(value.value == Value::Boolean(true)))
        }
        other => unsupported("expected a condition that RocketMQ supports", other),
    }
}

/// Collects the operands of a chain of one operator. The parser nests such a chain to the left.
fn flatten(expression: &Expr, of: &BinaryOperator, parts: &mut Vec<Condition>) -> Parsed<()> {
    let mut operands = Vec::new();
    let mut rest = expression;
    while let Expr::BinaryOp { left, op, right } = rest
        && op == of
    {
        operands.push(right);
        rest = left;
    }
    parts.push(condition(rest)?);
    for part in operands.into_iter().rev() {
        parts.push(condition(part)?);
    }
    Ok(())
}

fn comparison(
    expression: &Expr,
    left: &Expr,
    op: &BinaryOperator,
    right: &Expr,
) -> Parsed<Condition> {
    let orders = match op {
        BinaryOperator::Eq | BinaryOperator::NotEq => EQUAL,
        BinaryOperator::Lt => LESS,
        BinaryOperator::LtEq => LESS_OR_EQUAL,
        BinaryOperator::Gt => GREATER,
        BinaryOperator::GtEq => GREATER_OR_EQUAL,
        _ => return unsupported("unsupported operator", expression),
    };
    let (left, right) = match orders {
        EQUAL => (operand(left)?, operand(right)?),
        _ => (number(left)?, number(right)?),
    };
    let condition = Condition::Compare(left, orders, right);
    Ok(if *op == BinaryOperator::NotEq { not(condition) } else { condition })
}

fn between(
    expression: &Expr,
    value: &Expr,
    is_negated: bool,
    low: &Expr,
    high: &Expr,
) -> Parsed<Condition> {
    let (value, low, high) = (number(value)?, number(low)?, number(high)?);
    if let (Some(low), Some(high)) = (low.constant(), high.constant())
        && low > high
    {
        return unsupported("the lower bound of BETWEEN exceeds the upper bound", expression);
    }
    let side = |orders, bound| Condition::Compare(value.clone(), orders, bound);
    Ok(match is_negated {
        false => Condition::All(vec![side(GREATER_OR_EQUAL, low), side(LESS_OR_EQUAL, high)]),
        true => Condition::Any(vec![side(LESS, low), side(GREATER, high)]),
    })
}

fn is_in(value: &Expr, list: &[Expr], is_negated: bool) -> Parsed<Condition> {
    let Operand::Property(name) = operand(value)? else {
        return unsupported("expected a property before IN", value);
    };
    let texts = list.iter().map(|one| match operand(one)? {
        Operand::Text(text) => Ok(text.into_owned()),
        _ => unsupported("expected a string in the list of IN", one),
    });
    let condition = Condition::IsIn(name, texts.collect::<Parsed<_>>()?);
    Ok(if is_negated { not(condition) } else { condition })
}

/// Converts an operand of an ordering comparison, which must not be a string or a Boolean.
fn number(expression: &Expr) -> Parsed<Operand<'static>> {
    match operand(expression)? {
        Operand::Text(_) | Operand::Boolean(_) => {
            unsupported("expected a number or a property", expression)
        }
        operand => Ok(operand),
    }
}

fn operand(expression: &Expr) -> Parsed<Operand<'static>> {
    match expression {
        Expr::Nested(inner) => operand(inner),
        Expr::Identifier(name) => Ok(Operand::Property(name.value.clone())),
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } => match number_in(expr) {
            Some(digits) => constant(&format!("-{digits}"), expression),
            None => unsupported("expected a number after the sign", expression),
        },
        Expr::UnaryOp { op: UnaryOperator::Plus, expr } => match number_in(expr) {
            Some(digits) => constant(digits, expression),
            None => unsupported("expected a number after the sign", expression),
        },
        Expr::Value(value) => match &value.value {
            Value::Number(digits, false) => constant(digits, expression),
            Value::SingleQuotedString(text) => Ok(Operand::Text(text.clone().into())),
            Value::Boolean(boolean) => Ok(Operand::Boolean(*boolean)),
            Value::Null => {
                unsupported("NULL is allowed only in IS NULL and IS NOT NULL", expression)
            }
            _ => unsupported("unsupported value", expression),
        },
        other => unsupported("expected a property or a value", other),
    }
}

fn constant(digits: &str, expression: &Expr) -> Parsed<Operand<'static>> {
    if let Ok(integer) = digits.parse() {
        return Ok(Operand::Integer(integer));
    }
    let is_integer = digits.trim_start_matches('-').bytes().all(|byte| byte.is_ascii_digit());
    match digits.parse::<f64>() {
        Ok(float) if !is_integer && float.is_finite() => Ok(Operand::Float(float)),
        _ => unsupported("the number is out of range", expression),
    }
}

fn not(condition: Condition) -> Condition {
    Condition::Not(Box::new(condition))
}

fn number_in(expression: &Expr) -> Option<&str> {
    match expression {
        Expr::Value(value) => match &value.value {
            Value::Number(digits, false) => Some(digits),
            _ => None,
        },
        _ => None,
    }
}

impl Operand<'static> {
    fn constant(&self) -> Option<f64> {
        match self {
            Self::Integer(integer) => Some(*integer as f64),
            Self::Float(float) => Some(*float),
            _ => None,
        }
    }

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

#[cfg(test)]
#[path = "condition_tests.rs"]
mod tests;
