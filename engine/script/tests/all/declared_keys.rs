//! Compares the analysis of a script's keys with what Lua does. A script that is wrongly taken to use only KEYS fails
//! when it reaches its undeclared key.

use crate::support::Lane;

/// Each `$` and the letter after it stand for one of that letter's alternatives. The first ends the recursion.
#[allow(clippy::too_many_lines, reason = "it is a table")]
fn alternatives(letter: char) -> &'static [&'static str] {
    match letter {
        'S' => &[
            "$C",
            "$C",
            "$S $S",
            "$S; $S",
            "local $N = $E $S",
            "local $N, $N = $E, $E $S",
            "local $N, $N = $E $S",
            "$T = $E",
            "$T, $T = $E, $E",
            "$T, $T, $T = $E, $E, $E",
            "do $S end",
            "if $E then $S else $S end",
            "if not $E then $S elseif $E then $S end",
            "for $N = 1, 2 do $S end",
            "for $N, $N in ipairs($L) do $S end",
            "for $N in pairs($L) do $S end",
            "repeat $S until $C or 1",
            "while $E do $S break end",
            "local function f($N) $S end $S f($E)",
            "local function f(...) $S end f($E)",
            "function t:m() $S end t.m($E)",
            "function $N() return ARGV[1] end",
            "local _, u = ipairs($L) u[1] = $E",
            "--x$B$S$B",
            "--[=x$B$S$B",
            "--[=[ ]] ]=] $S",
            "--[==[$B]=]==] $S",
            "t.x = '\\\\' $S --'$B",
            "t.x = 1e-1 $S",
            "t.x = 0xe--'$B$S --'$B",
        ],
        'C' => &[
            "redis.call('get', key)",
            "redis.call('get', $N)",
            "redis.call('get', $E)",
            "redis.call($G, $E)",
            "server.call('exists', $E, $E)",
            "redis.call('sintercard', $2, $E, $E)",
            "redis.call('sintercard', $2, $E)",
            "redis.call('lcs', $E)",
            "redis.call('object', 'encoding', $E)",
            "redis.call('zunionstore', key, $2, $E)",
        ],
        'E' => &[
            "KEYS[1]",
            "KEYS[#KEYS]",
            "key",
            "$N",
            "ARGV[1]",
            "'other'",
            "$L",
            "unpack($L)",
            "($E)",
            "$E .. $E",
            "$E and $E",
            "key:upper()",
            "t.key",
            "({$E; key = $E})[1]",
            "function() return ARGV[1] end",
            "(function() if 1 then $S end return $E, $E end)()",
        ],
        'T' => &["t[1]", "$N", "key", "t.key", "KEYS[1]", "t[(function() return 1 end)()]"],
        'N' => &["key", "key", "x", "self", "arg", "unpack", "ipairs", "KEYS"],
        'L' => &["KEYS", "KEYS", "ARGV"],
        'G' => &["\"GET\"", "[[get]]", "[[$Bget]]", "'\\103et'", "'g' .. 'et'"],
        '2' => &["2", "'2'", "02", "2.0", "0x2", "20e-1", "1 + 1", "'\\50'"],
        'B' => &["\n", "\r", "\r\n"],
        _ => unreachable!("{letter}"),
    }
}

fn expand(pattern: &str, depth: u32, random: &mut fastrand::Rng, text: &mut String) {
    let mut rest = pattern.chars();
    while let Some(next) = rest.next() {
        if next == '$' {
            let all = alternatives(rest.next().unwrap());
            let chosen = if depth == 0 { all[0] } else { all[random.usize(..all.len())] };
            expand(chosen, depth.saturating_sub(1), random, text);
        } else {
            text.push(next);
        }
    }
}

#[test]
fn no_script_that_is_taken_to_declare_its_keys_reaches_another() {
    const START: &str = "local key, self, arg, x, t = KEYS[1], KEYS[1], KEYS[2], ARGV[1], {} $S $C";
    let number = |name: &str| std::env::var(name).ok()?.parse::<u64>().ok();
    let seeds = number("RINGLANE_SEED")
        .map_or(0..number("RINGLANE_SEEDS").unwrap_or(40), |seed| seed..seed + 1);
    for seed in seeds {
        let (lane, mut random) = (Lane::new(), fastrand::Rng::with_seed(seed));
        let mut limits = crate::support::limits();
        limits.undeclared = false;
        let mut strict = Lane::new();
        strict.scripts.set_limits(limits);
        let (mut accepted, mut caught) = (0, 0);
        for _ in 0..500 {
            let mut script = String::new();
            expand(START, random.u32(2..5), &mut random, &mut script);
            let reaches_other =
                strict.eval(&script, &["a", "b"], &["c", "d"]).contains("undeclared key");
            let is_accepted = !lane.scripts.allows_undeclared_keys(script.as_bytes());
            assert!(!(is_accepted && reaches_other), "RINGLANE_SEED={seed}: {script:?}");
            accepted += u32::from(is_accepted);
            caught += u32::from(reaches_other);
        }
        assert!(accepted > 10 && caught > 10, "{accepted} accepted, and {caught} caught");
    }
}
