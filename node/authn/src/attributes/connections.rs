//! Opens, recycles and monitors pooled database connections.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::str::FromStr as _;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use castor_util::addresses;
use deadpool::managed::{self, Metrics, RecycleError, RecycleResult};
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{Gauge, Opts};
use sqlx::mysql::{MySqlConnectOptions, MySqlSslMode};
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use sqlx::{Connection as _, MySqlConnection};

use super::errors::{DatabaseConfigError, DatabaseConnectError, database_message};
use super::{mysql, postgres};
use crate::ldap::read_password_file;
use castor_config as config;
use castor_url::Url;
use castor_util::clock;

/// Firewalls silently drop idle connections.
const MAX_IDLE: Duration = Duration::from_secs(60);
/// An older connection may lead to a server that is no longer the primary.
const MAX_AGE: Duration = Duration::from_secs(60 * 60);

/// The address and credentials of a database.
#[derive(Clone)]
pub(super) enum DatabaseAddress {
    Postgres(Box<PgConnectOptions>),
    MySql(Box<MySqlConnectOptions>),
}

impl std::fmt::Debug for DatabaseAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The options contain the password.
        write!(f, "DatabaseAddress({})", self.server())
    }
}

impl DatabaseAddress {
    /// Parses the URL, and reads the password file and the CA file.
    pub(super) fn from_settings(
        settings: &config::DatabaseSettings<'_>,
    ) -> Result<Self, DatabaseConfigError> {
        let url = settings.url;
        let parts = Url::parse(url).ok_or(DatabaseConfigError::MalformedUrl)?;
        let (scheme, rest) = (parts.scheme(), parts.without_scheme());
        if !["postgresql", "postgres", "mysql", "mariadb"].contains(&scheme) {
            return Err(DatabaseConfigError::UnsupportedScheme);
        }
        // Search beyond the authority, because a password may contain a slash.
        let user_info = rest.split_once('@').map(|(user_info, _)| user_info);
        if user_info.is_some_and(|user_info| user_info.contains(':')) || rest.contains("password=")
        {
            return Err(DatabaseConfigError::PasswordInUrl);
        }
        if user_info.is_none_or(str::is_empty) {
            return Err(DatabaseConfigError::NoUser);
        }
        let password = match settings.password_file {
            Some(path) => {
                Some(read_password_file(path).map_err(DatabaseConfigError::PasswordFile)?)
            }
            None => None,
        };
        let ca_certs = settings.ca_file.map(read_ca_file).transpose()?;
        let (address, is_local) = match scheme {
            "postgresql" | "postgres" => {
                let mut options = PgConnectOptions::from_str(url)?;
                let is_local = is_local(options.get_host()) || options.get_socket().is_some();
                options = options
                    .application_name("castor")
                    // PgBouncer refuses connections with this parameter.
                    .extra_float_digits(None)
                    .ssl_mode(if settings.tls {
                        PgSslMode::VerifyFull
                    } else {
                        PgSslMode::Disable
                    });
                if let Some(password) = password {
                    options = options.password(&password);
                }
                if let Some(ca_certs) = ca_certs {
                    options = options.ssl_root_cert_from_pem(ca_certs);
                }
                (Self::Postgres(Box::new(options)), is_local)
            }
            _ => {
                let mut options = MySqlConnectOptions::from_str(url)?;
                let is_local = is_local(options.get_host()) || options.get_socket().is_some();
                // The driver's defaults would override the server's SQL mode and time zone.
                options = options.pipes_as_concat(false).no_engine_substitution(false);
                let is_zone = |pair: &str| {
                    matches!(pair.split_once('='), Some(("timezone" | "time-zone", _)))
                };
                if !rest.split(['?', '&']).any(is_zone) {
                    options = options.timezone(None);
                }
                options = options.charset("utf8mb4").ssl_mode(if settings.tls {
                    MySqlSslMode::VerifyIdentity
                } else {
                    MySqlSslMode::Disabled
                });
                if let Some(password) = password {
                    options = options.password(&password);
                }
                if let Some(ca_certs) = ca_certs {
                    options = options.ssl_ca_from_pem(ca_certs);
                }
                (Self::MySql(Box::new(options)), is_local)
            }
        };
        let allowed = (settings.tls || is_local).then_some(address);
        allowed.ok_or(DatabaseConfigError::RemoteWithoutTls)
    }

    /// Connects to the first IP address that responds. The certificate is still verified against
    /// the host name.
    async fn connect(&self, timeout: Duration) -> Result<DatabaseConnection, sqlx::Error> {
        let (host, port, is_socket) = match self {
            Self::Postgres(options) => {
                let is_socket =
                    options.get_socket().is_some() || options.get_host().starts_with('/');
                (options.get_host(), options.get_port(), is_socket)
            }
            Self::MySql(options) => {
                let is_socket = options.get_socket().is_some();
                (options.get_host(), options.get_port(), is_socket)
            }
        };
        if is_socket {
            return self.connect_to(None, timeout).await;
        }
        let host = host.trim_matches(['[', ']']);
        let resolved = tokio::net::lookup_host((host, port)).await?;
        let resolved: Vec<SocketAddr> = resolved.collect();
        let connect = |address: SocketAddr| async move {
            match self.connect_to(Some(address.ip()), timeout).await {
                Err(sqlx::Error::Io(error)) => Err(error),
                // Any other error is a response from the database, so do not try further addresses.
                result => Ok(result),
            }
        };
        let result: Result<_, io::Error> = addresses::race(&resolved, timeout, connect).await;
        result?
    }

    async fn connect_to(
        &self,
        address: Option<IpAddr>,
        timeout: Duration,
    ) -> Result<DatabaseConnection, sqlx::Error> {
        match self {
            Self::Postgres(options) => {
                let mut options = options.as_ref().clone();
                if let Some(address) = address {
                    options = options.hostaddr(address);
                }
                let connection = postgres::PostgresSession::connect(&options, timeout).await?;
                Ok(DatabaseConnection::Postgres(Box::new(connection)))
            }
            Self::MySql(options) => {
                let name = options.get_host().trim_matches(['[', ']']).to_owned();
                let mut options = options.as_ref().clone();
                if let Some(address) = address {
                    options = options.host(&address.to_string()).tls_sni_servername(&name);
                }
                let connection = mysql::connect(options, timeout).await?;
                Ok(DatabaseConnection::MySql(Box::new(connection)))
            }
        }
    }

    fn server(&self) -> String {
        match self {
            Self::Postgres(options) => format!("{}:{}", options.get_host(), options.get_port()),
            Self::MySql(options) => format!("{}:{}", options.get_host(), options.get_port()),
        }
    }
}

fn is_local(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    address.map_or(host == "localhost" || host.starts_with('/'), |address| {
        address.is_loopback()
    })
}

fn read_ca_file(path: &Path) -> Result<Vec<u8>, DatabaseConfigError> {
    let text = config::pem::read_certificate_text(path).map(String::into_bytes);
    text.map_err(|error| DatabaseConfigError::CaFile(path.to_owned(), error))
}

#[derive(Debug)]
pub(super) enum DatabaseConnection {
    Postgres(Box<postgres::PostgresSession>),
    MySql(Box<MySqlConnection>),
}

#[derive(Debug, Default)]
pub(super) struct PoolCounters {
    timeouts: AtomicU64,
    failures: AtomicU64,
}

impl PoolCounters {
    pub(super) fn count_timeout(&self) {
        self.timeouts.fetch_add(1, Relaxed);
    }
}

/// Creates and checks connections for the pool.
#[derive(Debug)]
pub(super) struct SqlConnectionManager {
    address: DatabaseAddress,
    uses_tls: bool,
    timeout: Duration,
    counters: Arc<PoolCounters>,
    /// When a ping last timed out. Connections that were opened before then are not reused.
    last_timeout: Mutex<Option<Instant>>,
}

impl SqlConnectionManager {
    pub(super) fn new(address: DatabaseAddress, uses_tls: bool, timeout: Duration) -> Self {
        Self {
            address,
            uses_tls,
            timeout,
            counters: Arc::default(),
            last_timeout: Mutex::default(),
        }
    }

    pub(super) fn counters(&self) -> Arc<PoolCounters> {
        Arc::clone(&self.counters)
    }

    /// Returns the host and port, for messages.
    pub(super) fn server(&self) -> String {
        self.address.server()
    }

    fn last_timeout(&self) -> std::sync::MutexGuard<'_, Option<Instant>> {
        self.last_timeout
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl managed::Manager for SqlConnectionManager {
    type Type = DatabaseConnection;
    type Error = DatabaseConnectError;

    async fn create(&self) -> Result<DatabaseConnection, DatabaseConnectError> {
        let result = self.address.connect(self.timeout).await;
        result.map_err(|error| {
            self.counters.failures.fetch_add(1, Relaxed);
            let message = database_message(&error);
            // The library reports TLS problems as several kinds of errors.
            let is_tls_error =
                matches!(error, sqlx::Error::Tls(_)) || message.contains("certificate");
            if self.uses_tls && is_tls_error {
                DatabaseConnectError::Tls(message)
            } else {
                DatabaseConnectError::Failed(message)
            }
        })
    }

    async fn recycle(
        &self,
        connection: &mut DatabaseConnection,
        metrics: &Metrics,
    ) -> RecycleResult<DatabaseConnectError> {
        let is_reusable = self
            .last_timeout()
            .is_none_or(|timed_out_at| metrics.created > timed_out_at);
        if !is_reusable || metrics.age() > MAX_AGE || metrics.last_used() > MAX_IDLE {
            return Err(RecycleError::message("not to be used again"));
        }
        let ping = async {
            match connection {
                DatabaseConnection::Postgres(connection) => connection.ping().await,
                DatabaseConnection::MySql(connection) => connection.ping().await,
            }
        };
        // Leaves time for a new connection, which may lead to another server.
        match tokio::time::timeout(self.timeout / 4, ping).await {
            Ok(result) => result.map_err(|error| RecycleError::message(error.to_string())),
            Err(_) => {
                *self.last_timeout() = Some(clock::monotonic());
                Err(RecycleError::message("does not answer"))
            }
        }
    }
}

/// Metrics of the connections to a database, read at each scrape.
pub(super) struct DatabasePoolMetrics {
    pool: managed::Pool<SqlConnectionManager>,
    counters: Arc<PoolCounters>,
    gauges: [Gauge; 5],
}

impl DatabasePoolMetrics {
    pub(super) fn new(
        source: &str,
        pool: managed::Pool<SqlConnectionManager>,
        counters: Arc<PoolCounters>,
    ) -> Self {
        let gauge = |metric: &str, help: &str| {
            let opts = Opts::new(metric, help).const_label("source", source);
            #[expect(clippy::expect_used, reason = "the metric names are valid constants")]
            Gauge::with_opts(opts).expect("the metric name is valid")
        };
        let gauges = [
            gauge(
                "castor_database_connections",
                "Connections to the database.",
            ),
            gauge(
                "castor_database_connections_idle",
                "Idle connections to the database.",
            ),
            gauge(
                "castor_database_waiting",
                "Requests waiting for a connection to the database.",
            ),
            gauge(
                "castor_database_timeouts",
                "Connection pool timeouts since startup.",
            ),
            gauge(
                "castor_database_failures",
                "Failed connections since startup.",
            ),
        ];
        Self {
            pool,
            counters,
            gauges,
        }
    }
}

impl Collector for DatabasePoolMetrics {
    fn desc(&self) -> Vec<&Desc> {
        self.gauges.iter().flat_map(Collector::desc).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let status = self.pool.status();
        let values = [
            status.size as f64,
            status.available as f64,
            status.waiting as f64,
            self.counters.timeouts.load(Relaxed) as f64,
            self.counters.failures.load(Relaxed) as f64,
        ];
        for (gauge, value) in self.gauges.iter().zip(values) {
            gauge.set(value);
        }
        self.gauges.iter().flat_map(Collector::collect).collect()
    }
}
