//! Makes users and checks commands from lines of text.

use ringlane_access::{Declarations, PubsubDefault, User, Users};
use ringlane_base::Database;
use ringlane_command::table;
use ringlane_store::{Class, Classes};

pub fn words(line: &str) -> Vec<&[u8]> {
    line.split(' ').map(str::as_bytes).collect()
}

pub fn set(users: &Users, name: &str, rules: &str) -> Result<Users, String> {
    users
        .with_rules(name.as_bytes(), &words(rules), PubsubDefault::ResetChannels)
        .map_err(|error| error.to_string())
}

pub fn load(users: &Users, text: &str) -> Result<Users, String> {
    let declared = Declarations::parse_file("f", text.as_bytes(), PubsubDefault::ResetChannels);
    Ok(users.with_declared(&declared.map_err(|error| error.to_string())?))
}

pub fn user(rules: &str) -> User {
    User::clone(set(&Users::default(), "u", rules).unwrap().get(b"u").unwrap())
}

/// `OK`, or the reason and the object of the denial. The class `pages` has the prefix `app:page:`.
pub fn verdict(user: &User, command: &str) -> String {
    verdict_with_class(user, command, "app:page:")
}

pub fn verdict_with_class(user: &User, command: &str, prefix: &str) -> String {
    let classes = Classes::default().with(Class::parse(&["pages", prefix]).unwrap()).unwrap();
    let words = words(command);
    match user.check_with_classes(table::resolve(&words).unwrap(), &words, Database(0), &classes) {
        Ok(()) => "OK".to_owned(),
        Err(denial) => format!("{} {}", denial.reason().name(), denial.object().escape_ascii()),
    }
}
