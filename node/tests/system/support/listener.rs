//! A mock service that records the logout requests it receives.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How long one request may take to arrive.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The requests so far, each with the number of reads that it took.
type Requests = Arc<Mutex<Vec<(String, usize)>>>;

/// A mock service, which may not be listening yet.
pub(crate) struct LogoutListener {
    pub(crate) address: SocketAddr,
    requests: Requests,
}

impl LogoutListener {
    /// Picks an address without listening on it, so that connections are refused.
    pub(crate) fn unbound() -> Self {
        let socket = TcpListener::bind("127.0.0.1:0").expect("a free port");
        Self {
            address: socket.local_addr().expect("an address"),
            requests: Requests::default(),
        }
    }

    /// Listens until the test ends.
    pub(crate) fn listen(&self) {
        let listener = TcpListener::bind(self.address).expect("the port is still free");
        let requests = Arc::clone(&self.requests);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let requests = Arc::clone(&requests);
                std::thread::spawn(move || receive(stream, &requests));
            }
        });
    }

    pub(crate) fn start() -> Self {
        let listener = Self::unbound();
        listener.listen();
        listener
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    /// The requests so far whose head starts with `head`.
    pub(crate) fn requests(&self, head: &str) -> Vec<(String, usize)> {
        let requests = self.requests.lock().expect("the mutex is not poisoned");
        let matching = requests.iter().filter(|(text, _)| text.starts_with(head));
        matching.cloned().collect()
    }
}

fn receive(mut stream: TcpStream, requests: &Requests) {
    let _ = stream.set_read_timeout(Some(READ_TIMEOUT));
    let mut text = String::new();
    let mut reads = 0;
    let mut buffer = vec![0; 65_536];
    while !is_complete(&text) {
        match stream.read(&mut buffer) {
            Ok(0) | Err(_) => return,
            Ok(count) => text.push_str(&String::from_utf8_lossy(&buffer[..count])),
        }
        reads += 1;
    }
    requests
        .lock()
        .expect("the mutex is not poisoned")
        .push((text, reads));
    let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Type: application/javascript\r\nContent-Length: 2\r\nConnection: close\r\n\r\n()");
}

fn is_complete(text: &str) -> bool {
    let Some((head, body)) = text.split_once("\r\n\r\n") else {
        return false;
    };
    let length = head
        .to_ascii_lowercase()
        .lines()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    body.len() >= length.unwrap_or(0)
}
