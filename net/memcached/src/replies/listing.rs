//! Writes the lines of a listing.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

use super::meta::put_field;
use super::report::Report;
use crate::listing::{Format, is_word};
use crate::{Host, put_all};

/// The bytes that memcached escapes in the keys of `lru_crawler metadump`.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

pub fn put_item(format: Format, key: &[u8], report: &Report, host: &Host<'_>, out: &mut Vec<u8>) {
    let expiry = report.ttl_seconds.map(|it| host.unix_seconds.saturating_add(it));
    match format {
        Format::CacheDump => {
            put_all(out, [b"ITEM ", key]);
            put_field(b" [", Some(report.value_bytes), out);
            put_field(b" b; ", Some(expiry.unwrap_or(0)), out);
            out.extend_from_slice(b" s]\r\n");
        }
        Format::MetaDump => {
            out.extend_from_slice(b"key=");
            out.extend(percent_encode(key, ESCAPED).flat_map(str::bytes));
            put_field(b" exp=", expiry, out);
            put_field(b" la=", Some(host.unix_seconds.saturating_sub(report.idle_seconds)), out);
            put_field(b" cas=", Some(report.cas(host.options)), out);
            put_all(out, [b" fetch=", if report.was_read { b"yes" } else { b"no" }]);
            put_field(b" cls=1 size=", Some(report.memory_bytes), out);
            put_field(b" flags=", Some(report.flags.into()), out);
            out.extend_from_slice(b" \n");
        }
        Format::MetaGets if is_word(key) => put_all(out, [b"mg ", key, b"\r\n"]),
        Format::MetaGets => put_all(out, [b"mg ", STANDARD.encode(key).as_bytes(), b" b\r\n"]),
    }
}
