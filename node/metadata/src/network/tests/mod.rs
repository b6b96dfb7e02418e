//! Tests with real nodes and mock metadata servers on loopback.

mod downloads;
mod queries;
mod size;

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, Mutex};

use castor_saml::metadata::MetadataValidity;
use jiff::SignedDuration;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use rustls_pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::cache::{CacheValidators, CompressedMetadata, ValidatedMetadata};
use crate::tests::{
    OTHER_SIGNER, SIGNER, build_resolver, definition, federation_metadata, now, sign_metadata,
    snapshot, sp_metadata,
};
use castor_cluster::documents::{DocumentChange, SAML_METADATA};
use castor_cluster::testing::{TestCluster, TestClusterNode, wait_until};
use castor_config::Config;
use castor_config::value::SettingValue as _;

const WIKI: &str = "https://wiki.example.org/saml";
const SHOP: &str = "https://shop.example.org/saml";
const OLD_ACS: &str = "https://old.example.org/";
const NEW_ACS: &str = "https://new.example.org/";
const LAST_MODIFIED: &str = "Fri, 25 Dec 2026 10:00:00 GMT";

/// Serves preset responses, with and without TLS.
struct MockPublisher {
    port: u16,
    ca_file: tempfile::NamedTempFile,
    state: Arc<PublisherState>,
}

#[derive(Default)]
struct PublisherState {
    pages: Mutex<HashMap<String, (u16, String)>>,
    /// The head of each request.
    requests: Mutex<Vec<String>>,
    /// The status of each response.
    statuses: Mutex<Vec<u16>>,
    /// Responses are delayed while a test holds this lock.
    gate: tokio::sync::RwLock<()>,
    supports_etag_and_gzip: std::sync::OnceLock<()>,
}

impl MockPublisher {
    async fn start() -> Self {
        let (pem, acceptor) = generate_tls();
        let ca_file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(ca_file.path(), pem).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let this = Self {
            port: listener.local_addr().unwrap().port(),
            ca_file,
            state: Arc::default(),
        };
        let state = Arc::clone(&this.state);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, state) = (acceptor.clone(), Arc::clone(&state));
                tokio::spawn(async move {
                    let mut first = [0];
                    let is_tls = stream.peek(&mut first).await.is_ok() && first == [22];
                    if !is_tls {
                        serve(stream, &state).await;
                    } else if let Ok(stream) = acceptor.accept(stream).await {
                        serve(stream, &state).await;
                    }
                });
            }
        });
        this
    }

    fn url(&self, path: &str) -> String {
        format!("https://127.0.0.1:{}{path}", self.port)
    }

    fn plain_url(&self, path: &str) -> String {
        format!("http://127.0.0.1:{}{path}", self.port)
    }

    fn set_response(&self, path: &str, status: u16, text: impl Into<String>) {
        let mut pages = self.state.pages.lock().unwrap();
        pages.insert(path.to_owned(), (status, text.into()));
    }

    fn set_mdq_response(&self, entity_id: &str, status: u16, text: impl Into<String>) {
        let id = utf8_percent_encode(entity_id, NON_ALPHANUMERIC);
        self.set_response(&format!("/entities/{id}"), status, text);
    }

    fn request_count(&self) -> usize {
        self.state.requests.lock().unwrap().len()
    }

    fn last_request(&self) -> String {
        self.state.requests.lock().unwrap().last().unwrap().clone()
    }
}

async fn serve<S: AsyncRead + AsyncWrite + Unpin>(mut stream: S, state: &PublisherState) {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        match stream.read_u8().await {
            Ok(byte) => head.push(byte),
            Err(_) => return,
        }
    }
    let head = String::from_utf8(head).unwrap();
    let path = head.split(' ').nth(1).unwrap().to_owned();
    let page = state.pages.lock().unwrap().get(&path).cloned();
    state.requests.lock().unwrap().push(head.clone());
    drop(state.gate.read().await);
    let (mut status, text) = page.unwrap_or((404, String::new()));
    let (mut body, mut headers) = (text.into_bytes(), String::new());
    if state.supports_etag_and_gzip.get().is_some() {
        let tag = format!("\"{}\"", blake3::hash(&body));
        headers =
            format!("ETag: {tag}\r\nLast-Modified: {LAST_MODIFIED}\r\nContent-Encoding: gzip\r\n");
        assert!(head.contains("accept-encoding: gzip"), "{head}");
        body = download::tests::gzip(&body);
        if head.contains(&format!("if-none-match: {tag}")) {
            (status, body) = (304, Vec::new());
        }
    }
    state.statuses.lock().unwrap().push(status);
    let length = body.len();
    let head = format!("HTTP/1.1 {status} x\r\n{headers}Content-Length: {length}\r\n\r\n");
    let _ = stream.write_all(&[head.into_bytes(), body].concat()).await;
    let _ = stream.shutdown().await;
}

fn generate_tls() -> (String, TlsAcceptor) {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca_key = KeyPair::generate().unwrap();
    let pem = params.self_signed(&ca_key).unwrap().pem();
    let issuer = Issuer::new(params, ca_key);
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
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

/// A node with its resolver and service definitions.
struct TestResolver {
    resolver: MetadataResolver,
    services: ServiceRegistry,
    node: TestClusterNode,
}

/// The value of `outbound.private_networks` that lets nodes call the mock.
const LOOPBACK: &str = "127.0.0.0/8";

impl TestResolver {
    /// `ca_file` has the CAs to trust.
    fn new(node: TestClusterNode, ca_file: Option<&Path>, private_network: Option<&str>) -> Self {
        let mut config = Config::defaults().unwrap();
        let allowed = private_network.map(toml::Value::from);
        let allowed = toml::Value::Array(allowed.into_iter().collect());
        config.outbound.private_networks = Vec::from_toml(&allowed, Path::new("")).unwrap();
        let accept = Arc::new(|_: &[DocumentChange]| Ok(Vec::new()));
        node.documents.set_validator(SAML_METADATA, accept);

        Self {
            resolver: build_resolver(&node, config, ca_file),
            services: ServiceRegistry::default(),
            node,
        }
    }

    /// Starts a one-node cluster that may call the publisher.
    async fn single_node(publisher: &MockPublisher, folder: &Path, definitions: &[Value]) -> Self {
        let node = TestCluster::new("test", 1).start("n1", folder).await;
        node.wait_until_ready().await;
        let idp = Self::new(node, Some(publisher.ca_file.path()), Some(LOOPBACK));
        idp.services.replace(snapshot(definitions));
        idp
    }

    /// Runs the periodic fetch and reload once.
    async fn poll(&self, now: Timestamp) {
        self.resolver.fetch_due(&self.services, now).await;
        self.resolver.refresh(&self.services, now);
    }

    /// Resolves an SP as a login does, and returns its ACS URL.
    async fn login(&self, entity_id: &str, now: Timestamp) -> Result<String, String> {
        let lookup = self
            .resolver
            .query_mdq(&self.services, entity_id, now, |_| true);
        lookup.await;
        self.acs_url(entity_id, now)
    }

    /// Waits for background fetches and loads their results.
    async fn wait_for_fetches(&self, now: Timestamp) {
        let attempts = &self.resolver.0.attempts;
        wait_until("all fetches have finished", || {
            attempts.running_urls().is_empty()
        })
        .await;
        self.resolver.refresh(&self.services, now);
    }

    fn acs_url(&self, entity_id: &str, now: Timestamp) -> Result<String, String> {
        let resolver = &self.resolver;
        let sp = resolver.resolve(&self.services, entity_id, now);
        let sp = sp.map_err(|error| error.to_string())?;
        Ok(sp.metadata.consumers[0].location.clone())
    }

    fn report(&self, now: Timestamp) -> String {
        let mut report = self.resolver.report(now);
        report.extend(self.resolver.failures());
        serde_json::to_string(&report).unwrap()
    }
}

fn minutes(minutes: i64) -> SignedDuration {
    SignedDuration::from_mins(minutes)
}

/// Writes the publisher's certificate to a file, and returns the setting that names it.
fn signer_settings(folder: &Path) -> Value {
    let file = folder.join("signer.crt");
    std::fs::write(&file, SIGNER.1).unwrap();
    json!({ "metadataSignatureLocation": format!("file:{}", file.display()) })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keeps_last_valid_copy_of_signed_federation() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), MockPublisher::start().await);
    let (location, settings) = (
        publisher.plain_url("/all.xml"),
        signer_settings(folder.path()),
    );
    let registry_for =
        |pattern: &str| snapshot(&[definition(1, pattern, &location, settings.clone())]);
    let idp = TestResolver::single_node(&publisher, folder.path(), &[]).await;
    idp.services
        .replace(registry_for("https://wikki.example.org/saml"));
    publisher.set_response(
        "/all.xml",
        200,
        sign_metadata(federation_metadata(&[WIKI], OLD_ACS, 5), SIGNER),
    );
    let mut time = now();
    idp.poll(time).await;
    assert!(idp.acs_url(WIKI, time).is_err());
    idp.services.replace(registry_for(WIKI));
    idp.poll(time).await;
    assert_eq!(idp.acs_url(WIKI, time).as_deref(), Ok(OLD_ACS));
    assert_eq!(
        publisher.request_count(),
        1,
        "cached metadata is not fetched again"
    );

    for (status, text) in [
        (500, String::new()),
        (404, String::new()),
        (200, "<html>Welcome</html>".to_owned()),
        (200, federation_metadata(&[WIKI], NEW_ACS, 6).into_text()),
        (
            200,
            sign_metadata(federation_metadata(&[WIKI], NEW_ACS, 6), OTHER_SIGNER),
        ),
        (
            200,
            sign_metadata(federation_metadata(&[WIKI], NEW_ACS, 4), SIGNER),
        ),
        (
            200,
            sign_metadata(federation_metadata(&[WIKI], NEW_ACS, -1), SIGNER),
        ),
    ] {
        publisher.set_response("/all.xml", status, text);
        let before = publisher.request_count();
        time += minutes(61);
        idp.poll(time).await;
        assert_eq!(publisher.request_count(), before + 1);
        assert_eq!(idp.acs_url(WIKI, time).as_deref(), Ok(OLD_ACS), "{status}");
        let report = idp.report(time);
        assert!(report.contains("last copy"), "{report}");
        // A server error may be temporary, but a rejected document is reported at once.
        let problems = idp.resolver.problems(time);
        assert_eq!(problems.len(), usize::from(status == 200 || status == 404));
    }
    publisher.set_response(
        "/all.xml",
        200,
        sign_metadata(federation_metadata(&[WIKI], NEW_ACS, 6), SIGNER),
    );
    time += minutes(2);
    idp.poll(time).await;
    assert_eq!(idp.acs_url(WIKI, time).as_deref(), Ok(NEW_ACS));
    let report = idp.report(time);
    assert!(!report.contains("last copy"), "{report}");
    assert_eq!(idp.resolver.problems(time), [""; 0]);
    assert!(report.contains("\"since\":\"2"), "{report}");

    // After a key change, metadata signed with the old key is no longer trusted.
    std::fs::write(folder.path().join("signer.crt"), OTHER_SIGNER.1).unwrap();
    idp.resolver.refresh(&idp.services, time);
    assert!(idp.acs_url(WIKI, time).is_err());
    let text = sign_metadata(federation_metadata(&[WIKI], OLD_ACS, 5), OTHER_SIGNER);
    publisher.set_response("/all.xml", 200, text);
    idp.poll(time + minutes(2)).await;
    assert_eq!(idp.acs_url(WIKI, time).as_deref(), Ok(OLD_ACS));
}

/// Returns a signed federation that is too large to store verbatim. It is padded with comments,
/// which the signature does not cover.
fn large_federation(acs: &str, days: i64, signer: (&str, &str)) -> String {
    let text = sign_metadata(federation_metadata(&[WIKI], acs, days), signer);
    let (start, end) = text.rsplit_once("</").unwrap();
    let comment = format!("<!--{}-->", "x".repeat(1 << 20));
    format!("{start}{}</{end}", comment.repeat(32))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_federation_is_stored_as_extract() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), MockPublisher::start().await);
    let location = publisher.plain_url("/all.xml");
    let definitions = [definition(
        1,
        WIKI,
        &location,
        signer_settings(folder.path()),
    )];
    let idp = TestResolver::single_node(&publisher, folder.path(), &definitions).await;
    publisher.set_response("/all.xml", 200, large_federation(OLD_ACS, 5, SIGNER));
    let mut time = now();
    idp.poll(time).await;
    assert_eq!(idp.acs_url(WIKI, time).as_deref(), Ok(OLD_ACS));
    let cached = CachedMetadata::list(&idp.node.documents.versions().read()).remove(0);
    let stored = cached.load_text(idp.node.documents.versions()).unwrap();
    assert!(stored.len() < 2000, "{}", stored.len());
    let sp = idp.resolver.resolve(&idp.services, WIKI, time);
    assert!(sp.unwrap().is_verified);

    for (days, signer) in [(6, OTHER_SIGNER), (4, SIGNER)] {
        publisher.set_response("/all.xml", 200, large_federation(NEW_ACS, days, signer));
        time += minutes(61);
        idp.poll(time).await;
        assert_eq!(idp.acs_url(WIKI, time).as_deref(), Ok(OLD_ACS), "{days}");
        let report = idp.report(time);
        assert!(report.contains("last copy"), "{report}");
    }
    // A node that does not trust the signer rejects the extract.
    std::fs::write(folder.path().join("signer.crt"), OTHER_SIGNER.1).unwrap();
    idp.resolver.refresh(&idp.services, time);
    let error = idp.acs_url(WIKI, time).unwrap_err();
    assert!(error.contains("not trusted"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn honors_cache_duration() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), MockPublisher::start().await);
    let definitions = [definition(1, WIKI, &publisher.url("/wiki"), json!({}))];
    let idp = TestResolver::single_node(&publisher, folder.path(), &definitions).await;
    let text = sp_metadata(WIKI, NEW_ACS, 5).into_text();
    let text = text.replace(" validUntil=", " cacheDuration=\"PT20M\" validUntil=");
    publisher.set_response("/wiki", 200, text);
    for (after, requests) in [(0, 1), (19, 1), (21, 2), (40, 2), (42, 3)] {
        idp.poll(now() + minutes(after)).await;
        assert_eq!(publisher.request_count(), requests, "after {after} minutes");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn definition_cannot_reach_private_network() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), MockPublisher::start().await);
    publisher.set_response("/wiki", 200, sp_metadata(WIKI, NEW_ACS, 5).text());
    publisher.set_mdq_response(SHOP, 200, sp_metadata(SHOP, NEW_ACS, 5).text());
    let node = TestCluster::new("test", 1).start("n1", folder.path()).await;
    node.wait_until_ready().await;
    let idp = TestResolver::new(node, Some(publisher.ca_file.path()), None);
    idp.services.replace(snapshot(&[
        definition(1, WIKI, &publisher.url("/wiki"), json!({})),
        definition(2, SHOP, &publisher.url("/entities/{0}"), json!({})),
    ]));
    idp.poll(now()).await;
    assert!(idp.login(WIKI, now()).await.is_err());
    assert!(idp.login(SHOP, now()).await.is_err());
    assert_eq!(publisher.request_count(), 0);
    let report = idp.report(now());
    assert!(report.contains("private"), "{report}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn second_node_takes_over_failed_fetch() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), MockPublisher::start().await);
    let mut cluster = TestCluster::new("test", 1);
    let first = cluster.start("n1", folder.path()).await;
    first.wait_until_ready().await;
    let second = cluster.start("n2", folder.path()).await;
    second.wait_until_ready().await;
    wait_until("the nodes are connected", || {
        first.has_document_peer() && second.has_document_peer()
    })
    .await;
    let first = TestResolver::new(first, None, Some(LOOPBACK));
    let second = TestResolver::new(second, Some(publisher.ca_file.path()), Some(LOOPBACK));
    // With this many URLs, the first node ranks first for some.
    let ids: Vec<String> = (0..8)
        .map(|n| format!("https://{n}.example.org/"))
        .collect();
    let definitions = ids.iter().enumerate().map(|(number, id)| {
        let path = format!("/{number}");
        publisher.set_response(&path, 200, sp_metadata(id, NEW_ACS, 5).text());
        definition(number as i64 + 1, id, &publisher.url(&path), json!({}))
    });
    let definitions: Vec<Value> = definitions.collect();
    for idp in [&first, &second] {
        idp.services.replace(snapshot(&definitions));
    }
    for minute in 0..4 {
        for idp in [&first, &second] {
            idp.poll(now() + minutes(minute)).await;
        }
    }
    assert_eq!(
        publisher.request_count(),
        ids.len(),
        "one node fetches for the whole cluster"
    );
    let digest = |idp: &TestResolver| idp.node.documents.versions().read().digest();
    wait_until("both nodes have the same documents", || {
        digest(&first) == digest(&second)
    })
    .await;
    for idp in [&first, &second] {
        idp.resolver.refresh(&idp.services, now());
        for id in &ids {
            assert_eq!(idp.acs_url(id, now()).as_deref(), Ok(NEW_ACS), "{id}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sps_remain_available_during_replication() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), MockPublisher::start().await);
    let url = publisher.url("/wiki");
    let definitions = [definition(1, WIKI, &url, json!({}))];
    let idp = TestResolver::single_node(&publisher, folder.path(), &definitions).await;
    publisher.set_response("/wiki", 200, sp_metadata(WIKI, OLD_ACS, 5).text());
    idp.poll(now()).await;
    let feed = MetadataFeed::refresh_intervals(&idp.services)
        .into_keys()
        .next()
        .unwrap();
    let text = sp_metadata(WIKI, NEW_ACS, 5).into_text();
    let validated = ValidatedMetadata {
        compressed: CompressedMetadata::new(text.as_bytes()),
        validity: MetadataValidity::default(),
        extract: None,
    };
    let (cached, contents) = CachedMetadata::build(
        feed.key(),
        &url,
        validated,
        CacheValidators::default(),
        now(),
    );
    let documents = &idp.node.documents;
    let changes = cached.replacement_changes(contents, &documents.versions().read());
    // The documents can arrive in reverse order when a node requests missing ones.
    for (change, expected) in changes.into_iter().rev().zip([OLD_ACS, NEW_ACS]) {
        documents.commit(vec![change], "n2").await.unwrap();
        // Nothing is fetched again during a reload.
        let (resolver, services) = (&idp.resolver, &idp.services);
        tokio::task::block_in_place(|| {
            let _guard = resolver.0.bulk_lane.reload_lock.lock();
            let due = resolver.fetch_due(services, now() + minutes(2));
            tokio::runtime::Handle::current().block_on(due);
        });
        assert_eq!(publisher.request_count(), 1);
        idp.resolver.refresh(&idp.services, now());
        assert_eq!(idp.acs_url(WIKI, now()).as_deref(), Ok(expected));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_waits_for_running_reload() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), MockPublisher::start().await);
    let pipe = folder.path().join("wiki.xml");
    let status = std::process::Command::new("mkfifo").arg(&pipe).status();
    assert!(status.unwrap().success());
    let location = format!("file:{}", pipe.display());
    let definitions = [definition(1, WIKI, &location, json!({}))];
    let idp = Arc::new(TestResolver::single_node(&publisher, folder.path(), &definitions).await);
    let loader = Arc::clone(&idp);
    let loader = std::thread::spawn(move || loader.resolver.refresh(&loader.services, now()));
    // Opening the pipe blocks until the loader has opened it.
    let text = sp_metadata(WIKI, NEW_ACS, 5).into_text();
    let mut pipe = std::fs::File::options().write(true).open(&pipe).unwrap();
    let (tx, rx) = std::sync::mpsc::sync_channel(1);
    let requester = Arc::clone(&idp);
    std::thread::spawn(move || {
        requester.resolver.catch_up(&requester.services, now());
        tx.send(requester.acs_url(WIKI, now())).unwrap();
    });
    let early = rx.recv_timeout(Duration::from_millis(200));
    assert!(early.is_err(), "{early:?}");
    std::io::Write::write_all(&mut pipe, text.as_bytes()).unwrap();
    drop(pipe);
    loader.join().unwrap();
    assert_eq!(rx.recv().unwrap().as_deref(), Ok(NEW_ACS));
}
