//! An HTTP client that acts as a user's browser or as a validating service. It does not follow
//! redirects.

use std::collections::BTreeMap;
use std::io::{Cursor, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use ureq::tls::{Certificate, PemItem, RootCerts, TlsConfig, TlsProvider, parse_pem};
use ureq::{Agent, SendBody};

use super::demo::DemoManifest;
use super::response::BufferedResponse;
use super::wait;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const BODY_DELAY: Duration = Duration::from_millis(50);

/// An HTTP client with its own cookies.
#[derive(Clone)]
pub(crate) struct UserAgent {
    agent: Agent,
    pub(crate) cookies: BTreeMap<String, String>,
    /// The client address for requests that go directly to a node, as if from a proxy.
    address: Option<String>,
}

/// Percent-encodes a query value.
pub(crate) fn encode(value: &str) -> String {
    utf8_percent_encode(value, NON_ALPHANUMERIC).to_string()
}

impl UserAgent {
    /// Creates a client that trusts the CA in `ca_file`.
    pub(crate) fn new(ca_file: &Path) -> Self {
        let pem = std::fs::read(ca_file).expect("read the demo's CA file");
        let items = parse_pem(&pem).map(|item| item.expect("the CA file is valid PEM"));
        let trusted: Vec<Certificate<'static>> = items
            .filter_map(|item| match item {
                PemItem::Certificate(certificate) => Some(certificate),
                _ => None,
            })
            .collect();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let tls = TlsConfig::builder()
            .provider(TlsProvider::Rustls)
            .root_certs(RootCerts::from(trusted))
            .unversioned_rustls_crypto_provider(provider)
            .build();
        let agent = Agent::config_builder()
            .tls_config(tls)
            .proxy(None)
            .max_redirects(0)
            .max_redirects_will_error(false)
            .http_status_as_error(false)
            .timeout_global(Some(REQUEST_TIMEOUT))
            .build()
            .into();
        Self {
            agent,
            cookies: BTreeMap::new(),
            address: None,
        }
    }

    pub(crate) fn with_address(mut self, address: &str) -> Self {
        self.address = Some(address.to_owned());
        self
    }

    /// Sends a GET request. Fails only if there is no response.
    pub(crate) fn try_get(&mut self, url: &str) -> Result<BufferedResponse, ureq::Error> {
        self.get_with_headers(url, &[])
    }

    pub(crate) fn get_with_headers(
        &mut self,
        url: &str,
        headers: &[(&str, &str)],
    ) -> Result<BufferedResponse, ureq::Error> {
        let mut request = self.agent.get(url);
        if let Some(cookie) = self.cookie_header() {
            request = request.header("cookie", cookie);
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let response = request.call()?;
        self.read_response(response)
    }

    /// Sends a GET request. Panics if there is no response.
    pub(crate) fn get(&mut self, url: &str) -> BufferedResponse {
        self.try_get(url)
            .unwrap_or_else(|error| panic!("GET {url}: {error}"))
    }

    /// Posts a form. Panics if there is no response.
    pub(crate) fn post(&mut self, url: &str, fields: &[(String, String)]) -> BufferedResponse {
        self.try_post(url, fields)
            .unwrap_or_else(|error| panic!("POST {url}: {error}"))
    }

    /// Posts a form. Fails only if there is no response.
    pub(crate) fn try_post(
        &mut self,
        url: &str,
        fields: &[(String, String)],
    ) -> Result<BufferedResponse, ureq::Error> {
        let mut request = self.agent.post(url);
        if let Some(cookie) = self.cookie_header() {
            request = request.header("cookie", cookie);
        }
        if let Some(address) = &self.address {
            request = request.header("x-forwarded-for", address);
        }
        let pairs = fields.iter().map(|(k, v)| (k.as_str(), v.as_str()));
        let response = request.send_form(pairs)?;
        self.read_response(response)
    }

    /// Posts `text` with these headers. Panics if there is no response.
    pub(crate) fn post_text(
        &mut self,
        url: &str,
        headers: &[(&str, &str)],
        text: &str,
    ) -> BufferedResponse {
        let mut request = self.agent.post(url);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let response = request.send(text);
        let response = response.unwrap_or_else(|error| panic!("POST {url}: {error}"));
        self.read_response(response)
            .unwrap_or_else(|error| panic!("POST {url}: {error}"))
    }

    /// Sends the head of a POST request, and its body a moment later.
    pub(crate) fn post_with_delayed_body(
        &mut self,
        url: &str,
        content_type: &str,
        text: String,
    ) -> BufferedResponse {
        let length = text.len();
        let body = DelayedBody(true, Cursor::new(text));
        let request = self.agent.post(url).header("content-type", content_type);
        let request = request.header("content-length", length);
        let response = request.send(SendBody::from_owned_reader(body));
        let response = response.unwrap_or_else(|error| panic!("POST {url}: {error}"));
        self.read_response(response)
            .unwrap_or_else(|error| panic!("POST {url}: {error}"))
    }

    /// Logs in for `service` at `base`, which is the URL of the proxy or a node, including `/cas`.
    pub(crate) fn log_in_as(
        &mut self,
        base: &str,
        service: &str,
        name: &str,
        password: &str,
    ) -> BufferedResponse {
        let page = self.get(&login_url(base, service));
        assert!(
            page.is_login_form(),
            "no login page: {} {}",
            page.status,
            page.body
        );
        let mut fields = page.hidden_fields();
        fields.push(("username".to_owned(), name.to_owned()));
        fields.push(("password".to_owned(), password.to_owned()));
        self.post(&login_url(base, service), &fields)
    }

    /// Logs in as the demo user and returns the service ticket.
    pub(crate) fn log_in(&mut self, cluster: &DemoManifest, base: &str, service: &str) -> String {
        self.log_in_as(base, service, &cluster.username, &cluster.password)
            .ticket()
    }

    /// Gets another service ticket with the existing session.
    pub(crate) fn next_ticket(&mut self, base: &str, service: &str) -> String {
        self.get(&login_url(base, service)).ticket()
    }

    pub(crate) fn cookie_header(&self) -> Option<String> {
        let pairs: Vec<String> = self
            .cookies
            .iter()
            .map(|(k, v)| format!("{k}={v}"))
            .collect();
        (!pairs.is_empty()).then(|| pairs.join("; "))
    }

    fn read_response(
        &mut self,
        mut response: http::Response<ureq::Body>,
    ) -> Result<BufferedResponse, ureq::Error> {
        for cookie in response.headers().get_all("set-cookie") {
            let cookie = cookie.to_str().expect("a cookie is ASCII");
            let mut parts = cookie.split(';');
            let (name, value) = parts
                .next()
                .and_then(|p| p.split_once('='))
                .expect("name=value");
            let is_expired = parts.any(|part| part.trim().eq_ignore_ascii_case("max-age=0"));
            if is_expired || value.is_empty() {
                self.cookies.remove(name);
            } else {
                self.cookies.insert(name.to_owned(), value.to_owned());
            }
        }
        let body = response.body_mut().read_to_string()?;
        let (head, _) = response.into_parts();
        Ok(BufferedResponse {
            status: head.status,
            headers: head.headers,
            body,
        })
    }
}

/// A body whose first read is delayed.
struct DelayedBody(bool, Cursor<String>);

impl Read for DelayedBody {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        if std::mem::take(&mut self.0) {
            let _ = wait::poll(BODY_DELAY, || None::<()>);
        }
        self.1.read(buffer)
    }
}

pub(crate) fn login_url(base: &str, service: &str) -> String {
    format!("{base}/login?service={}", encode(service))
}

/// The URL for a CAS 3 validation with JSON.
pub(crate) fn validate_url(base: &str, service: &str, ticket: &str) -> String {
    let service = encode(service);
    format!("{base}/p3/serviceValidate?format=JSON&service={service}&ticket={ticket}")
}
