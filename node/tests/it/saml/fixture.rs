//! The fixture of the SAML tests: an IdP node, and an SP (the wiki) with its metadata, keys and
//! messages.

use std::time::Duration;

use axum::http::StatusCode;
use castor_cluster::documents::saml_key::{SigningKeyState, StoredSamlKey};
use castor_cluster::documents::{SAML_KEY, SERVICE};
use castor_documents::DocumentId;
use castor_replication::driver::Readiness;
use castor_saml::binding::{self, SamlMessageKind};
use castor_saml::keys::SamlCredential;
use castor_saml::message::{LogoutRequest, MessageHeader, NameId};
use castor_saml::namespace::{ASSERTION, PROTOCOL};
use castor_saml::signature::sign;
use castor_saml::xml::{CanonicalXml, Element, XmlAttributes, XmlLimits, parse};
use castor_util::clock;
use jiff::{SignedDuration, Timestamp};

use crate::util::{Browser, ClusterOptions, TestCluster, TestResponse};

pub(crate) const REDIRECT_SSO: &str = "/cas/idp/profile/SAML2/Redirect/SSO";
pub(crate) const POST_SSO: &str = "/cas/idp/profile/SAML2/POST/SSO";
pub(crate) const SIMPLE_SIGN_SSO: &str = "/cas/idp/profile/SAML2/POST-SimpleSign/SSO";
pub(crate) const ECP: &str = "/cas/idp/profile/SAML2/SOAP/ECP";
pub(crate) const REDIRECT_SLO: &str = "/cas/idp/profile/SAML2/Redirect/SLO";
pub(crate) const POST_SLO: &str = "/cas/idp/profile/SAML2/POST/SLO";
/// The entity id of the SP.
pub(crate) const WIKI: &str = "https://wiki.example.edu/saml";
pub(crate) const ACS_URL: &str = "https://wiki.example.edu/saml/acs";
/// The assertion consumer service for ECP clients.
pub(crate) const ECP_ACS_URL: &str = "https://wiki.example.edu/saml/ecp";

macro_rules! sample {
    ($name:literal) => {
        include_str!(concat!("../../../saml/testdata/", $name))
    };
}

pub(crate) fn sp_key() -> SamlCredential {
    SamlCredential::from_pem(sample!("sp.key"), sample!("sp.crt")).unwrap()
}

/// Returns a key that is not in the SP's metadata.
pub(crate) fn untrusted_key() -> SamlCredential {
    SamlCredential::from_pem(sample!("ec.key"), sample!("ec.crt")).unwrap()
}

/// Returns the IdP's active signing key.
pub(crate) fn stored_idp_key() -> StoredSamlKey {
    StoredSamlKey {
        state: SigningKeyState::Active,
        certificate: sample!("idp.crt").to_owned(),
        private_key: sample!("idp.key").to_owned(),
    }
}

/// Returns [`sp_key`] in the form in which the cluster stores keys.
pub(crate) fn stored_sp_key() -> StoredSamlKey {
    StoredSamlKey {
        state: SigningKeyState::Published,
        certificate: sample!("sp.crt").to_owned(),
        private_key: sample!("sp.key").to_owned(),
    }
}

/// Returns [`untrusted_key`] in the form in which the cluster stores keys.
pub(crate) fn stored_ec_key() -> StoredSamlKey {
    StoredSamlKey {
        state: SigningKeyState::Published,
        certificate: sample!("ec.crt").to_owned(),
        private_key: sample!("ec.key").to_owned(),
    }
}

pub(crate) struct SamlFixture {
    pub(crate) cluster: TestCluster,
    _folder: tempfile::TempDir,
}

impl SamlFixture {
    /// Starts with an SP that signs its requests. `logout` is its `SingleLogoutService` element.
    pub(crate) async fn start(logout: &str) -> Self {
        Self::with_metadata(&sp_metadata(WIKI, logout)).await
    }

    /// Starts with an SP whose metadata lacks `AuthnRequestsSigned`.
    pub(crate) async fn start_without_signatures() -> Self {
        Self::with_metadata(&sp_metadata(WIKI, "").replace(" AuthnRequestsSigned=\"true\"", ""))
            .await
    }

    /// `members` is added to the SP's definition.
    pub(crate) async fn with_members(members: &str) -> Self {
        Self::with_definition(&sp_metadata(WIKI, ""), &format!(", {members}"), vec![]).await
    }

    /// Also registers the SPs `https://shop…`, whose metadata is fetched from loopback and verified
    /// with `certificate`.
    pub(crate) async fn with_remote_metadata(metadata_url: &str, certificate: &str) -> Self {
        let loopback = ("outbound.private_networks", "127.0.0.0/8");
        let fixture = Self::with_definition(&sp_metadata(WIKI, ""), "", vec![loopback]).await;
        let definition = serde_json::json!({
            "@class": "org.apereo.cas.support.saml.services.SamlRegisteredService", "id": 91, "name": "Federation",
            "serviceId": "https://shop.+", "metadataLocation": metadata_url, "metadataSignatureLocation": certificate,
        });
        let id = DocumentId::new(SERVICE, "91");
        fixture
            .cluster
            .store_document(id, Some(definition.to_string()))
            .await;
        fixture
    }

    async fn with_metadata(metadata: &str) -> Self {
        Self::with_definition(metadata, "", vec![]).await
    }

    /// `fields` has additional members of the definition, each preceded by a comma. `settings`
    /// configures the node.
    pub(crate) async fn with_definition(
        metadata: &str,
        fields: &str,
        settings: Vec<(&'static str, &'static str)>,
    ) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("wiki.xml");
        std::fs::write(&file, metadata).unwrap();
        let definition = format!(
            r#"{{"@class": "org.apereo.cas.support.saml.services.SamlRegisteredService", "id": 90, "name": "Wiki",
            "serviceId": "{WIKI}(/.*)?", "metadataLocation": "file:{}"{fields}}}"#,
            file.display()
        );
        let public_url = ("http.public_url", "https://sso.example.edu/cas");
        let options = ClusterOptions {
            settings: settings.into_iter().chain([public_url]).collect(),
            services: vec![definition.leak()],
            ..ClusterOptions::default()
        };
        let cluster = TestCluster::start(1, options).await;

        let id = DocumentId::new(SAML_KEY, "test");
        cluster
            .store_document(id, Some(stored_idp_key().to_text()))
            .await;
        Self {
            cluster,
            _folder: folder,
        }
    }

    /// Replaces the signing keys and reloads the metadata on all nodes.
    pub(crate) fn refresh(&self, keys: &[StoredSamlKey]) {
        let keys: Vec<_> = keys.iter().map(|key| key.to_text().into()).collect();
        for node in &self.cluster.nodes {
            node.saml.set_keys(&keys);
            node.saml.refresh(&node.sso.services, now());
        }
    }

    pub(crate) async fn get(&self, browser: &mut Browser, path: &str) -> TestResponse {
        browser.get(&self.cluster.nodes[0].router, path).await
    }

    pub(crate) async fn post(
        &self,
        browser: &mut Browser,
        path: &str,
        fields: &[(&str, &str)],
    ) -> TestResponse {
        let router = &self.cluster.nodes[0].router;
        browser.post(router, path, fields).await
    }

    async fn send_message(&self, message: &EncodedMessage) -> TestResponse {
        let mut browser = Browser::new();
        match message {
            EncodedMessage::Redirect(url) => self.get(&mut browser, url).await,
            EncodedMessage::Post(path, fields) => {
                let fields = fields
                    .iter()
                    .map(|(name, value)| (name.as_str(), value.as_str()));
                self.post(&mut browser, path, &fields.collect::<Vec<_>>())
                    .await
            }
        }
    }

    /// Asserts that a message is rejected quickly, with an audit event and an error page that does
    /// not redirect.
    pub(crate) async fn assert_rejected(&self, name: &str, message: EncodedMessage) {
        // A machine that is busy with other tests may make the node unready for a moment.
        let handle = &self.cluster.nodes[0].handle;
        let is_ready = || handle.readiness() == Readiness::Ready;
        self.cluster.wait_until("the node is ready", is_ready).await;
        let before = self.cluster.audit_events(0).len();
        let started_at = clock::thread_cpu_time();
        let response = self.send_message(&message).await;
        let elapsed = clock::thread_cpu_time().saturating_sub(started_at);
        assert!(response.status.is_client_error(), "{name}: {response:?}");
        assert_eq!(response.header("location"), "", "{name}");
        let page = &response.body;
        assert!(
            page.contains("<code dir=\"ltr\">"),
            "{name}: no reference: {page}"
        );
        for forbidden in ["<form", "evil.example", "<script"] {
            assert!(!page.contains(forbidden), "{name}: {forbidden} in {page}");
        }
        // An expanded entity or a decompression bomb would take far longer, on any machine.
        assert!(elapsed < Duration::from_secs(1), "{name}: {elapsed:?}");
        assert!(
            self.cluster.audit_events(0).len() > before,
            "{name}: no audit event"
        );
    }
}

/// A message that is encoded for a binding.
pub(crate) enum EncodedMessage {
    Redirect(String),
    Post(&'static str, Vec<(String, String)>),
}

pub(crate) fn now() -> Timestamp {
    clock::Clock::system().timestamp()
}

pub(crate) fn in_seconds(seconds: i64) -> String {
    let time = now() + SignedDuration::from_secs(seconds);
    time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

pub(crate) fn url(path: &str) -> String {
    format!("https://sso.example.edu{path}")
}

/// Builds SP metadata. `elements` is inserted where `SingleLogoutService` and `NameIDFormat`
/// belong.
pub(crate) fn sp_metadata(entity_id: &str, elements: &str) -> String {
    format!(
        r#"<EntityDescriptor xmlns="urn:oasis:names:tc:SAML:2.0:metadata" entityID="{entity_id}">
        <SPSSODescriptor AuthnRequestsSigned="true" protocolSupportEnumeration="urn:oasis:names:tc:SAML:2.0:protocol">
        <KeyDescriptor><KeyInfo xmlns="http://www.w3.org/2000/09/xmldsig#"><X509Data><X509Certificate>{}</X509Certificate>
        </X509Data></KeyInfo></KeyDescriptor>{elements}
        <AssertionConsumerService index="0" Binding="{}" Location="{ACS_URL}"/>
        <AssertionConsumerService index="1" Binding="{}" Location="{ECP_ACS_URL}"/>
        </SPSSODescriptor></EntityDescriptor>"#,
        sp_key().certificate().to_base64(),
        binding::POST,
        binding::PAOS,
    )
}

/// Builds a valid, unsigned `AuthnRequest` for the endpoint at `path`.
pub(crate) fn request(path: &str) -> CanonicalXml {
    request_with(&[("Destination", &url(path))])
}

/// Builds an `AuthnRequest` with these attributes added or replaced. An empty value removes one.
pub(crate) fn request_with(changes: &[(&str, &str)]) -> CanonicalXml {
    request_from(WIKI, changes)
}

pub(crate) fn request_from(issuer: &str, changes: &[(&str, &str)]) -> CanonicalXml {
    let instant = in_seconds(0);
    let defaults = [
        ("ID", "_r1"),
        ("Version", "2.0"),
        ("IssueInstant", &instant),
        ("AssertionConsumerServiceURL", ACS_URL),
    ];
    let is_changed = |name: &str| changes.iter().any(|(other, _)| *other == name);
    let kept = defaults.iter().filter(|(name, _)| !is_changed(name));
    let overrides = changes.iter().filter(|(_, value)| !value.is_empty());
    let attributes = kept.chain(overrides);
    let attributes = attributes.fold(XmlAttributes::new(), |all, (name, value)| {
        all.with(name, value)
    });
    CanonicalXml::write(PROTOCOL, "AuthnRequest", attributes, |request| {
        request.leaf(ASSERTION, "Issuer", [], issuer);
        request.mark_signature_position();
    })
}

/// Encodes and signs a request for the HTTP-Redirect binding.
pub(crate) fn encode_redirect(
    path: &str,
    text: &str,
    relay_state: Option<&str>,
    key: &SamlCredential,
) -> String {
    binding::redirect::build_url(path, SamlMessageKind::Request, text, relay_state, Some(key))
        .unwrap()
}

/// Adds an enveloped signature.
pub(crate) fn sign_xml(unsigned: CanonicalXml, key: &SamlCredential) -> String {
    sign(unsigned, key).unwrap().into_text()
}

/// Encodes a request for the HTTP-POST binding.
pub(crate) fn encode_post(path: &'static str, text: &str) -> EncodedMessage {
    let fields = binding::post::form_fields(SamlMessageKind::Request, text, None);
    EncodedMessage::Post(path, fields)
}

/// Extracts the SAML response from an auto-submitting form.
pub(crate) fn extract_response(response: &TestResponse) -> Element {
    extract_message(response, SamlMessageKind::Response)
}

/// Extracts a SAML message from an auto-submitting form.
pub(crate) fn extract_message(response: &TestResponse, kind: SamlMessageKind) -> Element {
    assert_eq!(response.status, StatusCode::OK, "{response:?}");
    let (_, rest) = response
        .body
        .split_once(&format!("name=\"{}\" value=\"", kind.parameter()))
        .unwrap_or_else(|| panic!("no SAML message: {response:?}"));
    let value = rest.split('"').next().unwrap();
    let value = value.replace("&#x2f;", "/").replace("&#x3d;", "=");
    let text = binding::post::decode(kind, &value, None).unwrap();
    parse(&text, &XmlLimits::MESSAGE).unwrap()
}

pub(crate) fn logout_request(name_id: NameId, index: &str, time: Timestamp) -> LogoutRequest {
    LogoutRequest {
        header: MessageHeader {
            id: "_out".to_owned(),
            issue_instant: time,
            destination: Some(url(REDIRECT_SLO)),
            issuer: WIKI.to_owned(),
        },
        not_on_or_after: Some(time + SignedDuration::from_mins(5)),
        name_id,
        session_indexes: vec![index.to_owned()],
        signed: false,
    }
}
