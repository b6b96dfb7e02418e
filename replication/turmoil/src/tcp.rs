//! TCP on the simulated network, with the interface that the node's listener needs.

use std::io;
use std::net::SocketAddr;

use castor_server::{AcceptFuture, Listener, SimulatedListener, SimulatedStream};
use turmoil::net::TcpListener;

/// Opens a port of the simulated host that calls this.
pub async fn listen(port: u16) -> io::Result<Listener> {
    let address = SocketAddr::from(([0, 0, 0, 0], port));
    let port = SimListener(TcpListener::bind(address).await?);
    Ok(Listener::simulated(Box::new(port), address))
}

struct SimListener(TcpListener);

impl std::fmt::Debug for SimListener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SimListener")
    }
}

impl SimulatedListener for SimListener {
    fn accept(&self) -> AcceptFuture<'_> {
        Box::pin(async {
            let (stream, address) = self.0.accept().await?;
            Ok((Box::new(stream) as Box<dyn SimulatedStream>, address))
        })
    }
}
