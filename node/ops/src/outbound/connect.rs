//! Connects to a target: tries its addresses, uses the proxy, and sets up TLS.

use std::net::SocketAddr;
use std::time::Duration;

use castor_util::addresses;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::address::{self, Host, Resolver};
use super::trust::Trust;
use super::{CallError, Reach, Target};
use castor_config as config;

/// Longest answer of a proxy to `CONNECT`.
const PROXY_ANSWER_MAX: usize = 8192;

/// A connection for HTTP.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

pub(super) struct Connected {
    pub(super) stream: Box<dyn Stream>,
    /// Whether requests need the whole URL, because they go through a proxy without TLS.
    pub(super) by_proxy: bool,
}

/// Connects to a target, or to the proxy if one is configured.
pub(super) async fn connect(
    target: &Target,
    reach: Reach,
    config: &config::Outbound,
    resolver: &Resolver,
    trust: &Trust,
) -> Result<Connected, CallError> {
    let limit = config.connect_timeout.0;
    let (addresses, by_proxy) = find(target, reach, config, resolver).await?;
    let opened = tokio::time::timeout(limit, async {
        let mut stream = open(target, &addresses, limit).await?;
        if by_proxy && target.tls {
            tunnel(&mut stream, target, trust).await?;
        }
        secure(target, stream, trust).await
    });
    let stream = opened
        .await
        .unwrap_or_else(|_| Err(CallError::Timeout(target.host.clone())))?;
    Ok(Connected { stream, by_proxy })
}

/// The addresses of a target that may be called, or those of the proxy; says which.
pub(super) async fn find(
    target: &Target,
    reach: Reach,
    config: &config::Outbound,
    resolver: &Resolver,
) -> Result<(Vec<SocketAddr>, bool), CallError> {
    let limit = config.connect_timeout.0;
    // *Security*: passwords and secrets may use plain HTTP on loopback only because they stay on this host.
    let direct = (!target.tls && target.is_loopback())
        || config.no_proxy.iter().any(|host| host.covers(&target.host));
    match config.proxy.as_ref().filter(|_| !direct) {
        None => {
            let found = resolver.resolve(&target.host, target.port, limit).await?;
            let allowed = address::allowed(target, found, reach, &config.private_networks)?;
            Ok((allowed, false))
        }
        Some(proxy) => {
            check_unresolved(target, reach, config)?;
            let place = &proxy.0;
            let found = resolver.resolve(&place.host, place.port, limit).await?;
            Ok((found, true))
        }
    }
}

/// Checks what is possible without the address, which the proxy will look up.
fn check_unresolved(
    target: &Target,
    reach: Reach,
    config: &config::Outbound,
) -> Result<(), CallError> {
    let refused = match address::read_host(&target.host) {
        Host::Address(ip) => !address::may_call(ip, reach, &config.private_networks),
        Host::Odd => true,
        Host::Name => reach != Reach::Named && address::is_local_name(&target.host),
    };
    if refused {
        return Err(CallError::Private(target.host.clone()));
    }
    Ok(())
}

/// Connects to the first address that answers.
async fn open(
    target: &Target,
    addresses: &[SocketAddr],
    limit: Duration,
) -> Result<TcpStream, CallError> {
    let opened = addresses::first(addresses, limit, TcpStream::connect).await;
    let stream = opened.map_err(|error: std::io::Error| {
        CallError::Connect(target.host.clone(), error.kind().to_string())
    })?;
    // Sends each write at once; there is only one.
    let _ = stream.set_nodelay(true);
    Ok(stream)
}

/// Asks the proxy for a tunnel.
async fn tunnel(stream: &mut TcpStream, target: &Target, trust: &Trust) -> Result<(), CallError> {
    let refused = |says: &str| CallError::Proxy(target.host.clone(), says.to_owned());
    let failed = |says: String| CallError::ProxyFailed(target.host.clone(), says);
    let place = target.authority();
    let credentials = trust
        .proxy_authorization
        .as_ref()
        .and_then(|value| value.to_str().ok());
    let credentials = credentials
        .map(|value| format!("Proxy-Authorization: {value}\r\n"))
        .unwrap_or_default();
    let ask = format!("CONNECT {place} HTTP/1.1\r\nHost: {place}\r\n{credentials}\r\n");
    let sent = stream.write_all(ask.as_bytes()).await;
    sent.map_err(|error| failed(error.kind().to_string()))?;
    let mut answer = Vec::new();
    // Reads single bytes, because the data after the head belongs to TLS.
    while !answer.ends_with(b"\r\n\r\n") {
        if answer.len() >= PROXY_ANSWER_MAX {
            return Err(refused("its answer is too long"));
        }
        match stream.read_u8().await {
            Ok(byte) => answer.push(byte),
            Err(error) => return Err(failed(error.kind().to_string())),
        }
    }
    let text = String::from_utf8_lossy(&answer);
    let status = text.strip_prefix("HTTP/1.").and_then(|rest| rest.get(2..5));
    match status.and_then(|status| status.parse::<u16>().ok()) {
        Some(200..=299) => Ok(()),
        Some(407) => Err(refused("status 407; check outbound.proxy_credentials_file")),
        Some(status @ 500..) => Err(failed(format!("status {status}"))),
        Some(status) => Err(refused(&format!("status {status}"))),
        None => Err(refused("its answer is not HTTP")),
    }
}

async fn secure(
    target: &Target,
    stream: TcpStream,
    trust: &Trust,
) -> Result<Box<dyn Stream>, CallError> {
    if !target.tls {
        return Ok(Box::new(stream));
    }
    let wrong = |says: String| CallError::Tls(target.host.clone(), says);
    let name = ServerName::try_from(target.host.clone())
        .map_err(|_| wrong("its name is not valid in a certificate".to_owned()))?;
    let connector = TlsConnector::from(trust.config.clone());
    let stream = connector.connect(name, stream).await;
    Ok(Box::new(stream.map_err(|error| wrong(message(&error)))?))
}

/// The problem in words for operators. A common mistake in certificates made by hand gets its own text, because that of
/// the library does not explain it.
fn message(error: &std::io::Error) -> String {
    let says = error.to_string();
    if says.contains("CaUsedAsEndEntity") {
        "its certificate is a CA certificate (CA:TRUE), which a server must not use".to_owned()
    } else {
        says
    }
}
