//! Argument values of scenarios, and the comparison of results.

use serde_json::Value;

/// Parses an integer. It may be a string, for languages whose numbers would lose digits.
pub fn integer(value: &Value) -> Option<i128> {
    match value {
        Value::Number(number) => number.to_string().parse().ok(),
        Value::String(text) => text.parse().ok(),
        _ => None,
    }
}

/// Returns an unsigned argument of a step, or `default` if it is missing.
pub fn number(step: &Value, name: &str, default: u64) -> u64 {
    match &step[name] {
        Value::Null => default,
        value => {
            u64::try_from(integer(value).expect("expected an integer")).expect("expected 64 bits")
        }
    }
}

/// Returns a text argument of a step.
pub fn text<'a>(step: &'a Value, name: &str) -> &'a str {
    step[name].as_str().unwrap_or_else(|| panic!("{step} has no {name}"))
}

/// Parses hexadecimal digits.
pub fn bytes_of_hex(value: &Value) -> Vec<u8> {
    let digits = value.as_str().expect("expected digits");
    let byte = |path| u8::from_str_radix(&digits[path..path + 2], 16).expect("expected two digits");
    (0..digits.len()).step_by(2).map(byte).collect()
}

/// Returns the bytes of a body: a text, `{"hex": ".."}`, or `{"fill": "x", "bytes": n}`.
pub fn bytes_of_body(value: &Value) -> Vec<u8> {
    match value {
        Value::String(text) => text.as_bytes().to_vec(),
        value if value["hex"].is_string() => bytes_of_hex(&value["hex"]),
        value => text(value, "fill").repeat(number(value, "bytes", 0) as usize).into_bytes(),
    }
}

/// Formats bytes as `{"hex": ".."}`.
pub fn hex(bytes: &[u8]) -> Value {
    let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    serde_json::json!({ "hex": digits })
}

/// Compares a result with the expected value and describes the first difference. Objects may have
/// additional fields, but arrays may not have additional elements.
pub fn difference(expected: &Value, found: &Value, path: &str) -> Option<String> {
    match (expected, found) {
        (Value::Object(fields), Value::Object(found)) if !is_body(path) => {
            fields.iter().find_map(|(name, value)| {
                let none = Value::Null;
                difference(value, found.get(name).unwrap_or(&none), &format!("{path}.{name}"))
            })
        }
        (Value::Array(rows), Value::Array(found)) if rows.len() == found.len() => {
            let mut rows = rows.iter().zip(found).enumerate();
            rows.find_map(|(row, (a, b))| difference(a, b, &format!("{path}[{row}]")))
        }
        _ if is_same(expected, found, path) => None,
        _ => Some(format!("{path}: expected {expected}, found {found}")),
    }
}

fn is_body(path: &str) -> bool {
    path.ends_with("body")
}

fn is_same(expected: &Value, found: &Value, path: &str) -> bool {
    if is_body(path) && !expected.is_null() && !found.is_null() {
        return bytes_of_body(expected) == bytes_of_body(found);
    }
    expected == found || (found.is_number() && integer(expected) == integer(found))
}
