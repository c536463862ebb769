//! The error for an unknown command quotes its arguments. This module keeps passwords out of it when the request was
//! probably meant for a command that takes them, which may be misspelt, renamed or wrongly quoted.

use ringlane_command::spec::REDACTED;
use ringlane_command::{CommandError, CommandSpec, table};

const TAKE_PASSWORDS: [&[u8]; 6] = [b"acl", b"auth", b"config", b"hello", b"migrate", b"setuser"];
/// No longer name resembles one of those.
const NAME_BYTES_MAX: usize = 16;

/// Like `table::resolve`, except for the error message.
pub fn resolve(words: &[&[u8]]) -> Result<&'static CommandSpec, CommandError> {
    table::resolve(words).map_err(|error| {
        let name = words.first().copied().unwrap_or_default();
        let first_word = name.iter().take(NAME_BYTES_MAX).take_while(|byte| **byte != b' ');
        let first_word: Vec<u8> = first_word.map(u8::to_ascii_lowercase).collect();
        if matches!(error, CommandError::WrongArity(_) | CommandError::TooManyArguments(_))
            || !TAKE_PASSWORDS.iter().any(|it| resembles(&first_word, it))
        {
            return error;
        }
        let shown = match words.get(1) {
            Some(subcommand) if table::lookup(name).is_some() => {
                vec![name, name_or_redacted(subcommand)]
            }
            Some(_) => vec![name_or_redacted(name), REDACTED],
            None => vec![name_or_redacted(name)],
        };
        table::resolve(&shown).err().unwrap_or(error)
    })
}

fn name_or_redacted(word: &[u8]) -> &[u8] {
    if word.iter().any(|byte| b" <>#!".contains(byte)) { REDACTED } else { word }
}

/// Whether the words differ by at most one letter, or by the order of two neighbours.
fn resembles(word: &[u8], name: &[u8]) -> bool {
    let same = word.iter().zip(name).take_while(|(a, b)| a == b).count();
    match (&word[same..], &name[same..]) {
        ([a, b, left @ ..], [c, d, right @ ..]) if (a, b, left) == (d, c, right) => true,
        (word @ [_, left @ ..], name @ [_, right @ ..]) => {
            left == right || left == name || word == right
        }
        (word, name) => word.len() + name.len() <= 1,
    }
}
