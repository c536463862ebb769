//! Tests `CL.THROTTLE`.

use crate::support::{Lane, script};

fn throttle(lane: &mut Lane, arguments: &str) -> Vec<i64> {
    let reply = lane.say(&format!("CL.THROTTLE k {arguments}"));
    reply
        .split(':')
        .skip(1)
        .map(|it| it.trim_end_matches([' ', ',', ']']).parse().unwrap())
        .collect()
}

#[test]
fn the_replies_are_those_of_a_token_bucket() {
    for seed in 0..50 {
        let (mut lane, mut random) = (Lane::default(), fastrand::Rng::with_seed(seed));
        let (limit, count, seconds) =
            (random.i64(1..10), [1, 4, 50][random.usize(..3)], random.i64(1..20));
        // The model counts in milliseconds: one token is the time that the bucket takes to regain it.
        let token = seconds * 1000 / count;
        let mut bucket = limit * token;
        let rounded_up = |ms: i64| (ms + 999) / 1000;
        for _ in 0..200 {
            let (pause, quantity) =
                (random.i64(0..3) * random.i64(0..=2 * token), random.i64(0..=limit + 1));
            lane.wait(pause as u64);
            bucket = (bucket + pause).min(limit * token);
            let missing = quantity * token - bucket;
            if missing <= 0 {
                bucket = -missing;
            }
            let retry = if missing > 0 && quantity <= limit { rounded_up(missing) } else { -1 };
            let refill = limit * token - bucket;
            let reply = throttle(&mut lane, &format!("{} {count} {seconds} {quantity}", limit - 1));
            assert_eq!(
                reply,
                [(missing > 0).into(), limit, bucket / token, retry, rounded_up(refill)],
                "seed {seed}"
            );
            lane.check("PTTL k", &format!(":{}", if refill == 0 { -2 } else { refill }));
        }
    }
}

#[test]
fn a_wall_clock_that_is_set_back_limits_only_until_the_key_expires() {
    let mut lane = Lane::default();
    assert_eq!(throttle(&mut lane, "15 30 60"), [0, 16, 15, -1, 2]);
    lane.set_clock(-600_000);
    assert_eq!(throttle(&mut lane, "15 30 60")[..3], [1, 16, 0]);
    lane.wait(2000);
    assert_eq!(throttle(&mut lane, "15 30 60"), [0, 16, 15, -1, 2]);
}

#[test]
fn extreme_numbers_do_not_overflow() {
    let mut lane = Lane::default();
    let numbers = [i64::MIN, 0, 1, 1_000_000_000, 18_000_000_000, i64::MAX - 1, i64::MAX];
    for choice in 0..numbers.len().pow(5) {
        let [state, burst, count, seconds, quantity] =
            [0, 1, 2, 3, 4].map(|digit| numbers[choice / numbers.len().pow(digit) % numbers.len()]);
        lane.check(&format!("SET k {state}"), "+OK");
        let reply = throttle(&mut lane, &format!("{burst} {count} {seconds} {quantity}"));
        if let [_, limit, remaining, retry, full] = reply[..] {
            assert!(
                limit == burst + 1
                    && (0..=limit).contains(&remaining)
                    && (-1..=full).contains(&retry),
                "{reply:?}"
            );
        } else {
            lane.check("GET k", &format!("\"{state}\""));
        }
    }
}

#[test]
fn bad_input_is_named_and_changes_nothing() {
    script(
        "
        CL.THROTTLE k 1 1 => -ERR wrong number of arguments for 'cl.throttle' command
        CL.THROTTLE k 1 1 1 1 1 => -ERR wrong number of arguments for 'cl.throttle' command
        CL.THROTTLE k -1 1 1 => -ERR burst must be an integer from 0 to 9223372036854775806
        CL.THROTTLE k 1 0 1 => -ERR count must be an integer from 1 to 9223372036854775806
        CL.THROTTLE k 1 1 0.5 => -ERR seconds must be an integer from 1 to 9223372036854775806
        CL.THROTTLE k 1 1 1 -1 => -ERR quantity must be an integer from 0 to 9223372036854775806
        CL.THROTTLE k 1 1000000001 1 => -ERR count must not exceed one billion a second
        CL.THROTTLE k 1 1 20000000000 => -ERR seconds must be less than 584 years
        CL.THROTTLE k 1 1 10000000000 => -ERR the rate limit would not be full again before the year 2262
        EXISTS k => :0
        SET k text => +OK
        CL.THROTTLE k 1 1 1 => -ERR value is not an integer or out of range
        RPUSH l a => :1
        CL.THROTTLE l 1 1 1 => -WRONGTYPE Operation against a key holding the wrong kind of value
        ",
    );
}
