//! An HTTP client on the simulated network: one request at a time, with a persistent connection to
//! each node.

use std::time::Duration;

use bytes::Bytes;
use castor_loadtest::http::{CallError, HttpRequest, HttpResponse};
use http::{Request, Uri, header};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use turmoil::net::TcpStream;

use crate::node::{HTTP_PORT, NODES, name};

/// Longer than any response of a running node may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

/// Connections of one caller.
#[derive(Default)]
pub struct SimHttpClient {
    connections: [Option<SendRequest<Full<Bytes>>>; NODES],
}

pub fn base_url(node: usize) -> String {
    format!("http://{}/cas", name(node))
}

impl SimHttpClient {
    /// Sends a request to a node. No request is sent twice: one that failed half-way may have had
    /// its effect.
    pub async fn call(
        &mut self,
        node: usize,
        call: HttpRequest,
    ) -> Result<HttpResponse, CallError> {
        let response = tokio::time::timeout(REQUEST_TIMEOUT, self.try_call(node, call)).await;
        let response = response.unwrap_or(Err(CallError::Timeout));
        if response.is_err() {
            self.connections[node] = None;
        }
        response
    }

    async fn try_call(
        &mut self,
        node: usize,
        call: HttpRequest,
    ) -> Result<HttpResponse, CallError> {
        let broken = |error: hyper::Error| CallError::Broken(error.to_string());
        let mut sender = self.sender(node).await?;
        let response = sender
            .send_request(build_request(call)?)
            .await
            .map_err(broken)?;
        let (head, body) = response.into_parts();
        let body = body.collect().await.map_err(broken)?.to_bytes();
        self.connections[node] = Some(sender);
        Ok(HttpResponse {
            status: head.status,
            headers: head.headers,
            body,
        })
    }

    /// Returns the open connection if it is still usable, and otherwise a new one.
    async fn sender(&mut self, node: usize) -> Result<SendRequest<Full<Bytes>>, CallError> {
        if let Some(mut existing) = self.connections[node].take()
            && existing.ready().await.is_ok()
        {
            return Ok(existing);
        }
        let stream = TcpStream::connect((name(node), HTTP_PORT))
            .await
            .map_err(|error| CallError::Connect(error.to_string()))?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|error| CallError::Connect(error.to_string()))?;
        // A connection error is reported through the pending request.
        tokio::spawn(async move {
            let _ = connection.await;
        });
        Ok(sender)
    }
}

/// Builds the request as a browser sends it, with the path and a `Host` header.
fn build_request(call: HttpRequest) -> Result<Request<Full<Bytes>>, CallError> {
    let invalid = |error: &dyn std::fmt::Display| CallError::Url(format!("{}: {error}", call.url));
    let url: Uri = call.url.parse().map_err(|error| invalid(&error))?;
    let path = url.path_and_query().map_or("/", |path| path.as_str());
    let mut request = Request::builder()
        .method(&call.method)
        .uri(path)
        .header(header::HOST, url.host().unwrap_or_default());
    for (name, value) in &call.headers {
        request = request.header(name, value);
    }
    request
        .body(Full::new(call.body.clone()))
        .map_err(|error| invalid(&error))
}
