//! A mock callback for proxy-granting tickets: a TLS listener on loopback that records all
//! requests. It has its own CA.

use std::path::Path;
use std::sync::{Arc, Mutex};

use castor_outbound::OutboundTrust;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use rustls_pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::TestCluster;

pub(crate) struct PgtCallback {
    pub(crate) port: u16,
    ca_file: tempfile::NamedTempFile,
    requests: Arc<Mutex<Vec<String>>>,
}

impl PgtCallback {
    /// Starts the listener. It responds to every request with `status`, or hangs if that is empty.
    pub(crate) async fn start(status: &'static str) -> Self {
        let (pem, acceptor) = generate_tls_identity("localhost");
        let ca_file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(ca_file.path(), pem).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let received = Arc::clone(&requests);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, received) = (acceptor.clone(), Arc::clone(&received));
                tokio::spawn(async move {
                    let Ok(mut stream) = acceptor.accept(stream).await else {
                        return;
                    };
                    let mut head = Vec::new();
                    while !head.ends_with(b"\r\n\r\n") {
                        match stream.read_u8().await {
                            Ok(byte) => head.push(byte),
                            Err(_) => return,
                        }
                    }
                    received
                        .lock()
                        .unwrap()
                        .push(String::from_utf8(head).unwrap());
                    if status.is_empty() {
                        std::future::pending::<()>().await;
                    }
                    let response = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n");
                    let _ = stream.write_all(response.as_bytes()).await;
                });
            }
        });
        Self {
            port,
            ca_file,
            requests,
        }
    }

    pub(crate) fn ca_pem(&self) -> String {
        std::fs::read_to_string(self.ca_file.path()).unwrap()
    }

    /// Makes every node trust the callback's CA.
    pub(crate) fn install_ca(&self, cluster: &TestCluster) {
        for node in &cluster.nodes {
            let file: &Path = self.ca_file.path();
            node.sso
                .outbound
                .set_trust(OutboundTrust::load(Some(file)).unwrap());
        }
    }

    /// Returns the request lines received so far.
    pub(crate) fn requests(&self) -> Vec<String> {
        let requests = self.requests.lock().unwrap();
        let request_line = |request: &String| request.lines().next().unwrap().to_owned();
        requests.iter().map(request_line).collect()
    }

    /// Returns a query parameter of the latest request.
    pub(crate) fn parameter(&self, name: &str) -> String {
        let line = self.requests().pop().unwrap();
        let query = line.split_once('?').unwrap().1.split(' ').next().unwrap();
        let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        pairs.find(|(n, _)| *n == name).unwrap().1.to_owned()
    }
}

pub(super) fn generate_tls_identity(name: &str) -> (String, TlsAcceptor) {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca_key = KeyPair::generate().unwrap();
    let pem = params.self_signed(&ca_key).unwrap().pem();
    let issuer = Issuer::new(params, ca_key);
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
    let certificate = params.signed_by(&key, &issuer).unwrap();
    let private = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key.serialize_der()));
    let config = ServerConfig::builder_with_provider(aws_lc_rs::default_provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], private)
        .unwrap();
    (pem, TlsAcceptor::from(Arc::new(config)))
}
