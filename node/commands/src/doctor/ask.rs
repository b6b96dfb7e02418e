//! Sends requests to the public address, as a browser would, with headers that no browser sends.
//!
//! Promises: only the host of `http.public_url` is asked, each request ends after [`LIMIT`], no redirect is followed, and
//! nothing secret is sent. So an untrusted certificate is noted and does not end the questions. Does not: judge.

use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use castor_proto::limits::SERVICE_URL_MAX;
use http::{HeaderName, Method, Request, Uri, header};
use http_body_util::Full;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs;
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::net::TcpStream;

use crate::http::send;
use castor_api::doctor::{Arrived, Settings};
use castor_ops::metrics::VERSION;
use castor_ops::outbound::authorities;

/// Longest time for one request, from the look-up of the name to the answer.
const LIMIT: Duration = Duration::from_secs(2);
/// Largest answer that is read.
const BODY_MAX: usize = 1 << 20;

/// An address that no client has: it is reserved for documentation.
pub(super) const FORGED_ADDRESS: &str = "192.0.2.1";
/// A request id that no proxy makes.
pub(super) const FORGED_ID: &str = "castor-doctor-chose-this-id";

/// An answer.
#[derive(Clone, Debug, Default)]
pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) location: Option<String>,
    pub(super) body: Bytes,
    /// The address of this host on the connection.
    pub(super) local: Option<IpAddr>,
}

/// What came back; an error says why nothing did.
#[derive(Clone, Debug)]
pub(super) struct Answers {
    /// The redirect to the login page.
    pub(super) home: Result<Answer, String>,
    /// The same with the longest service address.
    pub(super) long: Result<Answer, String>,
    /// How the request arrived, and the address of this host; an error if no node of this cluster answered.
    pub(super) arrived: Result<(Arrived, Option<IpAddr>), String>,
    pub(super) certificate: Option<Shown>,
}

/// The certificate that the public address shows.
#[derive(Clone, Debug)]
pub(crate) struct Shown {
    /// When it ends, in seconds since the Unix epoch.
    pub(crate) expires: i64,
    /// Why this host does not trust it.
    pub(crate) problem: Option<String>,
}

/// What came back for one page.
#[derive(Clone, Debug)]
pub(crate) struct Opened {
    /// An error says why there is none.
    pub(crate) status: Result<u16, String>,
    pub(crate) certificate: Option<Shown>,
}

/// Asks whether a page of the public address is there.
pub(crate) async fn open(url: &str, ca_file: Option<&Path>) -> Opened {
    let (status, certificate) = match Witness::new(ca_file) {
        Ok(witness) => {
            let answer = request(Method::HEAD, url, None, &witness).await;
            (answer.map(|answer| answer.status), witness.shown())
        }
        Err(why) => (Err(why), None),
    };
    Opened {
        status,
        certificate,
    }
}

/// Asks the public address three times at once.
///
/// # Errors
/// Why it cannot be asked.
pub(super) async fn ask(url: &str, settings: &Settings, token: &str) -> Result<Answers, String> {
    let witness = Witness::new(settings.ca_file.as_deref())?;
    let address = "https://example.org/";
    let long = format!("{address}{}", "x".repeat(SERVICE_URL_MAX - address.len()));
    let id_header = settings.request_id_header.as_deref();
    let get = async |url: String| request(Method::GET, &url, id_header, &witness).await;
    let (home, long, arrived) = tokio::join!(
        get(format!("{url}/")),
        get(format!("{url}/?service={long}")),
        get(format!("{url}/doctor?token={token}")),
    );
    let arrived = arrived.and_then(|answer| {
        let arrived = serde_json::from_slice(&answer.body);
        let arrived = arrived.map_err(|_| {
            format!(
                "The response to {url}/doctor has status {} and is not from a node of this release: the reverse proxy must forward this path",
                answer.status
            )
        })?;
        Ok((arrived, answer.local))
    });
    let certificate = witness.shown();
    Ok(Answers {
        home,
        long,
        arrived,
        certificate,
    })
}

async fn request(
    method: Method,
    url: &str,
    id_header: Option<&str>,
    witness: &Arc<Witness>,
) -> Result<Answer, String> {
    tokio::time::timeout(LIMIT, exchange(method, url, id_header, witness))
        .await
        .map_err(|_| format!("no answer within {} s", LIMIT.as_secs()))?
        .map_err(|error| format!("{error:#}"))
}

async fn exchange(
    method: Method,
    url: &str,
    id_header: Option<&str>,
    witness: &Arc<Witness>,
) -> anyhow::Result<Answer> {
    let uri: Uri = url.parse()?;
    let host = uri.host().unwrap_or_default();
    let bare = host
        .trim_start_matches('[')
        .trim_end_matches(']')
        .to_owned();
    let stream = TcpStream::connect((bare.as_str(), uri.port_u16().unwrap_or(443))).await?;
    let local = stream.local_addr()?.ip().to_canonical();
    let provider = Arc::new(aws_lc_rs::default_provider());
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::clone(witness) as _)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let stream = connector
        .connect(ServerName::try_from(bare)?, stream)
        .await?;
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let authority = uri.authority().map_or(host, |authority| authority.as_str());
    let mut request = Request::builder()
        .method(method)
        .uri(path)
        .header(header::HOST, authority)
        .header(header::USER_AGENT, format!("castor-doctor/{VERSION}"))
        .header(header::CONNECTION, "close")
        .header("x-forwarded-for", FORGED_ADDRESS)
        .header("x-forwarded-proto", "http");
    if let Some(name) = id_header {
        request = request.header(HeaderName::try_from(name)?, FORGED_ID);
    }
    let answer = send(stream, request.body(Full::default())?, BODY_MAX).await?;
    let location = answer.headers.get(header::LOCATION);
    Ok(Answer {
        status: answer.status.as_u16(),
        location: location
            .map(|location| String::from_utf8_lossy(location.as_bytes()).into_owned()),
        body: answer.body,
        local: Some(local),
    })
}

/// Notes the certificate and whether this host trusts it, and lets the handshake go on.
#[derive(Debug)]
struct Witness {
    inner: Arc<WebPkiServerVerifier>,
    shown: Mutex<Option<Shown>>,
}

impl Witness {
    fn new(ca_file: Option<&Path>) -> Result<Arc<Self>, String> {
        let roots = authorities(ca_file).map_err(|error| error.to_string())?;
        let provider = Arc::new(aws_lc_rs::default_provider());
        let inner = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build();
        let inner = inner.map_err(|error| format!("{error}; install ca-certificates"))?;
        let shown = Mutex::default();
        Ok(Arc::new(Self { inner, shown }))
    }

    fn shown(&self) -> Option<Shown> {
        let shown = self.shown.lock();
        shown.unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl ServerCertVerifier for Witness {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verdict = self.inner.verify_server_cert(
            end_entity,
            intermediates,
            server_name,
            ocsp_response,
            now,
        );
        let (_, parsed) = x509_parser::parse_x509_certificate(end_entity)
            .map_err(|_| rustls::CertificateError::BadEncoding)?;
        let shown = Shown {
            expires: parsed.validity().not_after.timestamp(),
            problem: verdict.err().map(|error| error.to_string()),
        };
        *self.shown.lock().unwrap_or_else(PoisonError::into_inner) = Some(shown);
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner
            .verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner
            .verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}
