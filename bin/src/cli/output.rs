//! This module formats replies byte for byte as redis-cli does.

use ringlane_resp::{Value, write_double};

/// The commands whose reply is a text for people, which is never quoted. An empty word matches any subcommand.
const REPORTS: [(&str, &str); 10] = [
    ("info", ""),
    ("lolwut", ""),
    ("client", "info"),
    ("client", "list"),
    ("cluster", "info"),
    ("cluster", "nodes"),
    ("latency", "doctor"),
    ("latency", "graph"),
    ("memory", "doctor"),
    ("memory", "malloc-stats"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// Strings as they are, with one element on each line.
    Raw,
    /// Types are named, strings are quoted, and elements are numbered.
    Quoted,
    /// Like `Raw`, without a line end of its own.
    Report,
}

impl Form {
    /// The form for the reply to this command.
    pub fn for_command(self, words: &[Vec<u8>]) -> Self {
        let is = |index: usize, name: &str| {
            name.is_empty()
                || words.get(index).is_some_and(|word| word.eq_ignore_ascii_case(name.as_bytes()))
        };
        let is_report = REPORTS.iter().any(|(name, subcommand)| is(0, name) && is(1, subcommand));
        if is_report { Self::Report } else { self }
    }

    pub fn format(self, reply: &Value) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::Quoted => quoted(reply, 0, &mut out),
            Self::Report => raw(reply, &mut out),
            Self::Raw => {
                raw(reply, &mut out);
                out.push(b'\n');
            }
        }
        out
    }
}

fn raw(reply: &Value, out: &mut Vec<u8>) {
    match reply {
        Value::Null | Value::NullArray => {}
        Value::Error(text) => out.extend(text.iter().chain(b"\n")),
        Value::Simple(text)
        | Value::Bulk(text)
        | Value::Verbatim(text)
        | Value::BigNumber(text) => {
            out.extend(text);
        }
        Value::Integer(number) => out.extend(number.to_string().bytes()),
        Value::Double(number) => write_double(out, *number),
        Value::Boolean(truth) => out.extend(format!("({truth})").bytes()),
        Value::Array(elements) | Value::Set(elements) | Value::Push(elements) => {
            for (index, element) in elements.iter().enumerate() {
                out.extend((index > 0).then_some(b'\n'));
                raw(element, out);
            }
        }
        Value::Map(pairs) => {
            for (index, (key, value)) in pairs.iter().enumerate() {
                out.extend((index > 0).then_some(b'\n'));
                raw(key, out);
                out.push(b' ');
                raw(value, out);
            }
        }
    }
}

/// Appends whole lines. All but the first are indented by `indent` spaces.
fn quoted(reply: &Value, indent: usize, out: &mut Vec<u8>) {
    match reply {
        Value::Array(elements) | Value::Push(elements) if !elements.is_empty() => {
            return numbered(elements, ')', indent, out, quoted);
        }
        Value::Set(elements) if !elements.is_empty() => {
            return numbered(elements, '~', indent, out, quoted);
        }
        Value::Map(pairs) if !pairs.is_empty() => return numbered(pairs, '#', indent, out, pair),
        Value::Array(_) => out.extend(b"(empty array)"),
        Value::Push(_) => out.extend(b"(empty push)"),
        Value::Set(_) => out.extend(b"(empty set)"),
        Value::Map(_) => out.extend(b"(empty hash)"),
        Value::Null | Value::NullArray => out.extend(b"(nil)"),
        Value::Bulk(bytes) => quote(bytes, out),
        Value::Error(text) => out.extend(b"(error) ".iter().chain(text)),
        Value::BigNumber(digits) => out.extend(b"(big number) ".iter().chain(digits)),
        Value::Integer(number) => out.extend(format!("(integer) {number}").bytes()),
        Value::Double(number) => {
            out.extend(b"(double) ");
            write_double(out, *number);
        }
        Value::Simple(_) | Value::Verbatim(_) | Value::Boolean(_) => raw(reply, out),
    }
    out.push(b'\n');
}

fn numbered<T>(
    items: &[T],
    mark: char,
    indent: usize,
    out: &mut Vec<u8>,
    write: fn(&T, usize, &mut Vec<u8>),
) {
    let width = items.len().to_string().len();
    for (index, item) in items.iter().enumerate() {
        let columns = if index == 0 { width } else { indent + width };
        out.extend(format!("{:>columns$}{mark} ", index + 1).bytes());
        write(item, indent + width + 2, out);
    }
}

fn pair((key, value): &(Value, Value), indent: usize, out: &mut Vec<u8>) {
    quoted(key, indent, out);
    out.pop();
    out.extend(b" => ");
    if has_several_lines(value) {
        out.extend(format!("\n{:indent$}", "").bytes());
    }
    quoted(value, indent, out);
}

fn has_several_lines(value: &Value) -> bool {
    if let Value::Array(elements) | Value::Set(elements) | Value::Push(elements) = value {
        elements.len() > 1 || elements.iter().any(has_several_lines)
    } else if let Value::Map(pairs) = value {
        pairs.len() > 1 || pairs.iter().any(|(_, value)| has_several_lines(value))
    } else {
        false
    }
}

/// Writes a string so that an input line reads it back.
fn quote(bytes: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    for &byte in bytes {
        match byte {
            b'\'' => out.push(byte),
            0x07 => out.extend(b"\\a"),
            0x08 => out.extend(b"\\b"),
            _ => out.extend(byte.escape_ascii()),
        }
    }
    out.push(b'"');
}
