//! This module parses the options of a `Locator`. They are mixed with the server's arguments, so clap only prints their
//! help.

use std::ffi::OsString;
use std::path::Path;

use clap::{Arg, Command};

use super::Locator;
use crate::address::Address;
use crate::remote::{tls_options, uri_option, user_option};

const SHORT_OPTIONS: [&str; 4] = ["-h", "-p", "-a", "-u"];

impl Locator {
    /// Adds the options and their help to a subcommand. `example` begins its command line, and `more` ends its help.
    pub fn complete(command: Command, example: &str, more: &str) -> Command {
        let help = format!(
            "The port, password and certificates are read as the server reads them: from RINGLANE_* variables and from \
             the file that RINGLANE_CONFIG names. All server arguments are accepted, as are -h, -p and -a of redis-cli:\n  \
             ringlane {example} /etc/ringlane/ringlane.toml --port 7000\n\n\
             TLS is used if the server has no plain port, or if a TLS option is given. By default, exactly the \
             certificate in tls-cert-file is trusted, and the server's client certificate is presented.\n\n{more}"
        );
        let host = Arg::new("host").long("host").value_name("HOST");
        command
            .after_help(help)
            .arg(host.help("The server's host [default: this machine]"))
            .arg(uri_option())
            .arg(user_option().help("The ACL user to log in as, with -a or REDISCLI_AUTH"))
            .args(tls_options())
    }

    /// Parses one option. Returns the remaining words, or None if `word` is one of the server's arguments.
    pub fn option<'a>(
        &mut self,
        word: &str,
        mut rest: &'a [OsString],
        settings: &mut Vec<(String, String)>,
    ) -> Result<Option<&'a [OsString]>, String> {
        let (name, attached) =
            word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value)));
        let lacks_value = rest.first().is_none_or(|it| it.as_encoded_bytes().starts_with(b"-"));
        let mut value = || {
            let value = attached.or_else(|| rest.split_off_first()?.to_str());
            let value = value.filter(|value| !value.is_empty() || SHORT_OPTIONS.contains(&name));
            value.map(str::to_owned).ok_or_else(|| format!("option '{name}' needs a value"))
        };
        match (name, attached) {
            ("--tls", None) => self.tls.tls = true,
            ("--insecure", None) => self.tls.insecure = true,
            // Without a value, this asks for help.
            ("-h", None) if lacks_value => return Ok(None),
            ("-h" | "--host", _) => self.host = Some(value()?),
            ("-p", _) => {
                let port = value()?;
                self.port = port.parse().ok();
                settings.push(("port".to_owned(), port));
            }
            ("-a" | "--pass", _) => self.password = Some(value()?),
            ("-u" | "--uri", _) => self.address = Some(Address::read(&value()?)?),
            ("--cacert" | "--cacertdir", _) => self.tls.cacert = Some(value()?.into()),
            ("--cert", _) => self.tls.cert = Some(value()?.into()),
            ("--key", _) => self.tls.key = Some(value()?.into()),
            ("--sni", _) => self.tls.sni = Some(value()?),
            ("--user", _) => {
                let user = value()?;
                // With rules after the name, this is the server's setting.
                if user.contains(char::is_whitespace) || rest.first().is_some_and(is_rule) {
                    return Ok(None);
                }
                self.user = Some(user);
            }
            _ if is_url(word) => self.address = Some(Address::read(word)?),
            _ => return Ok(None),
        }
        Ok(Some(rest))
    }

    /// Completes the parsing. With a TLS option, `-p` names the TLS port, and must not set the plain one.
    pub fn adjust(&self, settings: &mut Vec<(String, String)>) {
        if self.tls.is_given() && self.port.is_some() {
            settings.retain(|(name, _)| name != "port");
        }
    }
}

fn is_url(word: &str) -> bool {
    word.starts_with(|first: char| first.is_ascii_alphabetic()) && word.contains("://")
}

fn is_rule(word: &OsString) -> bool {
    word.to_str().is_some_and(|word| {
        let is_option = word.starts_with("--") || word == "-" || SHORT_OPTIONS.contains(&word);
        !is_option && !is_url(word) && !Path::new(word).is_file()
    })
}
