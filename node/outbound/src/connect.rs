//! Connects to a target: tries its addresses, uses the proxy, and sets up TLS.

use std::net::SocketAddr;
use std::time::Duration;

use castor_util::addresses;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::address::{self, HostKind, Resolver};
use super::trust::OutboundTrust;
use super::{CallError, CallTarget, NetworkScope};
use castor_config as config;

/// The size limit for a proxy's response to `CONNECT`.
const MAX_PROXY_RESPONSE_BYTES: usize = 8192;

/// A plain or TLS stream.
pub(super) trait ClientStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> ClientStream for T {}

pub(super) struct OutboundConnection {
    pub(super) stream: Box<dyn ClientStream>,
    /// Whether the connection goes through the proxy. Plain HTTP requests then need an absolute
    /// URL.
    pub(super) by_proxy: bool,
}

/// Connects to a target, or to the proxy if one is configured.
pub(super) async fn connect(
    target: &CallTarget,
    scope: NetworkScope,
    config: &config::OutboundConfig,
    resolver: &Resolver,
    trust: &OutboundTrust,
) -> Result<OutboundConnection, CallError> {
    let timeout = config.connect_timeout.0;
    let (addresses, by_proxy) = resolve_route(target, scope, config, resolver).await?;
    let connection = tokio::time::timeout(timeout, async {
        let mut stream = connect_tcp(target, &addresses, timeout).await?;
        if by_proxy && target.tls {
            open_tunnel(&mut stream, target, trust).await?;
        }
        start_tls(target, stream, trust).await
    });
    let stream = connection
        .await
        .unwrap_or_else(|_| Err(CallError::Timeout(target.host.clone())))?;
    Ok(OutboundConnection { stream, by_proxy })
}

/// Returns the permitted addresses of the target, or those of the proxy. The flag is true for the
/// proxy.
pub(super) async fn resolve_route(
    target: &CallTarget,
    scope: NetworkScope,
    config: &config::OutboundConfig,
    resolver: &Resolver,
) -> Result<(Vec<SocketAddr>, bool), CallError> {
    let timeout = config.connect_timeout.0;
    // *Security*: passwords and secrets may use plain HTTP on loopback only because they stay on this host.
    let direct = (!target.tls && target.is_loopback())
        || config
            .no_proxy
            .iter()
            .any(|host| host.matches(&target.host));
    match config.proxy.as_ref().filter(|_| !direct) {
        None => {
            let resolved = resolver.resolve(&target.host, target.port, timeout).await?;
            let allowed =
                address::filter_allowed(target, resolved, scope, &config.private_networks)?;
            Ok((allowed, false))
        }
        Some(proxy) => {
            check_unresolved(target, scope, config)?;
            let endpoint = &proxy.0;
            let resolved = resolver
                .resolve(&endpoint.host, endpoint.port, timeout)
                .await?;
            Ok((resolved, true))
        }
    }
}

/// Checks a host as far as possible without resolving it, which the proxy will do.
fn check_unresolved(
    target: &CallTarget,
    scope: NetworkScope,
    config: &config::OutboundConfig,
) -> Result<(), CallError> {
    let refused = match address::classify_host(&target.host) {
        HostKind::Address(ip) => !address::may_call(ip, scope, &config.private_networks),
        HostKind::Ambiguous => true,
        HostKind::Name => {
            scope != NetworkScope::AllowPrivate && address::is_local_name(&target.host)
        }
    };
    if refused {
        return Err(CallError::PrivateAddress(target.host.clone()));
    }
    Ok(())
}

/// Connects to the first address that responds.
async fn connect_tcp(
    target: &CallTarget,
    addresses: &[SocketAddr],
    timeout: Duration,
) -> Result<TcpStream, CallError> {
    let connection = addresses::race(addresses, timeout, TcpStream::connect).await;
    let stream = connection.map_err(|error: std::io::Error| {
        CallError::Connect(target.host.clone(), error.kind().to_string())
    })?;
    // There is only one write, so there is nothing to coalesce.
    let _ = stream.set_nodelay(true);
    Ok(stream)
}

/// Sends `CONNECT` to the proxy and checks its response.
async fn open_tunnel(
    stream: &mut TcpStream,
    target: &CallTarget,
    trust: &OutboundTrust,
) -> Result<(), CallError> {
    let refused = |message: &str| CallError::Proxy(target.host.clone(), message.to_owned());
    let failed = |message: String| CallError::ProxyFailed(target.host.clone(), message);
    let endpoint = target.authority();
    let credentials = trust
        .proxy_authorization
        .as_ref()
        .and_then(|value| value.to_str().ok());
    let credentials = credentials
        .map(|value| format!("Proxy-Authorization: {value}\r\n"))
        .unwrap_or_default();
    let request = format!("CONNECT {endpoint} HTTP/1.1\r\nHost: {endpoint}\r\n{credentials}\r\n");
    let sent = stream.write_all(request.as_bytes()).await;
    sent.map_err(|error| failed(error.kind().to_string()))?;
    let mut response = Vec::new();
    // Read single bytes, because the data after the head belongs to TLS.
    while !response.ends_with(b"\r\n\r\n") {
        if response.len() >= MAX_PROXY_RESPONSE_BYTES {
            return Err(refused("its answer is too long"));
        }
        match stream.read_u8().await {
            Ok(byte) => response.push(byte),
            Err(error) => return Err(failed(error.kind().to_string())),
        }
    }
    let text = String::from_utf8_lossy(&response);
    let status = text.strip_prefix("HTTP/1.").and_then(|rest| rest.get(2..5));
    match status.and_then(|status| status.parse::<u16>().ok()) {
        Some(200..=299) => Ok(()),
        Some(407) => Err(refused("status 407; check outbound.proxy_credentials_file")),
        Some(status @ 500..) => Err(failed(format!("status {status}"))),
        Some(status) => Err(refused(&format!("status {status}"))),
        None => Err(refused("its answer is not HTTP")),
    }
}

async fn start_tls(
    target: &CallTarget,
    stream: TcpStream,
    trust: &OutboundTrust,
) -> Result<Box<dyn ClientStream>, CallError> {
    if !target.tls {
        return Ok(Box::new(stream));
    }
    let tls_error = |message: String| CallError::Tls(target.host.clone(), message);
    let name = ServerName::try_from(target.host.clone())
        .map_err(|_| tls_error("its name is not valid in a certificate".to_owned()))?;
    let connector = TlsConnector::from(trust.config.clone());
    let stream = connector.connect(name, stream).await;
    Ok(Box::new(
        stream.map_err(|error| tls_error(describe_tls_error(&error)))?,
    ))
}

/// Describes a TLS error. Using a CA certificate on a server is a common mistake, and gets a
/// clearer message than rustls provides.
fn describe_tls_error(error: &std::io::Error) -> String {
    let message = error.to_string();
    if message.contains("CaUsedAsEndEntity") {
        "its certificate is a CA certificate (CA:TRUE), which a server must not use".to_owned()
    } else {
        message
    }
}
