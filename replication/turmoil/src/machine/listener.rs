//! The TCP listeners of a machine. Clients reach every machine, whatever separates the nodes.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use castor_server::{AcceptFuture, Listener, SimulatedListener, SimulatedStream};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::sync::mpsc;

/// Connections that wait for a process to accept them, for example while it is paused.
const BACKLOG: usize = 256;
const STREAM_BUFFER_BYTES: usize = 64 << 10;

type Connection = (DuplexStream, SocketAddr);

/// The listening ports of a machine. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Ports(Arc<Mutex<BTreeMap<u16, mpsc::Sender<Connection>>>>);

impl Ports {
    /// Opens a port, until the listener is dropped.
    pub fn listen(&self, address: SocketAddr) -> Listener {
        let (sender, backlog) = mpsc::channel(BACKLOG);
        let mut ports = self.0.lock().expect("not poisoned");
        ports.insert(address.port(), sender);

        Listener::simulated(Box::new(Backlog(backlog.into())), address)
    }

    /// Connects a client with the address `from`. Returns `None` if nothing listens on the port.
    pub fn connect(&self, port: u16, from: SocketAddr) -> Option<DuplexStream> {
        let (client, server) = tokio::io::duplex(STREAM_BUFFER_BYTES);
        let ports = self.0.lock().expect("not poisoned");
        ports.get(&port)?.try_send((server, from)).ok()?;
        Some(client)
    }
}

#[derive(Debug)]
struct Backlog(tokio::sync::Mutex<mpsc::Receiver<Connection>>);

impl SimulatedListener for Backlog {
    fn accept(&self) -> AcceptFuture<'_> {
        Box::pin(async {
            let next = self.0.lock().await.recv().await;
            let (stream, address) = next.ok_or(io::ErrorKind::NotConnected)?;
            Ok((
                Box::new(ServerStream(stream)) as Box<dyn SimulatedStream>,
                address,
            ))
        })
    }
}

/// The node's end of a connection. It sends nothing once the power has failed.
#[derive(Debug)]
struct ServerStream(DuplexStream);

impl AsyncRead for ServerStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for ServerStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if super::disk::is_power_off() {
            return Poll::Pending;
        }
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
