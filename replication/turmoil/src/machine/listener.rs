//! The TCP listeners of a machine. Clients reach every machine, whatever separates the nodes.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use castor_server::{AcceptFuture, Listener, SimulatedListener, SimulatedStream};
use tokio::io::DuplexStream;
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
            Ok((Box::new(stream) as Box<dyn SimulatedStream>, address))
        })
    }
}
