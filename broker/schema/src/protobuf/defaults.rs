//! Warns of the values that become a field's default when JSON is encoded, because the field has no presence.

use std::sync::Once;

use serde_json::Value;

static SIGN_WARNING: Once = Once::new();
static NULL_WARNING: Once = Once::new();

/// Compares the JSON that was `given` with that of the `written` message. Each warning comes once.
pub(super) fn warn_of_changes(message: &str, given: &str, written: &str) {
    if given.contains("-0")
        && !SIGN_WARNING.is_completed()
        && negative_zeros(given) > negative_zeros(written)
    {
        SIGN_WARNING.call_once(|| {
            tracing::warn!("-0.0 is written as 0 in a message `{message}`; declare the field `optional` to keep the sign");
        });
    }
    if given.contains("null")
        && !NULL_WARNING.is_completed()
        && let (Ok(given), Ok(written)) =
            (serde_json::from_str(given), serde_json::from_str(written))
        && let Some((field, value)) = replaced_null(&given, &written)
    {
        NULL_WARNING.call_once(|| {
            tracing::warn!("null in `{field}` is written as {value} in a message `{message}`; declare such fields `optional` to keep their nulls");
        });
    }
}

/// Counts the numbers in a JSON text that are -0.0, which the library takes for a default value.
fn negative_zeros(json: &str) -> usize {
    let (mut open, mut count) = (Vec::from_iter(serde_json::from_str(json).ok()), 0);
    while let Some(value) = open.pop() {
        match value {
            Value::Array(elements) => open.extend(elements),
            Value::Object(members) => open.extend(members.into_values()),
            other => {
                let number = other.as_f64().or_else(|| other.as_str()?.parse().ok());
                count += usize::from(number.map(f64::to_bits) == Some((-0.0_f64).to_bits()));
            }
        }
    }
    count
}

/// Returns a field that was given as null and reads as a scalar, and that value.
fn replaced_null<'a>(given: &Value, written: &'a Value) -> Option<(&'a str, &'a Value)> {
    // Protobuf's JSON may spell `user_id` as `userId`.
    let folded = |name: &str| name.replace('_', "").to_lowercase();
    match (given, written) {
        (Value::Array(given), Value::Array(written)) => given
            .iter()
            .zip(written)
            .find_map(|(given, written)| replaced_null(given, written)),
        (Value::Object(given), Value::Object(written)) => {
            let mut members = given
                .iter()
                .filter(|(_, value)| value.is_null() || value.is_array() || value.is_object());
            members.find_map(|(key, given)| {
                let respelt = || written.iter().find(|(name, _)| folded(name) == folded(key));
                let (name, written) = written.get_key_value(key).or_else(respelt)?;
                match (given, written) {
                    (Value::Null, Value::Bool(_) | Value::Number(_) | Value::String(_)) => {
                        Some((name.as_str(), written))
                    }
                    _ => replaced_null(given, written),
                }
            })
        }
        _ => None,
    }
}
