//! A minimal HTTP client for the demo's probes, validations and admin requests.
//!
//! HTTPS is verified against the demo's CA, and responses are limited in size and time. Requests
//! are rare, so each uses a new connection. Redirects are not followed.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use bytes::Bytes;
pub(super) use castor_commands::http::BufferedResponse;
use castor_commands::http::send;
use http::{HeaderMap, Method, Request, Uri, header};
use http_body_util::Full;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::net::{TcpStream, UnixStream};

const MAX_BODY_BYTES: usize = 1 << 20;

#[derive(Debug, Clone)]
pub(super) enum RequestTarget {
    /// An absolute URL.
    Url(String),
    /// A path at a Unix socket.
    Socket(PathBuf, String),
}

/// Clones share the TLS configuration.
#[derive(Clone)]
pub(super) struct DemoClient {
    tls: tokio_rustls::TlsConnector,
    /// The public host name and its address, because the name need not resolve on this machine.
    host_override: Option<(String, IpAddr)>,
}

impl DemoClient {
    /// Creates a client that trusts the CA in `ca_file`.
    ///
    /// # Errors
    /// Fails if the file is unusable.
    pub(super) fn new(ca_file: &Path) -> anyhow::Result<Self> {
        let mut roots = rustls::RootCertStore::empty();
        let ca = CertificateDer::from_pem_file(ca_file)
            .with_context(|| format!("cannot use {}", ca_file.display()))?;
        roots
            .add(ca)
            .with_context(|| format!("cannot use {}", ca_file.display()))?;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self {
            tls: Arc::new(config).into(),
            host_override: None,
        })
    }

    /// Connects to `listen` for `host`, without a DNS lookup.
    #[must_use]
    pub(super) fn with_host_override(mut self, host: &str, listen: IpAddr) -> Self {
        let address = match listen {
            IpAddr::V4(v4) if v4.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(v6) if v6.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
            other => other,
        };
        self.host_override = Some((host.to_owned(), address));
        self
    }

    /// Sends a GET request.
    ///
    /// # Errors
    /// Fails if no complete response arrives in time.
    pub(super) async fn get(
        &self,
        url: &str,
        timeout: Duration,
    ) -> anyhow::Result<BufferedResponse> {
        let target = RequestTarget::Url(url.to_owned());
        self.call(
            Method::GET,
            &target,
            HeaderMap::new(),
            Bytes::new(),
            timeout,
        )
        .await
    }

    /// Sends a request.
    ///
    /// # Errors
    /// Fails if no complete response arrives in time.
    pub(super) async fn call(
        &self,
        method: Method,
        target: &RequestTarget,
        headers: HeaderMap,
        body: Bytes,
        timeout: Duration,
    ) -> anyhow::Result<BufferedResponse> {
        let work = async {
            match target {
                RequestTarget::Socket(socket, path) => {
                    let stream = UnixStream::connect(socket)
                        .await
                        .with_context(|| socket.display().to_string())?;
                    send(
                        stream,
                        build_request(method, path, "localhost", headers, body)?,
                        MAX_BODY_BYTES,
                    )
                    .await
                }
                RequestTarget::Url(url) => self.call_url(method, url, headers, body).await,
            }
        };
        tokio::time::timeout(timeout, work)
            .await
            .map_err(|_| anyhow!("no answer within {timeout:?}"))?
    }

    async fn call_url(
        &self,
        method: Method,
        url: &str,
        headers: HeaderMap,
        body: Bytes,
    ) -> anyhow::Result<BufferedResponse> {
        let uri: Uri = url.parse()?;
        let host = uri.host().context("a URL without a host")?;
        let bare_host = host.trim_start_matches('[').trim_end_matches(']');
        let tls = uri.scheme_str() == Some("https");
        let port = uri.port_u16().unwrap_or(if tls { 443 } else { 80 });
        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        let request = build_request(method, path, &format!("{host}:{port}"), headers, body)?;
        let stream = match &self.host_override {
            Some((name, address)) if name == bare_host => {
                TcpStream::connect((*address, port)).await?
            }
            _ => TcpStream::connect((bare_host, port)).await?,
        };
        stream.set_nodelay(true)?;
        if !tls {
            return send(stream, request, MAX_BODY_BYTES).await;
        }
        let name = ServerName::try_from(bare_host.to_owned())?;
        send(
            self.tls.connect(name, stream).await?,
            request,
            MAX_BODY_BYTES,
        )
        .await
    }
}

fn build_request(
    method: Method,
    path: &str,
    host: &str,
    headers: HeaderMap,
    body: Bytes,
) -> anyhow::Result<Request<Full<Bytes>>> {
    let mut request = Request::builder()
        .method(method)
        .uri(path)
        .header(header::HOST, host)
        .header(header::CONNECTION, "close")
        .body(Full::new(body))?;
    request.headers_mut().extend(headers);
    Ok(request)
}
