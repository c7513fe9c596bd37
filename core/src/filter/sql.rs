//! The parser of conditions. sqlparser parses the text, and its result is converted into a smaller
//! tree that contains only what RocketMQ supports.

use std::cmp::Ordering;

use spanlog_engine::error::{Error, ErrorKind, Result};
use sqlparser::ast::{BinaryOperator, Expr, InTarget, UnaryOperator, Value};
use sqlparser::dialect::GenericDialect;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Location, Token};

use crate::filter::condition::{Condition, EQUAL, Operand};

/// Maximum nesting depth. Each level uses 70 KiB of stack in an unoptimized build.
const MAX_DEPTH: usize = 16;

const LESS: &[Ordering] = &[Ordering::Less];
const LESS_OR_EQUAL: &[Ordering] = &[Ordering::Less, Ordering::Equal];
const GREATER: &[Ordering] = &[Ordering::Greater];
const GREATER_OR_EQUAL: &[Ordering] = &[Ordering::Greater, Ordering::Equal];

/// Result of a conversion of sqlparser's expressions.
type Parsed<T> = std::result::Result<T, ParserError>;

pub fn parse(text: &str) -> Result<Condition> {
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
    condition(&expression).map_err(failed)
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
    Err(ParserError::ParserError(format!("{what}{}", start(expression))))
}

/// Returns where an expression starts, if that is known. sqlparser's `span` is recursive, and
/// overflows the stack on a long chain of operators.
fn start(mut expression: &Expr) -> Location {
    loop {
        expression = match expression {
            Expr::Identifier(name) => return name.span.start,
            Expr::Value(value) => return value.span.start,
            Expr::Function(function) => {
                let name = function.name.0.first().and_then(|part| part.as_ident());
                return name.map_or(Location::empty(), |name| name.span.start);
            }
            Expr::Exists { subquery, .. } => {
                let select = subquery.body.as_select();
                return select.map_or(Location::empty(), |select| select.select_token.0.span.start);
            }
            Expr::Nested(expr)
            | Expr::IsNull(expr)
            | Expr::IsNotNull(expr)
            | Expr::BinaryOp { left: expr, .. }
            | Expr::UnaryOp { expr, .. }
            | Expr::Between { expr, .. }
            | Expr::In { expr, .. }
            | Expr::Like { expr, .. } => expr,
            _ => return Location::empty(),
        };
    }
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
    let value = number(value)?;
    let low = number(low)?;
    let high = number(high)?;
    if let (Some(low), Some(high)) = (low.constant(), high.constant())
        && low > high
    {
        return unsupported("the lower bound of BETWEEN exceeds the upper bound", expression);
    }
    let side = |orders, bound| Condition::Compare(value.clone(), orders, bound);
    Ok(if is_negated {
        Condition::Any(vec![side(LESS, low), side(GREATER, high)])
    } else {
        Condition::All(vec![side(GREATER_OR_EQUAL, low), side(LESS_OR_EQUAL, high)])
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
        Expr::CompoundIdentifier(parts) => {
            let parts: Vec<_> = parts.iter().map(|part| part.value.as_str()).collect();
            Ok(Operand::Property(parts.join(".")))
        }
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
}
