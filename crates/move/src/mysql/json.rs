//! MySQL reads each fraction in the text of a JSON value as a double, and not always as the nearest one.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::literal;

/// The further arguments of `json_set` that give the numbers in `text` their digits back.
pub(super) fn exact_numbers(text: &[u8]) -> String {
    let mut arguments = String::new();
    if text.windows(2).any(|pair| matches!(pair, [b'0'..=b'9', b'.' | b'e']))
        && let Ok(value) = serde_json::from_slice(text)
    {
        walk(value, "$", &mut arguments);
    }
    arguments
}

/// MySQL nests at most 100 levels.
fn walk(value: &RawValue, path: &str, arguments: &mut String) {
    let text = value.get();
    if text.starts_with('[') {
        for (at, item) in serde_json::from_str::<Vec<&RawValue>>(text).into_iter().flatten().enumerate() {
            walk(item, &format!("{path}[{at}]"), arguments);
        }
    } else if text.starts_with('{') {
        for (key, item) in serde_json::from_str::<BTreeMap<String, &RawValue>>(text).into_iter().flatten() {
            walk(item, &format!("{path}.{}", serde_json::Value::from(key)), arguments);
        }
    } else if let Ok(number) = text.parse::<f64>()
        && text.parse::<i64>().is_err()
        && text.parse::<u64>().is_err()
    {
        // In SQL, a number is a decimal unless it has an exponent.
        let is_double = [number.to_string(), format!("{number:?}")].iter().any(|own| own == text)
            && text.contains('.')
            && !text.contains('e')
            && number.abs() < 1e15;
        if !is_double || text.len() > 15 {
            *arguments += &format!(", {}, {text}{}", literal(path), if is_double { "e0" } else { "" });
        }
    }
}
