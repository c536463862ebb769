//! Parses the shebang line of a script or library, which names the engine and the script's flags.

use ringlane_command::CommandError;

/// The flags that a script declares.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct ScriptFlags {
    /// The script has no shebang line, like all scripts before Redis 7.
    pub plain: bool,
    pub no_writes: bool,
    pub allow_oom: bool,
}

/// Every flag, in the order that `FUNCTION LIST` shows them. Flags that this server has no use for
/// are accepted and have no effect. That includes Upstash's `allow-key-locking`, which asks the
/// server to lock only the script's keys, as this one does anyway.
pub const FLAG_NAMES: [&str; 6] = [
    "no-writes",
    "allow-oom",
    "allow-stale",
    "no-cluster",
    "allow-cross-slot-keys",
    "allow-key-locking",
];

/// Whether a script or a function may declare this flag.
pub fn is_known(name: &[u8]) -> bool {
    FLAG_NAMES.iter().any(|known| known.as_bytes() == name)
}

impl ScriptFlags {
    /// Parses a list of flag names.
    pub fn of<'a>(names: impl Iterator<Item = &'a [u8]>) -> Self {
        let mut flags = Self::default();
        for name in names {
            match name {
                b"no-writes" => flags.no_writes = true,
                b"allow-oom" => flags.allow_oom = true,
                _ => {}
            }
        }
        flags
    }
}

fn shown(text: &[u8]) -> String {
    ringlane_command::parse::printable(text, 128)
}

/// Splits a shebang line at whitespace.
fn words(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty())
}

/// Returns the first line and the offset of its line break, or `None` if there is no line break.
fn first_line(text: &[u8]) -> Option<(&[u8], usize)> {
    let end = text.iter().position(|byte| *byte == b'\n')?;
    Some((&text[..end], end))
}

/// Returns a script's flags and the offset of its Lua code. The code includes the shebang's line break, so that line
/// numbers are preserved.
pub fn of_script(text: &[u8]) -> Result<(ScriptFlags, usize), CommandError> {
    if !text.starts_with(b"#!") {
        return Ok((ScriptFlags { plain: true, ..ScriptFlags::default() }, 0));
    }
    let (line, end) = first_line(text).ok_or(CommandError::Fixed("ERR Invalid script shebang"))?;
    let mut words = words(line);
    let engine = words.next().unwrap_or_default();
    if !engine.eq_ignore_ascii_case(b"#!lua") {
        let text = format!("ERR Unexpected engine in script shebang: {}", shown(engine));
        return Err(CommandError::Text(text));
    }
    let mut flags = ScriptFlags::default();
    for word in words {
        let Some(names) = word.strip_prefix(b"flags=") else {
            let text = format!("ERR Unknown lua shebang option: {}", shown(word));
            return Err(CommandError::Text(text));
        };
        let names = || names.split(|byte| *byte == b',').filter(|name| !name.is_empty());
        for name in names() {
            if !is_known(name) {
                let text = format!("ERR Unexpected flag in script shebang: {}", shown(name));
                return Err(CommandError::Text(text));
            }
        }
        let declared = ScriptFlags::of(names());
        flags.no_writes |= declared.no_writes;
        flags.allow_oom |= declared.allow_oom;
    }
    Ok((flags, end))
}

/// Returns a library's name and the offset of its Lua code.
pub fn of_library(text: &[u8]) -> Result<(&[u8], usize), CommandError> {
    if !text.starts_with(b"#!") {
        return Err(CommandError::Fixed("ERR Missing library metadata"));
    }
    let (line, end) =
        first_line(text).ok_or(CommandError::Fixed("ERR Invalid library metadata"))?;
    let engine_end = line.iter().position(u8::is_ascii_whitespace).unwrap_or(line.len());
    let engine = &line[2..engine_end];
    let mut name = None;
    for word in words(&line[engine_end..]) {
        let is_name = word.len() >= 5 && word[..5].eq_ignore_ascii_case(b"name=");
        if !is_name {
            let text = format!("ERR Invalid metadata value given: {}", shown(word));
            return Err(CommandError::Text(text));
        }
        if name.replace(&word[5..]).is_some() {
            let text = "ERR Invalid metadata value, name argument was given multiple times";
            return Err(CommandError::Fixed(text));
        }
    }
    let name = name.ok_or(CommandError::Fixed("ERR Library name was not given"))?;
    let is_fine = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    if name.is_empty() || !name.iter().all(is_fine) {
        return Err(CommandError::Fixed(
            "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long",
        ));
    }
    if !engine.eq_ignore_ascii_case(b"lua") {
        return Err(CommandError::Text(format!("ERR Engine '{}' not found", shown(engine))));
    }
    Ok((name, end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_flag_options_add_up() {
        let (flags, _) = of_script(b"#!lua flags=no-writes flags=allow-oom\nreturn 1").unwrap();
        assert!(flags.no_writes && flags.allow_oom);
    }
}
