//! Metadata from servers on loopback that the test starts, on real nodes.

mod downloads;
mod queries;
mod size;

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, Mutex};

use castor_saml::metadata::Validity;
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
use crate::copy::{CheckedText, Packed, Validators};
use crate::tests::{OTHER_SIGNER, SIGNER, definition, entity, group, now, signed, snapshot};
use castor_cluster::documents::{Change, SAML_METADATA};
use castor_cluster::testing::{Node, Site, until};
use castor_config::value::Value as _;
use castor_config::{Config, Live};
use castor_ops::metrics::Metrics;
use castor_ops::outbound::{OutboundMetrics, Trust};

const WIKI: &str = "https://wiki.example.org/saml";
const SHOP: &str = "https://shop.example.org/saml";
const OLD: &str = "https://old.example.org/";
const NEW: &str = "https://new.example.org/";
const MODIFIED: &str = "Fri, 25 Dec 2026 10:00:00 GMT";

/// Answers with the pages that the test gives it, with and without TLS.
struct Publisher {
    port: u16,
    authority: tempfile::NamedTempFile,
    served: Arc<Served>,
}

#[derive(Default)]
struct Served {
    pages: Mutex<HashMap<String, (u16, String)>>,
    /// The heads of all requests.
    asked: Mutex<Vec<String>>,
    /// The statuses of all answers.
    answered: Mutex<Vec<u16>>,
    /// Answers wait while a test holds it.
    gate: tokio::sync::RwLock<()>,
    /// Whether it knows validators and gzip.
    is_thrifty: std::sync::OnceLock<()>,
}

impl Publisher {
    async fn start() -> Self {
        let (pem, acceptor) = certificate();
        let authority = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(authority.path(), pem).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let this = Self {
            port: listener.local_addr().unwrap().port(),
            authority,
            served: Arc::default(),
        };
        let served = Arc::clone(&this.served);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, served) = (acceptor.clone(), Arc::clone(&served));
                tokio::spawn(async move {
                    let mut first = [0];
                    let is_tls = stream.peek(&mut first).await.is_ok() && first == [22];
                    if !is_tls {
                        serve(stream, &served).await;
                    } else if let Ok(stream) = acceptor.accept(stream).await {
                        serve(stream, &served).await;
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

    fn answer(&self, path: &str, status: u16, text: impl Into<String>) {
        let mut pages = self.served.pages.lock().unwrap();
        pages.insert(path.to_owned(), (status, text.into()));
    }

    /// What it says when it is asked for one application.
    fn answer_about(&self, entity_id: &str, status: u16, text: impl Into<String>) {
        let id = utf8_percent_encode(entity_id, NON_ALPHANUMERIC);
        self.answer(&format!("/entities/{id}"), status, text);
    }

    fn asked(&self) -> usize {
        self.served.asked.lock().unwrap().len()
    }

    fn last_head(&self) -> String {
        self.served.asked.lock().unwrap().last().unwrap().clone()
    }
}

async fn serve<S: AsyncRead + AsyncWrite + Unpin>(mut stream: S, served: &Served) {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        match stream.read_u8().await {
            Ok(byte) => head.push(byte),
            Err(_) => return,
        }
    }
    let head = String::from_utf8(head).unwrap();
    let path = head.split(' ').nth(1).unwrap().to_owned();
    let page = served.pages.lock().unwrap().get(&path).cloned();
    served.asked.lock().unwrap().push(head.clone());
    drop(served.gate.read().await);
    let (mut status, text) = page.unwrap_or((404, String::new()));
    let (mut body, mut headers) = (text.into_bytes(), String::new());
    if served.is_thrifty.get().is_some() {
        let tag = format!("\"{}\"", blake3::hash(&body));
        headers = format!("ETag: {tag}\r\nLast-Modified: {MODIFIED}\r\nContent-Encoding: gzip\r\n");
        assert!(head.contains("accept-encoding: gzip"), "{head}");
        body = download::tests::zip(&body);
        if head.contains(&format!("if-none-match: {tag}")) {
            (status, body) = (304, Vec::new());
        }
    }
    served.answered.lock().unwrap().push(status);
    let length = body.len();
    let head = format!("HTTP/1.1 {status} x\r\n{headers}Content-Length: {length}\r\n\r\n");
    let _ = stream.write_all(&[head.into_bytes(), body].concat()).await;
    let _ = stream.shutdown().await;
}

fn certificate() -> (String, TlsAcceptor) {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority_key = KeyPair::generate().unwrap();
    let pem = params.self_signed(&authority_key).unwrap().pem();
    let issuer = Issuer::new(params, authority_key);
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

/// A node and the definitions that it follows.
struct Follower {
    providers: Providers,
    services: Registry,
    node: Node,
}

/// Opens the loopback network for calls, as operators do for their own.
const LOOPBACK: &str = "127.0.0.0/8";

impl Follower {
    /// `authority` is the file with the authorities that it trusts.
    fn new(node: Node, authority: Option<&Path>, private_network: Option<&str>) -> Self {
        let mut config = Config::defaults().unwrap();
        let open = private_network.map(toml::Value::from);
        let open = toml::Value::Array(open.into_iter().collect());
        config.outbound.private_networks = Vec::from_toml(&open, Path::new("")).unwrap();
        let metrics = OutboundMetrics::register(&prometheus::Registry::new()).unwrap();
        let outbound = Outbound::new(Live::new(config), Trust::load(authority).unwrap(), metrics);
        let accept = Arc::new(|_: &[Change]| Ok(Vec::new()));
        node.documents.judge_by(SAML_METADATA, accept);
        let network = Network {
            outbound,
            documents: node.documents.clone(),
            questions: node.questions.clone(),
            node: node.cluster.handle().node().clone(),
            fetches: Metrics::new(1).unwrap().saml_metadata_fetches,
        };
        Self {
            providers: Providers::new(Some(network)),
            services: Registry::default(),
            node,
        }
    }

    /// A node that is alone and may call the publisher.
    async fn alone(publisher: &Publisher, folder: &Path, definitions: &[Value]) -> Self {
        let node = Site::new("test", 1).start("n1", folder).await;
        node.is_ready().await;
        let follower = Self::new(node, Some(publisher.authority.path()), Some(LOOPBACK));
        follower.services.replace(snapshot(definitions));
        follower
    }

    /// What a node does every few seconds.
    async fn look(&self, now: Timestamp) {
        self.providers.fetch_due(&self.services, now).await;
        self.providers.refresh(&self.services, now);
    }

    /// Where the responses for an application go when somebody comes from there.
    async fn visit(&self, entity_id: &str, now: Timestamp) -> Result<String, String> {
        let asking = self
            .providers
            .ask_for(&self.services, entity_id, now, |_| true);
        asking.await;
        self.knows(entity_id, now)
    }

    /// Waits for what is fetched beside a sign-in, and reads it.
    async fn settle(&self, now: Timestamp) {
        let attempts = &self.providers.0.attempts;
        until("all is fetched", || attempts.running().is_empty()).await;
        self.providers.refresh(&self.services, now);
    }

    fn knows(&self, entity_id: &str, now: Timestamp) -> Result<String, String> {
        let providers = &self.providers;
        let found = providers.known(&self.services, entity_id, now);
        let found = found.map_err(|error| error.to_string())?;
        Ok(found.provider.consumers[0].location.clone())
    }

    fn report(&self, now: Timestamp) -> String {
        let mut report = self.providers.report(now);
        report.extend(self.providers.failures());
        serde_json::to_string(&report).unwrap()
    }
}

fn minutes(minutes: i64) -> SignedDuration {
    SignedDuration::from_mins(minutes)
}

/// A file with the certificate of the publisher.
fn signer(folder: &Path) -> Value {
    let file = folder.join("signer.crt");
    std::fs::write(&file, SIGNER.1).unwrap();
    json!({ "metadataSignatureLocation": format!("file:{}", file.display()) })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signed_federation_is_followed_and_its_last_good_copy_goes_on() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), Publisher::start().await);
    let (place, terms) = (publisher.plain_url("/all.xml"), signer(folder.path()));
    let of = |covers: &str| snapshot(&[definition(1, covers, &place, terms.clone())]);
    let follower = Follower::alone(&publisher, folder.path(), &[]).await;
    follower
        .services
        .replace(of("https://wikki.example.org/saml"));
    publisher.answer("/all.xml", 200, signed(group(&[WIKI], OLD, 5), SIGNER));
    let mut time = now();
    follower.look(time).await;
    assert!(follower.knows(WIKI, time).is_err());
    follower.services.replace(of(WIKI));
    follower.look(time).await;
    assert_eq!(follower.knows(WIKI, time).as_deref(), Ok(OLD));
    assert_eq!(publisher.asked(), 1, "it is there already");

    for (status, text) in [
        (500, String::new()),
        (404, String::new()),
        (200, "<html>Welcome</html>".to_owned()),
        (200, group(&[WIKI], NEW, 6).into_text()),
        (200, signed(group(&[WIKI], NEW, 6), OTHER_SIGNER)),
        (200, signed(group(&[WIKI], NEW, 4), SIGNER)),
        (200, signed(group(&[WIKI], NEW, -1), SIGNER)),
    ] {
        publisher.answer("/all.xml", status, text);
        let before = publisher.asked();
        time += minutes(61);
        follower.look(time).await;
        assert_eq!(publisher.asked(), before + 1);
        assert_eq!(follower.knows(WIKI, time).as_deref(), Ok(OLD), "{status}");
        let report = follower.report(time);
        assert!(report.contains("last copy"), "{report}");
        // A server may have a hiccup, but a text that is refused stays so.
        let problems = follower.providers.problems(time);
        assert_eq!(problems.len(), usize::from(status == 200 || status == 404));
    }
    publisher.answer("/all.xml", 200, signed(group(&[WIKI], NEW, 6), SIGNER));
    time += minutes(2);
    follower.look(time).await;
    assert_eq!(follower.knows(WIKI, time).as_deref(), Ok(NEW));
    let report = follower.report(time);
    assert!(!report.contains("last copy"), "{report}");
    assert_eq!(follower.providers.problems(time), [""; 0]);
    assert!(report.contains("\"since\":\"2"), "{report}");

    // The publisher has a new key: what the old one signed is worth nothing.
    std::fs::write(folder.path().join("signer.crt"), OTHER_SIGNER.1).unwrap();
    follower.providers.refresh(&follower.services, time);
    assert!(follower.knows(WIKI, time).is_err());
    let text = signed(group(&[WIKI], OLD, 5), OTHER_SIGNER);
    publisher.answer("/all.xml", 200, text);
    follower.look(time + minutes(2)).await;
    assert_eq!(follower.knows(WIKI, time).as_deref(), Ok(OLD));
}

/// A signed federation that is too long to be kept as a whole. Comments are no part of what was signed.
fn long(consumer: &str, days: i64, signer: (&str, &str)) -> String {
    let text = signed(group(&[WIKI], consumer, days), signer);
    let (start, end) = text.rsplit_once("</").unwrap();
    let comment = format!("<!--{}-->", "x".repeat(1 << 20));
    format!("{start}{}</{end}", comment.repeat(32))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_a_long_federation_every_node_has_an_extract() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), Publisher::start().await);
    let place = publisher.plain_url("/all.xml");
    let definitions = [definition(1, WIKI, &place, signer(folder.path()))];
    let follower = Follower::alone(&publisher, folder.path(), &definitions).await;
    publisher.answer("/all.xml", 200, long(OLD, 5, SIGNER));
    let mut time = now();
    follower.look(time).await;
    assert_eq!(follower.knows(WIKI, time).as_deref(), Ok(OLD));
    let copy = Copy::all(&follower.node.documents.versions().read()).remove(0);
    let kept = copy.text(follower.node.documents.versions()).unwrap();
    assert!(kept.len() < 2000, "{}", kept.len());
    let found = follower.providers.known(&follower.services, WIKI, time);
    assert!(found.unwrap().is_verified);

    for (days, signer) in [(6, OTHER_SIGNER), (4, SIGNER)] {
        publisher.answer("/all.xml", 200, long(NEW, days, signer));
        time += minutes(61);
        follower.look(time).await;
        assert_eq!(follower.knows(WIKI, time).as_deref(), Ok(OLD), "{days}");
        let report = follower.report(time);
        assert!(report.contains("last copy"), "{report}");
    }
    // Another node that does not trust the signer does not take the extract.
    std::fs::write(folder.path().join("signer.crt"), OTHER_SIGNER.1).unwrap();
    follower.providers.refresh(&follower.services, time);
    let refused = follower.knows(WIKI, time).unwrap_err();
    assert!(refused.contains("not trusted"), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_publisher_says_how_soon_to_ask_again() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), Publisher::start().await);
    let definitions = [definition(1, WIKI, &publisher.url("/wiki"), json!({}))];
    let follower = Follower::alone(&publisher, folder.path(), &definitions).await;
    let text = entity(WIKI, NEW, 5).into_text();
    let text = text.replace(" validUntil=", " cacheDuration=\"PT20M\" validUntil=");
    publisher.answer("/wiki", 200, text);
    for (after, asked) in [(0, 1), (19, 1), (21, 2), (40, 2), (42, 3)] {
        follower.look(now() + minutes(after)).await;
        assert_eq!(publisher.asked(), asked, "after {after} minutes");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_definition_does_not_open_the_inner_network() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), Publisher::start().await);
    publisher.answer("/wiki", 200, entity(WIKI, NEW, 5).text());
    publisher.answer_about(SHOP, 200, entity(SHOP, NEW, 5).text());
    let node = Site::new("test", 1).start("n1", folder.path()).await;
    node.is_ready().await;
    let follower = Follower::new(node, Some(publisher.authority.path()), None);
    follower.services.replace(snapshot(&[
        definition(1, WIKI, &publisher.url("/wiki"), json!({})),
        definition(2, SHOP, &publisher.url("/entities/{0}"), json!({})),
    ]));
    follower.look(now()).await;
    assert!(follower.visit(WIKI, now()).await.is_err());
    assert!(follower.visit(SHOP, now()).await.is_err());
    assert_eq!(publisher.asked(), 0);
    let report = follower.report(now());
    assert!(report.contains("private"), "{report}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_node_fetches_what_the_first_cannot() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), Publisher::start().await);
    let mut site = Site::new("test", 1);
    let one = site.start("n1", folder.path()).await;
    one.is_ready().await;
    let two = site.start("n2", folder.path()).await;
    two.is_ready().await;
    until("they know each other", || {
        one.knows_another() && two.knows_another()
    })
    .await;
    let one = Follower::new(one, None, Some(LOOPBACK));
    let two = Follower::new(two, Some(publisher.authority.path()), Some(LOOPBACK));
    // It would be the turn of the first node for some of them.
    let ids: Vec<String> = (0..8)
        .map(|n| format!("https://{n}.example.org/"))
        .collect();
    let definitions = ids.iter().enumerate().map(|(number, id)| {
        let path = format!("/{number}");
        publisher.answer(&path, 200, entity(id, NEW, 5).text());
        definition(number as i64 + 1, id, &publisher.url(&path), json!({}))
    });
    let definitions: Vec<Value> = definitions.collect();
    for follower in [&one, &two] {
        follower.services.replace(snapshot(&definitions));
    }
    for minute in 0..4 {
        for follower in [&one, &two] {
            follower.look(now() + minutes(minute)).await;
        }
    }
    assert_eq!(publisher.asked(), ids.len(), "one node asks for all");
    let digest = |follower: &Follower| follower.node.documents.versions().read().digest();
    until("both have the same", || digest(&one) == digest(&two)).await;
    for follower in [&one, &two] {
        follower.providers.refresh(&follower.services, now());
        for id in &ids {
            assert_eq!(follower.knows(id, now()).as_deref(), Ok(NEW), "{id}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn applications_stay_while_a_new_copy_is_on_its_way() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), Publisher::start().await);
    let url = publisher.url("/wiki");
    let definitions = [definition(1, WIKI, &url, json!({}))];
    let follower = Follower::alone(&publisher, folder.path(), &definitions).await;
    publisher.answer("/wiki", 200, entity(WIKI, OLD, 5).text());
    follower.look(now()).await;
    let feed = Feed::all_in(&follower.services).into_keys().next().unwrap();
    let text = entity(WIKI, NEW, 5).into_text();
    let kept = CheckedText {
        packed: Packed::new(text.as_bytes()),
        validity: Validity::default(),
        extract: None,
    };
    let (copy, contents) = Copy::pack((feed.key(), &url), kept, Validators::default(), now());
    let documents = &follower.node.documents;
    let changes = copy.replace(contents, &documents.versions().read());
    // The other order is possible when a node asks for what it lacks.
    for (change, expected) in changes.into_iter().rev().zip([OLD, NEW]) {
        documents.change(vec![change], "n2").await.unwrap();
        // Nothing is fetched again while the node reads what has come.
        let (providers, services) = (&follower.providers, &follower.services);
        tokio::task::block_in_place(|| {
            let _reading = providers.0.followed.turn.lock();
            let due = providers.fetch_due(services, now() + minutes(2));
            tokio::runtime::Handle::current().block_on(due);
        });
        assert_eq!(publisher.asked(), 1);
        follower.providers.refresh(&follower.services, now());
        assert_eq!(follower.knows(WIKI, now()).as_deref(), Ok(expected));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_waits_for_metadata_that_is_just_being_read() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), Publisher::start().await);
    let pipe = folder.path().join("wiki.xml");
    let made = std::process::Command::new("mkfifo").arg(&pipe).status();
    assert!(made.unwrap().success());
    let place = format!("file:{}", pipe.display());
    let definitions = [definition(1, WIKI, &place, json!({}))];
    let follower = Arc::new(Follower::alone(&publisher, folder.path(), &definitions).await);
    let reading = Arc::clone(&follower);
    let reading = std::thread::spawn(move || reading.providers.refresh(&reading.services, now()));
    // Opens when the other end is open.
    let text = entity(WIKI, NEW, 5).into_text();
    let mut pipe = std::fs::File::options().write(true).open(&pipe).unwrap();
    let (tell, told) = std::sync::mpsc::sync_channel(1);
    let asking = Arc::clone(&follower);
    std::thread::spawn(move || {
        asking.providers.catch_up(&asking.services, now());
        tell.send(asking.knows(WIKI, now())).unwrap();
    });
    let early = told.recv_timeout(Duration::from_millis(200));
    assert!(early.is_err(), "{early:?}");
    std::io::Write::write_all(&mut pipe, text.as_bytes()).unwrap();
    drop(pipe);
    reading.join().unwrap();
    assert_eq!(told.recv().unwrap().as_deref(), Ok(NEW));
}
