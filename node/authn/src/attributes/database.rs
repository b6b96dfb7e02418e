//! Queries a PostgreSQL or MariaDB database, with one query per lookup.

use std::sync::Arc;
use std::time::Duration;

use deadpool::managed::{self, PoolError};
use prometheus::core::Collector;
use tokio::time::timeout;

use super::columns::{ColumnSelection, column_values};
use super::connections::{
    DatabaseAddress, DatabaseConnection, DatabasePoolMetrics, PoolCounters, SqlConnectionManager,
};
use super::errors::{DatabaseConfigError, DatabaseFetchError, SqlQueryError};
use super::query::{QueryTemplate, SqlDialect};
use super::{Attributes, merge, mysql};
use castor_config::{AttributeMergeStrategy, DatabaseSettings};
use castor_user::Account;

/// The limit per lookup.
pub(crate) const MAX_ROWS: usize = 1_000;

/// The attributes that a source has for a user.
#[derive(Clone, Debug, Default)]
pub(super) struct AttributeLookup {
    pub(super) attributes: Attributes,
    /// Whether values may be missing.
    pub(super) is_truncated: bool,
}

/// A connection pool and the query to run on it.
#[derive(Debug)]
pub(crate) struct SqlSource {
    pool: managed::Pool<SqlConnectionManager>,
    counters: Arc<PoolCounters>,
    query: QueryTemplate,
    /// The name column and the value column, if each row holds one attribute.
    name_value_columns: Option<(String, String)>,
    columns: ColumnSelection,
    timeout: Duration,
}

impl SqlSource {
    /// Creates the pool without connecting.
    pub(crate) fn open(
        settings: &DatabaseSettings<'_>,
        columns: ColumnSelection,
    ) -> Result<Self, DatabaseConfigError> {
        let address = DatabaseAddress::from_settings(settings)?;
        let dialect = match &address {
            DatabaseAddress::Postgres(_) => SqlDialect::Postgres,
            DatabaseAddress::MySql(_) => SqlDialect::MySql,
        };
        let query =
            QueryTemplate::parse(settings.query, dialect).map_err(DatabaseConfigError::Query)?;
        let timeout = settings.response_timeout;
        let manager = SqlConnectionManager::new(address, settings.tls, timeout);
        let counters = manager.counters();
        let pool = managed::Pool::builder(manager)
            .max_size(settings.max_connections as usize)
            .wait_timeout(Some(timeout))
            .runtime(deadpool::Runtime::Tokio1)
            .build();
        Ok(Self {
            pool: pool?,
            counters,
            query,
            name_value_columns: None,
            columns,
            timeout,
        })
    }

    /// Reads each row as one attribute, with its name and value in these columns.
    pub(super) fn with_name_value_columns(
        self,
        name_value_columns: Option<(String, String)>,
    ) -> Self {
        let columns = match name_value_columns.clone() {
            Some((name, value)) => ColumnSelection::Named(vec![name, value]),
            None => self.columns,
        };
        Self {
            name_value_columns,
            columns,
            ..self
        }
    }

    /// Returns whether the query is known to return every row that has the parameter in `column`.
    pub(crate) fn searches_by(&self, column: &str) -> bool {
        self.query.searches_by(column)
    }

    pub(crate) fn pool_metrics(&self, name: &str) -> Box<dyn Collector> {
        Box::new(DatabasePoolMetrics::new(
            name,
            self.pool.clone(),
            Arc::clone(&self.counters),
        ))
    }

    /// Returns an attribute that the query needs and the user lacks.
    pub(crate) fn missing_parameter(&self, user: &Account) -> Option<&str> {
        self.query.missing_parameter(user)
    }

    /// Returns the parameters of a query whose only placeholder is `{user}`.
    pub(crate) fn params_for_name(&self, name: &str) -> Vec<String> {
        self.query.params_for_name(name)
    }

    /// Returns the query parameters, or `None` if the user lacks an attribute that the query needs.
    pub(crate) fn params_for_user(&self, user: &Account) -> Option<Vec<String>> {
        self.query.params_for_user(user)
    }

    /// Runs the query and merges its rows into attributes.
    pub(super) async fn fetch_attributes(
        self: &Arc<Self>,
        params: &[String],
    ) -> Result<AttributeLookup, DatabaseFetchError> {
        match self.fetch(params).await {
            Ok(rows) => Ok(AttributeLookup {
                is_truncated: rows.len() >= MAX_ROWS,
                attributes: self.merge_rows(rows),
            }),
            Err(DatabaseFetchError::Unrepresentable) => Ok(AttributeLookup {
                attributes: Attributes::new(),
                // Another placeholder might have matched rows.
                is_truncated: params.len() > 1,
            }),
            Err(error) => Err(error),
        }
    }

    /// Runs the query and returns at most [`MAX_ROWS`] rows.
    pub(crate) async fn fetch(
        self: &Arc<Self>,
        params: &[String],
    ) -> Result<Vec<Attributes>, DatabaseFetchError> {
        let (database, params) = (Arc::clone(self), params.to_vec());
        // Spawn a task that outlives a canceled request, because a connection with a partly read
        // response cannot be reused.
        let task = tokio::spawn(async move { database.fetch_rows(&params).await });
        task.await?
    }

    async fn fetch_rows(&self, params: &[String]) -> Result<Vec<Attributes>, DatabaseFetchError> {
        let server = || self.pool.manager().server();
        let timed_out = || DatabaseFetchError::Timeout {
            server: server(),
            limit: self.timeout,
        };
        let mut connection = match timeout(self.timeout, self.pool.get()).await {
            Ok(Ok(connection)) => connection,
            Ok(Err(PoolError::Backend(cause))) => {
                return Err(DatabaseFetchError::Unreachable {
                    server: server(),
                    cause,
                });
            }
            Ok(Err(_)) => {
                self.counters.count_timeout();
                return Err(DatabaseFetchError::PoolExhausted { server: server() });
            }
            Err(_) => return Err(timed_out()),
        };
        let rows = timeout(self.timeout, self.run_query(&mut connection, params)).await;
        if matches!(rows, Err(_) | Ok(Err(SqlQueryError::Failed(_)))) {
            // Discard the connection, because the response may still arrive or a transaction may be
            // open.
            drop(managed::Object::take(connection));
        }
        let rows = rows
            .map_err(|_| timed_out())?
            .map_err(|error| match error {
                SqlQueryError::Unrepresentable => DatabaseFetchError::Unrepresentable,
                SqlQueryError::Failed(cause) => DatabaseFetchError::Failed {
                    server: server(),
                    cause,
                },
            })?;
        rows.iter().try_for_each(|row| self.columns.check(row))?;
        Ok(rows)
    }

    async fn run_query(
        &self,
        connection: &mut DatabaseConnection,
        params: &[String],
    ) -> Result<Vec<Attributes>, SqlQueryError> {
        let (sql, columns) = (&self.query.sql, &self.columns);
        match connection {
            DatabaseConnection::Postgres(session) => session.fetch(sql, params, columns).await,
            DatabaseConnection::MySql(connection) => {
                mysql::fetch(connection, sql, params, columns).await
            }
        }
    }

    /// Merges the rows, removing duplicate values.
    fn merge_rows(&self, rows: Vec<Attributes>) -> Attributes {
        let mut merged = Attributes::new();
        for row in rows {
            let row = match &self.name_value_columns {
                None => row,
                Some((name, value)) => column_values(&row, name)
                    .iter()
                    .map(|name| (name.clone(), column_values(&row, value).to_vec()))
                    .collect(),
            };
            merge(&mut merged, &row, AttributeMergeStrategy::Append);
        }
        merged
    }
}
