//! Connects to a host with several addresses, using Happy Eyeballs (RFC 8305).
//!
//! Attempts start at short intervals and run concurrently, so that an unresponsive address does not
//! use up the whole timeout. The first connection wins.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

/// The longest wait before the next attempt starts.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
const MAX_ADDRESSES: usize = 8;

/// Connects to the first address of a host that responds. `limit` only spaces the attempts; the
/// caller must enforce it.
///
/// # Errors
/// Returns the first error if the name does not resolve or all attempts fail.
pub async fn connect(host: &str, port: u16, limit: Duration) -> io::Result<TcpStream> {
    let resolved: Vec<SocketAddr> = lookup_host((host, port)).await?.collect();
    race(&resolved, limit, TcpStream::connect).await
}

/// Like `connect`, with a custom operation that may do more than connect. The losing attempts are
/// dropped.
///
/// # Errors
/// Returns the first error if there is no address or all attempts fail.
pub async fn race<T, E: From<io::Error>, F: Future<Output = Result<T, E>>>(
    addresses: &[SocketAddr],
    limit: Duration,
    operation: impl Fn(SocketAddr) -> F,
) -> Result<T, E> {
    let mut remaining = interleave_families(addresses).into_iter();
    let shares = u32::try_from(remaining.len() + 1).unwrap_or(1);
    let delay = ATTEMPT_DELAY.min(limit / shares);
    let mut attempts: Vec<Pin<Box<F>>> = Vec::new();
    let mut failure = None;
    loop {
        match remaining.next() {
            Some(address) => attempts.push(Box::pin(operation(address))),
            None if attempts.is_empty() => {
                let unresolved =
                    || io::Error::new(io::ErrorKind::NotFound, "the host name does not resolve");
                return Err(failure.unwrap_or_else(|| unresolved().into()));
            }
            None => {}
        }
        // Resolves at the first success, and at each failure so that the next attempt starts
        // immediately.
        let progress = poll_fn(|context| {
            let mut outcome = Poll::Pending;
            attempts.retain_mut(|attempt| match attempt.as_mut().poll(context) {
                Poll::Ready(Ok(result)) => {
                    outcome = Poll::Ready(Some(result));
                    false
                }
                Poll::Ready(Err(error)) => {
                    failure.get_or_insert(error);
                    if outcome.is_pending() {
                        outcome = Poll::Ready(None);
                    }
                    false
                }
                Poll::Pending => true,
            });
            outcome
        });
        let result = match remaining.len() {
            0 => progress.await,
            _ => timeout(delay, progress).await.unwrap_or(None),
        };
        if let Some(result) = result {
            return Ok(result);
        }
    }
}

/// Alternates IPv6 and IPv4, because one family may be entirely unreachable.
fn interleave_families(addresses: &[SocketAddr]) -> Vec<SocketAddr> {
    let preferred = addresses.first().map(SocketAddr::is_ipv6);
    let is_preferred = |address: &&SocketAddr| Some(address.is_ipv6()) == preferred;
    let mut preferred = addresses.iter().filter(is_preferred);
    let mut others = addresses.iter().filter(|address| !is_preferred(address));
    let pairs = std::iter::from_fn(|| match (preferred.next(), others.next()) {
        (None, None) => None,
        pair => Some(pair),
    });
    let order = pairs.flat_map(|(first, second)| first.into_iter().chain(second));
    order.copied().take(MAX_ADDRESSES).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(texts: &[&str]) -> Vec<SocketAddr> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn address_families_alternate() {
        let resolved = addresses(&["[::1]:1", "[::2]:1", "[::3]:1", "1.0.0.1:1", "1.0.0.2:1"]);
        let order = addresses(&["[::1]:1", "1.0.0.1:1", "[::2]:1", "1.0.0.2:1", "[::3]:1"]);
        assert_eq!(interleave_families(&resolved), order);
        assert_eq!(interleave_families(&[]), []);
    }

    #[tokio::test(start_paused = true)]
    async fn unresponsive_address_delays_others_only_briefly() {
        let resolved = addresses(&["[::1]:1", "[::2]:2", "1.0.0.1:3", "1.0.0.2:4"]);
        // One address accepts, one refuses, and two never respond.
        let operation = async |address: SocketAddr| match address.port() {
            4 => Ok(address),
            3 => Err(io::Error::from(io::ErrorKind::ConnectionRefused)),
            _ => std::future::pending().await,
        };
        for limit in [Duration::from_secs(10), Duration::from_millis(100)] {
            let result = timeout(limit, race(&resolved, limit, operation)).await;
            assert_eq!(result.unwrap().unwrap().port(), 4, "{limit:?}");
        }
    }

    #[tokio::test]
    async fn first_error_is_returned() {
        let resolved = addresses(&["1.0.0.1:1", "1.0.0.2:2"]);
        let error = |kind| io::Error::from(kind);
        let operation = async |address: SocketAddr| match address.port() {
            1 => Err::<(), _>(error(io::ErrorKind::ConnectionRefused)),
            _ => Err(error(io::ErrorKind::HostUnreachable)),
        };
        let limit = Duration::from_secs(1);
        let failure = race(&resolved, limit, operation).await.unwrap_err();
        assert_eq!(failure.kind(), io::ErrorKind::ConnectionRefused);
        let empty = race(&[], limit, operation).await.unwrap_err();
        assert_eq!(empty.kind(), io::ErrorKind::NotFound);
    }
}
