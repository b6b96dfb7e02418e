//! Counts requests and measures their duration, by endpoint.
//!
//! A request that times out is counted with its status 503. If the client disconnects first, the
//! request is not counted. The endpoint label is the route pattern rather than the requested path,
//! so that clients cannot create arbitrary labels.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use axum::extract::{MatchedPath, Request, State};
use axum::middleware::Next;
use axum::response::Response;
use http::{Method, StatusCode};
use prometheus::{HistogramOpts, HistogramVec, IntCounterVec, Opts, Registry};

use castor_util::clock;

/// Upper bounds in seconds. A validation takes far less than a millisecond, a login tens of
/// milliseconds.
const BUCKETS: [f64; 15] = [
    0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0,
    10.0,
];

/// Requests by endpoint.
#[derive(Clone, Debug)]
pub struct RequestMetrics {
    requests: IntCounterVec,
    duration: HistogramVec,
}

impl RequestMetrics {
    /// Registers the metrics.
    ///
    /// # Errors
    ///
    /// Fails if a metric is already registered.
    pub fn register(registry: &Registry) -> prometheus::Result<Self> {
        let requests = IntCounterVec::new(
            Opts::new(
                "castor_http_requests_total",
                "Completed requests, including those ended by `http.request_timeout`.",
            ),
            &["endpoint", "method", "code"],
        )?;
        let duration = HistogramVec::new(
            HistogramOpts::new(
                "castor_http_request_duration_seconds",
                "Time from complete request headers to response headers.",
            )
            .buckets(BUCKETS.to_vec()),
            &["endpoint"],
        )?;
        registry.register(Box::new(requests.clone()))?;
        registry.register(Box::new(duration.clone()))?;
        Ok(Self { requests, duration })
    }

    /// Begins to measure a request that has been routed.
    pub fn start(self, request: &Request) -> RequestObservation {
        RequestObservation {
            metrics: self,
            started: clock::monotonic(),
            matched: request.extensions().get::<MatchedPath>().cloned(),
            method: method_label(request.method()),
            timeout_flag: request.extensions().get::<TimeoutFlag>().cloned(),
            code: None,
        }
    }
}

/// A request extension that the listener sets when a request times out. A timeout closes the
/// connection, so its requests can share one flag.
#[derive(Clone, Debug, Default)]
pub(super) struct TimeoutFlag(Arc<AtomicBool>);

impl TimeoutFlag {
    /// Must be called before the handler's future is dropped.
    pub(super) fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// A running request. It is counted on drop, so that timeouts are included.
pub struct RequestObservation {
    metrics: RequestMetrics,
    started: Instant,
    matched: Option<MatchedPath>,
    method: &'static str,
    timeout_flag: Option<TimeoutFlag>,
    code: Option<StatusCode>,
}

impl RequestObservation {
    /// Returns when the request arrived.
    pub fn started(&self) -> Instant {
        self.started
    }

    /// Counts the request with the status of its response.
    pub fn finish(mut self, response: &Response) {
        self.code = Some(response.status());
    }
}

impl Drop for RequestObservation {
    fn drop(&mut self) {
        let timed_out = self.timeout_flag.as_ref().is_some_and(TimeoutFlag::is_set);
        let timeout_status = timed_out.then_some(StatusCode::SERVICE_UNAVAILABLE);
        // The client disconnected before there was a response.
        let Some(code) = self.code.or(timeout_status) else {
            return;
        };
        let endpoint = self.matched.as_ref().map_or("other", MatchedPath::as_str);
        self.metrics
            .requests
            .with_label_values(&[endpoint, self.method, code.as_str()])
            .inc();
        self.metrics
            .duration
            .with_label_values(&[endpoint])
            .observe(self.started.elapsed().as_secs_f64());
    }
}

/// Middleware for [`Router::layer`](axum::Router::layer), with the metrics as its state.
pub async fn observe(
    State(metrics): State<RequestMetrics>,
    request: Request,
    next: Next,
) -> Response {
    let observation = metrics.start(&request);
    let response = next.run(request).await;
    observation.finish(&response);
    response
}

/// Clients can send any method, so unknown ones share one label.
fn method_label(method: &Method) -> &'static str {
    match *method {
        Method::GET => "GET",
        Method::HEAD => "HEAD",
        Method::POST => "POST",
        Method::PUT => "PUT",
        Method::DELETE => "DELETE",
        Method::OPTIONS => "OPTIONS",
        _ => "other",
    }
}
