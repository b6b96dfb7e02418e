//! A login hook: a TLS listener on loopback that answers as a test tells it to.

use std::os::unix::fs::PermissionsExt as _;
use std::sync::{Arc, Mutex};

use castor_ops::outbound::Trust;
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::Cluster;
use super::callback::certificate;
use super::scene::between;

const SECRET: &str = "a-secret-for-the-hook";

/// The body of the response to a request; `None` to hang.
type Script = Box<dyn Fn(&Value) -> Option<Value> + Send>;

#[derive(Clone)]
pub(crate) struct Hook {
    url: &'static str,
    /// Has the CA and the secret.
    folder: Arc<tempfile::TempDir>,
    script: Arc<Mutex<Script>>,
    requests: Arc<Mutex<Vec<Value>>>,
}

impl Hook {
    /// Starts a hook that hangs.
    pub(crate) async fn start() -> Self {
        let (authority, acceptor) = certificate("localhost");
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("ca.pem"), authority).unwrap();
        let secret = folder.path().join("secret");
        std::fs::write(&secret, SECRET).unwrap();
        std::fs::set_permissions(&secret, std::fs::Permissions::from_mode(0o600)).unwrap();
        let script: Script = Box::new(|_| None);
        let hook = Self {
            url: format!(
                "https://localhost:{}/hook",
                listener.local_addr().unwrap().port()
            )
            .leak(),
            folder: Arc::new(folder),
            script: Arc::new(Mutex::new(script)),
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
                    let answer = format!(
                        "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
                        body.len()
                    );
                    stream.write_all(answer.as_bytes()).await.ok()?;
                    stream.flush().await.ok()
                });
            }
        });
        hook
    }

    fn respond(&self, body: &[u8]) -> Option<String> {
        let request: Value = serde_json::from_slice(body).unwrap();
        let response = (self.script.lock().unwrap())(&request);
        self.requests.lock().unwrap().push(request);
        response.map(|body| body.to_string())
    }

    /// What lets nodes use it.
    pub(crate) fn settings(&self) -> Vec<(&'static str, &'static str)> {
        let secret = self.folder.path().join("secret").display().to_string();
        vec![
            ("hook.url", self.url),
            ("hook.secret_file", secret.leak()),
            ("hook.timeout", "10s"),
        ]
    }

    /// The certificate of its CA.
    pub(crate) fn ca(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("ca.pem")).unwrap()
    }

    pub(crate) fn is_trusted_by(&self, cluster: &Cluster) {
        let file = self.folder.path().join("ca.pem");
        for node in &cluster.nodes {
            node.sso
                .outbound
                .set_trust(Trust::load(Some(&file)).unwrap());
        }
    }

    pub(crate) fn follows(&self, script: impl Fn(&Value) -> Option<Value> + Send + 'static) {
        *self.script.lock().unwrap() = Box::new(script);
    }

    pub(crate) fn answers(&self, verdict: Value) {
        self.follows(move |_| Some(verdict.clone()));
    }

    pub(crate) fn requests(&self) -> Vec<Value> {
        self.requests.lock().unwrap().clone()
    }
}
