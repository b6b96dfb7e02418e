//! An HTTP client for the simulated machines: one request at a time, with a persistent connection
//! to each node.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use castor_loadtest::http::{CallError, HttpRequest, HttpResponse};
use http::{Request, Uri, header};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;

use crate::cluster::{ClusterHandle, NODES};
use crate::files::{HTTP_PORT, OPS_PORT};

/// The URL below which users find the cluster.
pub const BASE_URL: &str = "https://sso.example.org/cas";

/// The connections of one caller.
pub struct SimHttpClient {
    cluster: Rc<ClusterHandle>,
    port: u16,
    address: SocketAddr,
    timeout: Duration,
    connections: [Option<SendRequest<Full<Bytes>>>; NODES],
}

impl SimHttpClient {
    /// Creates the client of a user or a service.
    pub fn public(cluster: Rc<ClusterHandle>) -> Self {
        Self {
            cluster,
            port: HTTP_PORT,
            address: SocketAddr::from(([198, 51, 100, 7], 50_000)),
            timeout: Duration::from_secs(4),
            connections: Default::default(),
        }
    }

    /// Creates the client of an operator who is logged in to the node's machine.
    pub fn operator(cluster: Rc<ClusterHandle>) -> Self {
        Self {
            port: OPS_PORT,
            address: SocketAddr::from(([127, 0, 0, 1], 50_000)),
            timeout: Duration::from_secs(10),
            ..Self::public(cluster)
        }
    }

    /// Sends a request to a node. No request is sent twice: one that failed half-way may have had
    /// its effect.
    pub async fn call(
        &mut self,
        node: usize,
        call: HttpRequest,
    ) -> Result<HttpResponse, CallError> {
        let response = tokio::time::timeout(self.timeout, self.try_call(node, call)).await;
        response.unwrap_or(Err(CallError::Timeout))
    }

    async fn try_call(
        &mut self,
        node: usize,
        call: HttpRequest,
    ) -> Result<HttpResponse, CallError> {
        let broken = |error: hyper::Error| CallError::Broken(error.to_string());
        let mut sender = self.take_connection(node).await?;
        let response = sender.send_request(build_request(call)?).await;

        let (head, body) = response.map_err(broken)?.into_parts();
        let body = body.collect().await.map_err(broken)?.to_bytes();
        self.connections[node] = Some(sender);
        Ok(HttpResponse {
            status: head.status,
            headers: head.headers,
            body,
        })
    }

    /// Returns the open connection if it is still usable, and otherwise a new one.
    async fn take_connection(
        &mut self,
        node: usize,
    ) -> Result<SendRequest<Full<Bytes>>, CallError> {
        if let Some(mut existing) = self.connections[node].take()
            && existing.ready().await.is_ok()
        {
            return Ok(existing);
        }

        let stream = self.cluster.ports[node].connect(self.port, self.address);
        let stream = stream.ok_or_else(|| CallError::Connect("refused".to_owned()))?;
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
