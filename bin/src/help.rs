//! This module guides those who do not know the command line yet. It writes the one screen of `ringlane help`, and the
//! message for a mistyped subcommand.

use clap::Command;

use crate::columns::aligned;

pub const HELP: &str = "help";
/// A word that needs more edits to become a subcommand gets no suggestion.
const EDITS_MAX: usize = 2;

/// The short help, which fits a terminal of 24 rows and 80 columns.
pub fn summary(program: &Command) -> String {
    let about = |command: &Command| command.get_about().map_or_default(ToString::to_string);
    let rows: Vec<[String; 2]> =
        program.get_subcommands().map(|it| [format!("  {}", it.get_name()), about(it)]).collect();
    let (title, commands) = (about(program), aligned(&rows, usize::MAX));
    format!(
        "{title}

Usage: ringlane [FILE] [--SETTING VALUE]...   start a server
       ringlane COMMAND [OPTIONS]
Example: ringlane --port 6379 --maxmemory 2gb --requirepass \"$PASSWORD\"

Commands:
{commands}
The console at http://localhost:8379/console shows what is in the cache.
See `ringlane --help` for all settings, and `ringlane help COMMAND` for options.
"
    )
}

/// The message for a word that is not a subcommand of `program`.
pub fn unknown_subcommand(program: &Command, word: &str) -> String {
    let lowercase = word.to_lowercase();
    let names = program.get_subcommands().map(Command::get_name).chain([HELP]);
    let nearest = names
        .map(|name| (strsim::osa_distance(name, &lowercase), name))
        .filter(|(edits, _)| *edits <= EDITS_MAX && 2 * edits < word.len())
        .min();
    let advice = match nearest {
        Some((_, name)) => format!("did you mean '{name}'?"),
        None => "see `ringlane help`".to_owned(),
    };
    format!("'{word}' is neither a subcommand nor a settings file; {advice}")
}
