//! Attributes from a PostgreSQL or MariaDB database, with one query for each look-up.

use std::sync::Arc;
use std::time::Duration;

use deadpool::managed::{self, PoolError};
use prometheus::core::Collector;
use tokio::time::timeout;

use super::columns::{Columns, values_of};
use super::connections::{Connection, Connections, Counters, DatabaseAddress, Maker};
use super::errors::{FetchError, OpenError, QueryError};
use super::query::{Dialect, Query};
use super::{Attributes, merge, mysql};
use castor_config::{DatabaseSettings, Merge};
use castor_user::Account;

/// Most rows for one user.
pub(crate) const ROWS_MAX: usize = 1_000;

/// What a source has about a user.
#[derive(Clone, Debug, Default)]
pub(super) struct Answer {
    pub(super) attributes: Attributes,
    /// Whether the source may have more.
    pub(super) is_truncated: bool,
}

/// A database and its query.
#[derive(Debug)]
pub(crate) struct Database {
    pool: managed::Pool<Maker>,
    counters: Arc<Counters>,
    query: Query,
    /// If each row has one attribute: the columns with its name and its value.
    pairs: Option<(String, String)>,
    columns: Columns,
    answer_time: Duration,
}

impl Database {
    /// Reads the settings without connecting.
    pub(crate) fn open(
        settings: &DatabaseSettings<'_>,
        columns: Columns,
    ) -> Result<Self, OpenError> {
        let place = DatabaseAddress::of(settings)?;
        let dialect = match &place {
            DatabaseAddress::Postgres(_) => Dialect::Postgres,
            DatabaseAddress::MySql(_) => Dialect::MySql,
        };
        let query = Query::parse(settings.query, dialect).map_err(OpenError::Query)?;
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
            pairs: None,
            columns,
            answer_time,
        })
    }

    /// Reads each row as one attribute, with its name and value in these columns.
    pub(super) fn with_pairs(self, pairs: Option<(String, String)>) -> Self {
        let columns = match pairs.clone() {
            Some((name, value)) => Columns::Named(vec![name, value]),
            None => self.columns,
        };
        Self {
            pairs,
            columns,
            ..self
        }
    }

    /// Whether the query is known to return every row that has the parameter in `column`.
    pub(crate) fn searches_by(&self, column: &str) -> bool {
        self.query.searches_by(column)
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
    pub(crate) fn lacks(&self, person: &Account) -> Option<&str> {
        self.query.lacks(person)
    }

    /// The parameters of a query whose only placeholder is `{user}`.
    pub(crate) fn values_for_name(&self, name: &str) -> Vec<String> {
        self.query.values_for_name(name)
    }

    /// The parameters for a user; `None` if one of them is missing.
    pub(crate) fn values(&self, person: &Account) -> Option<Vec<String>> {
        self.query.values(person)
    }

    /// The attributes of the user with these parameters.
    pub(super) async fn ask(self: &Arc<Self>, values: &[String]) -> Result<Answer, FetchError> {
        match self.fetch(values).await {
            Ok(rows) => Ok(Answer {
                is_truncated: rows.len() >= ROWS_MAX,
                attributes: self.merge_rows(rows),
            }),
            Err(FetchError::Unrepresentable) => Ok(Answer {
                attributes: Attributes::new(),
                // Another placeholder might have matched rows.
                is_truncated: values.len() > 1,
            }),
            Err(error) => Err(error),
        }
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
        let rows = timeout(self.answer_time, self.run(&mut connection, values)).await;
        if matches!(rows, Err(_) | Ok(Err(QueryError::Failed(_)))) {
            // The answer may still arrive, or a transaction be open, so the connection cannot be used again.
            drop(managed::Object::take(connection));
        }
        let rows = rows.map_err(|_| late())?.map_err(|error| match error {
            QueryError::Unrepresentable => FetchError::Unrepresentable,
            QueryError::Failed(cause) => FetchError::Failed {
                server: server(),
                cause,
            },
        })?;
        rows.iter().try_for_each(|row| self.columns.check(row))?;
        Ok(rows)
    }

    async fn run(
        &self,
        connection: &mut Connection,
        values: &[String],
    ) -> Result<Vec<Attributes>, QueryError> {
        let (sql, columns) = (&self.query.sql, &self.columns);
        match connection {
            Connection::Postgres(session) => session.fetch(sql, values, columns).await,
            Connection::MySql(connection) => mysql::fetch(connection, sql, values, columns).await,
        }
    }

    /// The attributes of all rows, each value once.
    fn merge_rows(&self, rows: Vec<Attributes>) -> Attributes {
        let mut all = Attributes::new();
        for row in rows {
            let row = match &self.pairs {
                None => row,
                Some((name, value)) => values_of(&row, name)
                    .iter()
                    .map(|name| (name.clone(), values_of(&row, value).to_vec()))
                    .collect(),
            };
            merge(&mut all, &row, Merge::Append);
        }
        all
    }
}
