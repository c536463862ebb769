//! Audits that no handler reaches a key that the ACL check has not seen (as in CVE-2023-41053).
//!
//! One store gets a key for every argument of a random command. A second store gets only the keys for which the ACL
//! check demands a right. Both must give the same result, and only keys that were checked for writing may change.

use std::collections::BTreeSet;

use ringlane_access::{PubsubDefault, Reason, User, Users};
use ringlane_base::Database;
use ringlane_command::{CommandSpec, FormedKeys, Group, Keys, Run, table};
use ringlane_testing::grammar::{self, Node};
use ringlane_testing::words::Words;

use crate::support::contents::contents;
use crate::support::peer::seeds;
use crate::support::{Lane, show};

/// The commands that change a key but need only the right to read it, as in Valkey. PFCOUNT caches its count in the
/// value, and XREADGROUP updates the consumer group.
const CHANGE_AS_READERS: [&str; 2] = ["pfcount", "xreadgroup"];

#[test]
fn handlers_reach_only_checked_keys() {
    let mut lanes = [(); 2].map(|()| Lane::default());
    // Skip scripts, whose calls are checked one by one, and commands such as KEYS, which filter their results instead.
    let rows = table::all_with_subcommands()
        .filter(|spec| matches!(spec.run, Run::Store(_)) && spec.group != Group::Scripting)
        .filter(|spec| !spec.is_on_databases() && !spec.name.starts_with("command"));
    for spec in rows {
        let nodes = grammar::parse(spec.arguments);
        let rounds = if matches!(spec.keys, Keys::Streams | Keys::AndStore | Keys::AndStoreDist) {
            600
        } else {
            15
        };
        for seed in seeds() {
            let mut words = Words::with_seed(seed);
            for _ in 0..rounds {
                let command = odd_command(spec, &nodes, &mut words);
                audit(&mut lanes, &command.iter().map(Vec::as_slice).collect::<Vec<_>>());
            }
        }
    }
}

/// Generates a command in which options may be repeated, and keys and other values may be named like options.
fn odd_command(spec: &CommandSpec, nodes: &[Node], words: &mut Words) -> Vec<Vec<u8>> {
    let mut command = grammar::command(spec, nodes, words);
    if words.random.u8(..3) == 0 {
        command.extend(grammar::command(spec, nodes, words).into_iter().skip(spec.arity.least()));
    }
    let options = spec.arguments.split(|letter: char| !letter.is_ascii_uppercase());
    let options: Vec<_> = options.filter(|option| !option.is_empty()).map(str::as_bytes).collect();
    for word in command.iter_mut().skip(spec.name.split('|').count()) {
        let is_name = word.first().is_some_and(u8::is_ascii_alphabetic)
            && !options.iter().any(|option| option.eq_ignore_ascii_case(word));
        if is_name
            && words.random.bool()
            && let Some(option) = words.random.choice(&options)
        {
            *word = option.to_vec();
        }
        // An ACL key pattern cannot contain a space, so keep only visible characters.
        word.retain(u8::is_ascii_graphic);
    }
    command
}

/// Returns a user with the minimal key permissions that the ACL check requires for the command.
fn weakest_user(spec: &CommandSpec, args: &[&[u8]]) -> User {
    let (mut users, mut rules) = (Users::default(), vec![b"+@all".to_vec(), b"db=0".to_vec()]);
    for _ in 0..2 * args.len() + 2 {
        users = users.with_rules(b"user", &rules, PubsubDefault::ResetChannels).unwrap();
        let user = users.get(b"user").unwrap();
        let Err(denial) = user.check(spec, args, Database(0)) else { return User::clone(user) };
        let mut rule =
            if user.may_read(denial.object(), Database(0)) { b"%W~" } else { b"%R~" }.to_vec();
        rule.extend(denial.object().iter().flat_map(|&byte| [b'\\', byte]));
        rules = vec![if denial.reason() == Reason::Database { b"alldbs".to_vec() } else { rule }];
    }
    panic!("no rules allow {}", args.join(&b' ').escape_ascii());
}

fn audit([full, checked]: &mut [Lane; 2], args: &[&[u8]]) {
    let Ok(spec) = table::resolve(args) else { return };
    // SORT with patterns and `REGION PULL` need the right to read all keys, so no key is unchecked.
    if spec.formed_keys(args.len(), |index| args[index]) != FormedKeys::None
        || spec.needs == Some(ringlane_command::spec::Needs::ReadAllKeys)
    {
        return;
    }
    let (user, line) = (weakest_user(spec, args), args.join(&b' ').escape_ascii().to_string());
    let names: BTreeSet<&[u8]> = args[1..].iter().copied().collect();
    for name in &names {
        create(full, spec, name);
        if user.may_see(name, Database(0)) {
            create(checked, spec, name);
        }
    }
    let databases = 0..if spec.second_database.is_some() { 16 } else { 1 };
    let keys = databases.flat_map(|number| names.iter().map(move |name| (Database(number), *name)));
    let before: Vec<_> =
        keys.clone().map(|(database, name)| contents(&mut full.store, database, name)).collect();
    assert_eq!(show(&full.run(args)), show(&checked.run(args)), "{line} reads an unchecked key");
    for ((database, name), before) in keys.zip(before) {
        let after = contents(&mut full.store, database, name);
        let is_checked = user.may_see(name, database);
        let may_change = user.may_write(name, database)
            || (is_checked && CHANGE_AS_READERS.contains(&spec.name));
        assert!(may_change || after == before, "{line} changes {}", name.escape_ascii());
        assert!(
            !is_checked || after == contents(&mut checked.store, database, name),
            "{line} copies an unchecked key"
        );
        for lane in [&mut *full, &mut *checked] {
            lane.database = database;
            lane.run(&[b"DEL", name]);
            lane.database = Database(0);
        }
    }
    assert!(full.store.is_empty(), "{line} creates a key that it does not name");
    full.wait(1);
    checked.wait(1);
}

/// Creates a key of the command's type. It has one element, so that no reply is random.
pub fn create(lane: &mut Lane, spec: &CommandSpec, name: &[u8]) {
    let lines = match spec.group.name() {
        "list" | "generic" => "RPUSH $ 1",
        "set" => "SADD $ a",
        "hash" => "HSET $ a 1",
        "sorted-set" => "ZADD $ 1 a",
        "geo" => "GEOADD $ 1 1 m1",
        "hyperloglog" => "PFADD $ $",
        "stream" => "XADD $ 1-1 a 1;XGROUP CREATE $ g 0;XGROUP CREATE $ STREAMS 0",
        _ => "SET $ 1",
    };
    for line in lines.split(';') {
        let args: Vec<_> =
            line.split(' ').map(|word| if word == "$" { name } else { word.as_bytes() }).collect();
        assert!(lane.refusal(&args).is_none(), "{line}");
    }
}
