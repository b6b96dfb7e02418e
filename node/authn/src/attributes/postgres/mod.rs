//! Runs a query in PostgreSQL, and reads its rows as text.
//!
//! A pooler such as PgBouncer may run each transaction on a different server connection. All
//! settings are therefore transaction-local, and prepared statements are unnamed.

mod authentication;
mod defaults;

use std::time::Duration;

use serde_json::Value;
use serde_json::value::RawValue;
use sqlx::postgres::{PgConnectOptions, PgRow};
use sqlx::{
    AssertSqlSafe, ConnectOptions as _, Connection as _, Executor as _, PgConnection, Row as _,
};

use super::Attributes;
use super::columns::ColumnSelection;
use super::database::MAX_ROWS;
use super::errors::{SqlQueryError, is_data_error};
use defaults::SessionDefaults;

/// A connection and the settings of its transactions.
#[derive(Debug)]
pub(super) struct PostgresSession {
    connection: PgConnection,
    /// The commands that start a transaction.
    begin_sql: String,
}

impl PostgresSession {
    /// Connects, sets a server-side query timeout, and restores the settings that the driver
    /// overrides.
    pub(super) async fn connect(
        options: &PgConnectOptions,
        timeout: Duration,
    ) -> Result<Self, sqlx::Error> {
        let defaults = SessionDefaults::fetch(options).await;
        // If both attempts fail, the driver's error is the more precise one.
        let connection = options.connect().await?;
        let defaults = defaults?;

        let begin_sql = format!(
            "BEGIN; SET LOCAL statement_timeout = {}; SET LOCAL timezone = {}; SET LOCAL datestyle = {}",
            timeout.as_millis(),
            quote_literal(&defaults.time_zone),
            quote_literal(&defaults.date_style),
        );
        Ok(Self {
            connection,
            begin_sql,
        })
    }

    pub(super) async fn ping(&mut self) -> Result<(), sqlx::Error> {
        self.connection.ping().await
    }

    /// Returns at most [`MAX_ROWS`] rows. After [`SqlQueryError::Failed`], a transaction may be open.
    pub(super) async fn fetch(
        &mut self,
        sql: &str,
        values: &[String],
        columns: &ColumnSelection,
    ) -> Result<Vec<Attributes>, SqlQueryError> {
        let values: Vec<_> = values.iter().map(|value| Some(value.as_str())).collect();
        self.begin().await?;
        let names = match self.list_columns(sql, &values).await {
            Err(error) if is_data_error(&error) => {
                // No row was read, so the cause is a parameter, unless the query also fails without them.
                self.connection.execute("ROLLBACK").await?;
                self.begin().await?;
                self.list_columns(sql, &vec![None; values.len()]).await?;
                self.connection.execute("ROLLBACK").await?;
                return Err(SqlQueryError::Unrepresentable);
            }
            names => names?,
        };
        let rows = self.select(sql, &values, names, columns).await?;
        self.commit().await?;
        Ok(rows)
    }

    /// Runs a query with the columns `names` in the open transaction.
    pub(super) async fn select(
        &mut self,
        sql: &str,
        values: &[Option<&str>],
        names: Vec<String>,
        columns: &ColumnSelection,
    ) -> Result<Vec<Attributes>, sqlx::Error> {
        let aliases: Vec<_> = (0..names.len()).map(|index| format!("c{index}")).collect();
        let (names, selected): (Vec<_>, Vec<_>) = names
            .into_iter()
            .zip(&aliases)
            .filter(|(name, _)| columns.contains(name))
            .map(|(name, alias)| (name, select_as_json(alias)))
            .unzip();
        // The line break ends a comment at the end of the query.
        let sql = format!(
            "SELECT {} FROM (SELECT * FROM ({sql}\n) AS castor_query LIMIT {MAX_ROWS}) AS castor_row({})",
            selected.join(", "),
            aliases.join(", ")
        );
        let rows = self.run(&sql, values).await?;
        rows.iter()
            .map(|row| read_row(row, &names, columns))
            .collect()
    }

    /// Starts a transaction, runs a statement, and returns the number of rows that it matched.
    pub(super) async fn begin_update(
        &mut self,
        sql: &str,
        values: &[Option<&str>],
    ) -> Result<u64, sqlx::Error> {
        self.begin().await?;
        let mut query = sqlx::query(AssertSqlSafe(sql.to_owned())).persistent(false);
        for value in values {
            query = query.bind(*value);
        }
        Ok(query.execute(&mut self.connection).await?.rows_affected())
    }

    pub(super) async fn commit(&mut self) -> Result<(), sqlx::Error> {
        self.connection.execute("COMMIT").await.map(drop)
    }

    async fn begin(&mut self) -> Result<(), sqlx::Error> {
        let begin = AssertSqlSafe(self.begin_sql.clone());
        self.connection.execute(begin).await.map(drop)
    }

    /// Lists the names of the query's columns, including duplicates. PostgreSQL casts the parameters, but reads no row.
    pub(super) async fn list_columns(
        &mut self,
        sql: &str,
        values: &[Option<&str>],
    ) -> Result<Vec<String>, sqlx::Error> {
        let sql = format!(
            "SELECT json_object_keys(to_json(castor_row)) FROM (SELECT castor_empty.* FROM (SELECT) AS castor_one \
             LEFT JOIN (SELECT * FROM ({sql}\n) AS castor_query LIMIT 0) AS castor_empty ON true) AS castor_row"
        );
        let rows = self.run(&sql, values).await?;
        rows.iter().map(|row| row.try_get(0)).collect()
    }

    async fn run(&mut self, sql: &str, values: &[Option<&str>]) -> Result<Vec<PgRow>, sqlx::Error> {
        let mut query = sqlx::query(AssertSqlSafe(sql.to_owned())).persistent(false);
        for value in values {
            query = query.bind(*value);
        }
        query.fetch_all(&mut self.connection).await
    }
}

fn quote_literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', r"\\").replace('\'', "''"))
}

/// Selects two fields for a column: its value as JSON, and whether its type pads values.
fn select_as_json(column: &str) -> String {
    // `jsonb` normalizes a value, but rejects some escapes that `json` can hold. `coalesce` turns a domain into its base type.
    format!(
        r"CASE WHEN to_json({column})::text ~* $$\\u(0000|d[89a-f])$$ THEN to_json({column})::text
               ELSE to_jsonb({column})::text END,
          pg_typeof(coalesce({column}, NULL)) IN ('bpchar'::regtype, 'bpchar[]'::regtype)"
    )
}

fn read_row(
    row: &PgRow,
    names: &[String],
    selection: &ColumnSelection,
) -> Result<Attributes, sqlx::Error> {
    let columns = names.iter().enumerate().map(|(index, name)| {
        let json: Option<&str> = row.try_get(2 * index)?;
        let mut values = json.map(read_values).unwrap_or_default();
        if row.try_get::<bool, _>(2 * index + 1)? && !selection.keeps_padding(name) {
            for value in &mut values {
                value.truncate(value.trim_end_matches(' ').len());
            }
        }
        Ok((name.clone(), values))
    });
    columns.collect()
}

fn read_values(json: &str) -> Vec<String> {
    match serde_json::from_str::<Vec<&RawValue>>(json) {
        Ok(array) => array
            .iter()
            .filter_map(|item| read_value(item.get()))
            .collect(),
        Err(_) => read_value(json).into_iter().collect(),
    }
}

fn read_value(json: &str) -> Option<String> {
    match serde_json::from_str(json) {
        Ok(Value::Null) => None,
        Ok(Value::String(text)) => Some(text),
        // Parsing would round a number.
        Ok(Value::Number(_)) | Err(_) => Some(json.to_owned()),
        Ok(other) => Some(other.to_string()),
    }
}
