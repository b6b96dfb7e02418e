//! A mock login hook: a TLS listener on loopback with scripted responses.

use std::os::unix::fs::PermissionsExt as _;
use std::sync::{Arc, Mutex};

use castor_outbound::OutboundTrust;
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::TestCluster;
use super::callback::generate_tls_identity;
use super::cas_fixture::between;

const SECRET: &str = "a-secret-for-the-hook";

/// Returns the response body for a request, or `None` to hang.
type HookHandler = Box<dyn Fn(&Value) -> Option<Value> + Send>;

#[derive(Clone)]
pub(crate) struct MockHook {
    url: &'static str,
    /// Holds the CA certificate and the secret.
    folder: Arc<tempfile::TempDir>,
    handler: Arc<Mutex<HookHandler>>,
    requests: Arc<Mutex<Vec<Value>>>,
}

impl MockHook {
    /// Starts a hook that hangs.
    pub(crate) async fn start() -> Self {
        let (ca_pem, acceptor) = generate_tls_identity("localhost");
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("ca.pem"), ca_pem).unwrap();
        let secret = folder.path().join("secret");
        std::fs::write(&secret, SECRET).unwrap();
        std::fs::set_permissions(&secret, std::fs::Permissions::from_mode(0o600)).unwrap();
        let handler: HookHandler = Box::new(|_| None);
        let hook = Self {
            url: format!(
                "https://localhost:{}/hook",
                listener.local_addr().unwrap().port()
            )
            .leak(),
            folder: Arc::new(folder),
            handler: Arc::new(Mutex::new(handler)),
            requests: Arc::default(),
        };
        let server = hook.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, server) = (acceptor.clone(), server.clone());
                tokio::spawn(async move {
                    let mut stream = acceptor.accept(stream).await.ok()?;
                    let mut head = String::new();
                    while !head.ends_with("\r\n\r\n") {
                        head.push(stream.read_u8().await.ok()?.into());
                    }
                    assert_eq!(between(&head, "authorization: Bearer ", "\r"), Some(SECRET));
                    let mut body = vec![0; between(&head, "content-length: ", "\r")?.parse().ok()?];
                    stream.read_exact(&mut body).await.ok()?;
                    let Some(body) = server.respond(&body) else {
                        return std::future::pending().await;
                    };
                    let response = format!(
                        "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
                        body.len()
                    );
                    stream.write_all(response.as_bytes()).await.ok()?;
                    stream.flush().await.ok()
                });
            }
        });
        hook
    }

    fn respond(&self, body: &[u8]) -> Option<String> {
        let request: Value = serde_json::from_slice(body).unwrap();
        let response = (self.handler.lock().unwrap())(&request);
        self.requests.lock().unwrap().push(request);
        response.map(|body| body.to_string())
    }

    /// Returns the settings that point nodes at this mock.
    pub(crate) fn settings(&self) -> Vec<(&'static str, &'static str)> {
        let secret = self.folder.path().join("secret").display().to_string();
        vec![
            ("hook.url", self.url),
            ("hook.secret_file", secret.leak()),
            ("hook.timeout", "10s"),
        ]
    }

    pub(crate) fn ca_pem(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("ca.pem")).unwrap()
    }

    pub(crate) fn install_ca(&self, cluster: &TestCluster) {
        let file = self.folder.path().join("ca.pem");
        for node in &cluster.nodes {
            node.sso
                .outbound
                .set_trust(OutboundTrust::load(Some(&file)).unwrap());
        }
    }

    pub(crate) fn set_handler(&self, handler: impl Fn(&Value) -> Option<Value> + Send + 'static) {
        *self.handler.lock().unwrap() = Box::new(handler);
    }

    pub(crate) fn set_response(&self, verdict: Value) {
        self.set_handler(move |_| Some(verdict.clone()));
    }

    pub(crate) fn requests(&self) -> Vec<Value> {
        self.requests.lock().unwrap().clone()
    }
}
