//! The steady program of redis-rs. `tests/python/support/steady.py` says what it does.
//!
//! A blocking connection of redis-rs does not find a new primary, so the program asks for a new one after an error.

use std::time::Duration;

use redis::cluster::ClusterClientBuilder;
use redis::sentinel::{SentinelClient, SentinelNodeConnectionInfo, SentinelServerType};
use redis::{Client, Commands, Connection, RedisConnectionInfo, RedisResult};

const KEYS: u32 = 10;
const PAUSE: Duration = Duration::from_millis(200);

fn main() -> RedisResult<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [mode, addresses, password] = &arguments[..] else {
        panic!("usage: steady MODE ADDRESSES PASSWORD");
    };
    let urls: Vec<String> = addresses.split(',').map(|it| format!("redis://{it}")).collect();
    match mode.as_str() {
        "plain" => {
            let client = Client::open(format!("redis://:{password}@{addresses}"))?;
            repeat(|| write(&mut client.get_connection()?))
        }
        "cluster" => {
            let client = ClusterClientBuilder::new(urls).password(password).build()?;
            repeat(|| write(&mut client.get_connection()?))
        }
        "replica" => {
            let mut client = sentinel(urls, password, SentinelServerType::Replica)?;
            repeat(|| read(&mut client.get_connection()?))
        }
        _ => {
            let mut client = sentinel(urls, password, SentinelServerType::Master)?;
            let work = if mode == "subscriber" { listen } else { write::<Connection> };
            repeat(|| work(&mut client.get_connection()?))
        }
    }
}

fn sentinel(
    urls: Vec<String>,
    password: &str,
    role: SentinelServerType,
) -> RedisResult<SentinelClient> {
    let login = RedisConnectionInfo::default().set_password(password);
    let node = SentinelNodeConnectionInfo::default().set_redis_connection_info(login);
    SentinelClient::build(urls, "mymaster".to_owned(), Some(node), role)
}

/// Runs the work, which ends only with an error, again and again.
fn repeat(mut work: impl FnMut() -> RedisResult<()>) -> ! {
    loop {
        if let Err(error) = work() {
            println!("error {error}");
        }
        std::thread::sleep(PAUSE);
    }
}

fn write<C: Commands>(connection: &mut C) -> RedisResult<()> {
    loop {
        for number in 0..KEYS {
            let () = connection.set(format!("key:{number}"), "value")?;
        }
        let () = connection.publish("news", "written")?;
        println!("ok");
        std::thread::sleep(PAUSE);
    }
}

fn read(connection: &mut Connection) -> RedisResult<()> {
    loop {
        let value: String = connection.get("key:0")?;
        assert_eq!(value, "value");
        println!("ok");
        std::thread::sleep(PAUSE);
    }
}

fn listen(connection: &mut Connection) -> RedisResult<()> {
    let mut subscription = connection.as_pubsub();
    subscription.subscribe("news")?;
    loop {
        subscription.get_message()?;
        println!("ok");
    }
}
