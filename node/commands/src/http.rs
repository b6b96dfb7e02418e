//! A minimal HTTP/1 client for the commands, with one request per connection.

use anyhow::bail;
use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;

/// Large because a redirect contains the service URL.
const MAX_HEADER_BYTES: usize = 64 << 10;

/// A response whose body has been read completely.
#[derive(Debug)]
pub struct BufferedResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

/// Sends a request and reads the response. The caller is responsible for a timeout.
///
/// # Errors
///
/// Fails if the response is incomplete, or if its body exceeds `max_body_bytes`.
pub async fn send<S>(
    stream: S,
    request: Request<Full<Bytes>>,
    max_body_bytes: usize,
) -> anyhow::Result<BufferedResponse>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (mut sender, connection) = http1::Builder::new()
        .max_buf_size(MAX_HEADER_BYTES)
        .handshake(TokioIo::new(stream))
        .await?;
    // Connection errors surface through the request. Dropping the set aborts the task.
    let mut driver = JoinSet::new();
    driver.spawn(async move { drop(connection.await) });
    let (head, body) = sender.send_request(request).await?.into_parts();
    match Limited::new(body, max_body_bytes).collect().await {
        Ok(body) => Ok(BufferedResponse {
            status: head.status,
            headers: head.headers,
            body: body.to_bytes(),
        }),
        Err(error) => bail!("the response was interrupted: {error}"),
    }
}
