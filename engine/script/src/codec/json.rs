//! Implements cjson, which encodes and decodes JSON with the options and error messages of the Lua library of that
//! name: <https://www.kyne.com.au/~mark/software/lua-cjson-manual.html>.

use super::{Fault, STEPS_PER_TIME_CHECK, Scratch, TOO_MANY_ITEMS, TimeCheck};
use crate::number;
use crate::tape::{Item, Tape};

/// The options that `cjson.encode_…` and `cjson.decode_…` set. They persist between scripts, as in Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "the switches of the library")]
pub struct Options {
    /// Whether excessively sparse arrays are encoded as objects instead of causing an error.
    pub sparse_convert: bool,
    pub sparse_ratio: usize,
    pub sparse_safe: usize,
    pub encode_max_depth: usize,
    pub decode_max_depth: usize,
    /// The number of significant digits in encoded numbers.
    pub number_precision: usize,
    pub keep_buffer: bool,
    pub encode_invalid_numbers: Invalid,
    pub decode_invalid_numbers: bool,
}

/// How NaN and infinity are encoded, which JSON cannot represent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Invalid {
    Refused,
    Written,
    Null,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            sparse_convert: false,
            sparse_ratio: 2,
            sparse_safe: 10,
            encode_max_depth: 1000,
            decode_max_depth: 1000,
            number_precision: 14,
            keep_buffer: true,
            encode_invalid_numbers: Invalid::Refused,
            decode_invalid_numbers: true,
        }
    }
}

impl Options {
    /// Whether an array of `count` elements up to index `length` has too many holes.
    pub fn is_sparse(&self, length: usize, count: usize) -> bool {
        self.sparse_ratio > 0
            && length > count.saturating_mul(self.sparse_ratio)
            && length > self.sparse_safe
    }
}

/// `cjson.encode(value)`.
pub fn encode(scratch: &mut Scratch, check_time: TimeCheck<'_>) -> Result<(), Fault> {
    if scratch.arguments != 1 {
        return Err(scratch.bad_argument(1, "expected 1 argument"));
    }
    let start = scratch.output.bytes.len();
    let mut writer = Encoder {
        tape: &scratch.input,
        out: &mut scratch.output.bytes,
        options: &scratch.json,
        check_time,
        stopped: false,
    };
    let written = writer.value(0);
    if writer.stopped {
        return Err(Fault::Stopped);
    }
    if written.is_none() {
        return Err(scratch.failed("Cannot serialise number: must not be NaN or Inf"));
    }
    let text = scratch.output.text_since(start);
    scratch.output.push(Item::Text(text));
    scratch.results = 1;
    Ok(())
}

struct Encoder<'a> {
    tape: &'a Tape,
    out: &'a mut Vec<u8>,
    options: &'a Options,
    check_time: TimeCheck<'a>,
    stopped: bool,
}

impl Encoder<'_> {
    /// Encodes the value at index `at` of the tape, and returns the index of the next value. Returns `None` for a
    /// refused NaN or infinity, or if the script must be aborted.
    fn value(&mut self, at: usize) -> Option<usize> {
        if at % STEPS_PER_TIME_CHECK == STEPS_PER_TIME_CHECK - 1 {
            self.pace(STEPS_PER_TIME_CHECK)?;
        }
        match self.tape.items[at] {
            Item::Bool(true) => self.out.extend_from_slice(b"true"),
            Item::Bool(false) => self.out.extend_from_slice(b"false"),
            Item::Number(value) => self.number(value)?,
            Item::Integer(value) => self.number(value as f64)?,
            Item::Array(length) => return self.array(at + 1, length),
            Item::Map(pairs) => return self.object(at + 1, pairs),
            item => match self.tape.text_of(item) {
                Some(text) => self.string(text)?,
                None => self.out.extend_from_slice(b"null"),
            },
        }
        Some(at + 1)
    }

    fn pace(&mut self, steps: usize) -> Option<()> {
        self.stopped |= (self.check_time)(steps);
        (!self.stopped).then_some(())
    }

    fn string(&mut self, text: &[u8]) -> Option<()> {
        self.out.reserve(text.len() + 2);
        self.out.push(b'"');
        for piece in text.chunks(PIECE_BYTES) {
            if text.len() > PIECE_BYTES {
                self.pace(piece.len() / BYTES_PER_STEP)?;
            }
            write_escaped(self.out, piece);
        }
        self.out.push(b'"');
        Some(())
    }

    fn array(&mut self, mut at: usize, length: usize) -> Option<usize> {
        self.out.push(b'[');
        for index in 0..length {
            if index > 0 {
                self.out.push(b',');
            }
            at = self.value(at)?;
        }
        self.out.push(b']');
        Some(at)
    }

    fn object(&mut self, mut at: usize, pairs: usize) -> Option<usize> {
        self.out.push(b'{');
        for index in 0..pairs {
            if index > 0 {
                self.out.push(b',');
            }
            if let Item::Number(key) = self.tape.items[at] {
                self.out.push(b'"');
                self.number(key)?;
                self.out.push(b'"');
                at += 1;
            } else {
                at = self.value(at)?;
            }
            self.out.push(b':');
            at = self.value(at)?;
        }
        self.out.push(b'}');
        Some(at)
    }

    fn number(&mut self, value: f64) -> Option<()> {
        // Integers below this take a fast path. With a precision of 10 digits or more, it prints the same as `%g`.
        const SHORT: f64 = 1e9;
        if !value.is_finite() {
            match self.options.encode_invalid_numbers {
                Invalid::Refused => return None,
                Invalid::Written => {}
                Invalid::Null => {
                    self.out.extend_from_slice(b"null");
                    return Some(());
                }
            }
        }
        match number::exact_integer(value) {
            Some(integer) if value.abs() < SHORT && self.options.number_precision >= 10 => {
                self.out.extend_from_slice(itoa::Buffer::new().format(integer).as_bytes());
            }
            Some(_) | None => {
                number::write_general(self.out, value, self.options.number_precision);
            }
        }
        Some(())
    }
}

/// Bytes of a string that are encoded between checks of the time limit.
const PIECE_BYTES: usize = 64 << 10;
const BYTES_PER_STEP: usize = 8;

/// Appends an escaped string without its quotes. Non-ASCII bytes are copied unchanged.
fn write_escaped(out: &mut Vec<u8>, text: &[u8]) {
    for &byte in text {
        match byte {
            b'"' => out.extend_from_slice(b"\\\""),
            b'\\' => out.extend_from_slice(b"\\\\"),
            b'/' => out.extend_from_slice(b"\\/"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            0x08 => out.extend_from_slice(b"\\b"),
            0x0c => out.extend_from_slice(b"\\f"),
            0..=0x1f | 0x7f => {
                const DIGITS: &[u8; 16] = b"0123456789abcdef";
                out.extend_from_slice(b"\\u00");
                out.push(DIGITS[usize::from(byte >> 4)]);
                out.push(DIGITS[usize::from(byte & 15)]);
            }
            _ => out.push(byte),
        }
    }
}

/// `cjson.decode(text)`.
pub fn decode(scratch: &mut Scratch, check_time: TimeCheck<'_>) -> Result<(), Fault> {
    if scratch.arguments != 1 {
        return Err(scratch.bad_argument(1, "expected 1 argument"));
    }
    let text = scratch.input.text_of(scratch.input.items[0]).unwrap_or_default();
    let mut decoder = Decoder {
        text,
        at: 0,
        start: 0,
        tape: &mut scratch.output,
        options: &scratch.json,
        items_max: scratch.items_max,
        check_time,
        steps: 0,
        stopped: false,
    };
    let outcome = decoder.whole();
    if decoder.stopped {
        return Err(Fault::Stopped);
    }
    if scratch.output.items.len() > scratch.items_max {
        return Err(scratch.failed(TOO_MANY_ITEMS));
    }
    match outcome {
        Ok(()) => {
            scratch.results = 1;
            Ok(())
        }
        Err(message) => Err(scratch.failed(message)),
    }
}

/// A lexical token of JSON.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Token {
    ObjectBegin,
    ObjectEnd,
    ArrayBegin,
    ArrayEnd,
    /// A string whose unescaped bytes have been appended to the tape.
    String(crate::tape::Text),
    Number(f64),
    Boolean(bool),
    Null,
    Colon,
    Comma,
    End,
    Invalid(&'static str),
}

impl Token {
    /// Returns the token's name in cjson's error messages.
    fn name(self) -> &'static str {
        match self {
            Self::ObjectBegin => "T_OBJ_BEGIN",
            Self::ObjectEnd => "T_OBJ_END",
            Self::ArrayBegin => "T_ARR_BEGIN",
            Self::ArrayEnd => "T_ARR_END",
            Self::String(_) => "T_STRING",
            Self::Number(_) => "T_NUMBER",
            Self::Boolean(_) => "T_BOOLEAN",
            Self::Null => "T_NULL",
            Self::Colon => "T_COLON",
            Self::Comma => "T_COMMA",
            Self::End => "T_END",
            Self::Invalid(what) => what,
        }
    }
}

struct Decoder<'a> {
    text: &'a [u8],
    at: usize,
    /// The offset at which the last token began.
    start: usize,
    tape: &'a mut Tape,
    options: &'a Options,
    items_max: usize,
    check_time: TimeCheck<'a>,
    /// The number of tokens read so far.
    steps: usize,
    stopped: bool,
}

impl Decoder<'_> {
    fn whole(&mut self) -> Result<(), String> {
        // As in the original library, UTF-8 is the only supported encoding.
        if self.text.len() >= 2 && (self.text[0] == 0 || self.text[1] == 0) {
            return Err("JSON parser does not support UTF-16 or UTF-32".into());
        }
        let first = self.next();
        self.value(first, 0)?;
        match self.next() {
            Token::End => Ok(()),
            other => Err(self.expected("the end", other)),
        }
    }

    fn expected(&self, what: &str, found: Token) -> String {
        format!("Expected {what} but found {} at character {}", found.name(), self.start + 1)
    }

    fn value(&mut self, token: Token, depth: usize) -> Result<(), String> {
        let item = match token {
            Token::String(text) => Item::Text(text),
            Token::Number(value) => Item::Number(value),
            Token::Boolean(value) => Item::Bool(value),
            Token::Null => Item::JsonNull,
            Token::ObjectBegin => return self.object(depth + 1),
            Token::ArrayBegin => return self.array(depth + 1),
            Token::ObjectEnd
            | Token::ArrayEnd
            | Token::Colon
            | Token::Comma
            | Token::End
            | Token::Invalid(_) => return Err(self.expected("value", token)),
        };
        self.tape.push(item);
        Ok(())
    }

    fn check_depth(&self, depth: usize) -> Result<(), String> {
        if depth <= self.options.decode_max_depth {
            return Ok(());
        }
        let at = self.at;
        Err(format!("Found too many nested data structures ({depth}) at character {at}"))
    }

    fn object(&mut self, depth: usize) -> Result<(), String> {
        self.check_depth(depth)?;
        let header = self.tape.items.len();
        self.tape.push(Item::Map(0));
        let mut pairs = 0;
        let mut token = self.next();
        if token == Token::ObjectEnd {
            return Ok(());
        }
        loop {
            let Token::String(key) = token else {
                return Err(self.expected("object key string", token));
            };
            self.tape.push(Item::Text(key));
            token = self.next();
            if token != Token::Colon {
                return Err(self.expected("colon", token));
            }
            token = self.next();
            self.value(token, depth)?;
            pairs += 1;
            match self.next() {
                Token::ObjectEnd => break,
                Token::Comma => token = self.next(),
                other => return Err(self.expected("comma or object end", other)),
            }
        }
        self.tape.items[header] = Item::Map(pairs);
        Ok(())
    }

    fn array(&mut self, depth: usize) -> Result<(), String> {
        self.check_depth(depth)?;
        let header = self.tape.items.len();
        self.tape.push(Item::Array(0));
        let mut length = 0;
        let mut token = self.next();
        if token == Token::ArrayEnd {
            return Ok(());
        }
        loop {
            self.value(token, depth)?;
            length += 1;
            match self.next() {
                Token::ArrayEnd => break,
                Token::Comma => token = self.next(),
                other => return Err(self.expected("comma or array end", other)),
            }
        }
        self.tape.items[header] = Item::Array(length);
        Ok(())
    }

    fn next(&mut self) -> Token {
        self.steps += 1;
        if self.steps.is_multiple_of(STEPS_PER_TIME_CHECK) {
            self.stopped |= (self.check_time)(STEPS_PER_TIME_CHECK);
        }
        if self.stopped {
            return Token::Invalid("nothing, for the script is overdue");
        }
        if self.tape.items.len() > self.items_max {
            return Token::Invalid("too many values");
        }
        while matches!(self.text.get(self.at), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
        self.start = self.at;
        // A zero byte ends the input, as it ends a C string.
        let Some(&byte) = self.text.get(self.at).filter(|byte| **byte != 0) else {
            return Token::End;
        };
        let simple = match byte {
            b'{' => Token::ObjectBegin,
            b'}' => Token::ObjectEnd,
            b'[' => Token::ArrayBegin,
            b']' => Token::ArrayEnd,
            b':' => Token::Colon,
            b',' => Token::Comma,
            b'"' => return self.string(),
            b'-' | b'+' | b'0'..=b'9' => return self.number(),
            _ => return self.word(),
        };
        self.at += 1;
        simple
    }

    fn word(&mut self) -> Token {
        let rest = &self.text[self.at..];
        for (word, token) in [
            ("true", Token::Boolean(true)),
            ("false", Token::Boolean(false)),
            ("null", Token::Null),
        ] {
            if rest.starts_with(word.as_bytes()) {
                self.at += word.len();
                return token;
            }
        }
        if self.options.decode_invalid_numbers
            && let Some((value, length)) = special_number(rest)
        {
            self.at += length;
            return Token::Number(value);
        }
        Token::Invalid("invalid token")
    }

    /// Parses a number as C's `strtod` does. Hexadecimal numbers and leading zeros are accepted unless the options
    /// forbid them.
    fn number(&mut self) -> Token {
        let rest = &self.text[self.at..];
        let unsigned = &rest[usize::from(matches!(rest[0], b'-' | b'+'))..];
        let strange = rest[0] == b'+'
            || matches!(unsigned, [b'0', b'0'..=b'9' | b'x' | b'X', ..])
            || matches!(unsigned.first(), Some(b'i' | b'I' | b'n' | b'N'));
        if strange && !self.options.decode_invalid_numbers {
            return Token::Invalid("invalid number");
        }
        match special_number(rest).or_else(|| decimal_number(rest)) {
            Some((value, length)) => {
                self.at += length;
                Token::Number(value)
            }
            None => Token::Invalid("invalid number"),
        }
    }

    fn string(&mut self) -> Token {
        let begin = self.tape.bytes.len();
        self.at += 1;
        loop {
            let rest = &self.text[self.at..];
            let plain = rest.iter().position(|byte| matches!(byte, b'"' | b'\\' | 0));
            let Some(plain) = plain else {
                self.at = self.text.len();
                return self.unfinished();
            };
            self.tape.bytes.extend_from_slice(&rest[..plain]);
            self.at += plain;
            match rest[plain] {
                b'"' => {
                    self.at += 1;
                    return Token::String(self.tape.text_since(begin));
                }
                0 => return self.unfinished(),
                _ => {
                    if let Err(what) = self.escape() {
                        self.start = self.at;
                        return Token::Invalid(what);
                    }
                }
            }
        }
    }

    fn unfinished(&mut self) -> Token {
        self.start = self.at;
        Token::Invalid("unexpected end of string")
    }

    fn escape(&mut self) -> Result<(), &'static str> {
        let byte = match self.text.get(self.at + 1) {
            Some(b'n') => b'\n',
            Some(b't') => b'\t',
            Some(b'r') => b'\r',
            Some(b'b') => 0x08,
            Some(b'f') => 0x0c,
            Some(byte @ (b'"' | b'\\' | b'/')) => *byte,
            Some(b'u') => {
                let (letter, length) =
                    unicode(&self.text[self.at..]).ok_or("invalid unicode escape code")?;
                let mut bytes = [0; 4];
                let spelled = letter.encode_utf8(&mut bytes);
                self.tape.bytes.extend_from_slice(spelled.as_bytes());
                self.at += length;
                return Ok(());
            }
            Some(_) | None => return Err("invalid escape code"),
        };
        self.tape.bytes.push(byte);
        self.at += 2;
        Ok(())
    }
}

/// Parses a `\uXXXX` escape, or two that form a surrogate pair. Returns the character and the number of bytes consumed.
fn unicode(text: &[u8]) -> Option<(char, usize)> {
    let unit = |at: usize| -> Option<u32> {
        let digits = text.get(at..at + 6)?.strip_prefix(b"\\u")?;
        let is_hex = digits.iter().all(u8::is_ascii_hexdigit);
        let digits = std::str::from_utf8(digits).ok().filter(|_| is_hex)?;
        u32::from_str_radix(digits, 16).ok()
    };
    let first = unit(0)?;
    if let Some(letter) = char::from_u32(first) {
        return Some((letter, 6));
    }
    let second = unit(6).filter(|second| (0xdc00..0xe000).contains(second))?;
    if !(0xd800..0xdc00).contains(&first) {
        return None;
    }
    let joined = 0x1_0000 + ((first - 0xd800) << 10) + (second - 0xdc00);
    char::from_u32(joined).map(|letter| (letter, 12))
}

/// Parses infinity, NaN or a hexadecimal integer, ignoring case. Returns the value and the number of bytes consumed.
fn special_number(text: &[u8]) -> Option<(f64, usize)> {
    let sign = usize::from(matches!(text.first(), Some(b'-' | b'+')));
    let negative = text.first() == Some(&b'-');
    let rest = &text[sign..];
    let starts = |word: &str| {
        rest.len() >= word.len() && rest[..word.len()].eq_ignore_ascii_case(word.as_bytes())
    };
    let (value, length) = if starts("infinity") {
        (f64::INFINITY, 8)
    } else if starts("inf") {
        (f64::INFINITY, 3)
    } else if starts("nan") {
        (f64::NAN, 3)
    } else if starts("0x") {
        let digits = rest[2..].iter().take_while(|byte| byte.is_ascii_hexdigit()).count();
        if digits == 0 {
            return None;
        }
        let value = rest[2..2 + digits].iter().fold(0.0, |value: f64, digit| {
            value.mul_add(16.0, f64::from((*digit as char).to_digit(16).unwrap_or(0)))
        });
        (value, 2 + digits)
    } else {
        return None;
    };
    Some((if negative { -value } else { value }, sign + length))
}

/// Parses a decimal number. Returns the value and the number of bytes consumed.
fn decimal_number(text: &[u8]) -> Option<(f64, usize)> {
    let digits_from = |from: usize| {
        text[from.min(text.len())..].iter().take_while(|byte| byte.is_ascii_digit()).count()
    };
    let sign = usize::from(matches!(text.first(), Some(b'-' | b'+')));
    let whole = digits_from(sign);
    let mut end = sign + whole;
    let mut fraction = 0;
    if text.get(end) == Some(&b'.') {
        fraction = digits_from(end + 1);
        if whole + fraction > 0 {
            end += 1 + fraction;
        }
    }
    if whole + fraction == 0 {
        return None;
    }
    if let Some(b'e' | b'E') = text.get(end) {
        let signed = usize::from(matches!(text.get(end + 1), Some(b'-' | b'+')));
        let exponent = digits_from(end + 1 + signed);
        if exponent > 0 {
            end += 1 + signed + exponent;
        }
    }
    let spelled = std::str::from_utf8(&text[..end]).ok()?;
    spelled.trim_start_matches('+').parse().ok().map(|value| (value, end))
}

/// Returns an optional integer argument, or cjson's error if it is not in `1..=max`.
fn integer_option(
    scratch: &mut Scratch,
    argument: usize,
    max: usize,
) -> Result<Option<usize>, Fault> {
    let Some(value) = scratch.optional_number(argument)? else { return Ok(None) };
    if value >= 1.0 && value <= max as f64 {
        return Ok(Some(value as usize));
    }
    Err(scratch.bad_argument(argument, format!("expected integer between 1 and {max}")))
}

const DEPTH_OPTION_MAX: usize = i32::MAX as usize;
/// The hard limit on nesting, whatever the options say, because each level takes a stack frame.
const DEPTH_MAX: usize = 4000;

macro_rules! integer_options {
    ($($(#[$doc:meta])* $name:ident $field:ident up to $max:expr, held to $held:expr;)*) => {
        $($(#[$doc])* pub fn $name(scratch: &mut Scratch, _: TimeCheck<'_>) -> Result<(), Fault> {
            if let Some(value) = integer_option(scratch, 1, $max)? {
                scratch.json.$field = value.min($held);
            }
            scratch.output.push(Item::Integer(scratch.json.$field as i64));
            scratch.results = 1;
            Ok(())
        })*
    };
}

integer_options! {
    /// `cjson.encode_max_depth([depth])`.
    encode_max_depth encode_max_depth up to DEPTH_OPTION_MAX, held to DEPTH_MAX;
    /// `cjson.decode_max_depth([depth])`.
    decode_max_depth decode_max_depth up to DEPTH_OPTION_MAX, held to DEPTH_MAX;
    /// `cjson.encode_number_precision([digits])`.
    encode_number_precision number_precision up to 14, held to 14;
}

/// Parses argument 1 as an optional boolean, `on` or `off`.
fn flag_option(scratch: &mut Scratch) -> Result<Option<bool>, Fault> {
    match scratch.input.items.first() {
        None | Some(Item::Nil) => Ok(None),
        Some(Item::Bool(value)) => Ok(Some(*value)),
        Some(item) => match scratch.input.text_of(*item) {
            Some(b"on") => Ok(Some(true)),
            Some(b"off") => Ok(Some(false)),
            Some(other) => {
                let text = format!("invalid option '{}'", String::from_utf8_lossy(other));
                Err(scratch.bad_argument(1, text))
            }
            None => Err(scratch.bad_argument(1, "string expected, got number")),
        },
    }
}

/// `cjson.encode_keep_buffer([flag])`. The flag is stored and returned, but has no effect.
pub fn encode_keep_buffer(scratch: &mut Scratch, _: TimeCheck<'_>) -> Result<(), Fault> {
    if let Some(value) = flag_option(scratch)? {
        scratch.json.keep_buffer = value;
    }
    scratch.output.push(Item::Bool(scratch.json.keep_buffer));
    scratch.results = 1;
    Ok(())
}

/// `cjson.decode_invalid_numbers([flag])`.
pub fn decode_invalid_numbers(scratch: &mut Scratch, _: TimeCheck<'_>) -> Result<(), Fault> {
    if let Some(value) = flag_option(scratch)? {
        scratch.json.decode_invalid_numbers = value;
    }
    scratch.output.push(Item::Bool(scratch.json.decode_invalid_numbers));
    scratch.results = 1;
    Ok(())
}

/// `cjson.encode_invalid_numbers([flag | "null"])`.
pub fn encode_invalid_numbers(scratch: &mut Scratch, _: TimeCheck<'_>) -> Result<(), Fault> {
    let null = scratch.input.items.first().and_then(|item| scratch.input.text_of(*item));
    if null == Some(b"null") {
        scratch.json.encode_invalid_numbers = Invalid::Null;
    } else if let Some(value) = flag_option(scratch)? {
        scratch.json.encode_invalid_numbers =
            if value { Invalid::Written } else { Invalid::Refused };
    }
    match scratch.json.encode_invalid_numbers {
        Invalid::Refused => scratch.output.push(Item::Bool(false)),
        Invalid::Written => scratch.output.push(Item::Bool(true)),
        Invalid::Null => scratch.output.push_text(b"null"),
    }
    scratch.results = 1;
    Ok(())
}

/// `cjson.encode_sparse_array([convert[, ratio[, safe]]])`.
pub fn encode_sparse_array(scratch: &mut Scratch, _: TimeCheck<'_>) -> Result<(), Fault> {
    if let Some(convert) = flag_option(scratch)? {
        scratch.json.sparse_convert = convert;
    }
    for argument in [2, 3] {
        let Some(value) = scratch.optional_number(argument)? else { continue };
        if !(0.0..=f64::from(i32::MAX)).contains(&value) {
            let text = format!("expected integer between 0 and {}", i32::MAX);
            return Err(scratch.bad_argument(argument, text));
        }
        if argument == 2 {
            scratch.json.sparse_ratio = value as usize;
        } else {
            scratch.json.sparse_safe = value as usize;
        }
    }
    scratch.output.push(Item::Bool(scratch.json.sparse_convert));
    scratch.output.push(Item::Integer(scratch.json.sparse_ratio as i64));
    scratch.output.push(Item::Integer(scratch.json.sparse_safe as i64));
    scratch.results = 3;
    Ok(())
}
