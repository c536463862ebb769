//! CLIENT PAUSE, CLIENT KILL, shutdowns, snapshots and moves meet commands that have begun.

use std::net::Shutdown;
use std::sync::atomic::Ordering;

use ringlane_base::LaneId;
use ringlane_persistence::{Orders, Stage};

use super::{ALL, Scripted};
use crate::admin::client::SETTLING_MS_MAX;
use crate::clients::settling::LINGERING_MS_MAX;
use crate::disk::adapter::SNAPSHOT_SETTLING_MS_MAX;
use crate::lane::light_load::{LightLoad, Mode};
use crate::lane::turn::shutdown::SHUTDOWN_SETTLING_MS_MAX;
use crate::shared::state::Running;

const WRITER: usize = 0;
const ADMIN: usize = 1;
const UNDECLARED: &str = r#"EVAL "return redis.call('SET', ARGV[1], 'first')" 1 @2 @1"#;

/// Returns a server on which these commands wait for the key of lane 1.
fn with_waiting(commands: &str) -> Scripted {
    let mut server = Scripted::with_clients(&[0, 2]);
    server.lock(1);
    server.call(WRITER, commands);
    server
}

/// Closes the writer's connection as a reset by its client does.
fn reset_writer(server: &mut Scripted) {
    let state = &mut server.node.lanes[0].state;
    let id = state.clients.connections.iter().next().unwrap().id;
    state.note_client_left(id);
    state.close(id);
    server.run(ALL);
    assert!(server.received(WRITER).ends_with("closed"));
}

fn order(server: &mut Scripted, change: impl FnOnce(&mut Orders)) {
    change(&mut server.node.shared.disk.status().orders);
    server.node.shared.disk.raise_version();
    server.run(ALL);
}

#[test]
fn pause_and_kill_are_answered_after_the_writes_that_have_begun() {
    for write in
        ["SET @1 v", "SET @1 v; BLPOP @2 0", "MSET @0 v @1 v", "MULTI; SET @1 v; EXEC", UNDECLARED]
    {
        for (command, reply) in
            [("CLIENT PAUSE 1000 WRITE", "+OK"), ("CLIENT KILL TYPE normal", ":1")]
        {
            let mut server = with_waiting(write);
            assert_eq!(server.call(ADMIN, command), "", "{write}");
            server.unlock(1);
            assert_eq!(server.received(ADMIN), reply, "{write}");
            assert_eq!(server.received(WRITER).ends_with("closed"), reply == ":1", "{write}");
            assert_eq!(server.call(ADMIN, "EXISTS @1"), ":1", "{write}");
        }
    }
}

#[test]
fn pause_and_kill_wait_for_a_script_that_lacks_the_permit() {
    for command in ["CLIENT PAUSE 1000", "CLIENT KILL TYPE normal"] {
        let mut server = Scripted::with_clients(&[0, 2]);
        assert!(server.node.shared.permit.try_take());
        assert_eq!(server.call(WRITER, UNDECLARED), "");
        assert_eq!(server.call(ADMIN, command), "");
        server.pass(SETTLING_MS_MAX);
        assert!(server.received(ADMIN).starts_with("-BUSY"));
        assert_eq!(server.received(WRITER) == "closed", command.contains("KILL"));
    }
}

#[test]
fn a_pause_waits_neither_for_blocked_clients_nor_for_another_pause() {
    let mut server = Scripted::with_clients(&[0, 1, 2]);
    assert_eq!(server.call(2, "BLPOP @0 @1 0"), "");
    server.send(WRITER, "MULTI; CLIENT PAUSE 1000 WRITE; EXEC");
    assert_eq!(server.call(ADMIN, "CLIENT PAUSE 1000 WRITE"), "+OK");
    assert_eq!(server.received(WRITER), "+OK +QUEUED +OK");
}

#[test]
fn the_timeout_of_a_pause_begins_with_its_reply() {
    let mut server = with_waiting("SET @1 v");
    server.call(ADMIN, "CLIENT PAUSE 100 WRITE");
    server.pass(1000);
    server.unlock(1);
    server.pass(99);
    assert_eq!(server.call(ADMIN, "WITH ASYNC INCR @0"), "+OK");
    server.pass(1);
    assert_eq!(server.received(ADMIN), ":1");
}

#[test]
fn a_pipeline_keeps_its_order_after_a_pause() {
    let mut server = Scripted::with_clients(&[0, 2]);
    server.call(ADMIN, "CLIENT PAUSE 1000 WRITE");
    assert_eq!(server.call(WRITER, &format!("{UNDECLARED}; SET @1 second")), "");
    server.call(ADMIN, "CLIENT UNPAUSE");
    assert_eq!(server.call(WRITER, "GET @1"), "+OK +OK second");
}

#[test]
fn a_connection_that_arrives_during_a_shutdown_runs_nothing() {
    let mut server = Scripted::with_clients(&[]);
    server.node.shared.set_running(Running::Draining);
    server.pass(0);
    server.connect(1);
    assert_eq!(server.call(WRITER, "SET @1 v"), "closed");
}

#[test]
fn the_last_save_waits_for_every_write_that_may_be_acknowledged() {
    for (waited_ms, reply) in [(0, "+OK closed"), (SHUTDOWN_SETTLING_MS_MAX, "closed")] {
        let mut server = with_waiting("SET @1 v");
        let is_idle =
            |server: &Scripted| server.node.shared.disk.lines[0].is_idle.load(Ordering::SeqCst);
        server.node.shared.set_running(Running::Draining);
        server.pass(0);
        order(&mut server, |it| it.stage = Stage::Ending);
        assert!(!is_idle(&server));
        server.pass(waited_ms);
        server.unlock(1);
        server.pass(0);
        assert!(is_idle(&server));
        assert_eq!(server.received(WRITER), reply);
    }
}

#[test]
fn a_snapshot_ends_only_when_no_pipeline_has_a_gap() {
    for (waited_ms, expected) in [(0, 3), (SNAPSHOT_SETTLING_MS_MAX, 2)] {
        let mut server = with_waiting("SET @1 v; SET @0 v");
        let settled = |server: &Scripted| {
            server.node.shared.disk.status().settled.iter().filter_map(|it| it.position).count()
        };
        order(&mut server, |it| (it.capture.records, it.ending_snapshot) = (true, Some(1)));
        assert_eq!(settled(&server), 2);
        server.call(ADMIN, "SET @1 v; SET @2 v");
        assert_eq!(
            server.node.lanes[2].state.store.total_len(),
            0,
            "a write has overtaken its pipeline"
        );
        server.pass(waited_ms);
        server.unlock(1);
        assert_eq!(settled(&server), expected);
        assert_eq!(server.call(ADMIN, "DEL @0 @1 @2; EXISTS @0 @1 @2"), "+OK +OK :3 :0");
    }
}

#[test]
fn a_connection_without_replies_moves_without_a_tick() {
    let mut server = with_waiting("CLIENT REPLY OFF; SET @1 v");
    let state = &mut server.node.lanes[0].state;
    state.light_load = LightLoad::new(Mode::ByLoad);
    let connection = state.clients.connections.iter_mut().next().unwrap();
    connection.leaving_for = Some(LaneId(1));
    state.clients.leaving.push(connection.id);
    server.run(ALL);
    server.unlock(1);
    assert!(
        server.node.lanes[0].state.clients.connections.iter().all(|it| it.leaving_for.is_none())
    );
}

#[test]
fn the_paused_command_of_a_client_that_has_left_does_not_run() {
    for (pop, has_waited) in [("LPOP @1", true), ("LPOP @1", false), ("BLPOP @1 0", true)] {
        let mut server = Scripted::with_clients(&[0, 2]);
        assert_eq!(server.call(ADMIN, "RPUSH @1 job; CLIENT PAUSE 1000 WRITE"), ":1 +OK");
        server.send(WRITER, &format!("PING; {pop}"));
        if has_waited {
            server.run(ALL);
        }
        server.clients[WRITER].shutdown(Shutdown::Write).unwrap();
        server.run(ALL);
        assert_eq!(server.received(WRITER), "+PONG closed", "{pop}");
        server.call(ADMIN, "CLIENT UNPAUSE");
        assert_eq!(server.call(ADMIN, "LLEN @1"), ":1", "{pop}");
    }
}

#[test]
fn background_expiry_waits_for_the_end_of_a_pause() {
    let mut server = Scripted::with_clients(&[0, 2]);
    let keys = |server: &Scripted| server.node.lanes[1].state.store.total_len();
    assert_eq!(server.call(ADMIN, "SET @1 v PX 1000; CLIENT PAUSE 60000 WRITE"), "+OK +OK");
    server.pass(5000);
    server.pass(5000);
    assert_eq!(keys(&server), 1);
    server.call(ADMIN, "CLIENT UNPAUSE");
    server.pass(5000);
    server.pass(5000);
    assert_eq!(keys(&server), 0);
}

#[test]
fn a_waiting_client_gets_its_lock_only_after_a_pause() {
    let mut server = Scripted::with_clients(&[0, 2]);
    server.call(ADMIN, "LOCK @1 1000");
    assert_eq!(server.call(WRITER, "LOCK @1 60000 WAIT 9000"), "");
    assert_eq!(server.call(ADMIN, "CLIENT PAUSE 60000 WRITE"), "+OK");
    server.pass(2000);
    assert_eq!(server.call(ADMIN, "EXISTS @1"), ":0");
    server.call(ADMIN, "CLIENT UNPAUSE");
    server.pass(100);
    assert_eq!(server.call(ADMIN, "EXISTS @1"), ":1");
}

#[test]
fn a_pause_waits_for_the_writes_of_a_connection_that_was_reset() {
    for write in
        ["SET @1 v", "SET @1 v; BLPOP @2 0", "MSET @0 v @1 v", "MULTI; SET @1 v; EXEC", UNDECLARED]
    {
        let mut server = with_waiting(write);
        reset_writer(&mut server);
        assert_eq!(server.call(ADMIN, "CLIENT PAUSE 1000 WRITE"), "", "{write}");
        server.unlock(1);
        assert_eq!(server.received(ADMIN), "+OK", "{write}");
        assert!(server.node.lanes[0].state.clients.connections.is_empty(), "{write}");
    }
}

#[test]
fn a_snapshot_waits_for_the_pipeline_of_a_connection_that_was_reset() {
    let mut server = with_waiting("SET @1 v; SET @0 v");
    let settled = |server: &Scripted| {
        server.node.shared.disk.status().settled.iter().filter_map(|it| it.position).count()
    };
    reset_writer(&mut server);
    order(&mut server, |it| (it.capture.records, it.ending_snapshot) = (true, Some(1)));
    assert_eq!(settled(&server), 2);
    server.unlock(1);
    assert_eq!(settled(&server), 3);
}

#[test]
fn a_closed_connection_is_not_kept_for_ever() {
    let mut server = with_waiting("SET @1 v");
    reset_writer(&mut server);
    server.pass(LINGERING_MS_MAX);
    assert!(server.node.lanes[0].state.clients.connections.is_empty());
}

#[test]
fn an_unblock_ends_a_command_that_has_not_reached_its_keys() {
    for pop in ["BLPOP @1 0", "BLPOP @1 @2 0", "BLMOVE @0 @1 LEFT LEFT 0"] {
        for how in ["TIMEOUT", "ERROR"] {
            let mut server = Scripted::with_clients(&[0, 2]);
            let id = server.call(WRITER, "CLIENT ID");
            server.lock(1);
            assert_eq!(server.call(WRITER, &format!("{pop}; PING; {pop}; PING")), "");
            assert_eq!(server.call(ADMIN, &format!("CLIENT UNBLOCK {} {how}", &id[1..])), ":1");
            server.unlock(1);
            server.pass(1);
            server.pass(1);
            let received = server.received(WRITER);
            assert_eq!(received.matches("+PONG").count(), 1, "{pop}, {how}: {received}");
            assert_eq!(received.starts_with("-UNBLOCKED"), how == "ERROR", "{pop}");
        }
    }
}
