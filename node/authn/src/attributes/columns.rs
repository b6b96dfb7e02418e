//! Selects the columns of a query that Castor reads. A missing or ambiguous column is an error,
//! because the user could otherwise bypass a deny rule on that attribute.

use super::Attributes;
use super::errors::DatabaseFetchError;

/// The columns that a source reads. Other columns are ignored, and cannot cause a login to fail.
#[derive(Debug)]
pub(crate) enum ColumnSelection {
    All,
    /// Names are compared case-insensitively, because databases may fold their case.
    Named(Vec<String>),
    /// Like `Named`, plus the column with the account id. The id keeps the padding of `char(n)`,
    /// because stored documents and `sub` values contain it.
    WithId {
        names: Vec<String>,
        id: String,
    },
}

impl ColumnSelection {
    pub(super) fn contains(&self, column: &str) -> bool {
        match self {
            Self::All => true,
            Self::Named(names) | Self::WithId { names, .. } => {
                names.iter().any(|name| name.eq_ignore_ascii_case(column))
            }
        }
    }

    pub(super) fn keeps_padding(&self, column: &str) -> bool {
        matches!(self, Self::WithId { id, .. } if id.eq_ignore_ascii_case(column))
    }

    /// Checks that a row has each column. Columns with the same name, such as the keys of a join, must agree.
    pub(super) fn check(&self, row: &Attributes) -> Result<(), DatabaseFetchError> {
        match self {
            Self::All => row
                .iter()
                .try_for_each(|(name, _)| check_column(row, name, str::eq)),
            Self::Named(names) | Self::WithId { names, .. } => names
                .iter()
                .try_for_each(|name| check_column(row, name, str::eq_ignore_ascii_case)),
        }
    }
}

/// Returns the values of a column in a checked row.
pub(crate) fn column_values<'a>(row: &'a Attributes, column: &str) -> &'a [String] {
    let entry = row
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(column));
    entry.map_or(&[], |(_, values)| values)
}

fn check_column(
    row: &Attributes,
    column: &str,
    is_same: fn(&str, &str) -> bool,
) -> Result<(), DatabaseFetchError> {
    let mut matches = row.iter().filter(|(name, _)| is_same(name, column));
    let (_, first) = matches
        .next()
        .ok_or_else(|| DatabaseFetchError::MissingColumn(column.to_owned()))?;
    if matches.any(|(_, values)| values != first) {
        return Err(DatabaseFetchError::AmbiguousColumn(column.to_owned()));
    }
    Ok(())
}
