//! Implements SORT and `SORT_RO`, which order the elements of a list, set or sorted set by value or by other keys.
//!
//! The patterns of BY and GET name keys that are unknown when the command is routed. If the caller provides `Lookups`,
//! they may be any keys: the command asks the caller for their values, and continues once it has them. Otherwise the
//! command reads its own store, which limits the patterns. A store with every slot allows all patterns, the store of
//! one of several lanes allows those with the sorted key's hash tag, and a scratch store, which has only the declared
//! keys, allows none.

use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;
use ringlane_base::Slot;
use ringlane_store::types::{Item, List, ListView, Set, SetView, SortedSet, SortedView};
use ringlane_store::{
    CollectionType, Edit, End, Expiry, Key, NewValue, NoticeClasses, OwnedCollection, Removal,
    Store, TypeName, Value,
};

use crate::cold::TOO_MUCH_COLD_DATA;
use crate::compressed::UNITS_PER_ELEMENT;
use crate::lookups::{Elements, FormedKeys, Lookups, Pattern, Stage, look_up, pattern_slot};
use crate::parse::{self, is};
use crate::{CommandError, Context, Rules};

/// The options of SORT.
struct Options<'a> {
    by: Option<&'a [u8]>,
    /// The GET patterns. Without any, the elements themselves are returned.
    get: Vec<&'a [u8]>,
    start: i64,
    /// The count of LIMIT. A negative count means no limit.
    count: i64,
    descending: bool,
    alpha: bool,
    /// The argument index of the STORE destination.
    store: Option<usize>,
    rules: Rules,
}

/// Returns which keys the BY and GET patterns can refer to. `count` is the number of arguments, including the command's
/// name. The result is unspecified for invalid arguments.
pub fn formed_keys<'a>(count: usize, argument: &dyn Fn(usize) -> &'a [u8]) -> FormedKeys {
    let mut formed = FormedKeys::None;
    let own = Slot::of(argument(1));
    for (_, pattern) in patterns(count, argument).filter(|(_, it)| it.contains(&b'*')) {
        if pattern_slot(pattern) != Some(own) {
            return FormedKeys::Any;
        }
        formed = FormedKeys::OfItsSlot;
    }
    formed
}

/// Refuses every GET, and any BY pattern with `*`, as Valkey does for a user who may not read all keys.
pub fn refuse_patterns(words: &[&[u8]]) -> Result<(), CommandError> {
    let refusal = patterns(words.len(), |at| words[at]).find_map(|(option, pattern)| {
        if is(option, "get") {
            Some(GET_DENIED)
        } else {
            pattern.contains(&b'*').then_some(BY_DENIED)
        }
    });
    refusal.map_or(Ok(()), Err)
}

const BY_DENIED: CommandError =
    CommandError::Fixed("ERR BY option of SORT denied due to insufficient ACL permissions.");
const GET_DENIED: CommandError =
    CommandError::Fixed("ERR GET option of SORT denied due to insufficient ACL permissions.");

/// Returns each BY and GET among the arguments, with its pattern.
fn patterns<'a>(
    count: usize,
    argument: impl Fn(usize) -> &'a [u8],
) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
    let mut at = 2;
    std::iter::from_fn(move || {
        while at + 1 < count {
            let option = argument(at);
            if is(option, "by") || is(option, "get") {
                at += 2;
                return Some((option, argument(at - 1)));
            } else if is(option, "store") {
                at += 1;
            } else if is(option, "limit") {
                at += 2;
            }
            at += 1;
        }
        None
    })
}

impl<'a> Options<'a> {
    fn parse(context: &Context<'a>, writes: bool, is_local: bool) -> Result<Self, CommandError> {
        let args = context.args;
        let check = |pattern, refusal| {
            if is_local { check_reach(context, pattern, refusal) } else { Ok(()) }
        };
        let mut options = Self {
            by: None,
            get: Vec::new(),
            start: 0,
            count: -1,
            descending: false,
            alpha: false,
            store: None,
            rules: context.rules(),
        };
        let mut at = 2;
        while let Some(option) = args.get(at) {
            let next = args.get(at + 1);
            if is(option, "asc") {
                options.descending = false;
            } else if is(option, "desc") {
                options.descending = true;
            } else if is(option, "alpha") {
                options.alpha = true;
            } else if is(option, "limit") && args.len() > at + 2 {
                options.start = parse::integer(&args[at + 1])?;
                options.count = parse::integer(&args[at + 2])?;
                at += 2;
            } else if writes && is(option, "store") && next.is_some() {
                options.store = Some(at + 1);
                at += 1;
            } else if let (true, Some(pattern)) = (is(option, "by"), next) {
                check(pattern, BY_CROSS_SLOT)?;
                options.by = Some(pattern);
                at += 1;
            } else if let (true, Some(pattern)) = (is(option, "get"), next) {
                check(pattern, GET_CROSS_SLOT)?;
                options.get.push(pattern);
                at += 1;
            } else {
                return Err(CommandError::Syntax);
            }
            at += 1;
        }
        Ok(options)
    }

    /// Whether sorting is skipped, because the BY pattern has no `*`.
    fn keeps_order(&self) -> bool {
        self.by.is_some_and(|pattern| !pattern.contains(&b'*'))
    }

    /// Returns the BY pattern, if the elements are sorted by other keys.
    fn weights(&self) -> Option<Pattern> {
        self.by.and_then(Pattern::parse)
    }

    /// Returns the GET patterns that need a lookup, which excludes `#`.
    fn answers(&self) -> Vec<Pattern> {
        self.get.iter().filter_map(|pattern| Pattern::parse(pattern)).collect()
    }

    /// Returns the range that LIMIT selects out of `length` elements.
    fn range(&self, length: usize) -> Range<usize> {
        let start = usize::try_from(self.start).unwrap_or(0).min(length);
        let end = match usize::try_from(self.count) {
            Ok(count) => start.saturating_add(count).min(length),
            Err(_) => length,
        };
        start..end
    }
}

const BY_CROSS_SLOT: CommandError = CommandError::Fixed(
    "ERR BY option of SORT denied in cluster mode when keys formed by the pattern may be in \
     different slots.",
);
const GET_CROSS_SLOT: CommandError = CommandError::Fixed(
    "ERR GET option of SORT denied in cluster mode when keys formed by the pattern may be in \
     different slots.",
);

/// Refuses a pattern that may refer to keys outside this store.
fn check_reach(
    context: &Context<'_>,
    pattern: &[u8],
    refusal: CommandError,
) -> Result<(), CommandError> {
    let forms_keys = pattern.contains(&b'*');
    let same_slot = || pattern_slot(pattern) == Some(context.key(1).slot);
    let reachable = context.store.has_every_slot() || (!context.store.is_scratch() && same_slot());
    if forms_keys && !reachable { Err(refusal) } else { Ok(()) }
}

/// `SORT key [BY pattern] [LIMIT offset count] [GET pattern …] [ASC | DESC] [ALPHA] [STORE to]`
pub fn sort(context: &mut Context<'_>) -> Result<(), CommandError> {
    run(context, true)
}

/// `SORT_RO`: SORT without STORE.
pub fn sort_ro(context: &mut Context<'_>) -> Result<(), CommandError> {
    run(context, false)
}

fn run(context: &mut Context<'_>, writes: bool) -> Result<(), CommandError> {
    let mut own = Lookups::default();
    let elsewhere = context.lookups.take();
    let is_local = elsewhere.is_none();
    let lookups = elsewhere.unwrap_or(&mut own);
    let options = Options::parse(context, writes, is_local)?;
    if lookups.stage() == Stage::Fresh {
        begin(context, &options, lookups, is_local)?;
    }
    if lookups.stage() == Stage::Unordered {
        resolve_lookups(context, lookups, is_local)?;
        context.limits.claim(lookups.total().saturating_mul(2))?;
        let (elements, found) = lookups.take();
        let chosen = sorted(&options, &elements, Some(&found), Order::Options)?;
        lookups.ask(Stage::Chosen, chosen, options.answers())?;
    }
    resolve_lookups(context, lookups, is_local)?;
    let answers = lookups.elements().len().saturating_mul(options.get.len().max(1));
    context.limits.claim(answers)?;
    context.limits.claim_bytes(lookups.found_bytes())?;
    let copies = options.get.iter().filter(|pattern| **pattern == b"#").count();
    if copies > 1 {
        let bytes: usize = lookups.elements().iter().map(<[u8]>::len).sum();
        context.limits.claim_bytes(bytes.saturating_mul(copies))?;
    }
    let (elements, found) = lookups.take();
    let answers = Answers { options: &options, elements: &elements, found: &found };
    if let Some(at) = options.store {
        return store_answers(context, at, &answers);
    }
    answers.write(context);
    Ok(())
}

/// Performs the pending lookups in this store if `is_local` is true, and otherwise asks the caller to perform them.
fn resolve_lookups(
    context: &mut Context<'_>,
    lookups: &mut Lookups,
    is_local: bool,
) -> Result<(), CommandError> {
    if lookups.is_refused() {
        return Err(TOO_MUCH_COLD_DATA);
    }
    if lookups.next().is_some() && !is_local {
        return Err(CommandError::LooksUp);
    }
    let (mut name, mut bytes, mut units) = (Vec::new(), 0, 0);
    while let Some(index) = lookups.next() {
        let field = lookups.name(index, &mut name);
        let key = context.store.key(context.database, &name);
        if context.store.has_values_to_fetch() && context.store.fetch_len(&key).is_some() {
            // The value is cold, or long and compressed. `Offload` reruns the command with lookups by the lane, which
            // can wait until the value is readable.
            return Err(CommandError::Offload);
        }
        if context.store.compression().has_had_dictionaries() {
            units += context.store.decompression_units(&key);
            context.limits.claim(units / UNITS_PER_ELEMENT)?;
        }
        let found = look_up(context.store, &key, field.map(|field| &field[..]));
        bytes += found.as_ref().map_or(0, Bytes::len);
        context.limits.claim_bytes(bytes)?;
        lookups.push(found);
    }
    Ok(())
}

/// Loads the elements, and requests the lookups for BY, or those for GET if BY needs none.
fn begin(
    context: &mut Context<'_>,
    options: &Options<'_>,
    lookups: &mut Lookups,
    is_local: bool,
) -> Result<(), CommandError> {
    let key = context.key(1);
    claim(context, &key, options, is_local)?;
    let chosen = match load(context.store, &key, options)? {
        Loaded::InOrder(elements) => elements,
        Loaded::Unsorted(elements, order) => match options.weights() {
            Some(weights) if order == Order::Options => {
                return lookups.ask(Stage::Unordered, elements, vec![weights]);
            }
            Some(_) | None => sorted(options, &elements, None, order)?,
        },
    };
    lookups.ask(Stage::Chosen, chosen, options.answers())
}

/// Returns `CommandError::Offload` if the sort is too much work for one turn. Sorting an element counts twice as much
/// as returning it, and each lookup in this store counts once.
fn claim(
    context: &mut Context<'_>,
    key: &Key<'_>,
    options: &Options<'_>,
    is_local: bool,
) -> Result<(), CommandError> {
    let store = &*context.store;
    let (length, bytes) =
        match (store.peek_collection::<List>(key), store.peek_collection::<Set>(key)) {
            (Ok(list), _) => list.map_or((0, 0), |list| (list.len(), list.bytes())),
            (_, Ok(set)) => set.map_or((0, 0), |set| (set.len(), set.bytes())),
            (Err(_), Err(_)) => store
                .peek_collection::<SortedSet>(key)?
                .map_or((0, 0), |set| (set.len(), set.bytes())),
        };
    let chosen = options.range(length).len();
    let read = if options.keeps_order() { chosen } else { length };
    let mut elements = read.saturating_mul(2);
    context.limits.claim_of(elements, length, bytes)?;
    if is_local {
        let weights = if options.weights().is_some() { length } else { 0 };
        let answers = chosen.saturating_mul(options.answers().len());
        elements = elements.saturating_add(weights).saturating_add(answers);
    }
    context.limits.claim(elements)
}

/// The sort order of the elements.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    Options,
    /// Lexicographic order, which makes the result deterministic when an unsorted set is stored.
    Bytes,
}

enum Loaded {
    /// The selected elements, already in their final order.
    InOrder(Elements),
    Unsorted(Elements, Order),
}

fn load(store: &mut Store, key: &Key<'_>, options: &Options<'_>) -> Result<Loaded, CommandError> {
    let keeps = options.keeps_order();
    let now = store.now();
    let view = match store.get(key) {
        None => return Ok(Loaded::InOrder(Elements::default())),
        Some(Value::Collection(view)) => view,
        Some(Value::Text(_) | Value::Integer(_) | Value::Blob(_)) => {
            return Err(CommandError::WrongType);
        }
    };
    Ok(match view.type_name {
        TypeName::List => list_elements(List::view(view.body, now), options, keeps),
        TypeName::SortedSet => sorted_elements(SortedSet::view(view.body, now), options, keeps),
        TypeName::Set => set_elements(Set::view(view.body, now), options, keeps),
        TypeName::Hash | TypeName::Stream | TypeName::String => {
            return Err(CommandError::WrongType);
        }
    })
}

fn collect<'a>(items: impl Iterator<Item = Item<'a>>) -> Elements {
    let mut elements = Elements::default();
    let mut digits = itoa::Buffer::new();
    for item in items {
        elements.push(item.bytes(&mut digits));
    }
    elements
}

fn list_elements(list: ListView<'_>, options: &Options<'_>, keeps: bool) -> Loaded {
    if !keeps {
        let all = collect(list.iter());
        return Loaded::Unsorted(all, Order::Options);
    }
    let range = options.range(list.len());
    let items = if range.is_empty() {
        list.range(0, 0)
    } else if options.descending {
        list.range_rev(list.len() - 1 - range.start, range.len())
    } else {
        list.range(range.start, range.len())
    };
    Loaded::InOrder(collect(items))
}

fn sorted_elements(members: SortedView<'_>, options: &Options<'_>, keeps: bool) -> Loaded {
    if !keeps {
        let all = collect(members.iter().map(|(member, _)| member));
        return Loaded::Unsorted(all, Order::Options);
    }
    let range = options.range(members.len());
    let items = if range.is_empty() {
        members.range(0, 0)
    } else if options.descending {
        members.range_rev(members.len() - 1 - range.start, range.len())
    } else {
        members.range(range.start, range.len())
    };
    Loaded::InOrder(collect(items.map(|(member, _)| member)))
}

fn set_elements(members: SetView<'_>, options: &Options<'_>, keeps: bool) -> Loaded {
    if !keeps || options.store.is_some() {
        let order = if keeps { Order::Bytes } else { Order::Options };
        return Loaded::Unsorted(collect(members.iter()), order);
    }
    let range = options.range(members.len());
    Loaded::InOrder(collect(members.iter().skip(range.start).take(range.len())))
}

/// The sort key of an element.
enum Weight<'a> {
    Score(f64),
    /// The value of the BY key. A missing key is None, and sorts first.
    Text(Option<&'a [u8]>),
    Itself,
}

/// Sorts the elements and applies LIMIT. If there is a BY pattern, `found` holds its value for each element.
fn sorted(
    options: &Options<'_>,
    elements: &Elements,
    found: Option<&[Option<Bytes>]>,
    order: Order,
) -> Result<Elements, CommandError> {
    let alpha = options.alpha || order == Order::Bytes;
    let mut weighed = Vec::with_capacity(elements.len());
    for (index, element) in elements.iter().enumerate() {
        let found = found.map(|found| found[index].as_deref());
        let weight = match found {
            Some(found) if alpha => Weight::Text(found),
            Some(found) => Weight::Score(found.map_or(Ok(0.0), |it| score(it, options.rules))?),
            None if alpha => Weight::Itself,
            None => Weight::Score(score(element, options.rules)?),
        };
        weighed.push((weight, element));
    }
    weighed.sort_by(|(weight, element), (other_weight, other)| {
        let order = match (weight, other_weight) {
            (Weight::Score(score), Weight::Score(than)) => {
                score.partial_cmp(than).unwrap_or(Ordering::Equal).then_with(|| element.cmp(other))
            }
            (Weight::Text(text), Weight::Text(than)) => text.cmp(than),
            _ => element.cmp(other),
        };
        if options.descending { order.reverse() } else { order }
    });
    let mut chosen = Elements::default();
    for (_, element) in &weighed[options.range(weighed.len())] {
        chosen.push(element);
    }
    Ok(chosen)
}

/// Parses a sort weight, stopping at the first NUL byte. An empty string is 0.
fn score(text: &[u8], rules: Rules) -> Result<f64, CommandError> {
    const REFUSAL: CommandError =
        CommandError::Fixed("ERR One or more scores can't be converted into double");
    let text = text.split(|&byte| byte == 0).next().unwrap_or_default();
    if text.is_empty() {
        return Ok(0.0);
    }
    let value = rules.double(text).ok_or(REFUSAL)?;
    // A number that overflows a double is an error, but an explicit `inf` is allowed.
    let digits = || text.iter().any(u8::is_ascii_digit);
    if value.is_infinite() && digits() && rules == Rules::Client { Err(REFUSAL) } else { Ok(value) }
}

/// The result of SORT: each selected element, or the values of its GET patterns.
struct Answers<'a> {
    options: &'a Options<'a>,
    elements: &'a Elements,
    found: &'a [Option<Bytes>],
}

/// One item in the result of SORT.
enum Answer<'a> {
    Element(&'a [u8]),
    Found(&'a Bytes),
    Nothing,
}

impl Answers<'_> {
    fn len(&self) -> usize {
        self.elements.len() * self.options.get.len().max(1)
    }

    /// Passes each item of the result to `take`, in order.
    fn visit(&self, mut take: impl FnMut(Answer<'_>)) {
        let mut found = self.found.iter();
        for element in self.elements.iter() {
            if self.options.get.is_empty() {
                take(Answer::Element(element));
            }
            for pattern in &self.options.get {
                take(if *pattern == b"#" {
                    Answer::Element(element)
                } else if pattern.contains(&b'*') {
                    let found = found.next().expect("all have been looked up");
                    found.as_ref().map_or(Answer::Nothing, Answer::Found)
                } else {
                    Answer::Nothing
                });
            }
        }
    }

    fn write(&self, context: &mut Context<'_>) {
        context.reply.array(self.len());
        self.visit(|answer| match answer {
            Answer::Element(element) => context.reply.bulk(element),
            Answer::Found(found) => context.reply.blob(found),
            Answer::Nothing => context.reply.null(),
        });
    }
}

/// Replaces the destination key with a list of the results. Missing values become empty strings.
fn store_answers(
    context: &mut Context<'_>,
    at: usize,
    answers: &Answers<'_>,
) -> Result<(), CommandError> {
    let to = context.new_key(at)?;
    if answers.len() == 0 {
        if context.store.remove(&to, Removal::Deleted) {
            context.notify(NoticeClasses::GENERIC, "del", &to);
        }
        context.reply.integer(0);
        return Ok(());
    }
    let mut list = List::empty();
    let mut edit = Edit {
        value: &mut list,
        limits: context.store.pack_limits(),
        now: context.store.now(),
        changes: None,
    };
    answers.visit(|answer| {
        let item = match answer {
            Answer::Element(element) => element,
            Answer::Found(found) => found,
            Answer::Nothing => b"",
        };
        edit.push(End::Back, item);
    });
    let value = OwnedCollection { type_name: TypeName::List, body: list.into_body() };
    context.store.set(&to, NewValue::Collection(&value), Expiry::Never)?;
    context.notify(NoticeClasses::LIST, "sortstore", &to);
    context.reply.integer(answers.len() as i64);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_keys_are_classified_from_the_arguments() {
        for (line, formed) in [
            ("SORT l", FormedKeys::None),
            ("SORT l BY nosort GET # GET x", FormedKeys::None),
            ("SORT l BY w_*", FormedKeys::Any),
            ("SORT l LIMIT 0 1 GET w_*->f", FormedKeys::Any),
            ("SORT l STORE by GET x*", FormedKeys::Any),
            ("SORT l STORE by STORE w_*", FormedKeys::None),
            ("SORT l LIMIT by w_*", FormedKeys::None),
            ("SORT l BY", FormedKeys::None),
            ("SORT {t}l by {t}w_* get # get {t}*->f", FormedKeys::OfItsSlot),
            ("SORT {t}l BY {t}w_* GET {s}*", FormedKeys::Any),
            ("SORT t BY {t}w_*", FormedKeys::OfItsSlot),
        ] {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            assert_eq!(formed_keys(words.len(), &|at| words[at]), formed, "{line}");
        }
    }

    #[test]
    fn scores_are_read_as_c_reads_numbers() {
        for (text, value) in [
            ("", Some(0.0)),
            ("1.5", Some(1.5)),
            ("  7", None), // SORT refuses leading whitespace.
            ("+2", Some(2.0)),
            ("-inf", Some(f64::NEG_INFINITY)),
            ("1e999", None),
            ("7 ", None),
            (" ", None),
            ("x", None),
            ("nan", None),
            ("3\u{0}x", Some(3.0)),
        ] {
            assert_eq!(score(text.as_bytes(), Rules::Client).ok(), value, "{text:?}");
        }
    }
}
