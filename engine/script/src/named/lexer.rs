//! Splits source into tokens by the rules of Lua 5.1 (section 2.1 of its manual). It accepts some texts that the
//! compiler refuses, which is harmless, because those never run.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Token<'a> {
    Name(&'a [u8]),
    /// A keyword, an operator or a punctuation mark.
    Fixed(&'a [u8]),
    /// A string or a number, with the bytes that a command would get if those are exactly what the source has.
    Literal(Option<&'a [u8]>),
    /// A string or a comment without its end.
    Unterminated,
    End,
}

/// An integer with at most this many digits is converted to the same digits.
const EXACT_DIGITS_MAX: usize = 9;

/// Takes the next token from `rest`.
pub fn next<'a>(rest: &mut &'a [u8]) -> Token<'a> {
    loop {
        let Some((token, length)) = scan(rest) else { return Token::Unterminated };
        *rest = &rest[length..];
        if let Some(token) = token {
            return token;
        }
    }
}

/// Returns the token with which `text` begins, and its length. White space and comments have only a length.
fn scan(text: &[u8]) -> Option<(Option<Token<'_>>, usize)> {
    let fixed = |length| (Some(Token::Fixed(&text[..length])), length);
    Some(match text {
        [] => (Some(Token::End), 0),
        [b' ' | b'\t'..=b'\r', ..] => (None, 1),
        [b'-', b'-', rest @ ..] if opening(rest).is_some() => (None, 2 + long_string(rest)?.1),
        [b'-', b'-', ..] => (None, skip(text, 0, |byte| !is_line_break(byte))),
        [b'[', ..] if opening(text).is_some() => {
            let (inner, length) = long_string(text)?;
            let is_exact = !inner.iter().copied().any(is_line_break);
            (Some(Token::Literal(is_exact.then_some(inner))), length)
        }
        [quote @ (b'\'' | b'"'), ..] => {
            let mut end = 1;
            while text.get(end)? != quote {
                end += 1 + usize::from(text[end] == b'\\');
            }
            let inner = &text[1..end];
            (Some(Token::Literal((!inner.contains(&b'\\')).then_some(inner))), end + 1)
        }
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => {
            let digits = skip(text, 0, |byte| byte.is_ascii_digit() || byte == b'.');
            let has_sign = matches!(text[digits..], [b'e' | b'E', b'+' | b'-', ..]);
            let number = &text[..skip(text, digits + 2 * usize::from(has_sign), is_of_name)];
            (Some(Token::Literal(is_plain_integer(number).then_some(number))), number.len())
        }
        [first, ..] if is_of_name(*first) => match &text[..skip(text, 0, is_of_name)] {
            word @ (b"and" | b"break" | b"do" | b"else" | b"elseif" | b"end" | b"false"
            | b"for" | b"function" | b"if" | b"in" | b"local" | b"nil" | b"not" | b"or"
            | b"repeat" | b"return" | b"then" | b"true" | b"until" | b"while") => fixed(word.len()),
            name => (Some(Token::Name(name)), name.len()),
        },
        [b'.', b'.', b'.', ..] => fixed(3),
        [b'.', b'.', ..] | [b'=' | b'~' | b'<' | b'>', b'=', ..] => fixed(2),
        _ => fixed(1),
    })
}

/// Returns whether this is a short decimal integer without a sign or a leading zero.
pub fn is_plain_integer(text: &[u8]) -> bool {
    matches!(text, [b'0'] | [b'1'..=b'9', ..])
        && text.len() <= EXACT_DIGITS_MAX
        && text.iter().all(u8::is_ascii_digit)
}

/// Returns the length of the opening long bracket with which `text` begins, such as `[[` or `[=[`.
fn opening(text: &[u8]) -> Option<usize> {
    let level = skip(text.strip_prefix(b"[")?, 0, |byte| byte == b'=');
    (text.get(1 + level) == Some(&b'[')).then_some(level + 2)
}

/// Returns the contents of a long string, and its length including the brackets.
fn long_string(text: &[u8]) -> Option<(&[u8], usize)> {
    let bracket = opening(text)?;
    let mut end = bracket;
    loop {
        end += text[end..].iter().position(|&byte| byte == b']')?;
        let last = skip(text, end + 1, |byte| byte == b'=');
        if last + 1 - end == bracket && text.get(last) == Some(&b']') {
            return Some((&text[bracket..end], last + 1));
        }
        end = last;
    }
}

/// Returns the first offset from `from` on whose byte is not skipped.
fn skip(text: &[u8], from: usize, is_skipped: impl Fn(u8) -> bool) -> usize {
    from + text[from..].iter().take_while(|&&byte| is_skipped(byte)).count()
}

fn is_line_break(byte: u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

fn is_of_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}
