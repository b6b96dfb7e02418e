//! The servers of a directory, and which of them answer.
//!
//! A server that leaves a question without an answer is away: its open connections are not used any more, and the other
//! servers come first until it answers again. Only a task of its own asks it meanwhile, so that nobody who signs in waits
//! for it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustls::ClientConfig;
use tokio::time::timeout;

use crate::connection::{Connection, Limits};
use crate::error::Error;
use crate::pool::Account;
use castor_ldap_syntax::Server;

/// How often a server that is away is asked whether it is back.
const ASKED_EVERY: Duration = Duration::from_secs(10);
/// After this time without an answer to anybody, a server is asked something harmless before it gets a password or a
/// search.
const SURE: Duration = Duration::from_secs(1);

/// A server, and when it answered.
#[derive(Debug)]
pub(crate) struct ServerState {
    pub(crate) server: Server,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The last answer to anything.
    heard: Option<Instant>,
    /// When it was last tried in vain; `None` if it answers.
    away: Option<Instant>,
    /// Connections from before this moment are not used any more.
    given_up: Option<Instant>,
}

impl ServerState {
    pub(crate) fn new(server: Server) -> Self {
        Self {
            server,
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes an answer.
    pub(crate) fn heard(&self) {
        let mut state = self.state();
        state.heard = Some(now());
        state.away = None;
    }

    /// Notes that it cannot serve now, or cannot be reached.
    pub(crate) fn cannot_serve(&self) {
        self.state().away = Some(now());
    }

    /// Notes that it left a question without an answer.
    pub(crate) fn silent(&self) {
        let mut state = self.state();
        state.away = Some(now());
        state.given_up = state.away;
    }

    fn is_away(&self) -> bool {
        self.state().away.is_some()
    }

    /// Whether it has answered somebody a moment ago.
    pub(crate) fn is_sure(&self) -> bool {
        let heard = self.state().heard;
        heard.is_some_and(|heard| heard.elapsed() < SURE)
    }

    /// Whether a connection of this time can lead to an answer.
    pub(crate) fn is_worth(&self, opened: Instant) -> bool {
        self.state().given_up.is_none_or(|moment| opened > moment)
    }

    /// Whether it is time to ask whether it is back. Says so once.
    fn is_due(&self) -> bool {
        let mut state = self.state();
        let is_due = state.away.is_some_and(|at| at.elapsed() >= ASKED_EVERY);
        if is_due {
            state.away = Some(now());
        }
        is_due
    }
}

/// All servers of a directory.
#[derive(Debug)]
pub(crate) struct Servers {
    all: Vec<Arc<ServerState>>,
    tls: Arc<ClientConfig>,
    limits: Limits,
}

impl Servers {
    pub(crate) fn new(all: Vec<Server>, tls: Arc<ClientConfig>, limits: Limits) -> Self {
        let all = all.into_iter();
        Self {
            all: all
                .map(|server| Arc::new(ServerState::new(server)))
                .collect(),
            tls,
            limits,
        }
    }

    /// Connects to the first server that works: in their order, but those that are away last.
    pub(crate) async fn connect(&self, account: Option<&Account>) -> Result<Connection, Error> {
        let mut order: Vec<&Arc<ServerState>> = self.all.iter().collect();
        order.sort_by_key(|server| server.is_away());
        let share = self.limits.answer / u32::try_from(order.len()).unwrap_or(1).max(1);
        let mut failure = None;
        for (left, server) in (0..order.len()).rev().zip(order) {
            let opened = self.open(server, account);
            // Each server but the last one leaves time for the others.
            let opened = match left {
                0 => opened.await,
                _ => timeout(self.limits.connect + share, opened)
                    .await
                    .unwrap_or_else(|_| {
                        server.silent();
                        Err(Error::slow(&server.server, "the root DSE query"))
                    }),
            };
            match opened {
                Ok(connection) => return Ok(connection),
                // The other servers have the same accounts, and would count one more wrong
                // password.
                Err(error @ Error::Refused { code: 49, .. }) => return Err(error),
                Err(error) => {
                    server.cannot_serve();
                    // Log reference: logins/directory
                    tracing::warn!(%error, "a directory's server cannot be used");
                    failure.get_or_insert(error);
                }
            }
        }
        Err(failure.unwrap_or(Error::Crowded("possible")))
    }

    async fn open(
        &self,
        server: &Arc<ServerState>,
        account: Option<&Account>,
    ) -> Result<Connection, Error> {
        let mut connection = Connection::open(server, &self.tls, self.limits).await?;
        if let Some(account) = account {
            let bound = connection.bind_as_service(&account.dn, &account.password);
            bound.await?;
        }
        Ok(connection)
    }

    /// Whether a server is away while another one answers.
    pub(crate) fn have_better(&self, server: &ServerState) -> bool {
        server.is_away() && self.any_answers()
    }

    /// Whether a server is not known to be away.
    pub(crate) fn any_answers(&self) -> bool {
        self.all.iter().any(|server| !server.is_away())
    }

    /// Asks the servers that are away whether they are back, without waiting for them.
    pub(crate) fn look_after(self: &Arc<Self>, account: Option<&Account>) {
        // An only server is tried by everybody who needs it.
        let others = self.all.iter().filter(|_| self.all.len() > 1);
        for server in others.filter(|server| server.is_due()) {
            let (servers, server) = (Arc::clone(self), Arc::clone(server));
            let account = account.cloned();
            tokio::spawn(async move {
                let asked = async {
                    let mut connection = servers.open(&server, account.as_ref()).await?;
                    connection.ask().await
                };
                match asked.await {
                    Ok(()) => {
                        tracing::info!(server = %server.server, "an LDAP server is available again");
                    }
                    // Whoever needs it next is told what is wrong. Until then its account must not be tried again.
                    Err(Error::Refused { code: 49, .. }) => server.heard(),
                    Err(_) => server.cannot_serve(),
                }
            });
        }
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "the one place of this crate that reads a clock"
)]
pub(crate) fn now() -> Instant {
    Instant::now()
}

#[cfg(test)]
mod tests {
    use rustls::RootCertStore;
    use rustls::crypto::aws_lc_rs;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;
    use castor_ldap_syntax::Security;

    #[tokio::test]
    async fn a_server_that_answers_again_is_the_first_again() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = |port| Server {
            host: "127.0.0.1".to_owned(),
            port,
            security: Security::Plain,
        };
        let all = vec![server(listener.local_addr().unwrap().port()), server(9)];
        let tls = ClientConfig::builder_with_provider(aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(RootCertStore::empty())
            .with_no_client_auth();
        let servers = Arc::new(Servers::new(all, Arc::new(tls), Limits::default()));
        let first = &servers.all[0];
        first.silent();
        assert!(servers.have_better(first));
        servers.look_after(None);
        assert!(first.is_away(), "it is not asked all the time");

        first.state().away = now().checked_sub(ASKED_EVERY);
        servers.look_after(None);
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut request = [0; 256];
        assert!(stream.read(&mut request).await.unwrap() > 0);
        assert!(first.is_away(), "it has only taken a connection");
        let end = [0x30, 12, 2, 1, 1, 0x65, 7, 10, 1, 0, 4, 0, 4, 0];
        stream.write_all(&end).await.unwrap();
        let back = async {
            while first.is_away() {
                tokio::task::yield_now().await;
            }
        };
        timeout(Duration::from_secs(10), back).await.unwrap();
    }
}
