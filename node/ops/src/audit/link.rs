//! One connection to a collector of audit events, over TCP (RFC 6587) or TLS (RFC 5425).

use std::fmt;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::crypto::aws_lc_rs;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use rustls_pki_types::ServerName;
use serde_json::Value;

use super::line::head;
use super::sink::of_network;
use crate::outbound::authorities;
use castor_config::pem;
use castor_config::types::HostPort;

/// Time to connect to one address, and for each step of the handshake.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long the collector may leave data unconfirmed, or take none, before the connection counts as lost.
pub(super) const SILENCE: Duration = Duration::from_secs(30);
/// Most pieces that are read at one look. A collector has nothing to say but messages of TLS.
const PIECES: usize = 64;

/// A collector and how to reach it.
pub(super) struct Peer {
    pub(super) place: HostPort,
    /// The configuration with its files, for TLS.
    pub(super) tls: Option<Box<castor_config::Audit>>,
    /// Name of this node.
    pub(super) host: String,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.place.fmt(f)
    }
}

impl Peer {
    /// Reads the files for TLS, without connecting.
    pub(super) fn check(&self) -> io::Result<()> {
        self.tls.as_deref().map(settings).transpose().map(drop)
    }

    /// The files are read each time, so a renewed certificate takes effect with the next connection.
    pub(super) fn connect(&self) -> io::Result<Link> {
        let HostPort { host, port } = &self.place;
        let mut last = io::Error::other("the name does not resolve");
        for address in (&**host, *port).to_socket_addrs()? {
            match TcpStream::connect_timeout(&address, PATIENCE) {
                Ok(stream) => return self.prepare(stream),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    fn prepare(&self, mut stream: TcpStream) -> io::Result<Link> {
        let silence = u32::try_from(SILENCE.as_millis()).unwrap_or(u32::MAX);
        rustix::net::sockopt::set_tcp_user_timeout(&stream, silence)?;
        let Some(config) = self.tls.as_deref() else {
            return Ok(Link::Plain(stream));
        };
        let name = ServerName::try_from(self.place.host.clone()).map_err(io::Error::other)?;
        let tls = ClientConnection::new(Arc::new(settings(config)?), name);
        let mut tls = tls.map_err(io::Error::other)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.set_write_timeout(Some(PATIENCE))?;
        while tls.is_handshaking() {
            if tls.complete_io(&mut stream)? == (0, 0) {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        stream.set_read_timeout(None)?;
        stream.set_write_timeout(None)?;
        Ok(Link::Tls(Box::new(StreamOwned::new(tls, stream))))
    }

    /// An event with its length in front, as both RFCs have it.
    pub(super) fn frame(&self, number: u32, json: &str) -> Vec<u8> {
        let data = format!("[meta sequenceId=\"{number}\"]");
        let event: Value = serde_json::from_str(json).unwrap_or_default();
        let message = of_network(&self.host, &data, head(&event), json);
        format!("{} {message}", message.len()).into_bytes()
    }
}

/// What TLS needs, from the files of the configuration.
fn settings(config: &castor_config::Audit) -> io::Result<ClientConfig> {
    let roots = authorities(config.ca_file.as_deref()).map_err(|error| {
        let says = error.to_string();
        let says = says.trim_start_matches("outbound.ca_file: ");
        io::Error::other(format!("audit.ca_file: {says}"))
    })?;
    let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_root_certificates(roots);
    let (Some(certificate), Some(key)) = (&config.certificate, &config.key) else {
        return Ok(builder.with_no_client_auth());
    };
    let wrong = |name: &str, path: &Path, says: String| {
        io::Error::other(format!("audit.{name}: {}: {says}", path.display()))
    };
    let chain = pem::read_certificates(certificate);
    let chain = chain.map_err(|error| wrong("certificate", certificate, error.to_string()))?;
    let secret = pem::read_private_key(key);
    let secret = secret.map_err(|error| wrong("key", key, error.to_string()))?;
    let own = builder.with_client_auth_cert(chain, secret);
    own.map_err(|error| wrong("certificate", certificate, error.to_string()))
}

/// A connection.
pub(super) enum Link {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Link {
    /// Whether the collector still listens. An error of the kind `UnexpectedEof` says that it has closed the connection.
    pub(super) fn look(&mut self) -> io::Result<()> {
        self.socket().set_nonblocking(true)?;
        let read = self.read_away();
        self.socket().set_nonblocking(false)?;
        read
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

    fn read_away(&mut self) -> io::Result<()> {
        let from: &mut dyn Read = match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => stream,
        };
        for _ in 0..PIECES {
            match from.read(&mut [0; 1024]) {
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
