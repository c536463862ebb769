//! Implements the commands that add positions to a geospatial index and return positions and distances. An index is
//! a sorted set whose scores are geohashes. Searches are in `search`, and the geometry is in `geohash`.

pub mod geohash;
pub mod rows;
pub mod search;

use ringlane_store::types::{SortedSet, SortedView};

use crate::geo::geohash::Point;
use crate::parse::is;
use crate::sorted::add_scored;
use crate::sorted::score::score;
use crate::{CommandError, Context, Reply, Rules};

/// Parses and validates a longitude and a latitude.
pub(crate) fn parse_point(
    longitude: &[u8],
    latitude: &[u8],
    rules: Rules,
) -> Result<Point, CommandError> {
    let place = Point { longitude: score(longitude, rules)?, latitude: score(latitude, rules)? };
    if !place.is_valid() {
        return Err(CommandError::Text(format!(
            "ERR invalid longitude,latitude pair {:.6},{:.6}",
            place.longitude, place.latitude
        )));
    }
    Ok(place)
}

/// Parses a unit of distance, and returns its length in metres.
pub(crate) fn parse_unit(text: &[u8]) -> Result<f64, CommandError> {
    [("m", 1.0), ("km", 1000.0), ("ft", 0.3048), ("mi", 1609.34)]
        .into_iter()
        .find_map(|(name, metres)| is(text, name).then_some(metres))
        .ok_or(CommandError::Fixed("ERR unsupported unit provided. please use M, KM, FT, MI"))
}

/// Returns a member's position.
pub(crate) fn position_of(set: SortedView<'_>, member: &[u8]) -> Option<Point> {
    set.score(member).map(Point::of_score)
}

/// Writes a distance with exactly four decimal places.
pub(crate) fn write_distance(reply: &mut dyn Reply, distance: f64) {
    reply.bulk(format!("{distance:.4}").as_bytes());
}

/// Writes longitude and latitude.
pub(crate) fn write_point(reply: &mut dyn Reply, place: Point) {
    reply.array(2);
    for degrees in [place.longitude, place.latitude] {
        reply.double(degrees);
    }
}

/// `GEOADD key [NX | XX] [CH] longitude latitude member [longitude latitude member …]`
pub fn geoadd(context: &mut Context<'_>) -> Result<(), CommandError> {
    let words = context.args.from(2);
    let is_option = |word: &&&[u8]| is(word, "nx") || is(word, "xx") || is(word, "ch");
    let (options, places) = words.split_at(words.iter().take_while(is_option).count());
    let has = |name| options.iter().any(|option| is(option, name));
    if places.is_empty() || !places.len().is_multiple_of(3) || (has("nx") && has("xx")) {
        return Err(CommandError::Syntax);
    }
    let members: Vec<(f64, &[u8])> = places
        .as_chunks::<3>()
        .0
        .iter()
        .map(|three| Ok((parse_point(three[0], three[1], context.rules())?.score(), three[2])))
        .collect::<Result<_, CommandError>>()?;
    add_scored(context, options, &members)
}

/// `GEOPOS key [member …]`
pub fn geopos(context: &mut Context<'_>) -> Result<(), CommandError> {
    reply_positions(context, |reply, place| match place {
        Some(place) => write_point(reply, place),
        None => reply.null_array(),
    })
}

/// `GEOHASH key [member …]`
pub fn geohash(context: &mut Context<'_>) -> Result<(), CommandError> {
    reply_positions(context, |reply, place| match place {
        Some(place) => reply.bulk(&place.to_text()),
        None => reply.null(),
    })
}

/// Replies with one array element per requested member. `write` receives the member's position, or None if it is
/// missing.
fn reply_positions(
    context: &mut Context<'_>,
    write: impl Fn(&mut dyn Reply, Option<Point>),
) -> Result<(), CommandError> {
    let key = context.key(1);
    let view = context.store.view::<SortedSet>(&key)?;
    let members = context.args.from(2);
    context.reply.array(members.len());
    for member in members {
        write(context.reply, view.and_then(|set| position_of(set, member)));
    }
    Ok(())
}

/// `GEODIST key member1 member2 [M | KM | FT | MI]`
pub fn geodist(context: &mut Context<'_>) -> Result<(), CommandError> {
    let metres = match context.args.from(4) {
        [] => 1.0,
        [unit] => parse_unit(unit)?,
        [..] => return Err(CommandError::Syntax),
    };
    let key = context.key(1);
    let view = context.store.view::<SortedSet>(&key)?;
    let place = |at: usize| view.and_then(|set| position_of(set, &context.args[at]));
    match (place(2), place(3)) {
        (Some(from), Some(to)) => write_distance(context.reply, from.distance(to) / metres),
        (None, _) | (_, None) => context.reply.null(),
    }
    Ok(())
}
