//! One HTTP request on a connection of its own, for all commands.

use anyhow::bail;
use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;

/// Largest head of an answer: a redirect repeats the address of the application.
const MAX_HEADER_BYTES: usize = 64 << 10;

/// A whole answer.
#[derive(Debug)]
pub struct BufferedResponse {
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

/// Sends a request and reads the answer, of which the body has at most `body_max` bytes.
///
/// # Errors
/// When there is no whole answer. The caller limits the time.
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
    // Its errors reach the request; dropping the set ends the task.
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
