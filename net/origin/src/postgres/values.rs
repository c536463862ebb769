//! This module converts between the cache's byte strings and SQL types.

use std::error::Error;
use std::fmt;

use bytes::{Bytes, BytesMut};
use tokio_postgres::types::{Format, FromSql, IsNull, Kind, ToSql, Type, to_sql_checked};

type Converted<T> = Result<T, Box<dyn Error + Sync + Send>>;

/// The binary format of `jsonb` is this version number and then the text.
const JSONB_VERSION: u8 = 1;

/// A parameter of any type. The server parses it as it would a literal, except that `bytea` takes the bytes unchanged.
pub struct Parameter<'a>(pub Option<&'a [u8]>);

impl Parameter<'_> {
    /// Whether it matters that the type is known. As text, `bytea` takes other ASCII bytes unchanged too.
    pub fn depends_on_type(&self) -> bool {
        self.0
            .is_some_and(|bytes| !bytes.is_ascii() || bytes.contains(&0) || bytes.contains(&b'\\'))
    }
}

/// The driver logs parameters at the debug level, and values do not belong in the log.
impl fmt::Debug for Parameter<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} bytes", self.0.map_or(0, <[u8]>::len))
    }
}

impl ToSql for Parameter<'_> {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Converted<IsNull> {
        let Some(bytes) = self.0 else { return Ok(IsNull::Yes) };
        out.extend_from_slice(bytes);
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, mut sql_type: &Type) -> Format {
        while let Kind::Domain(base) = sql_type.kind() {
            sql_type = base;
        }
        if *sql_type == Type::BYTEA { Format::Binary } else { Format::Text }
    }

    to_sql_checked!();
}

/// A column as the cache stores it. The driver always asks for the binary format.
pub struct Value(pub Bytes);

impl FromSql<'_> for Value {
    fn from_sql(sql_type: &Type, raw: &[u8]) -> Converted<Self> {
        let is_verbatim = matches!(sql_type.kind(), Kind::Enum(_))
            || matches!(*sql_type, Type::BYTEA | Type::JSON | Type::XML);
        let bytes = match *sql_type {
            Type::INT2 => i16::from_sql(sql_type, raw)?.to_string().into(),
            Type::INT4 => i32::from_sql(sql_type, raw)?.to_string().into(),
            Type::INT8 => i64::from_sql(sql_type, raw)?.to_string().into(),
            Type::BOOL => bool::from_sql(sql_type, raw)?.to_string().into(),
            Type::JSONB => Bytes::copy_from_slice(
                raw.strip_prefix(&[JSONB_VERSION]).ok_or("the jsonb format is unknown")?,
            ),
            _ if is_verbatim => Bytes::copy_from_slice(raw),
            _ if <String as FromSql>::accepts(sql_type) => String::from_sql(sql_type, raw)?.into(),
            _ => Err(format!("the load statement returns {sql_type}; cast it with ::text"))?,
        };
        Ok(Self(bytes))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_become_text() {
        let read = |sql_type, raw: &[u8]| Value::from_sql(&sql_type, raw).map(|value| value.0);
        assert_eq!(read(Type::INT2, &[255, 254]).unwrap(), "-2");
        assert_eq!(read(Type::BOOL, &[1]).unwrap(), "true");
        assert_eq!(read(Type::JSONB, b"\x01[]").unwrap(), "[]");
        assert!(read(Type::JSONB, b"").is_err());
        assert!(read(Type::INT8, &[1]).is_err());
        assert!(read(Type::DATE, &[0; 4]).unwrap_err().to_string().contains("::text"));
    }
}
