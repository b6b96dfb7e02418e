//! One connection to a collector of audit events, over TCP (RFC 6587) or TLS (RFC 5425).

use std::fmt;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::{ClientConfig, ClientConnection, StreamOwned};
use rustls_pki_types::ServerName;
use serde_json::Value;

use super::line::action_and_time;
use super::sink::format_rfc5424;
use castor_config::pem;
use castor_config::types::HostPort;
use castor_outbound::{TrustError, load_root_store, tls};

/// Applies to each address, and to each step of the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The connection is considered lost if the collector neither acknowledges nor accepts data for
/// this long.
pub(super) const ACK_TIMEOUT: Duration = Duration::from_secs(30);
/// Limits the reads of one liveness check. A collector sends nothing but TLS control messages.
const MAX_DRAIN_READS: usize = 64;

/// A collector and how to reach it.
pub(super) struct Collector {
    pub(super) address: HostPort,
    /// The configuration that names the TLS files, if TLS is used.
    pub(super) tls: Option<Box<castor_config::AuditConfig>>,
    /// Name of this node.
    pub(super) host: String,
}

impl fmt::Display for Collector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address.fmt(f)
    }
}

impl Collector {
    /// Reads the TLS files without connecting.
    pub(super) fn check_tls_files(&self) -> io::Result<()> {
        self.tls.as_deref().map(tls_config).transpose().map(drop)
    }

    /// Connects to the collector. The TLS files are read each time, so a renewed certificate takes
    /// effect with the next connection.
    pub(super) fn connect(&self) -> io::Result<CollectorConnection> {
        let HostPort { host, port } = &self.address;
        let mut last_error = io::Error::other("the name does not resolve");
        for address in (&**host, *port).to_socket_addrs()? {
            match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
                Ok(stream) => return self.prepare(stream),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    fn prepare(&self, mut stream: TcpStream) -> io::Result<CollectorConnection> {
        let timeout_ms = u32::try_from(ACK_TIMEOUT.as_millis()).unwrap_or(u32::MAX);
        rustix::net::sockopt::set_tcp_user_timeout(&stream, timeout_ms)?;
        let Some(config) = self.tls.as_deref() else {
            return Ok(CollectorConnection::Plain(stream));
        };
        let name = ServerName::try_from(self.address.host.clone()).map_err(io::Error::other)?;
        let tls = ClientConnection::new(Arc::new(tls_config(config)?), name);
        let mut tls = tls.map_err(io::Error::other)?;
        stream.set_read_timeout(Some(CONNECT_TIMEOUT))?;
        stream.set_write_timeout(Some(CONNECT_TIMEOUT))?;
        while tls.is_handshaking() {
            if tls.complete_io(&mut stream)? == (0, 0) {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        stream.set_read_timeout(None)?;
        stream.set_write_timeout(None)?;
        Ok(CollectorConnection::Tls(Box::new(StreamOwned::new(
            tls, stream,
        ))))
    }

    /// Frames an event with octet counting, as both RFCs specify.
    pub(super) fn frame(&self, sequence: u32, json: &str) -> Vec<u8> {
        let data = format!("[meta sequenceId=\"{sequence}\"]");
        let event: Value = serde_json::from_str(json).unwrap_or_default();
        let (action, when) = action_and_time(&event);
        let message = format_rfc5424(&self.host, &data, action, when, json);
        format!("{} {message}", message.len()).into_bytes()
    }
}

fn tls_config(config: &castor_config::AuditConfig) -> io::Result<ClientConfig> {
    let roots = load_root_store(config.ca_file.as_deref()).map_err(|error| match error {
        TrustError::CaFile(error) => io::Error::other(format!("audit.ca_file: {error}")),
        error => io::Error::other(error),
    })?;
    let builder = tls::client_builder()
        .map_err(io::Error::other)?
        .with_root_certificates(roots);
    let (Some(certificate), Some(key)) = (&config.certificate, &config.key) else {
        return Ok(builder.with_no_client_auth());
    };
    let file_error = |name: &str, path: &Path, message: String| {
        io::Error::other(format!("audit.{name}: {}: {message}", path.display()))
    };
    let chain = pem::read_certificates(certificate);
    let chain = chain.map_err(|error| file_error("certificate", certificate, error.to_string()))?;
    let private_key = pem::read_private_key(key);
    let private_key = private_key.map_err(|error| file_error("key", key, error.to_string()))?;
    let client_config = builder.with_client_auth_cert(chain, private_key);
    client_config.map_err(|error| file_error("certificate", certificate, error.to_string()))
}

pub(super) enum CollectorConnection {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl CollectorConnection {
    /// Checks that the connection is still open. `UnexpectedEof` means that the collector has
    /// closed it.
    pub(super) fn check_alive(&mut self) -> io::Result<()> {
        self.socket().set_nonblocking(true)?;
        let result = self.discard_input();
        self.socket().set_nonblocking(false)?;
        result
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let out: &mut dyn Write = match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => stream,
        };
        out.write_all(bytes)?;
        out.flush()
    }

    fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => &stream.sock,
        }
    }

    fn discard_input(&mut self) -> io::Result<()> {
        let reader: &mut dyn Read = match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => stream,
        };
        for _ in 0..MAX_DRAIN_READS {
            match reader.read(&mut [0; 1024]) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
