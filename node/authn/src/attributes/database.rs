//! Attributes from a PostgreSQL or MariaDB database, with one query for each look-up.

use std::sync::Arc;
use std::time::Duration;

use castor_proto::ticket::Principal;
use deadpool::managed::{self, PoolError};
use prometheus::core::Collector;
use serde_json::Value;
use sqlx::{AssertSqlSafe, Executor as _, Row as _};
use tokio::time::timeout;

use super::connections::{Connection, Connections, Counters, DatabaseAddress, Maker};
use super::errors::{FetchError, OpenError};
use super::query::{Dialect, Query};
use super::{Attributes, merge, mysql};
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
    pub(crate) fn open(settings: &DatabaseSettings<'_>) -> Result<Self, OpenError> {
        let place = DatabaseAddress::of(settings)?;
        let (dialect, [before, after]) = match &place {
            DatabaseAddress::Postgres(_) => (Dialect::Postgres, POSTGRES),
            DatabaseAddress::MySql(_) => (Dialect::MySql, MYSQL),
        };
        let query = Query::parse(settings.query, dialect);
        let mut query = query.map_err(OpenError::Query)?;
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
            pool: pool?,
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
    pub(super) async fn ask(self: &Arc<Self>, values: &[String]) -> Result<Answer, FetchError> {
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
    ) -> Result<Vec<Attributes>, FetchError> {
        let (database, values) = (Arc::clone(self), values.to_vec());
        // Goes on after the request has ended, because a connection in the middle of an answer cannot be used again.
        let asked = tokio::spawn(async move { database.rows(&values).await });
        asked.await?
    }

    async fn rows(&self, values: &[String]) -> Result<Vec<Attributes>, FetchError> {
        let server = || self.pool.manager().server();
        let late = || FetchError::Late {
            server: server(),
            limit: self.answer_time,
        };
        let mut connection = match timeout(self.answer_time, self.pool.get()).await {
            Ok(Ok(connection)) => connection,
            Ok(Err(PoolError::Backend(cause))) => {
                return Err(FetchError::Unreachable {
                    server: server(),
                    cause,
                });
            }
            Ok(Err(_)) => {
                self.counters.count_timeout();
                return Err(FetchError::Busy { server: server() });
            }
            Err(_) => return Err(late()),
        };
        let rows = timeout(self.answer_time, self.on(&mut connection, values)).await;
        if !matches!(rows, Ok(Ok(_))) {
            // The answer may still arrive, or a transaction be open, so the connection cannot be used again.
            drop(managed::Object::take(connection));
        }
        match rows {
            Ok(rows) => rows.map_err(|cause| FetchError::Failed {
                server: server(),
                cause,
            }),
            Err(_) => Err(late()),
        }
    }

    async fn on(
        &self,
        connection: &mut Connection,
        values: &[String],
    ) -> Result<Vec<Attributes>, sqlx::Error> {
        let sql = AssertSqlSafe(self.query.sql.clone());
        match connection {
            Connection::Postgres(connection) => {
                // A pooler such as PgBouncer may give each transaction another connection to the database. So the limit for
                // the query belongs to the transaction, and the prepared statement has no name.
                let limit = self.answer_time.as_millis();
                let begin = format!("BEGIN; SET LOCAL statement_timeout = {limit}");
                connection.execute(AssertSqlSafe(begin)).await?;
                let mut query = sqlx::query(sql).persistent(false);
                for value in values {
                    query = query.bind(value.as_str());
                }
                let rows = query.fetch_all(&mut **connection).await;
                let end = if rows.is_ok() { "COMMIT" } else { "ROLLBACK" };
                let ended = connection.execute(end).await;
                let rows = rows?;
                ended?;
                let texts = rows.iter().map(|row| row.try_get::<Option<&str>, _>(0));
                let texts: Vec<Option<&str>> = texts.collect::<Result<_, _>>()?;
                texts.into_iter().flatten().map(columns_of_json).collect()
            }
            Connection::MySql(connection) => {
                let mut query = sqlx::query(sql);
                for value in values {
                    query = query.bind(value.as_str());
                }
                let rows = query.fetch_all(&mut **connection).await?;
                rows.iter().map(mysql::read_row).collect()
            }
        }
    }

    /// The attributes of all rows, each value once.
    fn collected(&self, rows: Vec<Attributes>) -> Result<Attributes, FetchError> {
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
fn pair(row: &Attributes, name: &str, value: &str) -> Result<Attributes, FetchError> {
    let column = |wanted: &str| {
        let mut row = row.iter();
        let found = row.find(|(name, _)| name.eq_ignore_ascii_case(wanted));
        let missing = || FetchError::NoPairColumn(wanted.to_owned());
        found.map(|(_, values)| values).ok_or_else(missing)
    };
    let (names, values) = (column(name)?, column(value)?);
    let named = names.first().map(|name| (name.clone(), values.clone()));
    Ok(named.into_iter().collect())
}

fn columns_of_json(text: &str) -> Result<Attributes, sqlx::Error> {
    let columns: serde_json::Map<String, Value> =
        serde_json::from_str(text).map_err(|error| sqlx::Error::Decode(error.into()))?;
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
        assert_eq!(pair(&row, "N", "V").unwrap(), [("unit".to_owned(), both)]);
        assert!(matches!(
            pair(&row, "name", "v"),
            Err(FetchError::NoPairColumn(_))
        ));
    }
}
