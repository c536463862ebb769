//! This module runs the command of the command line, or those on standard input, and prints the replies.

use std::io::{self, BufRead, ErrorKind, IsTerminal, Read, Write};

use ringlane_client::Error;
use ringlane_resp::Value;
use ringlane_settings::byte_words;

use super::link::{Link, Options};
use super::output::Form;

/// After this many redirects of one command, the last one is printed as its reply.
const REDIRECTS_MAX: usize = 16;

const HELP: &str = "\
Type a command and its arguments, such as: SET greeting \"hello world\"
COMMAND LIST names all commands, and COMMAND DOCS NAME describes one. To leave, type quit.
";

/// The options of `ringlane cli`.
#[derive(Debug)]
pub struct Cli {
    pub options: Options,
    /// If there are none, the commands are read from standard input.
    pub words: Vec<Vec<u8>>,
    pub form: Form,
    pub reads_last_word: bool,
    pub fails_on_error: bool,
    /// A line for standard error.
    pub warning: Option<&'static str>,
}

/// Why no more commands are run.
enum Stop {
    /// The server cannot be reached, or the connection has failed. The command may have run.
    Server(Error),
    /// With `-e`, the reply was this error.
    Refusal(Vec<u8>),
    Input(io::Error),
    Output(io::Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Server(error)
    }
}

struct Session {
    link: Link,
    form: Form,
    fails_on_error: bool,
    reads_lines: bool,
}

impl Cli {
    /// Returns the exit code.
    pub fn run(self) -> i32 {
        let Self { options, words, form, reads_last_word, fails_on_error, warning } = self;
        if let Some(warning) = warning {
            eprintln!("{warning}");
        }
        let reads_lines = words.is_empty();
        let fails_on_error = fails_on_error && !reads_lines;
        let mut session = Session { link: Link::new(options), form, fails_on_error, reads_lines };
        let outcome =
            if reads_lines { session.run_lines() } else { session.run_one(words, reads_last_word) };
        match outcome {
            Ok(()) => return 0,
            // A reader such as `head` may close the pipe early, which is no failure.
            Err(Stop::Output(error)) if error.kind() == ErrorKind::BrokenPipe => return 0,
            Err(Stop::Output(error)) => {
                eprintln!("ringlane: cannot write to standard output: {error}");
            }
            Err(Stop::Input(error)) => eprintln!("ringlane: cannot read standard input: {error}"),
            Err(Stop::Server(error)) => session.report(&error),
            Err(Stop::Refusal(text)) => eprintln!("{}", String::from_utf8_lossy(&text)),
        }
        1
    }
}

impl Session {
    fn run_one(&mut self, mut words: Vec<Vec<u8>>, reads_last_word: bool) -> Result<(), Stop> {
        if reads_last_word {
            let mut word = Vec::new();
            io::stdin().read_to_end(&mut word).map_err(Stop::Input)?;
            words.push(word);
        }
        self.execute(&words)
    }

    /// A person at a terminal can try again after a failure. A script must not go on as if its command had run.
    fn run_lines(&mut self) -> Result<(), Stop> {
        let is_terminal = io::stdin().is_terminal();
        let mut lines = io::stdin().lock().split(b'\n');
        let mut outcome = self.link.connect().map(drop).map_err(Stop::Server);
        loop {
            match outcome {
                Err(Stop::Server(error)) if is_terminal => self.report(&error),
                outcome => outcome?,
            }
            if is_terminal {
                print(self.link.prompt().as_bytes())?;
            }
            let Some(line) = lines.next().transpose().map_err(Stop::Input)? else {
                return if is_terminal { print(b"\n") } else { Ok(()) };
            };
            outcome = match byte_words(&line) {
                Err(_) => print(b"Invalid argument(s)\n"),
                Ok(words) if matches!(&name_of(&words)[..], b"quit" | b"exit") => return Ok(()),
                Ok(words) if name_of(&words) == b"help" => print(HELP.as_bytes()),
                Ok(words) => self.run_line(&words),
            };
        }
    }

    /// A number before the command repeats it.
    fn run_line(&mut self, words: &[Vec<u8>]) -> Result<(), Stop> {
        let Some((first, rest)) = words.split_first() else { return Ok(()) };
        match String::from_utf8_lossy(first).parse::<u64>() {
            Ok(times) if !rest.is_empty() => (0..times).try_for_each(|_| self.execute(rest)),
            Ok(_) | Err(_) => self.execute(words),
        }
    }

    fn execute(&mut self, words: &[Vec<u8>]) -> Result<(), Stop> {
        let name = name_of(words);
        self.link.send(words)?;
        let reply = match self.reply_to(words) {
            // A server that shuts down closes the connection instead of replying.
            Err(Stop::Server(Error::Io(_))) if name == b"shutdown" => return Ok(()),
            reply => reply?,
        };
        if let (Value::Error(text), true) = (&reply, self.fails_on_error) {
            return Err(Stop::Refusal(text.clone()));
        }
        self.link.note(&name, &words[1..], &reply);
        let is_accepted = matches!(reply, Value::Array(_) | Value::Push(_));
        let further_replies = match &name[..] {
            b"subscribe" | b"psubscribe" | b"ssubscribe" if is_accepted => {
                if self.form == Form::Quoted && io::stdout().is_terminal() {
                    print(b"Reading messages... (press Ctrl-C to quit)\n")?;
                }
                usize::MAX
            }
            b"monitor" if reply == Value::Simple(b"OK".to_vec()) => usize::MAX,
            // Each channel has a reply of its own.
            _ if is_about_subscriptions(&name) && is_accepted => words.len().saturating_sub(2),
            _ => 0,
        };
        print(&self.form.for_command(words).format(&reply))?;
        (0..further_replies).try_for_each(|_| print(&self.form.format(&self.link.read()?)))
    }

    /// Waits for the reply to a command that was sent, and sends it again wherever it is redirected.
    fn reply_to(&mut self, words: &[Vec<u8>]) -> Result<Value, Stop> {
        let mut redirects = 0;
        loop {
            let reply = self.link.read()?;
            if is_unsolicited(&reply) {
                if self.form == Form::Quoted {
                    print(&self.form.format(&reply))?;
                }
                continue;
            }
            let redirect = self.link.redirect_in(&reply).filter(|_| redirects < REDIRECTS_MAX);
            let Some(redirect) = redirect else { return Ok(reply) };
            if self.reads_lines {
                let (slot, endpoint) = (redirect.slot, &redirect.endpoint);
                print(
                    format!("-> Redirected to slot [{slot}] located at {endpoint}\n").as_bytes(),
                )?;
            }
            self.link.follow(redirect)?;
            self.link.send(words)?;
            redirects += 1;
        }
    }

    fn report(&self, error: &Error) {
        eprintln!("ringlane: {}", self.link.describe(error));
    }
}

/// The first word in lower case.
fn name_of(words: &[Vec<u8>]) -> Vec<u8> {
    words.first().map_or_default(|word| word.to_ascii_lowercase())
}

fn is_about_subscriptions(name: &[u8]) -> bool {
    name.ends_with(b"subscribe")
}

/// Whether this is a push message that answers no command, such as an invalidation.
fn is_unsolicited(reply: &Value) -> bool {
    let Value::Push(elements) = reply else { return false };
    !matches!(elements.first(), Some(Value::Bulk(kind)) if is_about_subscriptions(kind))
}

fn print(bytes: &[u8]) -> Result<(), Stop> {
    let mut output = io::stdout().lock();
    output.write_all(bytes).and_then(|()| output.flush()).map_err(Stop::Output)
}
