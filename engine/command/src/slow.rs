//! Records slow commands for SLOWLOG, with their arguments truncated and their passwords redacted.

use ringlane_base::Millis;

use crate::spec::{CommandSpec, REDACTED};

/// The maximum number of arguments in a SLOWLOG entry, as in Redis.
pub const ARGS_MAX: usize = 32;
/// The number of arguments that are kept if a command has more than `ARGS_MAX`. One more element reports how many were
/// omitted.
pub const FIRST_ARGS: usize = ARGS_MAX - 1;
/// The length to which each argument is truncated, as in Redis.
const ARG_BYTES_MAX: usize = 128;

/// A SLOWLOG entry, except for the details of the client, which the caller adds.
pub struct SlowCommand {
    pub spec: &'static CommandSpec,
    pub ended: Millis,
    /// The execution time, in clock ticks.
    pub ticks: u64,
    pub args: Vec<Vec<u8>>,
}

impl SlowCommand {
    pub fn new(spec: &'static CommandSpec, args: &[&[u8]], ended: Millis, ticks: u64) -> Self {
        Self { spec, ended, ticks, args: shortened(spec, args) }
    }

    /// Appends the number of omitted arguments to an entry that holds only the first `FIRST_ARGS`. `arguments` is the
    /// total count.
    #[must_use]
    pub fn with_total_args(mut self, arguments: usize) -> Self {
        debug_assert!(self.args.len() == FIRST_ARGS && arguments > ARGS_MAX);
        self.args.push(left_out(arguments - FIRST_ARGS));
        self
    }
}

/// Returns the arguments, truncated and redacted for SLOWLOG.
fn shortened(spec: &CommandSpec, args: &[&[u8]]) -> Vec<Vec<u8>> {
    let whole = if args.len() > ARGS_MAX { FIRST_ARGS } else { args.len() };
    let mut kept: Vec<Vec<u8>> = (0..whole)
        .map(
            |index| {
                if spec.is_secret(args, index) { REDACTED.to_vec() } else { short(args[index]) }
            },
        )
        .collect();
    if whole < args.len() {
        kept.push(left_out(args.len() - whole));
    }
    kept
}

/// Returns a command's arguments as SLOWLOG shows them. `arguments` is their total count. `first` must hold all of
/// them, or at least `FIRST_ARGS` if there are more than `ARGS_MAX`.
pub fn shown_args(spec: &CommandSpec, first: &[&[u8]], arguments: usize) -> Vec<Vec<u8>> {
    if arguments <= ARGS_MAX {
        return shortened(spec, &first[..arguments]);
    }
    let mut kept = shortened(spec, &first[..FIRST_ARGS]);
    kept.push(left_out(arguments - FIRST_ARGS));
    kept
}

fn left_out(arguments: usize) -> Vec<u8> {
    format!("... ({arguments} more arguments)").into_bytes()
}

fn short(arg: &[u8]) -> Vec<u8> {
    if arg.len() <= ARG_BYTES_MAX {
        return arg.to_vec();
    }
    let mut kept = arg[..ARG_BYTES_MAX].to_vec();
    kept.extend_from_slice(format!("... ({} more bytes)", arg.len() - ARG_BYTES_MAX).as_bytes());
    kept
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table;

    /// Returns the arguments that SLOWLOG shows for a valid command.
    fn shown(args: &[&[u8]]) -> Vec<Vec<u8>> {
        shortened(table::resolve(args).expect("a command"), args)
    }

    #[test]
    fn arguments_are_truncated_and_redacted() {
        let get = table::resolve(&[b"get", b"key"]).expect("a command");
        let long = [b'x'; 130];
        let many: Vec<&[u8]> = std::iter::repeat_n(&long[..], 40).collect();
        let kept = shortened(get, &many);
        assert_eq!(kept.len(), 32);
        assert!(kept[0].ends_with(b"xxx... (2 more bytes)"));
        assert_eq!(kept[31], b"... (9 more arguments)");
        assert_eq!(shortened(get, &many[..32]).len(), 32);
        let long =
            SlowCommand::new(get, &many[..FIRST_ARGS], Millis(1), 1).with_total_args(many.len());
        assert_eq!(long.args, kept);
        assert_eq!(shown(&[b"AUTH", b"pw"])[1..], [REDACTED]);
        assert_eq!(shown(&[b"auth", b"default", b"pw"])[1..], [REDACTED, REDACTED]);
        let hello = shown(&[b"HELLO", b"3", b"AUTH", b"default", b"pw", b"SETNAME", b"x"]);
        assert_eq!(hello[1..], [&b"3"[..], b"AUTH", REDACTED, REDACTED, b"SETNAME", b"x"]);
        let config = shown(&[b"config", b"set", b"requirepass", b"pw", b"timeout", b"1"]);
        assert_eq!((&config[3][..], &config[5][..]), (REDACTED, &b"1"[..]));
        assert_eq!(shown(&[b"set", b"auth", b"x", b"nx"])[2], b"x");
    }
}
