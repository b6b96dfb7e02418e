//! Sends the requests of this node to applications.
//!
//! Time, size and number of calls are limited. The address is checked before the connection, and TLS is verified.
//! Redirects are not followed, and connections are not reused. Errors and logs contain only the host of a URL, because
//! paths and queries may contain tickets.
//!
//! | file | subject |
//! |---|---|
//! | [`target`] | parses the URL |
//! | [`address`] | which addresses may be called |
//! | [`connect`] | connects through the proxy, with TLS |
//! | [`trust`] | trusted certificates |
//! | [`slots`] | limits the calls at one time |

mod address;
mod connect;
mod error;
mod metrics;
mod slots;
mod target;
mod trust;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri, header};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::body::Body as _;
use hyper_util::rt::TokioIo;

use crate::metrics::VERSION;
use castor_config::Live;
use castor_util::boxed;
use castor_util::clock;

pub use error::CallError;
pub use metrics::OutboundMetrics;
pub use target::Target;
pub use trust::authorities;
pub use trust::{Trust, TrustError};

use address::Resolver;
use connect::Connected;
use slots::Slots;

/// Largest head of an answer.
const HEAD_MAX: usize = 32 * 1024;
/// Most headers of an answer.
const HEADERS_MAX: usize = 100;
/// From this length on, in bytes, a body gets all the room that it may need.
const LONG: usize = 4 << 20;

/// The reason for a call; label of the metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// A session has ended.
    Logout,
    /// A proxy-granting ticket has to be delivered.
    ProxyCallback,
    /// Metadata of SAML applications is fetched.
    Metadata,
    /// A provider at which people sign in is asked.
    Upstream,
    /// Duo is asked.
    Duo,
    /// A REST service checks a password.
    Password,
    /// The login hook is called.
    Hook,
}

impl Purpose {
    fn as_str(self) -> &'static str {
        match self {
            Self::Logout => "logout",
            Self::ProxyCallback => "proxy_callback",
            Self::Metadata => "metadata",
            Self::Upstream => "upstream",
            Self::Duo => "duo",
            Self::Password => "password",
            Self::Hook => "hook",
        }
    }
}

/// The networks to which a call may go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// Public networks, and `outbound.private_networks`.
    Public,
    /// Also private, loopback and link-local networks, because the service definition names this very host.
    Named,
}

/// The body of a POST.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Posted {
    /// Its media type.
    pub media_type: &'static str,
    /// Its content.
    pub content: Bytes,
}

impl Posted {
    /// An encoded form.
    pub fn form(content: impl Into<Bytes>) -> Self {
        Self {
            media_type: "application/x-www-form-urlencoded",
            content: content.into(),
        }
    }
}

/// A request to an application.
#[derive(Clone)]
pub struct OutboundRequest {
    /// The reason for the call.
    pub purpose: Purpose,
    /// The URL.
    pub target: Target,
    /// The networks to which the call may go.
    pub reach: Reach,
    /// Whether the URL may be plain `http`.
    pub plain: bool,
    /// The body of a POST, sent in one write with its head. Without it, the request is a GET.
    pub posted: Option<Posted>,
    /// Most bytes of the answer's body to read; 0 to ignore the body.
    pub answer_max: usize,
}

/// How slowly a long answer may come.
#[derive(Debug, Clone, Copy)]
pub struct Patience {
    /// For the head of the answer, and then for each `step` of its body.
    pub pause: Duration,
    /// In bytes.
    pub step: usize,
    /// For the whole body.
    pub most: Duration,
}

/// The answer of an application.
#[derive(Debug, Clone)]
pub struct Answer {
    /// The status. A redirect is not followed, so its status appears here.
    pub status: StatusCode,
    /// Its headers.
    pub headers: HeaderMap,
    /// The body; empty if `answer_max` was 0.
    pub body: Bytes,
}

/// Calls applications; cheap to clone.
#[derive(Clone, Debug)]
pub struct Outbound {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    config: Live,
    trust: ArcSwap<Trust>,
    resolver: Resolver,
    slots: Slots,
    /// For calls that a login waits for, so that a burst of logouts does not delay them.
    login_slots: Slots,
    /// A hook that hangs must not delay other calls.
    hook_slots: Slots,
    metrics: OutboundMetrics,
}

impl Outbound {
    /// Creates a caller that follows `config`, also after a reload.
    pub fn new(config: Live, trust: Trust, metrics: OutboundMetrics) -> Self {
        Self {
            shared: Arc::new(Shared {
                slots: Slots::new(),
                login_slots: Slots::new(),
                hook_slots: Slots::new(),
                config,
                trust: ArcSwap::from_pointee(trust),
                resolver: Resolver::new(),
                metrics,
            }),
        }
    }

    /// Replaces the trusted certificates, from the next call on.
    pub fn set_trust(&self, trust: Trust) {
        self.shared.trust.store(Arc::new(trust));
    }

    /// Whether a call to this host would be tried at all; calls nobody.
    pub async fn allows(&self, target: &Target, reach: Reach) -> bool {
        let shared = &*self.shared;
        let config = shared.config.load().outbound.clone();
        let found = connect::find(target, reach, &config, &shared.resolver).await;
        found.is_ok()
    }

    /// Calls an application; takes at most `outbound.timeout`.
    ///
    /// Cancel safe: a call that is dropped ends its connection.
    ///
    /// # Errors
    /// [`CallError`]; an answer with any status is not an error.
    #[boxed]
    pub async fn call(&self, call: OutboundRequest) -> Result<Answer, CallError> {
        self.download(call, HeaderMap::new(), None).await
    }

    /// The same with further headers, and with other limits of time for an answer that may be long.
    ///
    /// # Errors
    /// [`CallError`]; an answer with any status is not an error.
    #[boxed]
    pub async fn download(
        &self,
        call: OutboundRequest,
        headers: HeaderMap,
        patience: Option<Patience>,
    ) -> Result<Answer, CallError> {
        let shared = &*self.shared;
        let began = clock::monotonic();
        let purpose = call.purpose.as_str();
        let _in_flight = shared.metrics.enter();
        let result = shared.bounded(call, headers, patience).await;
        let took = began.elapsed().as_secs_f64();
        shared
            .metrics
            .duration
            .with_label_values(&[purpose])
            .observe(took);
        let outcome = match &result {
            Ok(answer) => class(answer.status),
            Err(error) => error.outcome(),
        };
        shared
            .metrics
            .requests
            .with_label_values(&[purpose, outcome])
            .inc();
        result
    }
}

/// Calls to IdPs and Duo that may run at once, at least. A whole class returns from one provider within a second.
const LOGINS_MIN: usize = 512;

/// The label for an answered call.
fn class(status: StatusCode) -> &'static str {
    match status.as_u16() {
        200..=299 => "2xx",
        300..=399 => "3xx",
        400..=499 => "4xx",
        500..=599 => "5xx",
        _ => "1xx",
    }
}

impl Shared {
    async fn bounded(
        &self,
        call: OutboundRequest,
        mut headers: HeaderMap,
        patience: Option<Patience>,
    ) -> Result<Answer, CallError> {
        let config = self.config.load().outbound.clone();
        if !call.target.tls && !call.plain {
            return Err(CallError::Plain);
        }
        let usual = match call.purpose {
            Purpose::Hook => self.config.load().hook.timeout.0,
            _ => config.timeout.0,
        };
        let limit = patience.map_or(usual, |patience| patience.pause);
        let began = clock::timer_now();
        let (most, per_host) = (config.max_concurrent, config.max_per_host);
        let (slots, most, per_host) = match call.purpose {
            Purpose::Upstream | Purpose::Duo | Purpose::Password => (
                &self.login_slots,
                most.max(LOGINS_MIN),
                per_host.max(LOGINS_MIN / 2),
            ),
            Purpose::Hook => (&self.hook_slots, LOGINS_MIN / 2, LOGINS_MIN / 2),
            Purpose::Logout | Purpose::ProxyCallback | Purpose::Metadata => {
                (&self.slots, most, per_host)
            }
        };
        let turn = slots.acquire(&call.target.host, most, per_host);
        let turn = tokio::time::timeout(limit, turn).await;
        let _turn = turn.unwrap_or(Err(CallError::Busy))?;
        let left = || {
            let left = limit.saturating_sub(began.elapsed());
            left.max(Duration::from_millis(1))
        };
        let late = |_| CallError::Timeout(call.target.host.clone());
        let asked = async {
            let trust = self.trust.load_full();
            let connected =
                connect::connect(&call.target, call.reach, &config, &self.resolver, &trust).await?;
            if connected.by_proxy
                && !call.target.tls
                && let Some(value) = &trust.proxy_authorization
            {
                headers.insert(header::PROXY_AUTHORIZATION, value.clone());
            }
            ask(&call, headers, connected).await
        };
        let asked = tokio::time::timeout(left(), asked).await.map_err(late)??;
        let patience = patience.unwrap_or(Patience {
            pause: limit,
            step: 1,
            most: left(),
        });
        let reading = read(&call, asked, patience);
        tokio::time::timeout(patience.most, reading)
            .await
            .map_err(late)?
    }
}

/// An answer whose body is still to come.
struct OpenResponse {
    answer: http::Response<hyper::body::Incoming>,
    _driver: AbortOnDrop,
}

/// Sends one request and reads the head of its answer.
async fn ask(
    call: &OutboundRequest,
    headers: HeaderMap,
    connected: Connected,
) -> Result<OpenResponse, CallError> {
    let host = call.target.host.clone();
    let broken = |error: &hyper::Error| CallError::Broken(host.clone(), cause(error));
    let mut request = request(call, connected.by_proxy)?;
    request.headers_mut().extend(headers);
    let (mut sender, connection) = hyper::client::conn::http1::Builder::new()
        // Sends head and body in one write, because some applications read a posted body only once.
        .writev(false)
        .max_buf_size(HEAD_MAX)
        .max_headers(HEADERS_MAX)
        .handshake(TokioIo::new(connected.stream))
        .await
        .map_err(|error| broken(&error))?;
    // The answer shows whether the connection failed.
    let driver = tokio::spawn(async move { drop(connection.await) });
    let driver = AbortOnDrop(driver);
    let answer = sender.send_request(request).await;
    Ok(OpenResponse {
        answer: answer.map_err(|error| broken(&error))?,
        _driver: driver,
    })
}

/// Reads the body of an answer, as long as it makes progress.
async fn read(
    call: &OutboundRequest,
    asked: OpenResponse,
    patience: Patience,
) -> Result<Answer, CallError> {
    let host = || call.target.host.clone();
    let (head, body) = asked.answer.into_parts();
    let (status, headers) = (head.status, head.headers);
    if call.answer_max == 0 {
        return Ok(Answer {
            status,
            headers,
            body: Bytes::new(),
        });
    }
    let mut body = Limited::new(body, call.answer_max);
    // A long body is in memory only once.
    let length = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    let mut text = Vec::with_capacity(length.min(call.answer_max));
    let mut progress = (clock::timer_now(), 0);
    loop {
        if text.len() - progress.1 >= patience.step {
            progress = (clock::timer_now(), text.len());
        }
        if length == 0 && text.len() >= LONG {
            // The system gives memory only where something is written. If it refuses, the text grows in steps.
            let _ = text.try_reserve_exact(call.answer_max.saturating_sub(text.len()));
        }
        let left = patience.pause.saturating_sub(progress.0.elapsed());
        let frame = tokio::time::timeout(left, body.frame()).await;
        match frame.map_err(|_| CallError::Timeout(host()))? {
            Some(Ok(frame)) => text.extend_from_slice(frame.data_ref().map_or(&[], |data| data)),
            Some(Err(error)) if error.is::<LengthLimitError>() => {
                return Err(CallError::TooLarge(host()));
            }
            Some(Err(_)) => {
                return Err(CallError::Broken(host(), "the body ends early".to_owned()));
            }
            None => break,
        }
    }
    Ok(Answer {
        status,
        headers,
        body: text.into(),
    })
}

/// Why the exchange failed, without any data that was sent or received.
fn cause(error: &hyper::Error) -> String {
    let words = match () {
        () if error.is_parse() => "it is not HTTP",
        () if error.is_incomplete_message() => "the connection ended early",
        () if error.is_timeout() => "it timed out",
        () => "the connection broke",
    };
    words.to_owned()
}

fn request(call: &OutboundRequest, by_proxy: bool) -> Result<Request<Full<Bytes>>, CallError> {
    let target = &call.target;
    let malformed = || CallError::Url("it is malformed");
    let line = if by_proxy && !target.tls {
        format!("http://{}{}", target.authority(), target.path)
    } else {
        target.path.clone()
    };
    let line: Uri = line.parse().map_err(|_| malformed())?;
    let host = HeaderValue::try_from(target.host_header()).map_err(|_| malformed())?;
    let content = call.posted.as_ref().map(|posted| posted.content.clone());
    let mut request = Request::new(Full::new(content.unwrap_or_default()));
    *request.uri_mut() = line;
    if call.posted.is_some() {
        *request.method_mut() = Method::POST;
    }
    let headers = request.headers_mut();
    headers.insert(header::HOST, host);
    if let Ok(agent) = HeaderValue::try_from(format!("castor/{VERSION}")) {
        headers.insert(header::USER_AGENT, agent);
    }
    headers.insert(header::ACCEPT, HeaderValue::from_static("*/*"));
    headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    if let Some(posted) = &call.posted {
        let media_type = HeaderValue::from_static(posted.media_type);
        headers.insert(header::CONTENT_TYPE, media_type);
    }
    Ok(request)
}

struct AbortOnDrop(tokio::task::JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}
