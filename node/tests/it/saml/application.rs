//! A node with SAML, and the application that it knows: its metadata, and its messages with the right or a wrong key.

use std::time::Duration;

use axum::http::StatusCode;
use castor_cluster::documents::saml_key::{KeyState, StoredKey};
use castor_cluster::documents::{Change, SAML_KEY, Seen};
use castor_documents::Id;
use castor_replication::driver::Readiness;
use castor_saml::binding::{self, Kind};
use castor_saml::keys::Credential;
use castor_saml::message::{Header, LogoutRequest, NameId};
use castor_saml::namespace::{ASSERTION, PROTOCOL};
use castor_saml::signature::sign;
use castor_saml::xml::{Attributes, Draft, Element, Limits, read};
use castor_util::clock;
use jiff::{SignedDuration, Timestamp};

use crate::util::{Answer, Browser, Cluster, Options};

pub(crate) const REDIRECT_SSO: &str = "/cas/idp/profile/SAML2/Redirect/SSO";
pub(crate) const POST_SSO: &str = "/cas/idp/profile/SAML2/POST/SSO";
pub(crate) const SIMPLE_SIGN_SSO: &str = "/cas/idp/profile/SAML2/POST-SimpleSign/SSO";
pub(crate) const ECP: &str = "/cas/idp/profile/SAML2/SOAP/ECP";
pub(crate) const REDIRECT_SLO: &str = "/cas/idp/profile/SAML2/Redirect/SLO";
pub(crate) const POST_SLO: &str = "/cas/idp/profile/SAML2/POST/SLO";
/// The entity id of the application, and where it takes responses.
pub(crate) const WIKI: &str = "https://wiki.example.edu/saml";
pub(crate) const CONSUMER: &str = "https://wiki.example.edu/saml/acs";
/// Where programs without a browser take them.
pub(crate) const CLIENT_CONSUMER: &str = "https://wiki.example.edu/saml/ecp";

macro_rules! sample {
    ($name:literal) => {
        include_str!(concat!("../../../saml/testdata/", $name))
    };
}

/// The key of the application.
pub(crate) fn own_key() -> Credential {
    Credential::read(sample!("sp.key"), sample!("sp.crt")).unwrap()
}

/// A key that the metadata of the application does not have.
pub(crate) fn foreign_key() -> Credential {
    Credential::read(sample!("ec.key"), sample!("ec.crt")).unwrap()
}

/// The key that signs.
pub(crate) fn stored_key() -> StoredKey {
    StoredKey {
        state: KeyState::Active,
        certificate: sample!("idp.crt").to_owned(),
        private_key: sample!("idp.key").to_owned(),
    }
}

/// The key of [`own_key`] for the cluster.
pub(crate) fn sample_key() -> StoredKey {
    StoredKey {
        state: KeyState::Published,
        certificate: sample!("sp.crt").to_owned(),
        private_key: sample!("sp.key").to_owned(),
    }
}

/// The key of [`foreign_key`] for the cluster.
pub(crate) fn curve_key() -> StoredKey {
    StoredKey {
        state: KeyState::Published,
        certificate: sample!("ec.crt").to_owned(),
        private_key: sample!("ec.key").to_owned(),
    }
}

/// A node that knows applications.
pub(crate) struct Stage {
    pub(crate) cluster: Cluster,
    _folder: tempfile::TempDir,
}

impl Stage {
    /// The wiki signs its requests. `logout` has its `SingleLogoutService`.
    pub(crate) async fn start(logout: &str) -> Self {
        Self::with(&metadata(WIKI, logout)).await
    }

    /// The wiki does not promise to sign its requests.
    pub(crate) async fn start_without_signatures() -> Self {
        Self::with(&metadata(WIKI, "").replace(" AuthnRequestsSigned=\"true\"", "")).await
    }

    /// The node keeps documents, such as second factors. The definition of the wiki also has these members.
    pub(crate) async fn start_with_documents(members: &str) -> Self {
        let fields = format!(", {members}");
        Self::begin((&metadata(WIKI, ""), &fields), vec![], true).await
    }

    /// Beside the wiki, shops have their metadata on loopback, signed by the key of this certificate.
    pub(crate) async fn fetching(place: &str, certificate: &str) -> Self {
        let loopback = ("outbound.private_networks", "127.0.0.0/8");
        let stage = Self::begin((&metadata(WIKI, ""), ""), vec![loopback], true).await;
        let definition = serde_json::json!({
            "@class": "org.apereo.cas.support.saml.services.SamlRegisteredService", "id": 91, "name": "Federation",
            "serviceId": "https://shop.+", "metadataLocation": place, "metadataSignatureLocation": certificate,
        });
        let change = Change {
            id: Id::new(castor_cluster::documents::SERVICE, "91"),
            content: Some(definition.to_string()),
            seen: Seen::Any,
        };
        let node = &stage.cluster.nodes[0];
        let documents = node.documents.as_ref().unwrap();
        documents.change(vec![change], "test").await.unwrap();
        let is_there = || node.sso.services.by_id(91).is_some();
        stage.cluster.until("the definition counts", is_there).await;
        stage.refresh(&[stored_key()]);
        stage
    }

    async fn with(metadata: &str) -> Self {
        Self::of(metadata, "", vec![]).await
    }

    /// `fields` are further members of the definition, each behind a comma, and `settings` those of the node.
    pub(crate) async fn of(
        metadata: &str,
        fields: &str,
        settings: Vec<(&'static str, &'static str)>,
    ) -> Self {
        Self::begin((metadata, fields), settings, false).await
    }

    pub(crate) async fn begin(
        wiki: (&str, &str),
        settings: Vec<(&'static str, &'static str)>,
        documents: bool,
    ) -> Self {
        Self::of_nodes(1, wiki, settings, documents).await
    }

    /// Only a single node can keep documents.
    pub(crate) async fn of_nodes(
        nodes: usize,
        (metadata, fields): (&str, &str),
        settings: Vec<(&'static str, &'static str)>,
        documents: bool,
    ) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("wiki.xml");
        std::fs::write(&file, metadata).unwrap();
        let definition = format!(
            r#"{{"@class": "org.apereo.cas.support.saml.services.SamlRegisteredService", "id": 90, "name": "Wiki",
            "serviceId": "{WIKI}(/.*)?", "metadataLocation": "file:{}"{fields}}}"#,
            file.display()
        );
        let address = ("http.public_url", "https://sso.example.edu/cas");
        let options = Options {
            set: settings.into_iter().chain([address]).collect(),
            services: vec![definition.leak()],
            documents,
            ..Options::default()
        };
        let cluster = Cluster::start(nodes, options).await;
        let stage = Self {
            cluster,
            _folder: folder,
        };
        let node = &stage.cluster.nodes[0];
        if let Some(documents) = &node.documents {
            documents.caught_up().await;
            let change = Change {
                id: Id::new(SAML_KEY, "test"),
                content: Some(stored_key().to_text()),
                seen: Seen::Any,
            };
            documents.change(vec![change], "test").await.unwrap();
            let signs = || node.saml.state(now()).certificate_ends.is_some();
            stage
                .cluster
                .until("the node has read its key", signs)
                .await;
        } else {
            stage.refresh(&[stored_key()]);
        }
        stage
    }

    /// Signs with these keys, and reads metadata again.
    pub(crate) fn refresh(&self, keys: &[StoredKey]) {
        let keys: Vec<_> = keys.iter().map(|key| key.to_text().into()).collect();
        for node in &self.cluster.nodes {
            node.saml.set_keys(&keys);
            node.saml.refresh(&node.sso.services, now());
        }
    }

    pub(crate) async fn get(&self, browser: &mut Browser, path: &str) -> Answer {
        browser.get(&self.cluster.nodes[0].router, path).await
    }

    pub(crate) async fn post(
        &self,
        browser: &mut Browser,
        path: &str,
        fields: &[(&str, &str)],
    ) -> Answer {
        let router = &self.cluster.nodes[0].router;
        browser.post(router, path, fields).await
    }

    async fn ask(&self, asked: &SentBy) -> Answer {
        let mut browser = Browser::new();
        match asked {
            SentBy::Url(url) => self.get(&mut browser, url).await,
            SentBy::Form(path, fields) => {
                let fields = fields.iter().map(|(a, b)| (a.as_str(), b.as_str()));
                self.post(&mut browser, path, &fields.collect::<Vec<_>>())
                    .await
            }
        }
    }

    /// Sends a request that must be refused: by a page of Castor that leads nowhere, with a record, and at once.
    pub(crate) async fn refuses(&self, name: &str, asked: SentBy) {
        // A machine that is busy with other tests may make the node unready for a moment.
        let handle = &self.cluster.nodes[0].handle;
        let is_ready = || handle.readiness() == Readiness::Ready;
        self.cluster.until("the node is ready", is_ready).await;
        let before = self.cluster.audit(0).len();
        let began = clock::thread_cpu();
        let answer = self.ask(&asked).await;
        let took = clock::thread_cpu().saturating_sub(began);
        assert!(answer.status.is_client_error(), "{name}: {answer:?}");
        assert_eq!(answer.header("location"), "", "{name}");
        let page = &answer.body;
        assert!(
            page.contains("<code dir=\"ltr\">"),
            "{name}: no reference: {page}"
        );
        for leading in ["<form", "evil.example", "<script"] {
            assert!(!page.contains(leading), "{name}: {leading} in {page}");
        }
        // An expanded entity or a decompression bomb would take far longer, on any machine.
        assert!(took < Duration::from_secs(1), "{name}: {took:?}");
        assert!(self.cluster.audit(0).len() > before, "{name}: no record");
    }
}

/// How a message is sent.
pub(crate) enum SentBy {
    Url(String),
    Form(&'static str, Vec<(String, String)>),
}

pub(crate) fn now() -> Timestamp {
    clock::Clock::system().timestamp()
}

pub(crate) fn in_seconds(seconds: i64) -> String {
    let at = now() + SignedDuration::from_secs(seconds);
    at.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

pub(crate) fn url(path: &str) -> String {
    format!("https://sso.example.edu{path}")
}

/// `logout` stands where a `SingleLogoutService` and a `NameIDFormat` belong.
pub(crate) fn metadata(entity_id: &str, logout: &str) -> String {
    format!(
        r#"<EntityDescriptor xmlns="urn:oasis:names:tc:SAML:2.0:metadata" entityID="{entity_id}">
        <SPSSODescriptor AuthnRequestsSigned="true" protocolSupportEnumeration="urn:oasis:names:tc:SAML:2.0:protocol">
        <KeyDescriptor><KeyInfo xmlns="http://www.w3.org/2000/09/xmldsig#"><X509Data><X509Certificate>{}</X509Certificate>
        </X509Data></KeyInfo></KeyDescriptor>{logout}
        <AssertionConsumerService index="0" Binding="{}" Location="{CONSUMER}"/>
        <AssertionConsumerService index="1" Binding="{}" Location="{CLIENT_CONSUMER}"/>
        </SPSSODescriptor></EntityDescriptor>"#,
        own_key().certificate().base64(),
        binding::POST,
        binding::PAOS,
    )
}

/// The text of a good request for `path`, in the form in which it can be signed.
pub(crate) fn request(path: &str) -> Draft {
    request_with(&[("Destination", &url(path))])
}

/// A request with these attributes in place of the usual ones; an empty value removes one.
pub(crate) fn request_with(changes: &[(&str, &str)]) -> Draft {
    request_from(WIKI, changes)
}

pub(crate) fn request_from(issuer: &str, changes: &[(&str, &str)]) -> Draft {
    let instant = in_seconds(0);
    let usual = [
        ("ID", "_r1"),
        ("Version", "2.0"),
        ("IssueInstant", &instant),
        ("AssertionConsumerServiceURL", CONSUMER),
    ];
    let is_changed = |name: &str| changes.iter().any(|(other, _)| *other == name);
    let kept = usual.iter().filter(|(name, _)| !is_changed(name));
    let wanted = changes.iter().filter(|(_, value)| !value.is_empty());
    let attributes = kept.chain(wanted);
    let attributes = attributes.fold(Attributes::new(), |all, (name, value)| {
        all.with(name, value)
    });
    Draft::write(PROTOCOL, "AuthnRequest", attributes, |request| {
        request.leaf(ASSERTION, "Issuer", [], issuer);
        request.signature_place();
    })
}

/// A redirect to `path` with a message and its signature.
pub(crate) fn redirected(
    path: &str,
    text: &str,
    relay_state: Option<&str>,
    key: &Credential,
) -> String {
    binding::redirect::url(path, Kind::Request, text, relay_state, Some(key)).unwrap()
}

/// A message with its signature inside.
pub(crate) fn signed(draft: Draft, key: &Credential) -> String {
    sign(draft, key).unwrap().into_text()
}

/// A form with a message.
pub(crate) fn posted(path: &'static str, text: &str) -> SentBy {
    let fields = binding::post::fields(Kind::Request, text, None);
    SentBy::Form(path, fields)
}

/// The response in a page that sends its form by itself.
pub(crate) fn sent(answer: &Answer) -> Element {
    carried(answer, Kind::Response)
}

/// The message in a page that sends its form by itself.
pub(crate) fn carried(answer: &Answer, kind: Kind) -> Element {
    assert_eq!(answer.status, StatusCode::OK, "{answer:?}");
    let (_, rest) = answer
        .body
        .split_once(&format!("name=\"{}\" value=\"", kind.parameter()))
        .unwrap_or_else(|| panic!("no message: {answer:?}"));
    let value = rest.split('"').next().unwrap();
    let value = value.replace("&#x2f;", "/").replace("&#x3d;", "=");
    let text = binding::post::decode(kind, &value, None).unwrap();
    read(&text, &Limits::MESSAGE).unwrap()
}

/// A request to sign out.
pub(crate) fn logout(name_id: NameId, index: &str, at: Timestamp) -> LogoutRequest {
    LogoutRequest {
        header: Header {
            id: "_out".to_owned(),
            issue_instant: at,
            destination: Some(url(REDIRECT_SLO)),
            issuer: WIKI.to_owned(),
        },
        not_on_or_after: Some(at + SignedDuration::from_mins(5)),
        name_id,
        session_indexes: vec![index.to_owned()],
        signed: false,
    }
}
