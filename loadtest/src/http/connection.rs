//! Opens HTTP/1.1 connections over TCP or TLS, optionally from a given source address.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use http::Uri;
use http_body_util::Full;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;

use super::{CallError, Sender};

/// Scheme, host and port of a URL.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct UrlOrigin {
    tls: bool,
    host: String,
    port: u16,
}

impl UrlOrigin {
    /// The origin of an absolute `url`.
    ///
    /// # Errors
    /// Returns [`CallError::Url`] if `url` is not an absolute http or https URL.
    pub fn parse(url: &str) -> Result<Self, CallError> {
        let parsed: Uri = url
            .parse()
            .map_err(|error| CallError::Url(format!("{url}: {error}")))?;
        let tls = match parsed.scheme_str() {
            Some("http") => false,
            Some("https") => true,
            _ => return Err(CallError::Url(format!("{url}: neither http nor https"))),
        };
        let host = parsed
            .host()
            .ok_or_else(|| CallError::Url(format!("{url}: no host")))?;
        let port = parsed.port_u16().unwrap_or(if tls { 443 } else { 80 });
        Ok(Self {
            tls,
            host: host.to_owned(),
            port,
        })
    }

    /// Returns the value for the `Host` header, without a default port.
    pub fn authority(&self) -> String {
        match (self.tls, self.port) {
            (true, 443) | (false, 80) => self.host.clone(),
            _ => format!("{}:{}", self.host, self.port),
        }
    }

    /// The port, even when the URL does not contain it.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The host without the brackets of an IPv6 literal.
    fn bare_host(&self) -> &str {
        self.host.trim_start_matches('[').trim_end_matches(']')
    }
}

/// A TCP or TLS stream.
pub(super) trait Transport: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Transport for S {}

/// Connects, with TLS when the origin needs it.
pub(super) async fn connect(
    origin: &UrlOrigin,
    tls: &Arc<ClientConfig>,
    local_addr: Option<IpAddr>,
) -> Result<Box<dyn Transport>, CallError> {
    let stream = match local_addr {
        None => TcpStream::connect((origin.bare_host(), origin.port)).await,
        Some(local_addr) => connect_from(origin, local_addr).await,
    };
    let stream = stream.map_err(|error| CallError::Connect(error.to_string()))?;
    // Small requests must not wait until the previous one is acknowledged.
    let _ = stream.set_nodelay(true);
    if !origin.tls {
        return Ok(Box::new(stream));
    }
    let name = ServerName::try_from(origin.bare_host().to_owned())
        .map_err(|error| CallError::Url(error.to_string()))?;
    match TlsConnector::from(Arc::clone(tls))
        .connect(name, stream)
        .await
    {
        Ok(stream) => Ok(Box::new(stream)),
        Err(error) => Err(CallError::Connect(format!("TLS: {error}"))),
    }
}

pub(super) async fn open(
    origin: &UrlOrigin,
    tls: &Arc<ClientConfig>,
    local_addr: Option<IpAddr>,
) -> Result<Sender, CallError> {
    let stream = connect(origin, tls, local_addr).await?;
    let (sender, connection) = http1::handshake::<_, Full<Bytes>>(TokioIo::new(stream))
        .await
        .map_err(|error| CallError::Connect(error.to_string()))?;
    // Connection errors are reported to the pending request.
    tokio::spawn(async move {
        let _ = connection.await;
    });
    Ok(sender)
}

/// Tries each address of `origin` that has the same family as `local_addr`.
async fn connect_from(origin: &UrlOrigin, local_addr: IpAddr) -> std::io::Result<TcpStream> {
    let mut last_error = std::io::Error::new(
        std::io::ErrorKind::AddrNotAvailable,
        format!("the server has no address that can be reached from {local_addr}"),
    );
    let addresses = tokio::net::lookup_host((origin.bare_host(), origin.port)).await?;
    for address in addresses.filter(|address| address.is_ipv4() == local_addr.is_ipv4()) {
        let socket = if address.is_ipv4() {
            TcpSocket::new_v4()?
        } else {
            TcpSocket::new_v6()?
        };
        socket.bind(SocketAddr::new(local_addr, 0))?;
        match socket.connect(address).await {
            Ok(stream) => return Ok(stream),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_is_scheme_host_and_port() {
        let authority = |url: &str| UrlOrigin::parse(url).map(|origin| origin.authority());
        assert_eq!(authority("https://h/cas").unwrap(), "h");
        assert_eq!(authority("http://h:443/").unwrap(), "h:443");
        assert_eq!(authority("https://[::1]:8443/x?y").unwrap(), "[::1]:8443");
        assert_eq!(
            UrlOrigin::parse("https://[::1]:8443/").unwrap().bare_host(),
            "::1"
        );
        assert!(authority("ftp://h/").is_err());
        assert!(authority("/only/a/path").is_err());
    }
}
