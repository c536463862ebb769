//! Compares errors, descriptions, categories and checks with a real Valkey, for seeded random rules and commands.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use fastrand::Rng;
use ringlane_access::{PubsubDefault, SelectorDescription, User, Users};
use ringlane_base::Database;
use ringlane_command::{CommandSpec, Keys, table};
use ringlane_testing::answer::Value;
use ringlane_testing::grammar::{self, has_word};
use ringlane_testing::words::Words;
use ringlane_testing::{Client, Origin, Peer};

use crate::support::{user, words};

const USER_RULES: &str = "on OFF nopass resetpass >a >B > reset clearselectors sanitize-payload skip-sanitize-payload \
    #ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb";
const SELECTOR_RULES: &str = "allkeys ~* resetkeys resetkeys ~*1 %R~*1 %W~*1 %r~?2 %W~[a-l]* %WR~{t}* ~S1 ~\\z1 %R ~ \
    allchannels &* resetchannels &1 &s? &[0-5]* alldbs alldbs resetdbs db=0 DB=2,0,1,0 db=1 +@all +@all allcommands -@ALL \
    nocommands +@read -@read +@write -@write +@slow -@slow +@fast -@dangerous +@pubsub -@connection +@keyspace \
    +get -GET +select -select +select|0 +select|1 +get|S1 +config -config +config|get -config|set +psync";
const INVALID_RULES: &str = "x + - +@ +@x +x -select|0 +get| +|a +config| +config|x +config|get|x +get|a|b % %~a %RR~a \
    %X~a db= db=1, db=x db=-1 db=2147483648 ~a\tb &a\tb (on) ((+get))";

fn seeds() -> RangeInclusive<u64> {
    let variable = |name| std::env::var(name).ok().map(|text| text.parse().unwrap());
    variable("RINGLANE_SEED")
        .map_or(1..=variable("RINGLANE_SEEDS").unwrap_or(4), |seed| seed..=seed)
}

fn with_valkey(test: impl FnOnce(&mut Client, &[&'static CommandSpec])) {
    let Some(peer) = Peer::all().find(|peer| peer.origin == Origin::Valkey) else { return };
    let mut valkey = peer.client();
    let names = call(&mut valkey, "COMMAND LIST", &[]).strings();
    let shared = table::all_with_subcommands()
        .filter(|spec| names.iter().any(|name| name == spec.name.as_bytes()));
    test(&mut valkey, &shared.collect::<Vec<_>>());
}

fn call(valkey: &mut Client, command: &str, arguments: &[&[u8]]) -> Value {
    valkey.send_command(&[&words(command), arguments].concat());
    Value::parse(&valkey.reply_bytes())
}

fn ok() -> Value {
    Value::parse(b"+OK\r\n")
}

#[test]
fn categories_allow_the_same_commands() {
    with_valkey(|valkey, shared| {
        for category in call(valkey, "ACL CAT", &[]).strings() {
            let rule = format!("+@{}", category.escape_ascii());
            let (user, nobody) = (user(&rule), user(""));
            let theirs: BTreeSet<_> =
                call(valkey, "ACL CAT", &[&category]).strings().into_iter().collect();
            for spec in shared.iter().filter(|spec| !nobody.may_run(spec)) {
                assert_eq!(
                    user.may_run(spec),
                    theirs.contains(spec.name.as_bytes()),
                    "{rule} {}",
                    spec.name
                );
            }
        }
    });
}

#[test]
fn every_command_and_category_of_redis_and_valkey_can_be_named() {
    for peer in Peer::all() {
        for (command, sign) in [("COMMAND LIST", "-"), ("ACL CAT", "-@")] {
            for name in call(&mut peer.client(), command, &[]).strings() {
                let rule = format!("{sign}{}", name.escape_ascii());
                assert!(user(&rule).rules().ends_with(rule.to_lowercase().as_bytes()));
            }
        }
    }
}

#[test]
fn every_command_needs_the_same_rights() {
    with_valkey(|valkey, shared| {
        let mut generator = Words::with_seed(*seeds().end());
        for rules in [
            "",
            "+@all",
            "+@all %R~*",
            "+@all %W~*",
            "+@all ~*1 &1",
            "+@all ~* &* db=0",
            "+@all ~* &* db=1",
        ] {
            call(valkey, "ACL SETUSER u reset", &words(rules));
            let user = user(rules);
            for spec in seeds().flat_map(|_| shared) {
                compare_check(valkey, &user, spec, &mut generator);
            }
        }
    });
}

#[test]
fn random_rules_make_the_same_users() {
    with_valkey(|valkey, shared| {
        for seed in seeds() {
            let (mut generator, mut users) = (Words::with_seed(seed), Users::default());
            let pubsub = if seed % 2 == 0 {
                PubsubDefault::AllChannels
            } else {
                PubsubDefault::ResetChannels
            };
            assert_eq!(
                call(valkey, &format!("CONFIG SET acl-pubsub-default {pubsub:?}"), &[]),
                ok()
            );
            call(valkey, "ACL DELUSER u", &[]);
            for _ in 0..250 {
                let rules = random_rules(&mut generator.random, shared);
                let line = rules.join(" ");
                let ours = users.with_rules(b"u", &words(&line), pubsub);
                let reply = ours
                    .as_ref()
                    .map_or_else(|error| Value::Error(format!("ERR {error}")), |_| ok());
                let mut expected = call(valkey, "ACL SETUSER u", &words(&line));
                // Valkey quotes an unknown word, which may be a password.
                if let (Value::Error(text), Some(index)) =
                    (&mut expected, rules.iter().position(|it| it == "x"))
                {
                    *text = text.replace("'x'", &format!("at position {}", index + 1));
                }
                assert_eq!(reply, expected, "seed {seed}: {line}");
                users = ours.unwrap_or(users);
                let list = array(users.iter().map(|user| bulk(user.line())));
                assert_eq!(list, call(valkey, "ACL LIST", &[]), "seed {seed}: {line}");
                let Some(user) = users.get(b"u") else { continue };
                assert_eq!(
                    description(user),
                    call(valkey, "ACL GETUSER u", &[]),
                    "seed {seed}: {line}"
                );
                let named = ["get", "select", "config|get", "mget", "psubscribe"]
                    .map(|it| table::find(it.as_bytes()));
                let others = [(); 5].map(|()| generator.random.choice(shared).copied());
                for spec in named.into_iter().chain(others).flatten() {
                    compare_check(valkey, user, spec, &mut generator);
                }
                if user.selector_count() > 5 {
                    call(valkey, "ACL DELUSER u", &[]);
                    users = Users::default();
                }
            }
        }
    });
}

fn random_rules(random: &mut Rng, shared: &[&CommandSpec]) -> Vec<String> {
    let pick = |random: &mut Rng, list: &str| {
        random.choice(list.split(' ').collect::<Vec<_>>()).unwrap().to_owned()
    };
    let mut rules: Vec<_> = (0..random.u8(1..6))
        .map(|_| match random.u8(..30) {
            0 => pick(random, INVALID_RULES),
            1..3 => format!("({})", [(); 4].map(|()| pick(random, SELECTOR_RULES)).join(" ")),
            3..7 => pick(random, USER_RULES),
            7..10 => pick(random, "+ -") + random.choice(shared).unwrap().name,
            _ => pick(random, SELECTOR_RULES),
        })
        .collect();
    rules.extend((random.u8(..50) == 0).then(|| "(+get ~a".to_owned()));
    rules
}

fn compare_check(valkey: &mut Client, user: &User, spec: &CommandSpec, generator: &mut Words) {
    let command = grammar::command(spec, &grammar::parse_common(spec.arguments), generator);
    let words: Vec<_> = command.iter().map(Vec::as_slice).collect();
    // Valkey's `*` does not match an empty name, and its texts end at a zero byte.
    let has_odd_name = words.iter().any(|word| word.is_empty() || word.contains(&0));
    if has_odd_name
        || !table::resolve(&words).is_ok_and(|it| it.id == spec.id)
        || differs(user, spec, &command)
    {
        return;
    }
    let ours = user
        .check(spec, &words, Database(0))
        .map_or_else(|denial| bulk(denial.explanation(user)), |()| ok());
    let theirs = call(valkey, "ACL DRYRUN u", &words);
    assert_eq!(
        ours,
        theirs,
        "{}: {}",
        user.rules().escape_ascii(),
        words.join(&b' ').escape_ascii()
    );
}

/// Whether the check differs on purpose.
fn differs(user: &User, spec: &CommandSpec, command: &[Vec<u8>]) -> bool {
    let rules = user.rules().escape_ascii().to_string();
    let lacks_databases = rules.contains("db=") || rules.contains("resetdbs");
    let key_count = spec.key_positions(command.len(), |index| &command[index]).len();
    match spec.name {
        // Valkey lets users with some keys see all of them, and lets readers change the expiry of fields.
        "monitor" | "sync" | "hgetex" => true,
        // Valkey does not check the source.
        "copy" | "move" => lacks_databases,
        // Valkey does not check numbers if one of them is no database.
        "select" | "swapdb" => {
            lacks_databases && !command[1..].iter().all(|word| matches!(word[..], [b'0'..=b'9']))
        }
        // Valkey also checks the destination that is not used.
        "georadius" | "georadiusbymember" => {
            has_word(command, &["store"]) && has_word(command, &["storedist"])
        }
        // Valkey checks no key if there is no source.
        "pfmerge" => key_count == 1,
        // Both servers refuse an invalid number of keys when the command runs.
        _ if spec.keys == Keys::ToCounted => key_count == 1,
        _ => spec.keys != Keys::None && key_count == 0,
    }
}

fn bulk(text: impl Into<Vec<u8>>) -> Value {
    Value::Bulk(text.into())
}

fn array(elements: impl IntoIterator<Item = Value>) -> Value {
    Value::Many(b'*', elements.into_iter().collect())
}

fn description(user: &User) -> Value {
    let fields = |it: SelectorDescription| {
        [
            ("commands", it.commands),
            ("keys", it.keys),
            ("channels", it.channels),
            ("databases", it.databases),
        ]
        .into_iter()
        .flat_map(|(name, rules)| [bulk(name), bulk(rules)])
    };
    let description = user.describe();
    let mut reply = vec![bulk("flags"), array(description.flags.into_iter().map(bulk))];
    reply.extend([bulk("passwords"), array(description.passwords.into_iter().map(bulk))]);
    reply.extend(fields(description.root));
    reply.extend([
        bulk("selectors"),
        array(description.selectors.into_iter().map(fields).map(array)),
    ]);
    array(reply)
}
