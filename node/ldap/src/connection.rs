//! One connection to one server: one operation at a time, each with one deadline for all its steps.
//!
//! When an operation is dropped half-way, the connection counts as busy and is never used again.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use zeroize::Zeroizing;

use crate::error::{Error, remedy, says};
use crate::message::{self, Answer, Entry, Outcome, Scope, Search};
use crate::servers::ServerState;
use castor_ldap_syntax::ber;
use castor_ldap_syntax::filter::{Template, Values};
use castor_ldap_syntax::{Security, Server};
use castor_util::addresses;

/// Limits for what one server can make this process do.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Time for connecting, including encryption.
    pub connect: Duration,
    /// Time for one operation, including all its answers.
    pub answer: Duration,
    /// Size of one message in bytes.
    pub message: usize,
    /// Size of all answers to one operation in bytes.
    pub answers: usize,
    /// Entries of one search.
    pub entries: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connect: Duration::from_millis(1_500),
            answer: Duration::from_secs(5),
            message: 1 << 20,
            answers: 8 << 20,
            entries: 10_000,
        }
    }
}

/// Whether a code says that this server cannot serve now.
pub(crate) fn is_trouble(code: u32) -> bool {
    matches!(code, 51 | 52 | 80)
}

/// The identity that a server assigns to a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Bound {
    /// `dn:…`, or `u:DOMAIN\name` in Active Directory.
    Name(String),
    /// Numbers in Active Directory: `objectSid` of the person and of their groups.
    Numbers(Vec<Vec<u8>>),
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send + Sync {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send + Sync> Stream for T {}

/// A connection.
pub(crate) struct Connection {
    stream: Box<dyn Stream>,
    known: Arc<ServerState>,
    limits: Limits,
    number: i32,
    /// Whether no operation is under way.
    is_free: bool,
    /// Whether the connection must not be used again: the server has said that it cannot serve now, or still
    /// sends answers that are not read.
    is_tired: bool,
    /// Size of the answers to this operation so far, in bytes.
    taken: usize,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Connection({})", self.known.server)
    }
}

impl Connection {
    /// Connects, with the encryption that the server's address demands.
    pub(crate) async fn open(
        known: &Arc<ServerState>,
        tls: &Arc<ClientConfig>,
        limits: Limits,
    ) -> Result<Self, Error> {
        let server = &known.server;
        let opened = async {
            let found = lookup_host((server.host.as_str(), server.port)).await;
            let found: Vec<SocketAddr> = found.map_err(|error| cannot(server, &error))?.collect();
            let connect = |address| async move {
                match Self::connect(known, address, tls, limits).await {
                    Err(Error::Connect { why, .. }) => Err(io::Error::other(why)),
                    // A server that refuses for another reason has answered.
                    opened => Ok(opened),
                }
            };
            let opened = addresses::first(&found, limits.connect, connect).await;
            opened.map_err(|error| cannot(server, &error))?
        };
        let opened = timeout(limits.connect, opened).await;
        opened.unwrap_or_else(|_| Err(cannot(server, &"no answer in time")))
    }

    async fn connect(
        known: &Arc<ServerState>,
        address: SocketAddr,
        tls: &Arc<ClientConfig>,
        limits: Limits,
    ) -> Result<Self, Error> {
        let server = &known.server;
        let stream = TcpStream::connect(address).await;
        let stream = stream.map_err(|error| cannot(server, &error))?;
        let set = stream.set_nodelay(true);
        set.map_err(|error| cannot(server, &error))?;
        let mut connection = Self {
            stream: Box::new(stream),
            known: Arc::clone(known),
            limits,
            number: 0,
            is_free: true,
            is_tired: false,
            taken: 0,
        };
        match server.security {
            Security::Plain => return Ok(connection),
            Security::Tls => {}
            Security::StartTls => connection.start_tls().await?,
        }
        // Unencrypted bytes that arrived before must be ignored: they are dropped with the buffer
        // of the old connection.
        let wrong = |why: String| Error::Tls {
            server: server.to_string(),
            why,
        };
        let name = match server.host.parse::<IpAddr>() {
            Ok(address) => ServerName::IpAddress(address.into()),
            Err(_) => {
                ServerName::try_from(server.host.clone()).map_err(|e| wrong(e.to_string()))?
            }
        };
        let encrypted = TlsConnector::from(Arc::clone(tls)).connect(name, connection.stream);
        let stream = encrypted.await.map_err(|error| wrong(error.to_string()))?;
        connection.stream = Box::new(stream);
        Ok(connection)
    }

    async fn start_tls(&mut self) -> Result<(), Error> {
        let number = self.next_number();
        let outcome = self.operate(number, &message::start_tls(number)).await?;
        self.expect(outcome, "StartTLS").map(|_| ())
    }

    fn next_number(&mut self) -> i32 {
        self.number = self.number.checked_add(1).unwrap_or(1);
        self.number
    }

    /// Whether it can be used: no operation is under way, and the server has not closed it.
    pub(crate) fn is_fresh(&mut self) -> bool {
        let mut byte = [0];
        let mut buffer = ReadBuf::new(&mut byte);
        let mut context = Context::from_waker(Waker::noop());
        // There is no open request, so anything to read means that the server ends the connection.
        self.is_free
            && Pin::new(&mut self.stream)
                .poll_read(&mut context, &mut buffer)
                .is_pending()
    }

    /// The server that it leads to.
    pub(crate) fn server(&self) -> &Arc<ServerState> {
        &self.known
    }

    async fn in_time<T>(
        &mut self,
        to: &'static str,
        operation: impl AsyncFnOnce(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.within(self.limits.answer, to, operation).await
    }

    async fn within<T>(
        &mut self,
        limit: Duration,
        to: &'static str,
        operation: impl AsyncFnOnce(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.is_free = false;
        self.taken = 0;
        let done = timeout(limit, operation(self)).await;
        let done = done.unwrap_or_else(|_| {
            self.known.silent();
            Err(Error::slow(&self.known.server, to))
        })?;
        if !self.is_tired {
            self.known.heard();
        }
        self.is_free = !self.is_tired;
        Ok(done)
    }

    /// Asks for the entry that describes the server itself, to find out whether it answers at all.
    pub(crate) async fn ask(&mut self) -> Result<(), Error> {
        let limit = self.limits.connect.min(self.limits.answer);
        self.within(limit, "the root DSE query", async |this| {
            let number = this.next_number();
            let (everything, nothing) = (Template::everything(), ["1.1".to_owned()]);
            let search = itself(&everything, &nothing);
            this.write(&message::search(number, &search)).await?;
            match this.collect(number, 1, &mut Vec::new()).await? {
                Some(end) if is_trouble(end.code) => Err(this.refused(&end, "the root DSE query")),
                // Whatever else the end says, it is an answer.
                Some(_) => Ok(()),
                None => Err(this.wrong("the server returned more entries than requested")),
            }
        })
        .await
    }

    /// Signs in with a name and a password. The password must not be empty: an empty one means an
    /// anonymous sign-in, which every server accepts.
    pub(crate) async fn bind(
        &mut self,
        name: &str,
        password: &Zeroizing<String>,
    ) -> Result<Outcome, Error> {
        if password.is_empty() || password.contains('\0') || name.is_empty() {
            return Ok(Outcome {
                code: 49,
                ..Outcome::default()
            });
        }
        self.in_time("a bind", async |this| {
            let number = this.next_number();
            this.operate(number, &message::bind(number, name, password))
                .await
        })
        .await
    }

    /// The same for an account of Castor's own.
    pub(crate) async fn bind_as_service(
        &mut self,
        name: &str,
        password: &Zeroizing<String>,
    ) -> Result<(), Error> {
        let outcome = self.bind(name, password).await?;
        self.expect(outcome, "the bind as bind_dn").map(|_| ())
    }

    /// The identity that the server assigns to this connection.
    pub(crate) async fn who_am_i(&mut self) -> Result<Bound, Error> {
        let outcome = self.in_time("the whoami request", async |this| {
            let number = this.next_number();
            this.operate(number, &message::who_am_i(number)).await
        });
        let outcome = outcome.await?;
        // Samba's Active Directory does not support this request.
        if outcome.code == 2 {
            let numbers = self.token().await?;
            if !numbers.is_empty() {
                return Ok(Bound::Numbers(numbers));
            }
        }
        let outcome = self.expect(outcome, "the whoami request")?;
        let name = outcome.value.unwrap_or_default();
        Ok(Bound::Name(String::from_utf8_lossy(&name).into_owned()))
    }

    /// What Active Directory says about the account of this connection: its own number, and those
    /// of its groups.
    async fn token(&mut self) -> Result<Vec<Vec<u8>>, Error> {
        let (everything, groups) = (Template::everything(), ["tokenGroups".to_owned()]);
        let found = self.search(&itself(&everything, &groups)).await?;
        let found = found.into_iter().next();
        Ok(found.map_or_else(Vec::new, |root| root.values("tokenGroups").to_vec()))
    }

    /// Replaces a value of an entry's attribute. Never repeated, because it may be a password.
    pub(crate) async fn exchange(
        &mut self,
        dn: &str,
        attribute: &str,
        old: &[u8],
        new: &[u8],
    ) -> Result<Outcome, Error> {
        self.in_time("a change", async |this| {
            let number = this.next_number();
            let request = message::exchange(number, dn, attribute, old, new);
            this.operate(number, &request).await
        })
        .await
    }

    /// Changes a password with the extended operation for that: of an entry, or of the account of this
    /// connection. Never repeated.
    pub(crate) async fn new_password(
        &mut self,
        dn: Option<&str>,
        old: &str,
        new: &str,
    ) -> Result<Outcome, Error> {
        self.in_time("a change", async |this| {
            let number = this.next_number();
            let request = message::new_password(number, dn, old, new);
            this.operate(number, &request).await
        })
        .await
    }

    /// Finds all entries, page by page.
    pub(crate) async fn search(&mut self, search: &Search<'_>) -> Result<Vec<Entry>, Error> {
        self.in_time("a search", async |this| {
            let mut found = Vec::new();
            let mut cookie = Vec::new();
            loop {
                let page = search.page.map(|(size, _)| (size, cookie.as_slice()));
                let search = Search { page, ..*search };
                let number = this.next_number();
                this.write(&message::search(number, &search)).await?;
                let most = match search.at_most {
                    0 => this.limits.entries,
                    most => most.into(),
                };
                let outcome = match this.collect(number, most, &mut found).await? {
                    Some(outcome) => outcome,
                    // Samba sends all entries, however few are requested: the rest stays unread, and the connection is not
                    // used again.
                    None if search.at_most > 0 => {
                        this.is_tired = true;
                        return Ok(found);
                    }
                    None => return Err(this.wrong("the search returned too many entries")),
                };
                match outcome.code {
                    // There are more entries than requested.
                    4 if search.at_most > 0 && found.len() == most => return Ok(found),
                    _ => drop(this.expect(outcome.clone(), "a search")?),
                }
                match outcome.next_page() {
                    Some(next) => cookie = next,
                    None => return Ok(found),
                }
            }
        })
        .await
    }

    /// The entries of one answer and its end; no end when there are more than allowed.
    async fn collect(
        &mut self,
        number: i32,
        most: usize,
        found: &mut Vec<Entry>,
    ) -> Result<Option<Outcome>, Error> {
        loop {
            match self.read(number).await? {
                Answer::Entry(entry) if found.len() < most => found.push(entry),
                Answer::Entry(_) => return Ok(None),
                Answer::Reference => {}
                Answer::Done(outcome) => return Ok(Some(outcome)),
            }
        }
    }

    fn expect(&self, outcome: Outcome, what: &'static str) -> Result<Outcome, Error> {
        if outcome.code == 0 {
            return Ok(outcome);
        }
        Err(self.refused(&outcome, what))
    }

    /// The error when a server refuses an operation of Castor's own.
    pub(crate) fn refused(&self, outcome: &Outcome, what: &'static str) -> Error {
        Error::Refused {
            server: self.known.server.to_string(),
            what,
            code: outcome.code,
            says: says(&outcome.says),
            remedy: remedy(outcome.code),
        }
    }

    async fn operate(&mut self, number: i32, request: &[u8]) -> Result<Outcome, Error> {
        self.write(request).await?;
        match self.read(number).await? {
            Answer::Done(outcome) => Ok(outcome),
            Answer::Entry(_) | Answer::Reference => Err(self.wrong("unexpected response type")),
        }
    }

    async fn write(&mut self, request: &[u8]) -> Result<(), Error> {
        let written = async {
            self.stream.write_all(request).await?;
            self.stream.flush().await
        };
        written.await.map_err(|_| self.closed(""))
    }

    fn closed(&self, text: &str) -> Error {
        Error::Closed {
            server: self.known.server.to_string(),
            says: says(text),
        }
    }

    pub(crate) fn wrong(&self, what: &'static str) -> Error {
        Error::Answer {
            server: self.known.server.to_string(),
            what,
        }
    }

    /// The next message, which must be an answer to this request.
    async fn read(&mut self, number: i32) -> Result<Answer, Error> {
        let message = self.read_message().await?;
        match message::read(&message) {
            Ok((found, answer)) if found == i64::from(number) => {
                // The server is busy, unavailable, or has a problem of its own.
                if matches!(&answer, Answer::Done(end) if is_trouble(end.code)) {
                    self.is_tired = true;
                    self.known.cannot_serve();
                }
                Ok(answer)
            }
            // The notice of disconnection has the number 0.
            Ok((0, Answer::Done(notice))) => Err(self.closed(&notice.says)),
            Ok(_) => Err(self.wrong("the response is for another request")),
            Err(ber::Malformed) => Err(self.wrong("the response is not valid LDAP")),
        }
    }

    async fn read_message(&mut self) -> Result<Vec<u8>, Error> {
        let mut message = Vec::with_capacity(512);
        let (head, length) = loop {
            match ber::head(&message) {
                Ok(Some(found)) => break found,
                Ok(None) => message.push(self.stream.read_u8().await.map_err(|_| self.closed(""))?),
                Err(ber::Malformed) => return Err(self.wrong("the response is not valid LDAP")),
            }
        };
        self.taken = self.taken.saturating_add(length);
        if length > self.limits.message || self.taken > self.limits.answers {
            return Err(self.wrong("the response is too large"));
        }
        // The buffer grows with the bytes that arrive: a length alone does not allocate memory.
        let mut rest = (&mut self.stream).take(length as u64);
        let read = rest.read_to_end(&mut message).await;
        if read.is_err() || message.len() != head + length {
            return Err(self.closed(""));
        }
        Ok(message)
    }
}

fn cannot(server: &Server, why: &dyn std::fmt::Display) -> Error {
    Error::Connect {
        server: server.to_string(),
        why: why.to_string(),
    }
}

/// A search for the entry that describes the server itself.
fn itself<'a>(everything: &'a Template, attributes: &'a [String]) -> Search<'a> {
    Search {
        base: "",
        scope: Scope::Base,
        filter: everything,
        values: Values::default(),
        attributes,
        page: None,
        at_most: 0,
    }
}

#[cfg(test)]
mod tests {
    use rustls::RootCertStore;
    use rustls::crypto::aws_lc_rs;
    use tokio::net::TcpListener;

    use super::*;

    /// A server that answers the first request with these bytes, and then nothing more.
    async fn answering(bytes: Vec<u8>) -> Connection {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Server {
            host: "127.0.0.1".to_owned(),
            port: listener.local_addr().unwrap().port(),
            security: Security::Plain,
        };
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = [0; 1_024];
            let _ = stream.read(&mut request).await.unwrap();
            stream.write_all(&bytes).await.unwrap();
            std::future::pending::<()>().await;
        });
        let provider = Arc::new(aws_lc_rs::default_provider());
        let tls = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(RootCertStore::empty())
            .with_no_client_auth();
        let (server, tls) = (Arc::new(ServerState::new(server)), Arc::new(tls));
        let opened = Connection::open(&server, &tls, Limits::default()).await;
        opened.unwrap()
    }

    #[tokio::test]
    async fn a_server_that_sends_more_than_was_asked_for_is_heard_no_further() {
        // Samba's answer to a search for at most two: one entry without attributes after the other.
        let entry = b"\x30\x0d\x02\x01\x01\x64\x08\x04\x04cn=a\x30\0";
        let mut connection = answering(entry.repeat(3)).await;
        let search = Search {
            base: "",
            scope: Scope::Subtree,
            filter: &Template::everything(),
            values: Values::default(),
            attributes: &[],
            page: None,
            at_most: 2,
        };
        assert_eq!(connection.search(&search).await.unwrap().len(), 2);
        assert!(!connection.is_fresh(), "the rest could still come");
    }
}
