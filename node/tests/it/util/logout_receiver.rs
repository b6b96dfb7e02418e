//! A mock service on loopback that receives logout requests.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

#[derive(Default)]
struct ReceiverState {
    bodies: Vec<String>,
    /// The statuses of the next responses, where 0 means no response. When it is empty, the status
    /// is 200.
    statuses: VecDeque<u16>,
}

/// A mock service, which stops with the runtime.
#[derive(Clone)]
pub(crate) struct LogoutReceiver {
    pub(crate) address: SocketAddr,
    state: Arc<Mutex<ReceiverState>>,
}

impl LogoutReceiver {
    pub(crate) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let state: Arc<Mutex<ReceiverState>> = Arc::default();
        let shared = Arc::clone(&state);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve_connection(stream, Arc::clone(&shared)));
            }
        });
        Self { address, state }
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    /// Queues the statuses of the next responses. 0 means no response.
    pub(crate) fn queue_statuses(&self, statuses: &[u16]) {
        self.state.lock().unwrap().statuses.extend(statuses);
    }

    /// Returns the decoded logout requests received so far.
    pub(crate) fn requests(&self) -> Vec<String> {
        self.posted_values("logoutRequest")
    }

    /// Returns the value of `field` in each form received so far.
    pub(crate) fn posted_values(&self, field: &'static str) -> Vec<String> {
        let state = self.state.lock().unwrap();
        let decode = |body: &String| {
            let form = castor_web::form::Form::parse(body.as_bytes()).unwrap();
            form.single(field).unwrap().unwrap().to_owned()
        };
        state.bodies.iter().map(decode).collect()
    }
}

async fn serve_connection(mut stream: TcpStream, state: Arc<Mutex<ReceiverState>>) {
    let mut buffer = vec![0; 65_536];
    // Read only once, as the strictest CAS clients do.
    let count = stream.read(&mut buffer).await.unwrap_or(0);
    let text = String::from_utf8_lossy(&buffer[..count]).into_owned();
    let (_, body) = text.split_once("\r\n\r\n").unwrap_or_default();
    let status = {
        let mut state = state.lock().unwrap();
        state.bodies.push(body.to_owned());
        state.statuses.pop_front().unwrap_or(200)
    };
    if status == 0 {
        let _ = stream.read(&mut buffer).await;
        return;
    }
    let response = format!("HTTP/1.1 {status} X\r\nContent-Length: 0\r\n\r\n");
    let _ = stream.write_all(response.as_bytes()).await;
}

pub(crate) fn element_text<'a>(request: &'a str, name: &str) -> &'a str {
    let (_, rest) = request.split_once(&format!("<{name}")).unwrap();
    let (_, rest) = rest.split_once('>').unwrap();
    rest.split('<').next().unwrap()
}

pub(crate) fn request_id(request: &str) -> &str {
    let (_, rest) = request.split_once(" ID=\"").unwrap();
    rest.split('"').next().unwrap()
}
