//! Tests CAS proxying, with each step at a different node.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustls::{ServerConfig, ServerConnection, StreamOwned};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};

use crate::clients::PROXY_DEFINITION;
use crate::clients::mod_auth_cas::Apache;
use crate::clients::phpcas::start_page;
use crate::support::client::{encode, validate_url};
use crate::support::demo::DemoCluster;
use crate::support::listener::LogoutListener;
use crate::support::visitor::Visitor;
use crate::support::wait;

const TIMEOUT: Duration = Duration::from_secs(10);
const SERVICE: &str = "http://127.0.0.1:8003/portal";

/// Receives proxy-granting tickets over TLS, and responds with 200 to every request.
struct TlsCallback {
    url: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl TlsCallback {
    /// Listens with a certificate from the demo's CA until the test ends.
    fn start(web: &Path) -> Self {
        let certificate = CertificateDer::from_pem_file(web.join("front.pem"));
        let key = PrivateKeyDer::from_pem_file(web.join("front.key"));
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let config = ServerConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()
            .expect("default TLS versions")
            .with_no_client_auth()
            .with_single_cert(
                vec![certificate.expect("a certificate")],
                key.expect("a key"),
            );
        let config = Arc::new(config.expect("the key matches the certificate"));
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = listener.local_addr().expect("an address").port();
        let requests: Arc<Mutex<Vec<String>>> = Arc::default();
        let received = Arc::clone(&requests);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let _ = stream.set_read_timeout(Some(TIMEOUT));
                let session =
                    ServerConnection::new(Arc::clone(&config)).expect("create a TLS connection");
                let mut stream = StreamOwned::new(session, stream);
                let mut head = [0; 8192];
                // The read fails if a client does not trust the certificate.
                let Ok(count) = stream.read(&mut head) else {
                    continue;
                };
                let text = String::from_utf8_lossy(&head[..count]).into_owned();
                received
                    .lock()
                    .expect("the mutex is not poisoned")
                    .push(text);
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
            }
        });
        Self {
            url: format!("https://localhost:{port}/pgt"),
            requests,
        }
    }

    /// `pgtIou` and `pgtId` of the only request.
    fn delivered_pgt(&self) -> (String, String) {
        let requests = self.requests.lock().expect("the mutex is not poisoned");
        assert_eq!(requests.len(), 1, "{requests:?}");
        let line = requests[0].lines().next().expect("a line");
        let parameter = |name: &str| {
            let (_, rest) = line.split_once(&format!("{name}=")).expect("the parameter");
            rest.split(['&', ' ']).next().expect("a value").to_owned()
        };
        (parameter("pgtIou"), parameter("pgtId"))
    }
}

fn fetch_service_response(demo: &DemoCluster, url: &str) -> Value {
    let response = demo.client().get(url);
    assert_eq!(response.status, 200, "{}", response.body);
    let parsed: Value = serde_json::from_str(&response.body).expect("JSON");
    parsed["serviceResponse"].clone()
}

/// Starts a cluster that allows proxy callbacks with certificates from its own CA.
fn start_demo() -> (DemoCluster, tempfile::TempDir) {
    let definitions = tempfile::tempdir().expect("create a folder");
    std::fs::write(definitions.path().join("Proxies-78.json"), PROXY_DEFINITION)
        .expect("write the definition");
    let services = definitions.path().to_str().expect("UTF-8").to_owned();
    let demo = DemoCluster::start_trusting_demo_ca(&["--services", &services]);
    (demo, definitions)
}

#[test]
fn proxy_ticket_works_on_any_node_and_ends_with_session() {
    let (demo, _definitions) = start_demo();
    let [first, second, third] = [0, 1, 2].map(|node| demo.cluster.nodes[node].url.clone());
    let callback = TlsCallback::start(&demo.folder().join("web"));
    let back_end = LogoutListener::start();
    let inbox = back_end.url("/inbox");
    let proxy_url = |base: &str, pgt: &str| {
        let target = encode(&inbox);
        format!("{base}/proxy?pgt={pgt}&targetService={target}&format=JSON")
    };
    let mut user = demo.client();
    let ticket = user.log_in(&demo.cluster, &demo.cluster.front, SERVICE);

    let url = validate_url(&first, SERVICE, &ticket);
    let result = fetch_service_response(&demo, &format!("{url}&pgtUrl={}", encode(&callback.url)));
    let success = &result["authenticationSuccess"];
    assert_eq!(success["user"], json!(demo.cluster.username), "{result}");
    let (iou, pgt) = callback.delivered_pgt();
    assert_eq!(success["proxyGrantingTicket"], json!(iou));
    assert!(
        !result.to_string().contains(&pgt),
        "only the callback receives the PGT"
    );

    let result = fetch_service_response(&demo, &proxy_url(&second, &pgt));
    let pt = result["proxySuccess"]["proxyTicket"].as_str();
    let pt = pt.unwrap_or_else(|| panic!("{result}")).to_owned();
    let service_only = validate_url(&third, &inbox, &pt);
    let url = service_only.replace("serviceValidate", "proxyValidate");
    let result = fetch_service_response(&demo, &url);
    let success = &result["authenticationSuccess"];
    assert_eq!(success["user"], json!(demo.cluster.username), "{result}");
    assert_eq!(success["proxies"], json!([callback.url]));
    for node in &demo.cluster.nodes {
        let url = url.replace(&third, &node.url);
        let result = fetch_service_response(&demo, &url);
        assert_eq!(result["authenticationFailure"]["code"], "INVALID_TICKET");
    }

    let result = fetch_service_response(&demo, &proxy_url(&third, &pgt));
    let unused = result["proxySuccess"]["proxyTicket"].as_str();
    let unused = unused.unwrap_or_else(|| panic!("{result}")).to_owned();
    assert_eq!(user.get(&format!("{second}/logout")).status, 200);
    for node in &demo.cluster.nodes {
        let result = fetch_service_response(&demo, &proxy_url(&node.url, &pgt));
        let code = &result["authenticationFailure"]["code"];
        assert_eq!(code, "INVALID_TICKET", "{}: {result}", node.name);
        let url = validate_url(&node.url, &inbox, &unused);
        let result =
            fetch_service_response(&demo, &url.replace("serviceValidate", "proxyValidate"));
        let code = &result["authenticationFailure"]["code"];
        assert_eq!(code, "INVALID_TICKET", "{}: {result}", node.name);
    }
    wait::until("the back end receives the logout request", TIMEOUT, || {
        (!back_end.requests("POST /inbox").is_empty()).then_some(())
    });
}

/// Logs in and returns the PGT that the callback received.
fn obtain_pgt(demo: &DemoCluster, callback: &TlsCallback) -> String {
    let mut user = demo.client();
    let ticket = user.log_in(&demo.cluster, &demo.cluster.front, SERVICE);
    let url = validate_url(&demo.cluster.front, SERVICE, &ticket);
    let result = fetch_service_response(demo, &format!("{url}&pgtUrl={}", encode(&callback.url)));
    let (iou, pgt) = callback.delivered_pgt();
    let success = &result["authenticationSuccess"];
    assert_eq!(success["proxyGrantingTicket"], json!(iou), "{result}");
    pgt
}

fn proxy_ticket(demo: &DemoCluster, pgt: &str, service: &str) -> String {
    let (front, target) = (&demo.cluster.front, encode(service));
    let url = format!("{front}/proxy?pgt={pgt}&targetService={target}&format=JSON");
    let result = fetch_service_response(demo, &url);
    let pt = result["proxySuccess"]["proxyTicket"].as_str();
    pt.unwrap_or_else(|| panic!("{result}")).to_owned()
}

#[test]
fn mod_auth_cas_accepts_proxy_tickets_only_with_proxy_validate() {
    let (demo, _definitions) = start_demo();
    let callback = TlsCallback::start(&demo.folder().join("web"));
    let pgt = obtain_pgt(&demo, &callback);
    let apache = Apache::start(&demo);
    for (site, user) in [(&apache.proxied, "casuser"), (&apache.site, "")] {
        let home = format!("{site}/app/");
        let pt = proxy_ticket(&demo, &pgt, &home);
        let mut client = Visitor::new(&demo);
        client.get(&format!("{home}?ticket={pt}"));
        let response = client.get(&home);
        assert_eq!(
            response.header("x-seen-user"),
            user,
            "{home}: {}",
            response.status
        );
        assert_eq!(response.status == 200, !user.is_empty(), "{home}");
    }
}

#[test]
fn phpcas_accepts_only_allowed_proxy() {
    let (demo, _definitions) = start_demo();
    let callback = TlsCallback::start(&demo.folder().join("web"));
    let pgt = obtain_pgt(&demo, &callback);
    let other = "https://localhost:1/pgt";
    for (allowed, is_accepted) in [(callback.url.as_str(), true), (other, false)] {
        let folder = tempfile::tempdir().expect("create a folder");
        let (_process, home) = start_page(&demo, "3.0", allowed, folder.path());
        let pt = proxy_ticket(&demo, &pgt, &home);
        let mut client = Visitor::new(&demo);
        let response = client.visit(&format!("{home}?ticket={pt}"));
        let result: Value = serde_json::from_str(&response.body).unwrap_or_default();
        if is_accepted {
            assert_eq!(
                result["user"],
                json!(demo.cluster.username),
                "{}",
                response.body
            );
            assert_eq!(result["proxies"], json!([callback.url]));
        } else {
            assert_eq!(result["user"], Value::Null, "{}", response.body);
        }
        assert_eq!(
            client.password_prompts, 0,
            "a proxy is never prompted for a password"
        );
    }
}

#[test]
fn callback_with_untrusted_certificate_gets_no_pgt() {
    let (demo, _definitions) = start_demo();
    // The callback's certificate is from another cluster's CA, which this one does not trust.
    let other_cluster = DemoCluster::start();
    let callback = TlsCallback::start(&other_cluster.folder().join("web"));
    let mut user = demo.client();
    let ticket = user.log_in(&demo.cluster, &demo.cluster.front, SERVICE);
    let url = validate_url(&demo.cluster.nodes[1].url, SERVICE, &ticket);
    let result = fetch_service_response(&demo, &format!("{url}&pgtUrl={}", encode(&callback.url)));
    let code = &result["authenticationFailure"]["code"];
    assert_eq!(code, "INVALID_PROXY_CALLBACK", "{result}");
    let requests = callback.requests.lock().expect("the mutex is not poisoned");
    assert!(requests.is_empty(), "{requests:?}");
}
