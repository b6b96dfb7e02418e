//! A low-overhead HTTP/1.1 client for one persistent connection.
//!
//! It is for load generators that share CPUs with the server. The caller passes serialized
//! requests, and responses borrow the connection's buffer.
//!
//! Incomplete or badly framed responses are errors, and requests are never retried. After a
//! timeout, or when the server closes the connection, the next request reconnects.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use rustls::ClientConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::connection::{Transport, connect};
use super::{CallError, MAX_BODY_BYTES, SHED_HEADER, SHED_STATUS, UrlOrigin};

const MAX_HEAD_BYTES: usize = 64 * 1024;
const BUFFER_BYTES: usize = 16 * 1024;

/// A connection to one origin.
pub struct RawConnection {
    origin: UrlOrigin,
    tls: Arc<ClientConfig>,
    timeout: Duration,
    stream: Option<Box<dyn Transport>>,
    buffer: Vec<u8>,
    filled: usize,
    body: Vec<u8>,
}

/// A complete response that borrows the connection's buffer.
#[derive(Debug)]
pub struct RawResponse<'a> {
    pub status: u16,
    /// Head, including the status line.
    pub head: &'a [u8],
    pub body: &'a [u8],
}

impl RawResponse<'_> {
    /// Whether the server refused the request unprocessed, because it is overloaded.
    pub fn is_shed(&self) -> bool {
        self.status == SHED_STATUS && self.header(SHED_HEADER).is_some()
    }

    /// Returns the first value of this header that is valid UTF-8.
    pub fn header(&self, name: &str) -> Option<&str> {
        header_lines(self.head)
            .filter_map(|line| header_value(line, name))
            .find_map(|value| std::str::from_utf8(value).ok())
    }
}

#[derive(Debug, PartialEq, Eq)]
struct Framing {
    status: u16,
    body: BodyFraming,
    close: bool,
}

#[derive(Debug, PartialEq, Eq, Clone, Copy)]
enum BodyFraming {
    Length(usize),
    Chunked,
    UntilClose,
}

/// The framing, the length of the head, and the range of the body in the buffer.
type ResponseLayout = (Framing, usize, (usize, usize));

impl RawConnection {
    pub(super) fn new(origin: UrlOrigin, tls: Arc<ClientConfig>, timeout: Duration) -> Self {
        Self {
            origin,
            tls,
            timeout,
            stream: None,
            buffer: vec![0; BUFFER_BYTES],
            filled: 0,
            body: Vec::new(),
        }
    }

    /// `host:port`, for the `Host` header.
    pub fn authority(&self) -> String {
        self.origin.authority()
    }

    /// Opens the connection when it is not open.
    ///
    /// # Errors
    /// Fails if no connection can be established in time.
    pub async fn open(&mut self) -> Result<(), CallError> {
        if self.stream.is_none() {
            let stream = connect(&self.origin, &self.tls, None);
            let stream = tokio::time::timeout(self.timeout, stream).await;
            self.stream = Some(stream.unwrap_or(Err(CallError::Timeout))?);
        }
        Ok(())
    }

    /// Sends a serialized request and reads the full response.
    ///
    /// *Cancel safety*: dropping the future closes the connection, and the next call reconnects.
    ///
    /// # Errors
    /// Fails if no complete response arrives. After `Broken` or `Timeout`, the server may have
    /// processed the request.
    pub async fn exchange(&mut self, request: &[u8]) -> Result<RawResponse<'_>, CallError> {
        self.open().await?;
        let Some(mut stream) = self.stream.take() else {
            return Err(CallError::Broken("no connection".to_owned()));
        };
        self.filled = 0;
        let response =
            tokio::time::timeout(self.timeout, self.round_trip(&mut stream, request)).await;
        let response = response.map_err(|_| CallError::Timeout)?;
        let (framing, head_len, body) =
            response.map_err(|error| CallError::Broken(error.to_string()))?;
        if !framing.close {
            self.stream = Some(stream);
        }
        let body = match framing.body {
            BodyFraming::Chunked => self.body.as_slice(),
            _ => self.buffer.get(body.0..body.1).unwrap_or_default(),
        };
        Ok(RawResponse {
            status: framing.status,
            head: self.buffer.get(..head_len).unwrap_or_default(),
            body,
        })
    }

    async fn round_trip(
        &mut self,
        stream: &mut Box<dyn Transport>,
        request: &[u8],
    ) -> anyhow::Result<ResponseLayout> {
        stream.write_all(request).await?;
        let mut scanned = 0;
        let head_len = loop {
            let filled = self.buffer.get(..self.filled).unwrap_or_default();
            if let Some(at) = find_head_end(filled, scanned) {
                break at;
            }
            scanned = self.filled;
            if self.filled > MAX_HEAD_BYTES {
                bail!("a head of more than 64 KiB");
            }
            if self.fill_buffer(stream).await? == 0 {
                bail!("the connection ended before the answer");
            }
        };
        let framing = parse_framing(self.buffer.get(..head_len).unwrap_or_default())?;
        let end = match framing.body {
            BodyFraming::Length(length) => {
                while self.filled < head_len + length {
                    if self.fill_buffer(stream).await? == 0 {
                        bail!("the connection ended within the answer");
                    }
                }
                head_len + length
            }
            BodyFraming::UntilClose => {
                while self.fill_buffer(stream).await? > 0 {}
                self.filled
            }
            BodyFraming::Chunked => loop {
                self.body.clear();
                let rest = self.buffer.get(head_len..self.filled).unwrap_or_default();
                if decode_chunks(rest, &mut self.body)? {
                    break self.filled;
                }
                if self.fill_buffer(stream).await? == 0 {
                    bail!("the connection ended within the answer");
                }
            },
        };
        if end < self.filled {
            bail!("more bytes than the answer has");
        }
        Ok((framing, head_len, (head_len, end)))
    }

    async fn fill_buffer(&mut self, stream: &mut Box<dyn Transport>) -> anyhow::Result<usize> {
        if self.filled == self.buffer.len() {
            if self.filled > MAX_BODY_BYTES {
                bail!("an answer of more than 1 MiB");
            }
            self.buffer.resize(self.filled * 2, 0);
        }
        let spare = self.buffer.get_mut(self.filled..).unwrap_or_default();
        let read = stream.read(spare).await?;
        self.filled += read;
        Ok(read)
    }
}

/// Returns the offset of the body once the head is complete. The first `scanned` bytes were already
/// searched.
fn find_head_end(bytes: &[u8], scanned: usize) -> Option<usize> {
    let from = scanned.saturating_sub(3);
    let rest = bytes.get(from..)?;
    let at = rest.windows(4).position(|window| window == b"\r\n\r\n")?;
    Some(from + at + 4)
}

fn header_lines(head: &[u8]) -> impl Iterator<Item = &[u8]> {
    head.split(|byte| *byte == b'\n').skip(1)
}

fn header_value<'a>(line: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let (key, rest) = line.split_at_checked(name.len())?;
    let value = rest.strip_prefix(b":")?;
    key.eq_ignore_ascii_case(name.as_bytes())
        .then(|| value.trim_ascii())
}

fn parse_framing(head: &[u8]) -> anyhow::Result<Framing> {
    let status = head
        .strip_prefix(b"HTTP/1.1 ")
        .and_then(|rest| std::str::from_utf8(rest.get(..3)?).ok())
        .and_then(|digits| digits.parse::<u16>().ok())
        .context("no HTTP/1.1 answer")?;
    let mut framing = Framing {
        status,
        body: BodyFraming::UntilClose,
        close: false,
    };
    for line in header_lines(head) {
        // Checking the first byte skips most headers cheaply.
        match line.first() {
            Some(b'c' | b'C') => {
                if let Some(value) = header_value(line, "content-length") {
                    let length = std::str::from_utf8(value)
                        .ok()
                        .and_then(|text| text.parse::<usize>().ok())
                        .filter(|length| *length <= MAX_BODY_BYTES)
                        .context("a Content-Length that is none or too large")?;
                    framing.body = BodyFraming::Length(length);
                } else if let Some(value) = header_value(line, "connection") {
                    framing.close = value.eq_ignore_ascii_case(b"close");
                }
            }
            Some(b't' | b'T') => {
                if let Some(value) = header_value(line, "transfer-encoding") {
                    if !value.eq_ignore_ascii_case(b"chunked") {
                        bail!("an unknown Transfer-Encoding");
                    }
                    framing.body = BodyFraming::Chunked;
                }
            }
            _ => {}
        }
    }
    match (status, framing.body) {
        (204 | 304, _) => framing.body = BodyFraming::Length(0),
        (_, BodyFraming::UntilClose) if !framing.close => {
            bail!("an answer without a length");
        }
        _ => {}
    }
    Ok(framing)
}

/// Appends the chunks to `body`. Returns true once the last chunk has arrived.
fn decode_chunks(mut bytes: &[u8], body: &mut Vec<u8>) -> anyhow::Result<bool> {
    loop {
        let Some(at) = bytes.windows(2).position(|window| window == b"\r\n") else {
            return Ok(false);
        };
        let (line, rest) = bytes.split_at(at);
        let size = line.split(|byte| *byte == b';').next().unwrap_or_default();
        let size = std::str::from_utf8(size.trim_ascii())
            .ok()
            .and_then(|text| usize::from_str_radix(text, 16).ok())
            .filter(|size| *size <= MAX_BODY_BYTES)
            .context("a chunk without a size")?;
        let rest = rest.get(2..).unwrap_or_default();
        if rest.len() < size + 2 {
            return Ok(false);
        }
        if size == 0 {
            if rest != b"\r\n" {
                bail!("lines after the last chunk");
            }
            return Ok(true);
        }
        if body.len() + size > MAX_BODY_BYTES {
            bail!("an answer of more than 1 MiB");
        }
        body.extend_from_slice(rest.get(..size).unwrap_or_default());
        bytes = rest.get(size + 2..).unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::http::HttpClient;

    /// Serves `response` in pieces of `piece` bytes. Returns the status, the body, and whether the
    /// connection stayed open.
    async fn receive(response: &'static str, piece: usize) -> Result<(u16, String, bool), String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.set_nodelay(true).unwrap();
            let mut request = [0; 64];
            let _ = stream.read(&mut request).await.unwrap();
            for piece in response.as_bytes().chunks(piece) {
                stream.write_all(piece).await.unwrap();
                tokio::task::yield_now().await;
            }
        });
        let client = HttpClient::new(None, Duration::from_secs(120)).unwrap();
        let mut connection = client
            .raw_connection(&format!("http://{address}/"))
            .unwrap();
        let reply = connection
            .exchange(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
            .await;
        let reply = reply
            .map(|reply| {
                (
                    reply.status,
                    String::from_utf8(reply.body.to_vec()).unwrap(),
                )
            })
            .map_err(|error| error.to_string());
        server.await.unwrap();
        reply.map(|(status, body)| (status, body, connection.stream.is_some()))
    }

    #[tokio::test]
    async fn fragmented_responses_are_reassembled() {
        for piece in [1, 3, 1000] {
            let length = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello";
            assert_eq!(
                receive(length, piece).await,
                Ok((200, "hello".into(), true))
            );
            let chunks = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n\
                          2\r\nhe\r\n3;x=y\r\nllo\r\n0\r\n\r\n";
            assert_eq!(
                receive(chunks, piece).await,
                Ok((200, "hello".into(), true))
            );
            let close = "HTTP/1.1 302 Found\r\nConnection: close\r\nLocation: /x\r\n\r\nhello";
            assert_eq!(
                receive(close, piece).await,
                Ok((302, "hello".into(), false))
            );
        }
    }

    #[tokio::test]
    async fn malformed_responses_are_errors() {
        for response in [
            "",
            "HTTP/1.1 200 OK\r\n",
            "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhello",
            "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhello",
            "HTTP/1.1 200 OK\r\nContent-Length: no\r\n\r\n",
            "HTTP/1.1 200 OK\r\n\r\nhello",
            "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nhe\r\n",
            "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\nzz\r\nhe\r\n",
            "HTTP/1.1 200 OK\r\ntransfer-encoding: gzip\r\n\r\n",
            "SSH-2.0-x\r\n\r\n",
        ] {
            assert!(receive(response, 1000).await.is_err(), "{response:?}");
        }
    }

    #[tokio::test]
    async fn timeout_discards_the_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let client = HttpClient::new(None, Duration::from_millis(50)).unwrap();
        let mut connection = client
            .raw_connection(&format!("http://{address}/"))
            .unwrap();
        for _ in 0..2 {
            let reply = connection
                .exchange(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
                .await;
            assert!(matches!(reply, Err(CallError::Timeout)), "{reply:?}");
            assert!(connection.stream.is_none());
        }
        let (first, _) = listener.accept().await.unwrap();
        let (second, _) = listener.accept().await.unwrap();
        assert_ne!(first.peer_addr().unwrap(), second.peer_addr().unwrap());
    }

    #[test]
    fn header_lookup_ignores_case() {
        let reply = RawResponse {
            status: 302,
            head: b"HTTP/1.1 302 Found\r\nlocation: https://a/?ticket=ST-1\r\nX: y\r\n\r\n",
            body: b"",
        };
        assert_eq!(reply.header("Location"), Some("https://a/?ticket=ST-1"));
        assert_eq!(reply.header("Locatio"), None);
    }
}
