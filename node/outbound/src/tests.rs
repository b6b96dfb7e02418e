//! Tests calls to listeners on loopback: plain, with TLS, and through a proxy.

use std::net::SocketAddr;
use std::path::Path;

use prometheus::Registry;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use rustls_pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::*;
use castor_config::Config;
use castor_config::value::SettingValue as _;

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

/// Creates a client with a modified configuration.
fn outbound_with(
    ca_file: Option<&Path>,
    configure: impl FnOnce(&mut Config),
) -> (OutboundClient, Registry) {
    let mut config = Config::defaults().unwrap();
    config.outbound.timeout = parse_duration("2s");
    config.outbound.connect_timeout = parse_duration("1s");
    configure(&mut config);
    let registry = Registry::new();
    let metrics = OutboundMetrics::register(&registry).unwrap();
    let trust = OutboundTrust::load(ca_file).unwrap();
    (
        OutboundClient::new(LiveConfig::new(config), trust, metrics),
        registry,
    )
}

fn outbound() -> OutboundClient {
    outbound_with(None, |_| {}).0
}

fn parse_duration(text: &str) -> castor_config::ConfigDuration {
    let text = toml::Value::String(text.to_owned());
    castor_config::ConfigDuration::from_toml(&text, Path::new("")).unwrap()
}

fn request_to(url: &str) -> OutboundRequest {
    OutboundRequest {
        purpose: CallPurpose::Logout,
        target: CallTarget::parse(url).unwrap(),
        scope: NetworkScope::AllowPrivate,
        allow_http: true,
        body: None,
        max_response_bytes: 1024,
    }
}

/// Starts a listener that passes each connection to `serve`.
async fn listen<F, T>(serve: F) -> SocketAddr
where
    F: Fn(TcpStream) -> T + Send + 'static,
    T: Future<Output = ()> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream));
        }
    });
    address
}

async fn read_head<S: AsyncRead + Unpin>(stream: &mut S) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        match stream.read_u8().await {
            Ok(byte) => head.push(byte),
            Err(_) => break,
        }
    }
    String::from_utf8(head).unwrap()
}

/// Starts a listener that sends `response` on every connection.
async fn serve_fixed(response: impl Into<String>) -> SocketAddr {
    let response: String = response.into();
    listen(move |mut stream| {
        let response = response.clone();
        async move {
            read_head(&mut stream).await;
            let _ = stream.write_all(response.as_bytes()).await;
        }
    })
    .await
}

/// Reads one request, responds, and returns the data of each read.
async fn record_reads<S: AsyncRead + AsyncWrite + Unpin>(stream: &mut S) -> Vec<String> {
    let mut reads = Vec::new();
    let mut buffer = vec![0; 65_536];
    loop {
        let count = stream.read(&mut buffer).await.unwrap_or(0);
        if count == 0 {
            return reads;
        }
        reads.push(String::from_utf8(buffer[..count].to_vec()).unwrap());
        let all = reads.concat();
        let (head, body) = all.split_once("\r\n\r\n").unwrap_or((&all, ""));
        let length = head
            .to_ascii_lowercase()
            .lines()
            .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok())
            .unwrap_or(0_usize);
        if all.contains("\r\n\r\n") && body.len() >= length {
            let _ = stream.write_all(OK.as_bytes()).await;
            return reads;
        }
    }
}

struct TestCa {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl TestCa {
    fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        Self {
            pem,
            issuer: Issuer::new(params, key),
        }
    }

    fn acceptor(&self, name: &str) -> TlsAcceptor {
        self.acceptor_as(name, IsCa::NoCa)
    }

    fn acceptor_as(&self, name: &str, is_ca: IsCa) -> TlsAcceptor {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        params.is_ca = is_ca;
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let private = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key.serialize_der()));
        let config = ServerConfig::builder_with_provider(aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], private)
            .unwrap();
        TlsAcceptor::from(Arc::new(config))
    }
}

/// Starts a TLS listener that reports the reads of each connection.
async fn tls_server(
    acceptor: TlsAcceptor,
) -> (SocketAddr, tokio::sync::mpsc::Receiver<Vec<String>>) {
    let (sender, received) = tokio::sync::mpsc::channel(8);
    let address = listen(move |stream| {
        let (acceptor, sender) = (acceptor.clone(), sender.clone());
        async move {
            if let Ok(mut stream) = acceptor.accept(stream).await {
                let reads = record_reads(&mut stream).await;
                let _ = sender.send(reads).await;
            }
        }
    })
    .await;
    (address, received)
}

fn ca_file(ca: &TestCa) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), &ca.pem).unwrap();
    file
}

fn form() -> PostBody {
    PostBody::form(format!("logoutRequest={}", "x".repeat(1000)))
}

fn assert_post(reads: &[String], host: &str) {
    assert_eq!(reads.len(), 1, "head and body come in one read: {reads:?}");
    let (head, body) = reads[0].split_once("\r\n\r\n").unwrap();
    assert!(head.starts_with("POST /x?y=1 HTTP/1.1\r\n"), "{head}");
    let head = head.to_ascii_lowercase();
    for line in [
        &format!("host: {host}"),
        "content-type: application/x-www-form-urlencoded",
        "content-length: 1014",
        "connection: close",
    ] {
        assert!(head.lines().any(|l| *l == *line), "{line} is not in {head}");
    }
    assert!(!head.contains("transfer-encoding"), "{head}");
    assert_eq!(body.as_bytes(), form().content);
}

#[tokio::test]
async fn form_arrives_in_one_read() {
    let (sender, mut received) = tokio::sync::mpsc::channel(8);
    let address = listen(move |mut stream| {
        let sender = sender.clone();
        async move {
            let reads = record_reads(&mut stream).await;
            let _ = sender.send(reads).await;
        }
    })
    .await;
    let outbound = outbound();
    for _ in 0..20 {
        let post = OutboundRequest {
            body: Some(form()),
            ..request_to(&format!("http://{address}/x?y=1"))
        };
        let response = outbound.call(post).await.unwrap();
        assert_eq!(
            (response.status, &response.body[..]),
            (StatusCode::OK, &b"ok"[..])
        );
        assert_post(&received.recv().await.unwrap(), &address.to_string());
    }
}

#[tokio::test]
async fn form_over_tls_is_one_record() {
    let ca = TestCa::new();
    let (address, mut received) = tls_server(ca.acceptor("localhost")).await;
    let file = ca_file(&ca);
    let (outbound, _) = outbound_with(Some(file.path()), |_| {});
    let host = format!("localhost:{}", address.port());
    let post = OutboundRequest {
        body: Some(form()),
        allow_http: false,
        ..request_to(&format!("https://{host}/x?y=1"))
    };
    assert_eq!(outbound.call(post).await.unwrap().status, StatusCode::OK);
    assert_post(&received.recv().await.unwrap(), &host);
}

#[tokio::test]
async fn certificates_are_verified_and_cas_can_be_reloaded() {
    let (trusted, untrusted) = (TestCa::new(), TestCa::new());
    let file = ca_file(&trusted);
    let (outbound, registry) = outbound_with(Some(file.path()), |_| {});
    let (unknown, _) = tls_server(untrusted.acceptor("localhost")).await;
    let (other_name, _) = tls_server(trusted.acceptor("other.example")).await;
    for address in [unknown, other_name] {
        let url = format!("https://localhost:{}/", address.port());
        let error = outbound.call(request_to(&url)).await.unwrap_err();
        assert!(matches!(error, CallError::Tls(..)), "{error}");
        assert!(
            error.is_transient(),
            "TLS errors are transient, because the certificate may be renewed"
        );
    }
    assert_eq!(outcome_count(&registry, "tls"), 2);
    let file = ca_file(&untrusted);
    outbound.set_trust(OutboundTrust::load(Some(file.path())).unwrap());
    let url = format!("https://localhost:{}/", unknown.port());
    assert_eq!(
        outbound.call(request_to(&url)).await.unwrap().status,
        StatusCode::OK
    );
}

#[tokio::test]
async fn ca_certificate_on_server_gets_clear_error() {
    let trusted = TestCa::new();
    let file = ca_file(&trusted);
    let (outbound, _) = outbound_with(Some(file.path()), |_| {});
    let (address, _) =
        tls_server(trusted.acceptor_as("localhost", IsCa::Ca(BasicConstraints::Unconstrained)))
            .await;
    let url = format!("https://localhost:{}/", address.port());
    let error = outbound.call(request_to(&url)).await.unwrap_err();
    assert!(error.to_string().contains("CA:TRUE"), "{error}");
}

fn outcome_count(registry: &Registry, outcome: &str) -> u64 {
    let families = registry.gather();
    let family = families
        .iter()
        .find(|f| f.name() == "castor_outbound_requests_total");
    let metrics = family.into_iter().flat_map(|f| f.get_metric());
    metrics
        .filter(|m| m.get_label().iter().any(|l| l.value() == outcome))
        .map(|m| m.get_counter().get_value() as u64)
        .sum()
}

#[test]
fn unusable_ca_file_is_reported() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let message = OutboundTrust::load(Some(file.path()))
        .unwrap_err()
        .to_string();
    assert!(message.starts_with("outbound.ca_file: ") && message.contains("holds no certificate"));
    let message = OutboundTrust::load(Some(Path::new("/nowhere/x"))).unwrap_err();
    assert!(message.to_string().contains("/nowhere/x"), "{message}");
}

#[tokio::test]
async fn redirects_are_not_followed() {
    let address =
        serve_fixed("HTTP/1.1 302 Found\r\nLocation: /else\r\nContent-Length: 0\r\n\r\n").await;
    let response = outbound()
        .call(request_to(&format!("http://{address}/")))
        .await;
    assert_eq!(response.unwrap().status, StatusCode::FOUND);
}

#[tokio::test]
async fn private_networks_need_permission() {
    let address = serve_fixed(OK).await;
    let public = |url: String| OutboundRequest {
        scope: NetworkScope::Public,
        ..request_to(&url)
    };
    let (outbound, registry) = outbound_with(None, |_| {});
    for host in ["127.0.0.1", "localhost", "[::ffff:127.0.0.1]"] {
        let url = format!("http://{host}:{}/", address.port());
        let error = outbound.call(public(url)).await.unwrap_err();
        assert!(matches!(error, CallError::PrivateAddress(_)), "{error}");
    }
    assert_eq!(outcome_count(&registry, "private"), 3);
    let loopback = toml::Value::Array(vec!["127.0.0.0/8".into()]);
    let (outbound, _) = outbound_with(None, |config| {
        config.outbound.private_networks = Vec::from_toml(&loopback, Path::new("")).unwrap();
    });
    let response = outbound.call(public(format!("http://{address}/"))).await;
    assert_eq!(response.unwrap().status, StatusCode::OK);
}

#[tokio::test]
async fn plain_http_needs_permission() {
    let tls_only = OutboundRequest {
        allow_http: false,
        ..request_to("http://127.0.0.1:9/")
    };
    let refused = outbound().call(tls_only).await.unwrap_err();
    assert_eq!(refused, CallError::TlsRequired);
}

#[tokio::test]
async fn response_size_is_limited() {
    let body = "x".repeat(2000);
    let long = serve_fixed(format!(
        "HTTP/1.1 200 OK\r\nContent-Length: 2000\r\n\r\n{body}"
    ))
    .await;
    let outbound = outbound();
    let url = format!("http://{long}/");
    let error = outbound.call(request_to(&url)).await.unwrap_err();
    assert!(matches!(error, CallError::TooLarge(_)), "{error}");
    let ignore_body = OutboundRequest {
        max_response_bytes: 0,
        ..request_to(&url)
    };
    assert_eq!(
        outbound.call(ignore_body).await.unwrap().status,
        StatusCode::OK
    );

    let head = format!(
        "HTTP/1.1 200 OK\r\nX: {}\r\n\r\n",
        "y".repeat(MAX_HEAD_BYTES * 2)
    );
    let endless = serve_fixed(head).await;
    let error = outbound
        .call(request_to(&format!("http://{endless}/")))
        .await;
    assert!(matches!(error, Err(CallError::Broken(..))), "{error:?}");
}

#[tokio::test]
async fn download_may_exceed_timeout_while_it_progresses() {
    let slow = listen(|mut stream| async move {
        let path = read_head(&mut stream).await;
        let parts = if path.contains("/all") { 8 } else { 1 };
        let head = "HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\n";
        let _ = stream.write_all(head.as_bytes()).await;
        for _ in 0..parts {
            tokio::time::sleep(Duration::from_millis(100)).await;
            let _ = stream.write_all(b"x").await;
        }
        // Stays open until the client disconnects.
        let _ = stream.read_u8().await;
    })
    .await;
    let (outbound, _) = outbound_with(None, |config| {
        config.outbound.timeout = parse_duration("500ms");
    });
    let [all, part] = ["all", "part"].map(|path| request_to(&format!("http://{slow}/{path}")));
    let timeout = CallError::Timeout("127.0.0.1".into());
    assert_eq!(outbound.call(all.clone()).await.unwrap_err(), timeout);
    let download = |call: &OutboundRequest, step_bytes, total_ms| {
        let timeouts = DownloadTimeouts {
            stall: Duration::from_millis(500),
            step_bytes,
            total: Duration::from_millis(total_ms),
        };
        outbound.download(call.clone(), HeaderMap::new(), Some(timeouts))
    };
    let (slow, stalled, trickling, endless) = tokio::join!(
        download(&all, 1, 60_000),
        download(&part, 1, 60_000),
        download(&all, 8, 60_000),
        download(&all, 1, 300),
    );
    assert_eq!(&*slow.unwrap().body, b"xxxxxxxx");
    for result in [stalled, trickling, endless] {
        assert_eq!(result.unwrap_err(), timeout);
    }
}

#[tokio::test]
async fn unreachable_servers_give_distinct_errors() {
    let silent = listen(|mut stream| async move {
        read_head(&mut stream).await;
        // Stays open until the client disconnects.
        let _ = stream.read_u8().await;
    })
    .await;
    let (outbound, registry) = outbound_with(None, |config| {
        config.outbound.timeout = parse_duration("500ms");
    });
    let start = clock::timer_now();
    let error = outbound
        .call(request_to(&format!("http://{silent}/")))
        .await;
    assert_eq!(error.unwrap_err(), CallError::Timeout("127.0.0.1".into()));
    assert!(start.elapsed() >= Duration::from_millis(500));
    assert_eq!(outcome_count(&registry, "timeout"), 1);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let closed = listener.local_addr().unwrap();
    drop(listener);
    let error = outbound
        .call(request_to(&format!("http://{closed}/")))
        .await;
    assert!(matches!(error, Err(CallError::Connect(..))), "{error:?}");
    let no_http = serve_fixed("SSH-2.0-x\r\n").await;
    let error = outbound
        .call(request_to(&format!("http://{no_http}/")))
        .await;
    assert!(matches!(error, Err(CallError::Broken(..))), "{error:?}");
    let error = outbound
        .call(request_to("http://no-such-host.invalid/"))
        .await;
    assert!(matches!(error, Err(CallError::Dns(_))), "{error:?}");
}

#[tokio::test]
async fn errors_do_not_contain_query() {
    let address = serve_fixed("nonsense\r\n\r\n").await;
    let url = format!("http://{address}/cb?pgtId=PGT-1-secret&pgtIou=PGTIOU-secret");
    let error = outbound().call(request_to(&url)).await.unwrap_err();
    let output = format!("{error} {error:?} {:?}", CallTarget::parse(&url).unwrap());
    assert!(!output.contains("secret"), "{output}");
}

/// Starts a proxy that tunnels every `CONNECT` to `target`, and reports each request head.
async fn start_proxy(target: SocketAddr) -> (SocketAddr, tokio::sync::mpsc::Receiver<String>) {
    let (sender, heads) = tokio::sync::mpsc::channel(8);
    let address = listen(move |mut stream| {
        let sender = sender.clone();
        async move {
            let head = read_head(&mut stream).await;
            let tunnel = head.starts_with("CONNECT ");
            let _ = sender.send(head).await;
            if tunnel {
                let _ = stream.write_all(b"HTTP/1.1 200 Established\r\n\r\n").await;
                if let Ok(mut other) = TcpStream::connect(target).await {
                    let _ = tokio::io::copy_bidirectional(&mut stream, &mut other).await;
                }
            } else {
                let _ = stream.write_all(OK.as_bytes()).await;
            }
        }
    })
    .await;
    (address, heads)
}

#[tokio::test]
async fn tls_is_tunneled_through_proxy() {
    let ca = TestCa::new();
    let (app, mut received) = tls_server(ca.acceptor("app.example")).await;
    let (proxy, mut heads) = start_proxy(app).await;
    let file = ca_file(&ca);
    let (outbound, _) = outbound_with(Some(file.path()), |config| {
        let text = toml::Value::String(format!("http://{proxy}"));
        config.outbound.proxy = Option::from_toml(&text, Path::new("")).unwrap();
        let direct = toml::Value::Array(vec!["127.0.0.1".into()]);
        config.outbound.no_proxy = Vec::from_toml(&direct, Path::new("")).unwrap();
    });
    let public = |url: &str| OutboundRequest {
        scope: NetworkScope::Public,
        ..request_to(url)
    };
    // Only the proxy can resolve this name.
    let post = OutboundRequest {
        body: Some(form()),
        ..public("https://app.example:8443/x?y=1")
    };
    assert_eq!(outbound.call(post).await.unwrap().status, StatusCode::OK);
    let head = heads.recv().await.unwrap();
    assert!(head.starts_with("CONNECT app.example:8443 HTTP/1.1\r\nHost: app.example:8443\r\n"));
    assert_post(&received.recv().await.unwrap(), "app.example:8443");

    outbound
        .call(public("http://plain.example/x"))
        .await
        .unwrap();
    let head = heads.recv().await.unwrap();
    assert!(
        head.starts_with("GET http://plain.example:80/x HTTP/1.1\r\n"),
        "{head}"
    );
    for internal in ["http://localhost/", "https://10.0.0.1/"] {
        let refused = outbound.call(public(internal)).await;
        assert!(
            matches!(refused, Err(CallError::PrivateAddress(_))),
            "{internal}"
        );
    }
    let direct = serve_fixed(OK).await;
    outbound
        .call(request_to(&format!("http://{direct}/")))
        .await
        .unwrap();
    assert!(
        heads.try_recv().is_err(),
        "the request must bypass the proxy"
    );
}

#[tokio::test]
async fn plain_http_to_loopback_and_hosts_in_no_proxy_bypass_the_proxy() {
    let ca = TestCa::new();
    let (secure, _reads) = tls_server(ca.acceptor("localhost")).await;
    let (plain, file) = (serve_fixed(OK).await, ca_file(&ca));
    let (proxy, mut heads) = start_proxy(secure).await;
    for (url, no_proxy) in [
        (format!("http://{plain}/"), vec![]),
        (format!("http://localhost:{}/", plain.port()), vec![]),
        (
            format!("https://localhost:{}/", secure.port()),
            vec!["localhost"],
        ),
    ] {
        let (outbound, _) = outbound_with(Some(file.path()), |config| {
            config.outbound.proxy =
                Option::from_toml(&format!("http://{proxy}").into(), Path::new("")).unwrap();
            config.outbound.no_proxy = Vec::from_toml(&no_proxy.into(), Path::new("")).unwrap();
        });
        assert_eq!(outbound.call(request_to(&url)).await.unwrap().body, "ok");
        let public = OutboundRequest {
            scope: NetworkScope::Public,
            ..request_to(&url)
        };
        assert!(
            matches!(
                outbound.call(public).await,
                Err(CallError::PrivateAddress(_))
            ),
            "{url}"
        );
        assert!(heads.try_recv().is_err(), "{url}");
    }
}

#[tokio::test]
async fn proxy_refusal_is_reported() {
    let refusing = serve_fixed("HTTP/1.1 403 Forbidden\r\n\r\n").await;
    let (outbound, _) = outbound_with(None, |config| {
        let text = toml::Value::String(format!("http://{refusing}"));
        config.outbound.proxy = Option::from_toml(&text, Path::new("")).unwrap();
    });
    let error = outbound
        .call(request_to("https://app.example/"))
        .await
        .unwrap_err();
    assert_eq!(
        error,
        CallError::Proxy("app.example".into(), "status 403".into())
    );
}

#[tokio::test]
async fn proxy_credentials_do_not_reach_service() {
    let ca = TestCa::new();
    let (app, mut received) = tls_server(ca.acceptor("app.example")).await;
    let (proxy, mut heads) = start_proxy(app).await;
    let (file, credentials) = (ca_file(&ca), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&credentials, "castor:secret\r\n").unwrap();
    let (outbound, _) = outbound_with(None, |config| {
        config.outbound.proxy =
            Option::from_toml(&format!("http://{proxy}").into(), Path::new("")).unwrap();
    });
    let mut settings = Config::defaults().unwrap().outbound;
    (settings.ca_file, settings.proxy_credentials_file) =
        (Some(file.path().into()), Some(credentials.path().into()));
    outbound.set_trust(OutboundTrust::from_settings(&settings).unwrap());
    for url in ["https://app.example:8443/", "http://plain.example/"] {
        outbound.call(request_to(url)).await.unwrap();
        assert!(
            heads
                .recv()
                .await
                .unwrap()
                .contains(": Basic Y2FzdG9yOnNlY3JldA==\r\n"),
            "{url}"
        );
    }
    assert!(!received.recv().await.unwrap().concat().contains("Basic"));
}

#[tokio::test]
async fn sixty_calls_to_one_idp_run_at_once() {
    const USERS: usize = 60;
    let barrier = Arc::new(tokio::sync::Barrier::new(USERS));
    let idp = listen(move |mut stream| {
        let barrier = Arc::clone(&barrier);
        async move {
            read_head(&mut stream).await;
            barrier.wait().await;
            let _ = stream.write_all(OK.as_bytes()).await;
        }
    })
    .await;
    let (outbound, mut calls) = (outbound(), tokio::task::JoinSet::new());
    for _ in 0..USERS {
        let (outbound, request) = (
            outbound.clone(),
            OutboundRequest {
                purpose: CallPurpose::Upstream,
                ..request_to(&format!("http://{idp}/"))
            },
        );
        calls.spawn(async move { outbound.call(request).await });
    }
    assert!(calls.join_all().await.iter().all(Result::is_ok));
}
