//! These tests cover client-side caching in a cluster.

use super::*;

#[test]
fn a_client_gets_an_invalidation_for_every_key_that_it_may_not_cache() {
    let mut nodes = Nodes::new(2);
    let mut writer = nodes.client(0);
    let key = nodes.key_at(1);
    let owner = nodes.owner(&key);
    let mut reader = nodes.client_of(1, owner.lane, PortKind::Lane);
    assert!(nodes.ask(&mut reader, "HELLO 3\nCLIENT TRACKING ON").ends_with("+OK"));
    assert_eq!(nodes.ask(&mut reader, &format!("GET {key}")), "_");
    assert_eq!(nodes.ask(&mut writer, &format!("SET {key} 1")), "+OK");
    let told = format!(">2 $10 invalidate *1 ${} {key}", key.len());
    assert_eq!(reader.read_replies(), told);
    assert_eq!(nodes.ask(&mut reader, &format!("GET {key}")), "$1 1");
    nodes.hand_over(&key, member(0, 1));
    nodes.run_until_idle();
    assert_eq!(reader.read_replies(), ">2 $10 invalidate _", "nobody there hears of changes now");

    let refusal = nodes.ask(&mut writer, "CLIENT TRACKING ON");
    assert!(refusal.starts_with("-ERR") && refusal.contains("CLUSTER SLOTS"), "{refusal}");
    assert_eq!(nodes.ask(&mut writer, "CLIENT TRACKING OFF"), "+OK");
}
