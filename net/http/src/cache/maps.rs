//! Reads the maps in replies, which RESP2 sends as arrays of names and values.

use ringlane_resp::Value;

pub fn elements(array: &Value) -> &[Value] {
    if let Value::Array(elements) = array { elements } else { &[] }
}

pub fn bytes(value: &Value) -> Option<&[u8]> {
    if let Value::Bulk(bytes) | Value::Simple(bytes) = value { Some(bytes) } else { None }
}

pub fn text(value: &Value) -> Option<String> {
    bytes(value).map(|bytes| String::from_utf8_lossy(bytes).into_owned())
}

/// An integer that is not negative.
pub fn count(value: &Value) -> Option<u64> {
    if let Value::Integer(number) = value { u64::try_from(*number).ok() } else { None }
}

pub fn pairs(map: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let (pairs, _) = elements(map).as_chunks();
    pairs.iter().filter_map(|[name, value]| Some((str::from_utf8(bytes(name)?).ok()?, value)))
}

/// The value of this name, or null if the map has none.
pub fn field<'a>(map: &'a Value, name: &str) -> &'a Value {
    pairs(map).find(|(found, _)| *found == name).map_or(&Value::Null, |(_, value)| value)
}
