//! Parses arguments as numbers and keywords, with the same errors as Redis.

use ringlane_base::{Database, number};

use crate::CommandError;

/// Parses a signed 64-bit integer.
#[inline]
pub fn integer(text: &[u8]) -> Result<i64, CommandError> {
    number::parse_integer(text).ok_or(CommandError::NotAnInteger)
}

/// Parses a 64-bit integer that can be negated without overflow, such as a count or rank whose sign is a direction.
pub fn negatable(text: &[u8]) -> Result<i64, CommandError> {
    match integer(text)? {
        i64::MIN => Err(CommandError::Fixed(
            "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
        )),
        integer => Ok(integer),
    }
}

/// Redis's error for a database index that does not fit in 32 bits.
pub const NOT_32_BITS: CommandError =
    CommandError::Fixed("ERR value is out of range, value must between -2147483648 and 2147483647");

/// Parses a database index, which must be less than `databases`.
pub fn database(text: &[u8], databases: u8) -> Result<Database, CommandError> {
    let number = integer(text)?;
    if i32::try_from(number).is_err() {
        return Err(NOT_32_BITS);
    }
    match u8::try_from(number) {
        Ok(number) if number < databases => Ok(Database(number)),
        Ok(_) | Err(_) => Err(CommandError::DatabaseOutOfRange),
    }
}

/// Whether the argument equals a keyword, ignoring case.
#[inline]
pub fn is(argument: &[u8], word: &str) -> bool {
    argument.eq_ignore_ascii_case(word.as_bytes())
}

/// Returns the start of an argument for an error message, with line breaks replaced by spaces. It ends before the first
/// zero byte, as in Redis.
pub fn shown(argument: &[u8], bytes_max: usize) -> Vec<u8> {
    let shown = argument.iter().take(bytes_max).take_while(|&&byte| byte != 0);
    shown.map(|&byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }).collect()
}

/// Like `shown`, but returns a `String` with invalid UTF-8 replaced.
pub fn printable(argument: &[u8], bytes_max: usize) -> String {
    String::from_utf8_lossy(&shown(argument, bytes_max)).into_owned()
}
