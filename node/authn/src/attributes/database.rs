//! Attributes from a PostgreSQL or MariaDB database, with one query for each look-up.

use std::sync::Arc;
use std::time::Duration;

use castor_proto::ticket::Principal;
use deadpool::managed::{self, PoolError};
use prometheus::core::Collector;
use serde_json::Value;
use sqlx::mysql::MySqlRow;
use sqlx::{AssertSqlSafe, Column as _, Executor as _, Row as _, TypeInfo as _, ValueRef as _};
use tokio::time::timeout;

use super::connections::{
    Connection, Connections, Counters, DatabaseAddress, Maker, database_message,
};
use super::query::{Dialect, Query};
use super::{Attributes, merge};
use crate::ldap::shown;
use castor_config::{DatabaseSettings, Merge};

/// Most rows for one user.
pub(crate) const ROWS_MAX: usize = 1_000;

/// What a source has about a user.
#[derive(Clone, Debug, Default)]
pub(super) struct Answer {
    pub(super) attributes: Attributes,
    /// Whether the source may have more.
    pub(super) is_truncated: bool,
}

/// PostgreSQL turns every column into text, and numbers keep their notation. The line break is needed because the
/// configured query may end with a comment.
const POSTGRES: [&str; 2] = [
    "SELECT (SELECT jsonb_object_agg(key, CASE jsonb_typeof(value) WHEN 'number' THEN to_jsonb(value #>> '{}') \
     ELSE value END) FROM jsonb_each(to_jsonb(castor_row)))::text FROM (",
    "\n) AS castor_row LIMIT ",
];
const MYSQL: [&str; 2] = ["SELECT * FROM (", "\n) AS castor_row LIMIT "];

/// A database and its query.
#[derive(Debug)]
pub(crate) struct Database {
    pool: managed::Pool<Maker>,
    counters: Arc<Counters>,
    query: Query,
    /// If each row has one attribute: the columns with its name and its value.
    columns: Option<(String, String)>,
    answer_time: Duration,
}

impl Database {
    /// Reads the settings without connecting.
    pub(crate) fn open(settings: &DatabaseSettings<'_>) -> Result<Self, String> {
        let place = DatabaseAddress::of(settings)?;
        let (dialect, [before, after]) = match &place {
            DatabaseAddress::Postgres(_) => (Dialect::Postgres, POSTGRES),
            DatabaseAddress::MySql(_) => (Dialect::MySql, MYSQL),
        };
        let query = Query::parse(settings.query, dialect);
        let mut query = query.map_err(|says| format!("query: {says}"))?;
        query.sql = format!("{before}{}{after}{ROWS_MAX}", query.sql);
        let answer_time = settings.answer_time;
        let maker = Maker::new(place, settings.tls, answer_time);
        let counters = maker.counters();
        let pool = managed::Pool::builder(maker)
            .max_size(settings.connections as usize)
            .wait_timeout(Some(answer_time))
            .runtime(deadpool::Runtime::Tokio1)
            .build();
        Ok(Self {
            pool: pool.map_err(|error| error.to_string())?,
            counters,
            query,
            columns: None,
            answer_time,
        })
    }

    /// Reads each row as one attribute, with its name and value in these columns.
    pub(super) fn with_pairs(self, columns: Option<(String, String)>) -> Self {
        Self { columns, ..self }
    }

    /// The metrics of its connections.
    pub(crate) fn connections(&self, name: &str) -> Box<dyn Collector> {
        Box::new(Connections::of(
            name,
            self.pool.clone(),
            Arc::clone(&self.counters),
        ))
    }

    /// An attribute that the query needs and the user does not have.
    pub(crate) fn lacks(&self, person: &Principal) -> Option<&str> {
        self.query.lacks(person)
    }

    /// The parameters for a user; `None` if one of them is missing.
    pub(crate) fn values(&self, person: &Principal) -> Option<Vec<String>> {
        self.query.values(person)
    }

    /// The attributes of the user with these parameters.
    pub(super) async fn ask(self: &Arc<Self>, values: &[String]) -> Result<Answer, String> {
        let rows = self.fetch(values).await?;
        let is_truncated = rows.len() >= ROWS_MAX;
        Ok(Answer {
            attributes: self.collected(rows)?,
            is_truncated,
        })
    }

    /// The rows for these parameters, at most [`ROWS_MAX`].
    pub(crate) async fn fetch(
        self: &Arc<Self>,
        values: &[String],
    ) -> Result<Vec<Attributes>, String> {
        let (database, values) = (Arc::clone(self), values.to_vec());
        // Goes on after the request has ended, because a connection in the middle of an answer cannot be used again.
        let asked = tokio::spawn(async move { database.rows(&values).await });
        asked.await.map_err(|error| error.to_string())?
    }

    async fn rows(&self, values: &[String]) -> Result<Vec<Attributes>, String> {
        let server = self.pool.manager().server();
        let late = || format!("{server}: no answer within {:?}", self.answer_time);
        let mut connection = match timeout(self.answer_time, self.pool.get()).await {
            Ok(Ok(connection)) => connection,
            Ok(Err(PoolError::Backend(error))) => return Err(format!("{server}: {error}")),
            Ok(Err(_)) => {
                self.counters.count_timeout();
                return Err(format!(
                    "{server}: all connections are in use: raise connections, or find out why the database is slow"
                ));
            }
            Err(_) => return Err(late()),
        };
        let rows = timeout(self.answer_time, self.on(&mut connection, values)).await;
        if !matches!(rows, Ok(Ok(_))) {
            // The answer may still arrive, or a transaction be open, so the connection cannot be used again.
            drop(managed::Object::take(connection));
        }
        match rows {
            Ok(rows) => rows.map_err(|error| format!("{server}: {error}")),
            Err(_) => Err(late()),
        }
    }

    async fn on(
        &self,
        connection: &mut Connection,
        values: &[String],
    ) -> Result<Vec<Attributes>, String> {
        let sql = AssertSqlSafe(self.query.sql.clone());
        let told = |error: sqlx::Error| database_message(&error);
        match connection {
            Connection::Postgres(connection) => {
                // A pooler such as PgBouncer may give each transaction another connection to the database. So the limit for
                // the query belongs to the transaction, and the prepared statement has no name.
                let limit = self.answer_time.as_millis();
                let begin = format!("BEGIN; SET LOCAL statement_timeout = {limit}");
                let begun = connection.execute(AssertSqlSafe(begin)).await;
                begun.map_err(told)?;
                let mut query = sqlx::query(sql).persistent(false);
                for value in values {
                    query = query.bind(value.as_str());
                }
                let rows = query.fetch_all(&mut **connection).await;
                let end = if rows.is_ok() { "COMMIT" } else { "ROLLBACK" };
                let ended = connection.execute(end).await;
                let rows = rows.map_err(told)?;
                ended.map_err(told)?;
                let texts = rows.iter().map(|row| row.try_get::<Option<&str>, _>(0));
                let texts: Vec<Option<&str>> = texts.collect::<Result<_, _>>().map_err(told)?;
                texts.into_iter().flatten().map(columns_of_json).collect()
            }
            Connection::MySql(connection) => {
                let mut query = sqlx::query(sql);
                for value in values {
                    query = query.bind(value.as_str());
                }
                let rows = query.fetch_all(&mut **connection).await.map_err(told)?;
                rows.iter().map(columns_of_row).collect()
            }
        }
    }

    /// The attributes of all rows, each value once.
    fn collected(&self, rows: Vec<Attributes>) -> Result<Attributes, String> {
        let mut all = Attributes::new();
        for row in rows {
            let row = match &self.columns {
                None => row,
                Some((name, value)) => pair(&row, name, value)?,
            };
            merge(&mut all, &row, Merge::Append);
        }
        Ok(all)
    }
}

/// The attribute of a row that has the name in one column and the value in another.
fn pair(row: &Attributes, name: &str, value: &str) -> Result<Attributes, String> {
    let column = |wanted: &str| {
        let mut row = row.iter();
        let found = row.find(|(name, _)| name.eq_ignore_ascii_case(wanted));
        let missing = || {
            format!("the query returns no column {wanted:?}: check name_column and value_column")
        };
        found.map(|(_, values)| values).ok_or_else(missing)
    };
    let (names, values) = (column(name)?, column(value)?);
    let named = names.first().map(|name| (name.clone(), values.clone()));
    Ok(named.into_iter().collect())
}

fn columns_of_json(text: &str) -> Result<Attributes, String> {
    let columns: serde_json::Map<String, Value> =
        serde_json::from_str(text).map_err(|error| error.to_string())?;
    let columns = columns.into_iter().map(|(name, value)| {
        let values = match value {
            Value::Array(values) => values.into_iter().filter_map(scalar).collect(),
            one => scalar(one).into_iter().collect(),
        };
        (name, values)
    });
    Ok(columns.collect())
}

fn scalar(value: Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text),
        other => Some(other.to_string()),
    }
}

fn columns_of_row(row: &MySqlRow) -> Result<Attributes, String> {
    let columns = row.columns().iter().enumerate().map(|(place, column)| {
        let name = column.name().to_owned();
        let told = |error: sqlx::Error| format!("column {name}: {error}");
        let raw = row.try_get_raw(place).map_err(told)?;
        if raw.is_null() {
            return Ok((name, Vec::new()));
        }
        let kind = raw.type_info();
        let text = match kind.name() {
            "FLOAT" => row
                .try_get::<f32, _>(place)
                .map(|number| number.to_string()),
            "DOUBLE" => row
                .try_get::<f64, _>(place)
                .map(|number| number.to_string()),
            "YEAR" => row
                .try_get_unchecked::<u16, _>(place)
                .map(|year| year.to_string()),
            kind if kind.ends_with("UNSIGNED") => {
                let number = row.try_get_unchecked::<u64, _>(place);
                number.map(|number| number.to_string())
            }
            kind if kind.ends_with("INT") || kind == "BOOLEAN" => {
                let number = row.try_get_unchecked::<i64, _>(place);
                number.map(|number| number.to_string())
            }
            "DATE" | "TIME" | "DATETIME" | "TIMESTAMP" | "BIT" | "GEOMETRY" | "VECTOR" => {
                return Err(format!(
                    "column {name} has type {}, not text: write CAST({name} AS CHAR) AS {name} in \
                     the query",
                    kind.name()
                ));
            }
            _ => {
                let bytes = row.try_get_unchecked::<&[u8], _>(place);
                bytes.map(|bytes| shown(bytes, false))
            }
        };
        let text = text.map_err(told)?;
        Ok((name, vec![text]))
    });
    columns.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_is_its_columns_or_one_attribute() {
        let row = r#"{"n": "unit", "v": ["a", null, "b"], "x": null, "pay": "12.50", "is": true}"#;
        let row = columns_of_json(row).unwrap();
        let values = |name: &str| {
            let found = row.iter().find(|(there, _)| there == name);
            found.map(|(_, values)| values.join(" ")).unwrap()
        };
        assert_eq!(
            [values("v"), values("x"), values("pay"), values("is")],
            ["a b", "", "12.50", "true"]
        );
        let both = vec!["a".to_owned(), "b".to_owned()];
        assert_eq!(pair(&row, "N", "V"), Ok(vec![("unit".to_owned(), both)]));
        assert!(pair(&row, "name", "v").unwrap_err().contains("no column"));
    }
}
