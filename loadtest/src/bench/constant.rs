//! `bench constant`: a minimal axum server that returns two canned responses.
//!
//! It is the baseline for measuring the cost of a real server's work. Status, headers and body are
//! copied byte for byte from real responses. As in the real server, hyper adds the date and the
//! length.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::Context;
use axum::Router;
use axum::body::Body;
use axum::routing::get;
use axum::serve::ListenerExt;
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Response, StatusCode};
use serde::{Deserialize, Serialize};

use super::load::target::{LoadTarget, context_path};
use crate::cas;
use crate::http::encode;
use crate::http::raw::RawResponse;
use crate::stop::StopSignal;

/// The responses that the baseline server returns.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CannedResponses {
    /// Context path, such as `/cas`.
    pub path: String,
    /// The response to a ticket request.
    pub issue: CannedResponse,
    /// The response to a validation.
    pub validate: CannedResponse,
}

/// A recorded HTTP response.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CannedResponse {
    pub status: u16,
    /// Headers in their original order.
    pub headers: Vec<(String, String)>,
    pub body: String,
}

/// Headers that hyper writes itself.
const HYPER_HEADERS: [&str; 4] = ["date", "content-length", "connection", "transfer-encoding"];

impl CannedResponses {
    /// Requests and validates a ticket at the first node of `target`, and records both responses.
    ///
    /// # Errors
    /// Fails if either request fails.
    pub async fn capture(target: &LoadTarget) -> anyhow::Result<Self> {
        let base = &target.harness.cluster.node(0).url;
        let service = target.services.first().context("no service")?;
        let mut connection = target.client.raw_connection(base)?;
        let path = context_path(base).to_owned();
        let host = connection.authority();
        let encoded = encode(service);
        let cookie = target.cookies.first().context("no user is logged in")?;
        let mut responses = None;
        // Keep the second pair: only the first validation of a session reports a new login.
        for _ in 0..2 {
            let request = format!(
                "GET {path}/login?service={encoded} HTTP/1.1\r\nHost: {host}\r\nCookie: {cookie}\r\n\r\n"
            );
            let issue = CannedResponse::from_raw(&connection.exchange(request.as_bytes()).await?);
            let ticket = issue
                .header("location")
                .and_then(|location| cas::extract_ticket(location, service))
                .context("no ticket to use as a sample")?;
            let request = format!(
                "GET {path}/serviceValidate?service={encoded}&ticket={ticket} HTTP/1.1\r\nHost: {host}\r\n\r\n"
            );
            let validate =
                CannedResponse::from_raw(&connection.exchange(request.as_bytes()).await?);
            responses = Some((issue, validate));
        }
        let (issue, validate) = responses.context("no answers")?;
        Ok(Self {
            path,
            issue,
            validate,
        })
    }
}

impl From<&crate::http::HttpResponse> for CannedResponse {
    fn from(response: &crate::http::HttpResponse) -> Self {
        let headers = response.headers.iter();
        let headers = headers.map(|(name, value)| (name.as_str(), value.to_str()));
        let headers =
            headers.filter_map(|(name, value)| Some((name.to_owned(), value.ok()?.to_owned())));
        Self {
            status: response.status.as_u16(),
            headers: headers
                .filter(|(name, _)| !HYPER_HEADERS.contains(&name.as_str()))
                .collect(),
            body: response.text().into_owned(),
        }
    }
}

impl CannedResponse {
    fn from_raw(reply: &RawResponse<'_>) -> Self {
        let head = String::from_utf8_lossy(reply.head);
        let headers = head
            .lines()
            .skip(1)
            .filter_map(|line| line.split_once(':'))
            .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
            .filter(|(name, _)| !HYPER_HEADERS.contains(&name.as_str()))
            .collect();
        Self {
            status: reply.status,
            headers,
            body: String::from_utf8_lossy(reply.body).into_owned(),
        }
    }

    fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.headers.iter();
        headers.find_map(|(key, value)| (key == name).then_some(value.as_str()))
    }

    fn to_response(&self) -> anyhow::Result<Response<Bytes>> {
        let mut response = Response::new(Bytes::from(self.body.clone()));
        *response.status_mut() = StatusCode::from_u16(self.status)?;
        for (name, value) in &self.headers {
            let (name, value) = (name.parse::<HeaderName>()?, HeaderValue::from_str(value)?);
            response.headers_mut().append(name, value);
        }
        Ok(response)
    }
}

/// Serves the responses in `file` until `stop` is set.
///
/// # Errors
/// Fails if the file is invalid or the address is in use.
pub async fn serve(file: &Path, listen: SocketAddr, stop: &StopSignal) -> anyhow::Result<()> {
    let text = std::fs::read_to_string(file).with_context(|| file.display().to_string())?;
    let responses: CannedResponses =
        serde_json::from_str(&text).with_context(|| file.display().to_string())?;
    let (issue, validate) = (
        responses.issue.to_response()?,
        responses.validate.to_response()?,
    );
    let router = Router::new()
        .route(
            &format!("{}/login", responses.path),
            get(async move || issue.clone().map(Body::from)),
        )
        .route(
            &format!("{}/serviceValidate", responses.path),
            get(async move || validate.clone().map(Body::from)),
        );
    let listener = tokio::net::TcpListener::bind(listen)
        .await
        .with_context(|| listen.to_string())?;
    let listener = listener.tap_io(|stream| {
        let _ = stream.set_nodelay(true);
    });
    let stop = stop.clone();
    tokio::select! {
        result = async { axum::serve(listener, router).await } => result.context("the server ended"),
        () = stop.wait() => Ok(()),
    }
}
