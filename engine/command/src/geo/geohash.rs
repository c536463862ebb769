//! Implements the geometry of the geospatial commands: geohashes of up to 52 bits, distances on a sphere, and the
//! cells that cover an area. It does not access the store. It uses Redis's latitude limits (EPSG:3857), earth
//! radius and formulas, so that scores and distances match Redis's to the last digit.
//!
//! A cell interleaves the bits of longitude and latitude, with the longitude's bit as the higher one (G. M. Morton,
//! 1966; <https://en.wikipedia.org/wiki/Geohash>).

use std::f64::consts::PI;

/// The maximum number of bits per coordinate.
pub const STEP_MAX: u8 = 26;
const LONGITUDES: Range = Range { min: -180.0, max: 180.0 };
const LATITUDES: Range = Range { min: -85.051_128_78, max: 85.051_128_78 };
/// The latitude range of standard geohash strings.
const STANDARD_LATITUDES: Range = Range { min: -90.0, max: 90.0 };
/// The earth's radius in metres.
const EARTH_RADIUS: f64 = 6_372_797.560_856;
/// Half of the equator's length in the Mercator projection, in metres. A search of this radius covers the whole map.
const MERCATOR_MAX: f64 = 20_037_726.37;
/// Cells get narrower towards the poles. For each of these latitudes that its centre lies beyond, a search uses cells
/// of twice the size.
const NARROW_LATITUDES: [f64; 2] = [66.0, 80.0];
const RADIANS_PER_DEGREE: f64 = PI / 180.0;
/// The base-32 alphabet of geohash strings.
const DIGITS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";

/// The eastward and northward offsets of a cell and its eight neighbours, in Redis's order.
const AROUND: [(i32, i32); 9] =
    [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];

#[derive(Clone, Copy, Debug, PartialEq)]
struct Range {
    min: f64,
    max: f64,
}

impl Range {
    fn contains(self, value: f64) -> bool {
        (self.min..=self.max).contains(&value)
    }

    /// Divides the range into `2^step` equal parts, and returns the index of the part that contains `value`.
    fn part(self, value: f64, step: u8) -> u32 {
        let share = (value - self.min) / (self.max - self.min);
        (share * (1u64 << step) as f64) as u32
    }

    /// Returns the part with index `number` out of `2^step` equal parts.
    fn part_at(self, number: u32, step: u8) -> Self {
        let (parts, width) = ((1u64 << step) as f64, self.max - self.min);
        Self {
            min: self.min + (f64::from(number) / parts) * width,
            max: self.min + ((f64::from(number) + 1.0) / parts) * width,
        }
    }

    /// Returns the smallest range that contains all the values.
    fn around(values: impl Iterator<Item = f64>) -> Self {
        values.fold(Self { min: f64::INFINITY, max: f64::NEG_INFINITY }, |range, value| Self {
            min: range.min.min(value),
            max: range.max.max(value),
        })
    }

    fn width(self) -> f64 {
        self.max - self.min
    }

    /// Returns the distance from a value in the range to the farther end.
    fn reach(self, from: f64) -> f64 {
        (self.max - from).max(from - self.min)
    }

    fn middle(self, within: Self) -> f64 {
        f64::midpoint(self.min, self.max).clamp(within.min, within.max)
    }
}

/// A position in degrees.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Point {
    pub longitude: f64,
    pub latitude: f64,
}

impl Point {
    /// Whether the point is within the limits of the projection.
    pub fn is_valid(self) -> bool {
        LONGITUDES.contains(self.longitude) && LATITUDES.contains(self.latitude)
    }

    /// Decodes a score, which is a 52-bit geohash, as the centre of the cell that it identifies.
    pub fn of_score(score: f64) -> Self {
        Cell::of_bits(score as u64, STEP_MAX).middle()
    }

    /// Returns the point's 52-bit geohash as a score.
    pub fn score(self) -> f64 {
        Cell::of(self, STEP_MAX).bits() as f64
    }

    /// Returns the centroid of the points, which is the mean of their directions from the earth's centre.
    pub fn centroid_of(places: &[Self]) -> Self {
        let mut sum = [0.0; 3];
        for place in places {
            let (east, north) =
                (place.longitude * RADIANS_PER_DEGREE, place.latitude * RADIANS_PER_DEGREE);
            let direction = [north.cos() * east.cos(), north.cos() * east.sin(), north.sin()];
            for (sum, part) in sum.iter_mut().zip(direction) {
                *sum += part;
            }
        }
        let [x, y, z] = sum;
        Self {
            longitude: y.atan2(x) / RADIANS_PER_DEGREE,
            latitude: z.atan2(x.hypot(y)) / RADIANS_PER_DEGREE,
        }
    }

    /// Returns the haversine distance to `other` in metres.
    pub fn distance(self, other: Self) -> f64 {
        let from = self.longitude * RADIANS_PER_DEGREE;
        let to = other.longitude * RADIANS_PER_DEGREE;
        let east = ((to - from) / 2.0).sin();
        if east == 0.0 {
            return self.distance_north(other);
        }
        let from = self.latitude * RADIANS_PER_DEGREE;
        let to = other.latitude * RADIANS_PER_DEGREE;
        let north = ((to - from) / 2.0).sin();
        // Each operation is rounded separately, as in Redis. A fused multiply-add would give different digits.
        let half_chord = north * north + from.cos() * to.cos() * east * east;
        2.0 * EARTH_RADIUS * half_chord.sqrt().asin()
    }

    /// Returns the north-south distance to `other` in metres.
    fn distance_north(self, other: Self) -> f64 {
        let (from, to) = (self.latitude, other.latitude);
        EARTH_RADIUS * (to * RADIANS_PER_DEGREE - from * RADIANS_PER_DEGREE).abs()
    }

    /// Returns the 11-character geohash that geohash.org uses. The last character is always 0, because 52 bits do not
    /// fill it.
    pub fn to_text(self) -> [u8; 11] {
        let longitude = LONGITUDES.part(self.longitude, STEP_MAX);
        let latitude = STANDARD_LATITUDES.part(self.latitude, STEP_MAX);
        let bits = Cell { longitude, latitude, step: STEP_MAX }.bits();
        let mut text = [DIGITS[0]; 11];
        for (at, digit) in text[..10].iter_mut().enumerate() {
            *digit =
                DIGITS[(bits >> (2 * u32::from(STEP_MAX) - 5 * (at as u32 + 1))) as usize & 31];
        }
        text
    }
}

/// A cell of the grid that divides the map into `2^step` columns and `2^step` rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cell {
    longitude: u32,
    latitude: u32,
    step: u8,
}

impl Cell {
    fn of(place: Point, step: u8) -> Self {
        Self {
            longitude: LONGITUDES.part(place.longitude, step),
            latitude: LATITUDES.part(place.latitude, step),
            step,
        }
    }

    fn of_bits(bits: u64, step: u8) -> Self {
        Self { longitude: even_bits(bits >> 1), latitude: even_bits(bits), step }
    }

    fn bits(self) -> u64 {
        spread(self.longitude) << 1 | spread(self.latitude)
    }

    /// Returns the half-open range of the scores in this cell.
    pub fn scores(self) -> (f64, f64) {
        let shift = 2 * (STEP_MAX - self.step);
        ((self.bits() << shift) as f64, ((self.bits() + 1) << shift) as f64)
    }

    fn longitudes(self) -> Range {
        LONGITUDES.part_at(self.longitude, self.step)
    }

    fn latitudes(self) -> Range {
        LATITUDES.part_at(self.latitude, self.step)
    }

    fn middle(self) -> Point {
        Point {
            longitude: self.longitudes().middle(LONGITUDES),
            latitude: self.latitudes().middle(LATITUDES),
        }
    }

    /// Returns the cell at the given offsets, wrapping around at the map's edges.
    fn neighbour(self, east: i32, north: i32) -> Self {
        let moved = |number: u32, by: i32| match by {
            // The index is not masked, because a point on the map's upper limit has an index one past the last cell.
            0 => number,
            by => number.wrapping_add_signed(by) & ((1 << self.step) - 1),
        };
        Self {
            longitude: moved(self.longitude, east),
            latitude: moved(self.latitude, north),
            step: self.step,
        }
    }
}

/// Moves bit `i` to bit `2 * i`.
fn spread(number: u32) -> u64 {
    let mut bits = u64::from(number);
    for (shift, mask) in [
        (16, 0x0000_ffff_0000_ffff),
        (8, 0x00ff_00ff_00ff_00ff),
        (4, 0x0f0f_0f0f_0f0f_0f0f),
        (2, 0x3333_3333_3333_3333),
        (1, 0x5555_5555_5555_5555),
    ] {
        bits = (bits | bits << shift) & mask;
    }
    bits
}

/// Extracts the even bits. This is the inverse of `spread`.
fn even_bits(bits: u64) -> u32 {
    let mut bits = bits & 0x5555_5555_5555_5555;
    for (shift, mask) in [
        (1, 0x3333_3333_3333_3333),
        (2, 0x0f0f_0f0f_0f0f_0f0f),
        (4, 0x00ff_00ff_00ff_00ff),
        (8, 0x0000_ffff_0000_ffff),
        (16, 0x0000_0000_ffff_ffff),
    ] {
        bits = (bits | bits >> shift) & mask;
    }
    bits as u32
}

/// The shape of a search area, with dimensions in metres.
#[derive(Clone, Debug, PartialEq)]
pub enum Shape {
    Circle {
        radius: f64,
    },
    Box {
        width: f64,
        height: f64,
    },
    /// A closed polygon with its vertices in order. Its edges are straight lines in longitude and latitude.
    Polygon {
        corners: Vec<Point>,
    },
}

/// A search area, which is a shape around a centre.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Area<'a> {
    pub centre: Point,
    pub shape: &'a Shape,
}

impl Area<'_> {
    /// Returns a point's distance from the centre in metres, or None if the point is outside the area.
    pub fn distance_within(self, place: Point) -> Option<f64> {
        match *self.shape {
            Shape::Circle { radius } => {
                let distance = self.centre.distance(place);
                (distance <= radius).then_some(distance)
            }
            Shape::Box { width, height } => {
                if place.distance_north(self.centre) > height / 2.0 {
                    return None;
                }
                let beside = Point { longitude: self.centre.longitude, ..place };
                if place.distance(beside) > width / 2.0 {
                    return None;
                }
                Some(self.centre.distance(place))
            }
            Shape::Polygon { ref corners } => {
                is_within(place, corners).then(|| self.centre.distance(place))
            }
        }
    }

    /// Returns the approximate bounding box, as ranges of longitude and latitude.
    fn bounds(self) -> (Range, Range) {
        let (half_width, half_height) = match *self.shape {
            Shape::Circle { radius } => (radius, radius),
            Shape::Box { width, height } => (width / 2.0, height / 2.0),
            Shape::Polygon { ref corners } => {
                return (
                    Range::around(corners.iter().map(|corner| corner.longitude)),
                    Range::around(corners.iter().map(|corner| corner.latitude)),
                );
            }
        };
        let Point { longitude, latitude } = self.centre;
        let north = half_height / EARTH_RADIUS / RADIANS_PER_DEGREE;
        // The width is computed at the edge nearer to a pole, where a degree of longitude is shortest.
        let edge = if latitude < 0.0 { latitude - north } else { latitude + north };
        let east =
            half_width / EARTH_RADIUS / (edge * RADIANS_PER_DEGREE).cos() / RADIANS_PER_DEGREE;
        (
            Range { min: longitude - east, max: longitude + east },
            Range { min: latitude - north, max: latitude + north },
        )
    }

    /// Estimates the bits per coordinate at which 3 by 3 cells cover the area, from the radius of its bounding circle.
    fn step(self) -> u8 {
        let mut radius = match *self.shape {
            Shape::Circle { radius } => radius,
            Shape::Box { width, height } => {
                ((width / 2.0) * (width / 2.0) + (height / 2.0) * (height / 2.0)).sqrt()
            }
            Shape::Polygon { .. } => return self.step_of_polygon(),
        };
        if radius == 0.0 {
            return STEP_MAX;
        }
        let mut step = -1;
        while radius < MERCATOR_MAX && step < i32::from(STEP_MAX) + 2 {
            radius *= 2.0;
            step += 1;
        }
        for narrow in NARROW_LATITUDES {
            step -= i32::from(self.centre.latitude.abs() > narrow);
        }
        step.clamp(1, i32::from(STEP_MAX)) as u8
    }

    /// Computes `step` for a polygon. It uses degrees, because a polygon may extend around a pole, where metres are
    /// misleading.
    fn step_of_polygon(self) -> u8 {
        let (longitudes, latitudes) = self.bounds();
        let middle = self.clamped_centre();
        let fits = |step: &u8| {
            let cells = (1_u64 << step) as f64;
            longitudes.reach(middle.longitude) <= LONGITUDES.width() / cells
                && latitudes.reach(middle.latitude) <= LATITUDES.width() / cells
        };
        // Step 1 always works, because the map then has four cells that are all neighbours.
        (2..=STEP_MAX).rev().find(fits).unwrap_or(1)
    }

    /// Returns the centre, clamped to the bounding box. A polygon's centroid may lie outside that box.
    fn clamped_centre(self) -> Point {
        match self.shape {
            Shape::Circle { .. } | Shape::Box { .. } => self.centre,
            Shape::Polygon { .. } => {
                let (longitudes, latitudes) = self.bounds();
                let Point { longitude, latitude } = self.centre;
                Point {
                    longitude: longitude.clamp(longitudes.min, longitudes.max),
                    latitude: latitude.clamp(latitudes.min, latitudes.max),
                }
            }
        }
    }

    /// Returns the cells to search, in Redis's order: the centre's cell, and then the neighbours that the area may
    /// overlap.
    pub fn cells(self) -> impl Iterator<Item = Cell> {
        let (longitudes, latitudes) = self.bounds();
        let middle = self.clamped_centre();
        let mut cell = Cell::of(middle, self.step());
        let falls_short = cell.neighbour(0, 1).latitudes().max < latitudes.max
            || cell.neighbour(0, -1).latitudes().min > latitudes.min
            || cell.neighbour(1, 0).longitudes().max < longitudes.max
            || cell.neighbour(-1, 0).longitudes().min > longitudes.min;
        if cell.step > 1 && falls_short {
            cell = Cell::of(middle, cell.step - 1);
        }
        // If the cell extends beyond the area on one side, its neighbours on that side need no search.
        let useless = |east: i32, north: i32| {
            (north < 0 && cell.latitudes().min < latitudes.min)
                || (north > 0 && cell.latitudes().max > latitudes.max)
                || (east < 0 && cell.longitudes().min < longitudes.min)
                || (east > 0 && cell.longitudes().max > longitudes.max)
        };
        let mut cells: Vec<Cell> = Vec::with_capacity(AROUND.len());
        for (east, north) in AROUND {
            let neighbour = cell.neighbour(east, north);
            // With very coarse cells, the same cell can be the neighbour on both sides.
            let skipped = cell.step >= 2 && useless(east, north);
            if !skipped && !cells.contains(&neighbour) {
                cells.push(neighbour);
            }
        }
        cells.into_iter()
    }
}

/// Whether a point is inside a polygon, which is true if an eastward ray from it crosses an odd number of edges.
fn is_within(place: Point, corners: &[Point]) -> bool {
    let mut within = false;
    let mut from = corners[corners.len() - 1];
    for &to in corners {
        if (from.latitude > place.latitude) != (to.latitude > place.latitude) {
            let share = (place.latitude - from.latitude) / (to.latitude - from.latitude);
            let crossing = from.longitude + share * (to.longitude - from.longitude);
            within ^= place.longitude < crossing;
        }
        from = to;
    }
    within
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bits_are_interleaved_and_taken_apart() {
        assert_eq!(spread(0b1011), 0b0100_0101);
        assert_eq!(spread(u32::MAX), 0x5555_5555_5555_5555);
        let mut rng = fastrand::Rng::with_seed(1);
        for _ in 0..1000 {
            let number = rng.u32(..);
            assert_eq!(even_bits(spread(number)), number);
        }
    }

    #[test]
    fn a_point_round_trips_within_a_metre() {
        let mut rng = fastrand::Rng::with_seed(2);
        for _ in 0..1000 {
            let place =
                Point { longitude: rng.f64() * 360.0 - 180.0, latitude: rng.f64() * 170.0 - 85.0 };
            assert!(place.distance(Point::of_score(place.score())) < 1.0, "{place:?}");
        }
    }

    /// Every point in an area is in one of its cells, if the area crosses neither a pole nor the date line.
    #[test]
    fn cells_cover_the_area() {
        let mut rng = fastrand::Rng::with_seed(3);
        let mut within = 0;
        for _ in 0..20_000 {
            let centre = Point { longitude: rng.f64() * 100.0, latitude: rng.f64() * 130.0 - 65.0 };
            let extent = 10f64.powf(rng.f64() * 5.0 + 1.0);
            let degrees = extent / 111_000.0;
            let beside = |rng: &mut fastrand::Rng| Point {
                longitude: centre.longitude + (rng.f64() - 0.5) * 2.0 * degrees,
                latitude: (centre.latitude + (rng.f64() - 0.5) * 2.0 * degrees).clamp(-85.0, 85.0),
            };
            let shape = match rng.u8(..3) {
                0 => Shape::Circle { radius: extent },
                1 => Shape::Box { width: extent, height: extent * rng.f64() },
                _ => Shape::Polygon {
                    corners: (0..rng.u8(3..8)).map(|_| beside(&mut rng)).collect(),
                },
            };
            let centre = match &shape {
                Shape::Polygon { corners } => Point::centroid_of(corners),
                Shape::Circle { .. } | Shape::Box { .. } => centre,
            };
            let area = Area { centre, shape: &shape };
            let place = beside(&mut rng);
            if place.is_valid() && area.distance_within(place).is_some() {
                within += 1;
                let score = place.score();
                let found = area.cells().any(|cell| {
                    let (first, behind) = cell.scores();
                    (first..behind).contains(&score)
                });
                assert!(found, "{area:?} {place:?}");
            }
        }
        assert!(within > 5_000, "{within}");
    }

    /// The centroid of vertices that are spread over the map can be anywhere, even at a pole.
    #[test]
    fn cells_cover_polygons_of_any_extent() {
        let mut rng = fastrand::Rng::with_seed(4);
        let anywhere = |rng: &mut fastrand::Rng| Point {
            longitude: rng.f64() * 360.0 - 180.0,
            latitude: rng.f64() * 170.0 - 85.0,
        };
        let mut within = 0;
        for _ in 0..5_000 {
            let corners: Vec<Point> = (0..rng.u8(3..8)).map(|_| anywhere(&mut rng)).collect();
            let (centre, shape) = (Point::centroid_of(&corners), Shape::Polygon { corners });
            let area = Area { centre, shape: &shape };
            let place = anywhere(&mut rng);
            if area.distance_within(place).is_some() {
                within += 1;
                let score = place.score();
                let holds = |cell: Cell| (cell.scores().0..cell.scores().1).contains(&score);
                assert!(area.cells().any(holds), "{area:?} {place:?}");
            }
        }
        assert!(within > 500, "{within}");
    }
}
