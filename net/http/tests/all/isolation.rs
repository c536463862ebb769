//! Requests share pooled connections to the lanes, and none may change what the next one sees.

use ringlane_command::{Run, table};

use crate::support::{LANES, Running};

const PASSWORD: &str = "Authorization: Bearer p\r\n";

/// What a request can find out about its connection, without the fields that count or differ between connections.
fn connection_state(server: &Running) -> Vec<String> {
    let probe = r#"[["CLUSTER","NODES"],["GET","k"],["CLIENT","CONSISTENCY"],["CLIENT","INFO"]]"#;
    let text = server.ask("POST /pipeline", PASSWORD, probe.as_bytes()).text();
    let (others, info) = text.rsplit_once("{\"result\"").unwrap_or_else(|| panic!("{text}"));
    let names = ["name=", "flags=", "db=", "sub=", "multi=", "watch=", "resp=", "lib-name="];
    let fields = info.split(' ').filter(|field| names.iter().any(|name| field.starts_with(name)));
    let (nodes, others) = others.split_once("},").expect("several replies");
    let nodes = nodes.split(':').next().expect("a first part");
    [nodes, others].into_iter().chain(fields).map(str::to_owned).collect()
}

#[test]
fn no_command_changes_the_next_request() {
    let with_arguments = [
        r#"["SELECT",1]"#,
        r#"["HELLO",3]"#,
        r#"["WATCH","k"]"#,
        r#"["CLIENT","SETNAME","other"]"#,
        r#"["CLIENT","CONSISTENCY","strong"]"#,
        r#"["WITH","strong","GET","k"]"#,
        r#"["EVAL","redis.call('SELECT', 1) redis.setresp(3)",0]"#,
        r#"["MULTI"],["SET","k","queued"]"#,
        r#"["MULTI"],["SELECT",1],["EXEC"]"#,
        r#"["MULTI"],["RESET"]"#,
        r#"["MULTI"],["EXEC","extra"]"#,
    ];
    // Every command about the connection or the server, as far as it runs without arguments.
    let without_arguments = table::all_with_subcommands()
        .filter(|spec| matches!(spec.run, Run::Serve(_)) && spec.name != "shutdown")
        .map(|spec| format!("[\"{}\"]", spec.name.replace('|', "\",\"")));
    let requests: Vec<String> =
        without_arguments.chain(with_arguments.map(str::to_owned)).collect();
    // SAVE is among the commands, and must not write into the sources.
    let settings = [("requirepass", "p"), ("dir", env!("CARGO_TARGET_TMPDIR"))];
    for lanes in LANES {
        let server = Running::with_lanes(lanes, &settings);
        assert_eq!(server.ask("POST /set/k/v", PASSWORD, b"").status, 200);
        let before = connection_state(&server);
        assert!(before.contains(&"name=http".to_owned()), "{before:?}");
        for commands in &requests {
            server.ask("POST /pipeline", PASSWORD, format!("[{commands}]").as_bytes());
            assert_eq!(connection_state(&server), before, "{lanes} lanes, after {commands}");
        }
    }
}

#[test]
fn wait_does_not_see_the_writes_of_earlier_requests() {
    let server = Running::with(&[]);
    assert_eq!(server.ask("POST /set/k/v", "", b"").status, 200);
    let connections = || {
        let info = server.ask("GET /info/stats", "", b"").text();
        let (_, rest) = info.split_once("total_connections_received:").expect("it is counted");
        rest.split('\\').next().expect("a first part").parse::<u64>().expect("a number")
    };
    let before = connections();
    assert_eq!(connections(), before, "other commands share a connection");
    assert_eq!(server.ask("POST /wait/0/0", "", b"").status, 200);
    assert_eq!(connections(), before + 1, "WAIT has its own");
}
