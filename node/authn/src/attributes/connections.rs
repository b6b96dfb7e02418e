//! Connections to a database: opens them, decides which can be used again, and measures them.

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

use super::errors::{ConnectError, OpenError, database_message};
use super::{mysql, postgres};
use crate::ldap::secret;
use castor_config as config;
use castor_url::Url;
use castor_util::clock;

/// Firewalls drop idle connections without telling either side.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// Older connections are not used again, because they may lead to a server that is no longer the primary.
const AGE_MAX: Duration = Duration::from_secs(60 * 60);

/// The address of a database and the account for it.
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
    /// Parses the address and reads the files that belong to it.
    pub(super) fn of(settings: &config::DatabaseSettings<'_>) -> Result<Self, OpenError> {
        let url = settings.url;
        let parts = Url::parse(url).ok_or(OpenError::MalformedUrl)?;
        let (scheme, rest) = (parts.scheme(), parts.without_scheme());
        if !["postgresql", "postgres", "mysql", "mariadb"].contains(&scheme) {
            return Err(OpenError::UnsupportedScheme);
        }
        // Not the authority alone: a password may contain a slash.
        let account = rest.split_once('@').map(|(account, _)| account);
        if account.is_some_and(|account| account.contains(':')) || rest.contains("password=") {
            return Err(OpenError::PasswordInUrl);
        }
        if account.is_none_or(str::is_empty) {
            return Err(OpenError::NoUser);
        }
        let password = match settings.password_file {
            Some(path) => Some(secret(path).map_err(OpenError::PasswordFile)?),
            None => None,
        };
        let authorities = settings.ca_file.map(authorities).transpose()?;
        let (place, is_local) = match scheme {
            "postgresql" | "postgres" => {
                let mut options = PgConnectOptions::from_str(url)?;
                let is_local = is_local(options.get_host()) || options.get_socket().is_some();
                options = options
                    .application_name("castor")
                    // PgBouncer refuses connections with this parameter.
                    .extra_float_digits(None)
                    .ssl_mode(match settings.tls {
                        true => PgSslMode::VerifyFull,
                        false => PgSslMode::Disable,
                    });
                if let Some(password) = password {
                    options = options.password(&password);
                }
                if let Some(authorities) = authorities {
                    options = options.ssl_root_cert_from_pem(authorities);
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
                options = options.charset("utf8mb4").ssl_mode(match settings.tls {
                    true => MySqlSslMode::VerifyIdentity,
                    false => MySqlSslMode::Disabled,
                });
                if let Some(password) = password {
                    options = options.password(&password);
                }
                if let Some(authorities) = authorities {
                    options = options.ssl_ca_from_pem(authorities);
                }
                (Self::MySql(Box::new(options)), is_local)
            }
        };
        let is_allowed = (settings.tls || is_local).then_some(place);
        is_allowed.ok_or(OpenError::RemoteWithoutTls)
    }

    /// Connects to the first address that answers. The certificate must have the name nevertheless.
    async fn connect(&self, limit: Duration) -> Result<Connection, sqlx::Error> {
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
            return self.connect_to(None, limit).await;
        }
        let host = host.trim_matches(['[', ']']);
        let found = tokio::net::lookup_host((host, port)).await?;
        let found: Vec<SocketAddr> = found.collect();
        let connect = |address: SocketAddr| async move {
            match self.connect_to(Some(address.ip()), limit).await {
                Err(sqlx::Error::Io(error)) => Err(error),
                // A database that refuses for another reason has answered.
                answer => Ok(answer),
            }
        };
        let answer: Result<_, io::Error> = addresses::first(&found, limit, connect).await;
        answer?
    }

    async fn connect_to(
        &self,
        address: Option<IpAddr>,
        limit: Duration,
    ) -> Result<Connection, sqlx::Error> {
        match self {
            Self::Postgres(options) => {
                let mut options = options.as_ref().clone();
                if let Some(address) = address {
                    options = options.hostaddr(address);
                }
                let made = postgres::Session::connect(&options, limit).await?;
                Ok(Connection::Postgres(Box::new(made)))
            }
            Self::MySql(options) => {
                let name = options.get_host().trim_matches(['[', ']']).to_owned();
                let mut options = options.as_ref().clone();
                if let Some(address) = address {
                    options = options.host(&address.to_string()).tls_sni_servername(&name);
                }
                let made = mysql::connect(options, limit).await?;
                Ok(Connection::MySql(Box::new(made)))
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

fn authorities(path: &Path) -> Result<Vec<u8>, OpenError> {
    let text = config::pem::read_certificate_text(path).map(String::into_bytes);
    text.map_err(|error| OpenError::CaFile(path.to_owned(), error))
}

/// One connection.
#[derive(Debug)]
pub(super) enum Connection {
    Postgres(Box<postgres::Session>),
    MySql(Box<MySqlConnection>),
}

/// Counters of failures.
#[derive(Debug, Default)]
pub(super) struct Counters {
    timeouts: AtomicU64,
    failures: AtomicU64,
}

impl Counters {
    pub(super) fn count_timeout(&self) {
        self.timeouts.fetch_add(1, Relaxed);
    }
}

/// Opens connections.
#[derive(Debug)]
pub(super) struct Maker {
    place: DatabaseAddress,
    is_encrypted: bool,
    answer_time: Duration,
    counters: Arc<Counters>,
    /// Connections from before this moment are not used any more, because one of them was silent.
    given_up: Mutex<Option<Instant>>,
}

impl Maker {
    pub(super) fn new(place: DatabaseAddress, is_encrypted: bool, answer_time: Duration) -> Self {
        Self {
            place,
            is_encrypted,
            answer_time,
            counters: Arc::default(),
            given_up: Mutex::default(),
        }
    }

    pub(super) fn counters(&self) -> Arc<Counters> {
        Arc::clone(&self.counters)
    }

    /// Host and port, for messages.
    pub(super) fn server(&self) -> String {
        self.place.server()
    }

    fn given_up(&self) -> std::sync::MutexGuard<'_, Option<Instant>> {
        self.given_up.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl managed::Manager for Maker {
    type Type = Connection;
    type Error = ConnectError;

    async fn create(&self) -> Result<Connection, ConnectError> {
        let made = self.place.connect(self.answer_time).await;
        made.map_err(|error| {
            self.counters.failures.fetch_add(1, Relaxed);
            let says = database_message(&error);
            // The library reports TLS problems as several kinds of errors.
            let is_of_tls = matches!(error, sqlx::Error::Tls(_)) || says.contains("certificate");
            if self.is_encrypted && is_of_tls {
                ConnectError::Tls(says)
            } else {
                ConnectError::Failed(says)
            }
        })
    }

    async fn recycle(
        &self,
        connection: &mut Connection,
        metrics: &Metrics,
    ) -> RecycleResult<ConnectError> {
        let is_worth = self
            .given_up()
            .is_none_or(|moment| metrics.created > moment);
        if !is_worth || metrics.age() > AGE_MAX || metrics.last_used() > IDLE_MAX {
            return Err(RecycleError::message("not to be used again"));
        }
        let asked = async {
            match connection {
                Connection::Postgres(connection) => connection.ping().await,
                Connection::MySql(connection) => connection.ping().await,
            }
        };
        // Leaves time for a new connection, which may lead to another server.
        match tokio::time::timeout(self.answer_time / 4, asked).await {
            Ok(answered) => answered.map_err(|error| RecycleError::message(error.to_string())),
            Err(_) => {
                *self.given_up() = Some(clock::monotonic());
                Err(RecycleError::message("does not answer"))
            }
        }
    }
}

/// Metrics of the connections to a database, read at each scrape.
pub(super) struct Connections {
    pool: managed::Pool<Maker>,
    counters: Arc<Counters>,
    gauges: [Gauge; 5],
}

impl Connections {
    pub(super) fn of(source: &str, pool: managed::Pool<Maker>, counters: Arc<Counters>) -> Self {
        let gauge = |metric: &str, help: &str| {
            let opts = Opts::new(metric, help).const_label("source", source);
            #[expect(
                clippy::expect_used,
                reason = "constant names that the library accepts"
            )]
            Gauge::with_opts(opts).expect("a valid name")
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

impl Collector for Connections {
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
