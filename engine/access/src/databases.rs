//! Keeps the databases that a selector allows.

use std::num::IntErrorKind;

use ringlane_base::Database;

use crate::error::Cause;

#[derive(Clone, PartialEq, Eq)]
pub enum Databases {
    All,
    /// Sorted. As in Valkey, they need not exist.
    Only(Vec<i32>),
}

impl Databases {
    /// Reads what follows `db=`.
    pub fn parse(list: &[u8]) -> Result<Self, Cause> {
        let list = str::from_utf8(list).map_err(|_| Cause::Syntax)?;
        let mut numbers = list.split(',').map(number).collect::<Result<Vec<_>, _>>()?;
        numbers.sort_unstable();
        numbers.dedup();
        Ok(Self::Only(numbers))
    }

    pub fn allows(&self, database: Database) -> bool {
        match self {
            Self::All => true,
            Self::Only(numbers) => numbers.binary_search(&database.0.into()).is_ok(),
        }
    }

    pub fn allows_all(&self) -> bool {
        *self == Self::All
    }

    pub fn allows_none(&self) -> bool {
        matches!(self, Self::Only(numbers) if numbers.is_empty())
    }

    pub fn describe(&self) -> Vec<u8> {
        match self {
            Self::All => b"alldbs".to_vec(),
            Self::Only(numbers) if numbers.is_empty() => Vec::new(),
            Self::Only(numbers) => {
                let numbers: Vec<_> = numbers.iter().map(i32::to_string).collect();
                format!("db={}", numbers.join(",")).into_bytes()
            }
        }
    }
}

fn number(text: &str) -> Result<i32, Cause> {
    match text.trim_ascii_start().parse::<i32>().as_ref().map_err(std::num::ParseIntError::kind) {
        Ok(&number) if number >= 0 => Ok(number),
        Ok(_) | Err(IntErrorKind::PosOverflow | IntErrorKind::NegOverflow) => {
            Err(Cause::DatabaseOutOfRange)
        }
        Err(_) => Err(Cause::Syntax),
    }
}
