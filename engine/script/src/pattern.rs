//! Computes the cost of matching a Lua pattern. Lua's matcher is recursive and cannot be interrupted. A pattern
//! that may be slow therefore gets a dry run here first, with the same steps, regular checks of the clock and a
//! bound on the depth. Lua then computes the result and reports any error in the pattern. See
//! <https://www.lua.org/manual/5.1/manual.html#5.4.1>.

const STEPS_PER_TIME_CHECK: usize = 10_000;
/// A match that takes at most this many steps needs no dry run.
const UNCHECKED_STEPS_MAX: usize = 100_000;
/// A match is refused if Lua has to repeat more than this many steps, plus `STEPS_PER_BYTE_MAX` for each byte searched.
/// This many steps block the lane for about 400 ms in Lua's own matcher, which cannot be paused.
const STEPS_MAX: usize = 1 << 27;
const STEPS_PER_BYTE_MAX: usize = 16;

/// The maximum recursion depth, as in Lua 5.2 and later.
const DEPTH_MAX: u32 = 200;
/// Lua's limit on the captures of one pattern.
const CAPTURES_MAX: usize = 32;

/// Why a dry run rejects a match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal<Why> {
    /// The match recurses too deeply for the stack, or would take too many steps.
    TooComplex,
    /// The time check has aborted the dry run.
    Stopped(Why),
}

/// The kind of search that uses a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// A search for a literal substring.
    Plain,
    /// The first match, as in `find` and `match`.
    First,
    /// All successive matches, as in `gmatch`, where `^` is not an anchor.
    Each,
    /// Up to this number of matches, as in `gsub`.
    Replace(usize),
}

/// Simulates a match from offset `start`. `check_time` is called every 10,000 steps, and can abort it.
///
/// Returns the offset at which Lua has to begin. With `Use::First`, that skips the attempts that fail, which are most of
/// the work for a pattern such as `(.*)x`. Otherwise it is `start`.
pub fn dry_run<Why>(
    subject: &[u8],
    pattern: &[u8],
    start: usize,
    what: Use,
    check_time: &mut dyn FnMut() -> Option<Why>,
) -> Result<usize, Refusal<Why>> {
    if is_cheap(subject.len().saturating_sub(start), pattern, what) {
        return Ok(start);
    }
    let from = start.min(subject.len());
    // Lua 5.1 ends a pattern at the first zero byte.
    let end = pattern.iter().position(|byte| *byte == 0).unwrap_or(pattern.len());
    let mut matcher = Matcher {
        subject,
        pattern: if what == Use::Plain { pattern } else { &pattern[..end] },
        captures: [Capture { start: 0, length: Length::Open }; CAPTURES_MAX],
        level: 0,
        steps: 0,
        left: STEPS_MAX + STEPS_PER_BYTE_MAX * (subject.len() - from),
        lua_start: start,
        check_time,
    };
    match matcher.dry_run(from, what) {
        Ok(()) | Err(Stop::Malformed) => Ok(matcher.lua_start),
        Err(Stop::Complex) => Err(Refusal::TooComplex),
        Err(Stop::Aborted(why)) => Err(Refusal::Stopped(why)),
    }
}

/// Returns whether matching this pattern against a text of `subject` bytes is certain to be fast and to recurse little.
fn is_cheap(subject: usize, pattern: &[u8], what: Use) -> bool {
    let mut cost = (subject + 1).saturating_mul(pattern.len() + 1);
    if what != Use::Plain {
        let loops = pattern.iter().filter(|byte| b"*+-?(b".contains(byte)).count();
        for _ in 0..loops.min(UNCHECKED_STEPS_MAX.ilog2() as usize) {
            cost = cost.saturating_mul((subject + 1).max(2));
        }
    }
    cost <= UNCHECKED_STEPS_MAX
}

#[derive(Clone, Copy)]
struct Capture {
    start: usize,
    length: Length,
}

#[derive(Clone, Copy)]
enum Length {
    Open,
    /// A position capture, `()`.
    Position,
    Bytes(usize),
}

enum Stop<Why> {
    Malformed,
    Complex,
    Aborted(Why),
}

struct Matcher<'a, Why> {
    subject: &'a [u8],
    pattern: &'a [u8],
    captures: [Capture; CAPTURES_MAX],
    level: usize,
    steps: usize,
    /// The remaining budget of steps.
    left: usize,
    /// The offset of the first attempt that Lua has to repeat.
    lua_start: usize,
    check_time: &'a mut dyn FnMut() -> Option<Why>,
}

impl<Why> Matcher<'_, Why> {
    fn dry_run(&mut self, start: usize, what: Use) -> Result<(), Stop<Why>> {
        let (first, matches_max) = match what {
            Use::Plain => return self.search(start),
            Use::First => (true, 1),
            Use::Each => (false, usize::MAX),
            Use::Replace(matches_max) => (true, matches_max),
        };
        let anchored = first && self.pattern.first() == Some(&b'^');
        let (mut at, mut matches, budget) = (start, 0, self.left);
        while matches < matches_max && at <= self.subject.len() {
            if what == Use::First && at > start {
                (self.lua_start, self.left) = (at, budget);
            }
            self.level = 0;
            let end = self.run(at, usize::from(anchored), 0)?;
            matches += usize::from(end.is_some());
            at = end.filter(|end| *end > at).unwrap_or(at + 1);
            if anchored {
                break;
            }
        }
        Ok(())
    }

    fn search(&mut self, start: usize) -> Result<(), Stop<Why>> {
        for at in start..self.subject.len() {
            let pairs = self.subject[at..].iter().zip(self.pattern);
            let same = pairs.take_while(|(one, other)| one == other).count();
            // Lua compares a machine word at a time, so eight equal bytes cost one step.
            self.charge(1 + same / 8)?;
            if same == self.pattern.len() {
                break;
            }
        }
        Ok(())
    }

    fn charge(&mut self, steps: usize) -> Result<(), Stop<Why>> {
        self.steps += steps;
        if self.steps >= STEPS_PER_TIME_CHECK {
            let Some(left) = self.left.checked_sub(self.steps) else { return Err(Stop::Complex) };
            self.left = left;
            self.steps = 0;
            if let Some(why) = (self.check_time)() {
                return Err(Stop::Aborted(why));
            }
        }
        Ok(())
    }

    /// Matches the pattern from offset `item` against the subject from offset `at`. Returns the end of the match.
    fn run(&mut self, mut at: usize, mut item: usize, depth: u32) -> Matched<Why> {
        if depth > DEPTH_MAX {
            return Err(Stop::Complex);
        }
        loop {
            self.charge(1)?;
            let next = self.pattern.get(item + 1).copied();
            match (self.pattern.get(item), next) {
                (None, _) => return Ok(Some(at)),
                (Some(b'('), Some(b')')) => {
                    return self.open(at, item + 2, Length::Position, depth);
                }
                (Some(b'('), _) => return self.open(at, item + 1, Length::Open, depth),
                (Some(b')'), _) => return self.close(at, item + 1, depth),
                (Some(b'$'), None) => return Ok((at == self.subject.len()).then_some(at)),
                (Some(b'%'), Some(b'b')) => {
                    let Some(end) = self.balanced(at, item + 2)? else { return Ok(None) };
                    (at, item) = (end, item + 4);
                }
                (Some(b'%'), Some(b'f')) => {
                    let Some(end) = self.frontier(at, item + 2)? else { return Ok(None) };
                    item = end;
                }
                (Some(b'%'), Some(digit)) if digit.is_ascii_digit() => {
                    let Some(end) = self.back_reference(at, digit)? else { return Ok(None) };
                    (at, item) = (end, item + 2);
                }
                (Some(_), _) => {
                    let end = self.item_end(item)?;
                    let fits = self.fits(at, item, end)?;
                    match self.pattern.get(end) {
                        Some(b'?') => {
                            if fits && let Some(end) = self.run(at + 1, end + 1, depth + 1)? {
                                return Ok(Some(end));
                            }
                            item = end + 1;
                        }
                        Some(b'*') => return self.longest(at, item, end, depth),
                        Some(b'+') if fits => return self.longest(at + 1, item, end, depth),
                        Some(b'-') => return self.shortest(at, item, end, depth),
                        Some(_) | None if !fits => return Ok(None),
                        Some(_) | None => (at, item) = (at + 1, end),
                    }
                }
            }
        }
    }

    fn open(&mut self, at: usize, item: usize, length: Length, depth: u32) -> Matched<Why> {
        let level = self.level;
        *self.captures.get_mut(level).ok_or(Stop::Malformed)? = Capture { start: at, length };
        self.level = level + 1;
        let end = self.run(at, item, depth + 1)?;
        if end.is_none() {
            self.level -= 1;
        }
        Ok(end)
    }

    fn close(&mut self, at: usize, item: usize, depth: u32) -> Matched<Why> {
        let open = self.captures[..self.level]
            .iter()
            .rposition(|capture| matches!(capture.length, Length::Open))
            .ok_or(Stop::Malformed)?;
        self.captures[open].length = Length::Bytes(at - self.captures[open].start);
        let end = self.run(at, item, depth + 1)?;
        if end.is_none() {
            self.captures[open].length = Length::Open;
        }
        Ok(end)
    }

    /// Matches a greedy repetition (`*` or `+`), backtracking from the longest run.
    fn longest(&mut self, at: usize, item: usize, end: usize, depth: u32) -> Matched<Why> {
        let mut count = 0;
        while self.fits(at + count, item, end)? {
            count += 1;
        }
        loop {
            if let Some(end) = self.run(at + count, end + 1, depth + 1)? {
                return Ok(Some(end));
            }
            if count == 0 {
                return Ok(None);
            }
            count -= 1;
        }
    }

    /// Matches a lazy repetition (`-`), starting with the shortest run.
    fn shortest(&mut self, mut at: usize, item: usize, end: usize, depth: u32) -> Matched<Why> {
        loop {
            if let Some(end) = self.run(at, end + 1, depth + 1)? {
                return Ok(Some(end));
            }
            if !self.fits(at, item, end)? {
                return Ok(None);
            }
            at += 1;
        }
    }

    fn balanced(&mut self, at: usize, pair: usize) -> Matched<Why> {
        let &[open, close] = self.pattern.get(pair..pair + 2).ok_or(Stop::Malformed)? else {
            return Err(Stop::Malformed);
        };
        if self.subject.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut depth = 1_usize;
        for end in at + 1..self.subject.len() {
            self.charge(1)?;
            if self.subject[end] == close {
                depth -= 1;
                if depth == 0 {
                    return Ok(Some(end + 1));
                }
            } else if self.subject[end] == open {
                depth += 1;
            }
        }
        Ok(None)
    }

    /// Matches a frontier (`%f[set]`) at `at`. Returns the offset in the pattern after the set.
    fn frontier(&mut self, at: usize, set: usize) -> Matched<Why> {
        if self.pattern.get(set) != Some(&b'[') {
            return Err(Stop::Malformed);
        }
        let end = self.item_end(set)?;
        self.charge(end - set)?;
        let before = at.checked_sub(1).map_or(0, |before| self.subject[before]);
        let here = self.subject.get(at).copied().unwrap_or(0);
        let crossed = !self.in_set(before, set, end) && self.in_set(here, set, end);
        Ok(crossed.then_some(end))
    }

    /// Matches a back-reference to an earlier capture. Returns the end of the match.
    fn back_reference(&mut self, at: usize, digit: u8) -> Matched<Why> {
        let number = usize::from(digit).checked_sub(usize::from(b'1')).ok_or(Stop::Malformed)?;
        let capture = self.captures[..self.level].get(number).ok_or(Stop::Malformed)?;
        let (start, length) = match capture.length {
            Length::Open => return Err(Stop::Malformed),
            Length::Position => return Ok(None),
            Length::Bytes(length) => (capture.start, length),
        };
        self.charge(1 + length / 8)?;
        let same = self.subject[at..].starts_with(&self.subject[start..start + length]);
        Ok(same.then_some(at + length))
    }

    /// Returns the end of the pattern item that starts at `item`, excluding its quantifier.
    fn item_end(&self, item: usize) -> Result<usize, Stop<Why>> {
        let byte = |at: usize| self.pattern.get(at).copied();
        match byte(item) {
            Some(b'%') => byte(item + 1).map(|_| item + 2).ok_or(Stop::Malformed),
            Some(b'[') => {
                let mut at = item + 1 + usize::from(byte(item + 1) == Some(b'^'));
                loop {
                    at += match byte(at).ok_or(Stop::Malformed)? {
                        b'%' => 2,
                        _ => 1,
                    };
                    if byte(at) == Some(b']') {
                        return Ok(at + 1);
                    }
                }
            }
            Some(_) | None => Ok(item + 1),
        }
    }

    /// Returns whether the subject's byte at `at` matches the pattern item.
    fn fits(&mut self, at: usize, item: usize, end: usize) -> Result<bool, Stop<Why>> {
        self.charge(end - item)?;
        let Some(&byte) = self.subject.get(at) else { return Ok(false) };
        Ok(match self.pattern[item] {
            b'.' => true,
            b'%' => in_class(byte, self.pattern[item + 1]),
            b'[' => self.in_set(byte, item, end),
            own => own == byte,
        })
    }

    /// Returns whether the bracketed set at `set..end` of the pattern contains the byte.
    fn in_set(&self, byte: u8, set: usize, end: usize) -> bool {
        let last = end - 1;
        let inverted = self.pattern[set + 1] == b'^';
        let mut at = set + 1 + usize::from(inverted);
        while at < last {
            let own = self.pattern[at];
            let (found, width) = if own == b'%' {
                (in_class(byte, self.pattern[at + 1]), 2)
            } else if self.pattern[at + 1] == b'-' && at + 2 < last {
                ((own..=self.pattern[at + 2]).contains(&byte), 3)
            } else {
                (own == byte, 1)
            };
            if found {
                return !inverted;
            }
            at += width;
        }
        inverted
    }
}

type Matched<Why> = Result<Option<usize>, Stop<Why>>;

/// Returns whether the class `%letter` contains the byte. An uppercase letter negates the class.
fn in_class(byte: u8, letter: u8) -> bool {
    let found = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => byte == b' ' || (b'\t'..=b'\r').contains(&byte),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return letter == byte,
    };
    found != letter.is_ascii_uppercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the result of a dry run that is aborted at its tenth time check.
    fn run_until_tenth_check(subject: &str, pattern: &str, what: Use) -> Result<(), Refusal<()>> {
        let mut checks = 0;
        let check_time = &mut || {
            checks += 1;
            (checks == 10).then_some(())
        };
        dry_run(subject.as_bytes(), pattern.as_bytes(), 0, what, check_time).map(|_| ())
    }

    #[test]
    fn failed_attempts_are_neither_limited_nor_left_to_lua() {
        // Each byte that is tested against this set costs more than a hundred steps.
        let pattern = format!("[a{}]*$", "b".repeat(100));
        let text = "a".repeat(2000) + "/b";
        let run = |what| dry_run::<()>(text.as_bytes(), pattern.as_bytes(), 0, what, &mut || None);
        assert_eq!(run(Use::First), Ok(2001));
        assert_eq!(run(Use::Each), Err(Refusal::TooComplex));
    }

    #[test]
    fn slow_matches_are_aborted() {
        let text = "a".repeat(100_000);
        let stars = "a*".repeat(50) + "b";
        for (pattern, what) in [
            (stars.as_str(), Use::First),
            (stars.as_str(), Use::Each),
            (stars.as_str(), Use::Replace(1)),
            ("a*b", Use::First),
            ("a-b", Use::Replace(usize::MAX)),
            ("%ba(", Use::First),
            ("[%d%a]*%d", Use::First),
        ] {
            assert_eq!(
                run_until_tenth_check(&text, pattern, what),
                Err(Refusal::Stopped(())),
                "{pattern}"
            );
        }
        let half = "a".repeat(50_000) + "b";
        assert_eq!(run_until_tenth_check(&text, &half, Use::Plain), Err(Refusal::Stopped(())));
    }

    #[test]
    fn deeply_recursive_matches_are_refused() {
        let text = "a".repeat(1000);
        for item in ["a?", "a-", "a*"] {
            let pattern = item.repeat(1000);
            let said = run_until_tenth_check(&text, &pattern, Use::First);
            assert_eq!(said, Err(Refusal::TooComplex), "{item}");
        }
    }

    #[test]
    fn ordinary_patterns_pass() {
        let text = "key=value; ".repeat(500);
        for pattern in ["(%w+)=(%w+)", "^%s*(.-)%s*$", "%f[%w]%w+", "[^;]+", "(k)(e)y=%1?", "%b=;"]
        {
            for what in [Use::First, Use::Each, Use::Replace(usize::MAX)] {
                assert_eq!(run_until_tenth_check(&text, pattern, what), Ok(()), "{pattern}");
            }
        }
        for faulty in ["%", "[a", "(", ")", "%1", "%b", "%f", "a*[^", "[%"] {
            let said = run_until_tenth_check(&"a".repeat(200_000), faulty, Use::First);
            assert!(said != Err(Refusal::TooComplex), "{faulty}: Lua tells what is wrong");
        }
    }
}
