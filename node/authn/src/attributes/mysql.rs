//! Reads the rows of MySQL and MariaDB as text. Every type has a text, so no column of `SELECT *` fails a login.

use sqlx::mysql::MySqlRow;
use sqlx::{Column as _, Row as _, TypeInfo as _, ValueRef as _};

use super::Attributes;
use crate::ldap::shown;

/// The columns of a row. `NULL` and the zero date have no value.
pub(super) fn read_row(row: &MySqlRow) -> Result<Attributes, sqlx::Error> {
    let columns = row.columns().iter().enumerate().map(|(place, column)| {
        let values = read_column(row, place)?.into_iter().collect();
        Ok((column.name().to_owned(), values))
    });
    columns.collect()
}

fn read_column(row: &MySqlRow, place: usize) -> Result<Option<String>, sqlx::Error> {
    let raw = row.try_get_raw(place)?;
    if raw.is_null() {
        return Ok(None);
    }
    let bytes = row.try_get_unchecked::<&[u8], _>(place)?;
    Ok(Some(match raw.type_info().name() {
        "FLOAT" => row.try_get::<f32, _>(place)?.to_string(),
        "DOUBLE" => row.try_get::<f64, _>(place)?.to_string(),
        "YEAR" => row.try_get_unchecked::<u16, _>(place)?.to_string(),
        kind if kind.ends_with("UNSIGNED") => row.try_get_unchecked::<u64, _>(place)?.to_string(),
        kind if kind.ends_with("INT") || kind == "BOOLEAN" => {
            row.try_get_unchecked::<i64, _>(place)?.to_string()
        }
        "BIT" => bytes
            .iter()
            .fold(0_u64, |bits, byte| (bits << 8) | u64::from(*byte))
            .to_string(),
        "DATE" => format_date(pad(bytes)),
        "DATETIME" | "TIMESTAMP" => format_date_time(pad(bytes)),
        "TIME" => format_time(pad(bytes)),
        "GEOMETRY" | "VECTOR" => shown(bytes, true),
        _ => shown(bytes, false),
    }))
}

/// The fields of a date or time. The binary protocol sends their length first, and omits zeros at the end.
fn pad<const N: usize>(bytes: &[u8]) -> [u8; N] {
    std::array::from_fn(|at| bytes.get(at + 1).copied().unwrap_or_default())
}

fn format_date([low, high, month, day]: [u8; 4]) -> String {
    format!("{:04}-{month:02}-{day:02}", u16::from_le_bytes([low, high]))
}

fn format_date_time([low, high, month, day, hour, rest @ ..]: [u8; 11]) -> String {
    let date = format_date([low, high, month, day]);
    format!("{date} {hour:02}:{}", format_minutes(rest))
}

fn format_time([is_negative, a, b, c, d, hour, rest @ ..]: [u8; 12]) -> String {
    let sign = if is_negative == 0 { "" } else { "-" };
    let hours = u64::from(u32::from_le_bytes([a, b, c, d])) * 24 + u64::from(hour);
    format!("{sign}{hours:02}:{}", format_minutes(rest))
}

fn format_minutes([minute, second, micros @ ..]: [u8; 6]) -> String {
    match u32::from_le_bytes(micros) {
        0 => format!("{minute:02}:{second:02}"),
        micros => format!("{minute:02}:{second:02}.{micros:06}"),
    }
}
