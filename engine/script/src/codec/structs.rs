//! Implements struct, which packs values in C layout like the Lua library of that name:
//! <https://www.inf.puc-rio.br/~roberto/struct/>.

use super::{Fault, STEPS_PER_TIME_CHECK, Scratch, TOO_MANY_ITEMS, TimeCheck};
use crate::number;
use crate::tape::Item;

/// The widest integer, in bytes.
const INTEGER_BYTES_MAX: usize = 32;
/// The alignment that the format option `!` sets if no number follows it.
const ALIGNMENT_DEFAULT: usize = 8;

/// A parser of format strings, with the current byte order and alignment.
struct Layout<'a> {
    format: &'a [u8],
    at: usize,
    little: bool,
    alignment: usize,
    check_time: TimeCheck<'a>,
    /// The number of format characters read so far.
    steps: usize,
}

/// One field to pack or unpack.
#[derive(Clone, Copy)]
struct Field {
    kind: u8,
    size: usize,
}

/// Why the parsing of a format string failed.
enum FormatError {
    /// An invalid option, which is reported as an error in argument 1.
    Option(String),
    Message(String),
    /// The script has exceeded a limit or was killed.
    Aborted,
}

impl FormatError {
    fn fault(self, scratch: &mut Scratch) -> Fault {
        match self {
            Self::Option(text) => scratch.bad_argument(1, text),
            Self::Message(text) => scratch.failed(text),
            Self::Aborted => Fault::Stopped,
        }
    }
}

impl<'a> Layout<'a> {
    fn new(format: &'a [u8], check_time: TimeCheck<'a>) -> Self {
        Self { format, at: 0, little: true, alignment: 1, check_time, steps: 0 }
    }

    fn number(&mut self, default: usize) -> Result<usize, FormatError> {
        let rest = &self.format[self.at..];
        let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        if digits == 0 {
            return Ok(default);
        }
        self.at += digits;
        let text = std::str::from_utf8(&rest[..digits]).expect("digits are ASCII");
        match text.parse::<i32>() {
            Ok(value) => Ok(value as usize),
            Err(_) => Err(FormatError::Message("integral size overflow".into())),
        }
    }

    /// Returns the next field, after applying any options for byte order and alignment that precede it.
    fn next(&mut self) -> Result<Option<Field>, FormatError> {
        while let Some(&kind) = self.format.get(self.at) {
            self.at += 1;
            self.steps += 1;
            if self.steps.is_multiple_of(STEPS_PER_TIME_CHECK)
                && (self.check_time)(STEPS_PER_TIME_CHECK)
            {
                return Err(FormatError::Aborted);
            }
            let size = match kind {
                b'b' | b'B' | b'x' => 1,
                b'h' | b'H' => 2,
                b'l' | b'L' | b'T' | b'd' => 8,
                b'f' => 4,
                b's' => 0,
                b'c' => self.number(1)?,
                b'i' | b'I' => {
                    let size = self.number(4)?;
                    if size > INTEGER_BYTES_MAX {
                        return Err(FormatError::Message(format!(
                            "integral size {size} is larger than limit of {INTEGER_BYTES_MAX}"
                        )));
                    }
                    size
                }
                b' ' => continue,
                b'<' | b'>' => {
                    self.little = kind == b'<';
                    continue;
                }
                b'!' => {
                    let alignment = self.number(ALIGNMENT_DEFAULT)?;
                    if !alignment.is_power_of_two() {
                        return Err(FormatError::Message(format!(
                            "alignment {alignment} is not a power of 2"
                        )));
                    }
                    self.alignment = alignment;
                    continue;
                }
                _ => {
                    let text = format!("invalid format option '{}'", kind as char);
                    return Err(FormatError::Option(text));
                }
            };
            return Ok(Some(Field { kind, size }));
        }
        Ok(None)
    }

    /// Returns the number of padding bytes that align a field at offset `at`.
    fn padding(&self, field: Field, at: usize) -> usize {
        let size = field.size.min(self.alignment);
        if size == 0 || field.kind == b'c' || !size.is_power_of_two() {
            return 0;
        }
        (size - (at & (size - 1))) & (size - 1)
    }

    /// Converts between little-endian and the layout's byte order.
    fn order(&self, bytes: &mut [u8]) {
        if !self.little {
            bytes.reverse();
        }
    }
}

fn format_of(scratch: &Scratch) -> Vec<u8> {
    scratch.input.text_of(scratch.input.items[0]).unwrap_or_default().to_vec()
}

/// `struct.pack(format, value, ...)`.
pub fn pack(scratch: &mut Scratch, check_time: TimeCheck<'_>) -> Result<(), Fault> {
    let format = format_of(scratch);
    // The original library pushes a nil after the arguments, so errors report a missing argument as nil.
    scratch.types.push("nil");
    let mut layout = Layout::new(&format, check_time);
    let mut out = Vec::new();
    let mut argument = 2;
    loop {
        let field = match layout.next() {
            Ok(Some(field)) => field,
            Ok(None) => break,
            Err(wrong) => return Err(wrong.fault(scratch)),
        };
        out.resize(out.len() + layout.padding(field, out.len()), 0);
        match field.kind {
            b'x' => out.push(0),
            b's' | b'c' => {
                argument += 1;
                pack_text(scratch, field, argument, &mut out)?;
            }
            b'f' => {
                let mut bytes = (scratch.number_argument(argument)? as f32).to_le_bytes();
                layout.order(&mut bytes);
                out.extend_from_slice(&bytes);
                argument += 1;
            }
            b'd' => {
                let mut bytes = scratch.number_argument(argument)?.to_le_bytes();
                layout.order(&mut bytes);
                out.extend_from_slice(&bytes);
                argument += 1;
            }
            _ => {
                let value = scratch.number_argument(argument)?;
                let bits =
                    if value < 0.0 { number::cast_integer(value) as u64 } else { value as u64 };
                let mut bytes = [0; INTEGER_BYTES_MAX];
                bytes[..8].copy_from_slice(&bits.to_le_bytes());
                let bytes = &mut bytes[..field.size];
                layout.order(bytes);
                out.extend_from_slice(bytes);
                argument += 1;
            }
        }
    }
    scratch.output.push_text(&out);
    scratch.results = 1;
    Ok(())
}

/// Packs a string, either zero-terminated (`s`) or truncated to a size (`c`). `next` is the position of the following
/// argument, which the original library reports if the string is too short.
fn pack_text(
    scratch: &mut Scratch,
    field: Field,
    next: usize,
    out: &mut Vec<u8>,
) -> Result<(), Fault> {
    let item = scratch.input.items.get(next - 2).copied().unwrap_or(Item::Nil);
    let spelled;
    let text = match item {
        Item::Number(value) => {
            let mut text = Vec::new();
            number::write_general(&mut text, value, 14);
            spelled = text;
            &spelled[..]
        }
        item => {
            let Some(text) = scratch.input.text_of(item) else {
                return Err(scratch.unexpected(next - 1, "string"));
            };
            text
        }
    };
    let size = if field.size == 0 { text.len() } else { field.size };
    if text.len() < size {
        return Err(scratch.bad_argument(next, "string too short"));
    }
    out.extend_from_slice(&text[..size]);
    if field.kind == b's' {
        out.push(0);
    }
    Ok(())
}

const TOO_SHORT: &str = "data string too short";

/// `struct.unpack(format, text[, position])`. Returns the values and the position after them.
pub fn unpack(scratch: &mut Scratch, check_time: TimeCheck<'_>) -> Result<(), Fault> {
    let format = format_of(scratch);
    let text = scratch.input.text_of(scratch.input.items[1]).unwrap_or_default().to_vec();
    let position = scratch.optional_number(3)?.unwrap_or(1.0);
    if position < 1.0 {
        return Err(scratch.bad_argument(3, "offset must be 1 or greater"));
    }
    let mut at = position as usize - 1;
    let mut layout = Layout::new(&format, check_time);
    loop {
        let field = match layout.next() {
            Ok(Some(field)) => field,
            Ok(None) => break,
            Err(wrong) => return Err(wrong.fault(scratch)),
        };
        at = at.saturating_add(layout.padding(field, at));
        let Some(bytes) = text.get(at..).and_then(|rest| rest.get(..field.size)) else {
            return Err(scratch.bad_argument(2, TOO_SHORT));
        };
        at += unpack_field(scratch, &layout, field, bytes, &text[at..])?;
        if scratch.output.items.len() > scratch.items_max {
            return Err(scratch.failed(TOO_MANY_ITEMS));
        }
    }
    scratch.output.push(Item::Integer(at as i64 + 1));
    scratch.results = scratch.output.items.len();
    Ok(())
}

/// Unpacks one field from `bytes`, or from `rest` if its size is variable. Returns the number of bytes consumed.
fn unpack_field(
    scratch: &mut Scratch,
    layout: &Layout<'_>,
    field: Field,
    bytes: &[u8],
    rest: &[u8],
) -> Result<usize, Fault> {
    match field.kind {
        b'x' => {}
        b'c' if field.size == 0 => {
            let size = match scratch.output.items.pop() {
                Some(Item::Integer(size)) => usize::try_from(size).unwrap_or(usize::MAX),
                Some(Item::Number(size)) if size >= 0.0 => size as usize,
                Some(_) | None => {
                    return Err(scratch.failed("format 'c0' needs a previous size"));
                }
            };
            let Some(text) = rest.get(..size) else {
                return Err(scratch.bad_argument(2, TOO_SHORT));
            };
            scratch.output.push_text(text);
            return Ok(size);
        }
        b'c' => scratch.output.push_text(bytes),
        b's' => {
            let Some(end) = rest.iter().position(|byte| *byte == 0) else {
                return Err(scratch.failed("unfinished string in data"));
            };
            scratch.output.push_text(&rest[..end]);
            return Ok(end + 1);
        }
        b'f' => {
            let mut four = [0; 4];
            four.copy_from_slice(bytes);
            layout.order(&mut four);
            scratch.output.push(Item::Number(f64::from(f32::from_le_bytes(four))));
        }
        b'd' => {
            let mut eight = [0; 8];
            eight.copy_from_slice(bytes);
            layout.order(&mut eight);
            scratch.output.push(Item::Number(f64::from_le_bytes(eight)));
        }
        kind => scratch.output.push(integer(kind, layout, bytes)),
    }
    Ok(field.size)
}

/// Decodes an integer from the eight least significant bytes.
fn integer(kind: u8, layout: &Layout<'_>, bytes: &[u8]) -> Item {
    let mut ordered = [0; INTEGER_BYTES_MAX];
    let ordered = &mut ordered[..bytes.len()];
    ordered.copy_from_slice(bytes);
    layout.order(ordered);
    let mut low = [0; 8];
    let size = ordered.len().min(8);
    low[..size].copy_from_slice(&ordered[..size]);
    let bits = u64::from_le_bytes(low);
    if kind.is_ascii_uppercase() {
        return Item::Number(bits as f64);
    }
    let unused = 64 - 8 * size as u32;
    let value = if unused == 64 { 0 } else { (bits << unused) as i64 >> unused };
    Item::Integer(value)
}

/// `struct.size(format)`.
pub fn size(scratch: &mut Scratch, check_time: TimeCheck<'_>) -> Result<(), Fault> {
    let format = format_of(scratch);
    let mut layout = Layout::new(&format, check_time);
    let mut at = 0;
    loop {
        let field = match layout.next() {
            Ok(Some(field)) => field,
            Ok(None) => break,
            Err(wrong) => return Err(wrong.fault(scratch)),
        };
        if field.size == 0 && matches!(field.kind, b's' | b'c') {
            let option = if field.kind == b's' { "s" } else { "c0" };
            return Err(scratch.bad_argument(1, format!("option '{option}' has no fixed size")));
        }
        at += layout.padding(field, at) + field.size;
    }
    scratch.output.push(Item::Integer(at as i64));
    scratch.results = 1;
    Ok(())
}
