//! Three nodes, their directory, their IdPs, Duo, and a service for each protocol.

use std::cell::Cell;

use castor_cluster::documents::saml_key::KeyState;
use castor_cluster::documents::{Change, OIDC_KEY, SAML_KEY, SERVICE, Seen, oidc_key};
use castor_config::Config;
use castor_documents::Id;
use castor_ops::outbound::Trust;
use castor_replication::driver::Readiness;
use serde_json::{Value, json};

use crate::saml::application::{metadata, now, stored_key};
use crate::upstream::stage::{ACCOUNTS, Stage, definition, oidc};
use crate::util::cluster::until;
use crate::util::duo::Duo;
use crate::util::hook::Hook;
use crate::util::operators::Who;
use crate::util::slapd::Slapd;
use crate::util::{Callback, Node, Options};

pub(super) const SECRET: &str = "Gate4711Secret";
/// The client that introspects tokens.
pub(super) const API: &str = "api";
/// The CAS service that gets proxy-granting tickets.
pub(super) const PROXY: &str = "https://proxy.example.edu/";

/// Each stands for three services: one for CAS, one for SAML 2 and one for OIDC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    /// Admits everybody.
    Open,
    /// Requires the group `staff`, and rejects the group `guests`.
    Staff,
    /// Requires MFA.
    Mfa,
    /// Requires MFA of the group `finance`.
    Finance,
}

impl Service {
    const ALL: [Self; 4] = [Self::Open, Self::Staff, Self::Mfa, Self::Finance];

    /// Its client id, and the first label of its host.
    pub(super) fn name(self) -> &'static str {
        ["open", "staff", "strict", "finance"][self as usize]
    }

    pub(super) fn url(self) -> String {
        format!("https://{}.example.edu/", self.name())
    }

    pub(super) fn entity_id(self) -> String {
        format!("https://saml.example.edu/{}", self.name())
    }

    fn rules(self) -> Value {
        let factors = ["mfa-gauth", "mfa-webauthn", "mfa-duo"];
        let mut rules = match self {
            Self::Open => json!({}),
            Self::Staff => json!({ "accessStrategy": {
                "@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy",
                "requiredAttributes": { "memberOf": ["^staff$"] }, "rejectedAttributes": { "memberOf": ["^guests$"] },
            }}),
            Self::Mfa => {
                json!({ "multifactorPolicy": { "multifactorAuthenticationProviders": factors } })
            }
            Self::Finance => json!({ "multifactorPolicy": {
                "multifactorAuthenticationProviders": factors,
                "principalAttributeNameTrigger": "memberOf", "principalAttributeValueToMatch": "^finance$",
            }}),
        };
        rules["attributeReleasePolicy"] =
            json!({ "@class": "org.apereo.cas.services.ReturnAllAttributeReleasePolicy" });
        rules
    }

    /// The definition of its OIDC client.
    pub(super) fn client(self) -> Value {
        let mut client = merge(
            self.rules(),
            json!({
                "@class": "org.apereo.cas.services.OidcRegisteredService", "id": 300 + self as u32, "name": self.name(),
                "clientId": self.name(), "clientSecret": SECRET, "bypassApprovalPrompt": true,
                "serviceId": format!("^https://oidc\\.example\\.edu/{}$", self.name()),
                "scopes": ["openid", "email", "offline_access"], "generateRefreshToken": true,
                "supportedGrantTypes": ["authorization_code", "refresh_token", "client_credentials", "device_code"],
            }),
        );
        client
            .as_object_mut()
            .unwrap()
            .remove("attributeReleasePolicy");
        client
    }
}

/// The members of both objects; the second wins.
pub(super) fn merge(mut first: Value, second: Value) -> Value {
    let members = second.as_object().unwrap().clone();
    first.as_object_mut().unwrap().extend(members);
    first
}

pub(super) fn proxy_service() -> Value {
    let policy = json!({ "proxyPolicy": {
        "@class": "org.apereo.cas.services.RegexMatchingRegisteredServiceProxyPolicy",
        "pattern": "^https://localhost(:\\d+)?/pgt.*$",
    }});
    serde_json::from_str(definition(99, "proxy", policy)).unwrap()
}

fn idps() -> Vec<String> {
    let accounts = r#"user_pattern = ".+", account = "required""#;
    let github = r#"github = { url = "{url}", client_id = "castor", client_secret_file = "{folder}/secret" }"#;
    let saml = r#"saml = { provider = "https://a.edu/idp", metadata_file = "{folder}/metadata.xml", key_files = ["{folder}/sp.pem"] }"#;
    let header = r#"header = { proxies = ["127.0.0.1"], secret_file = "{folder}/secret" }"#;
    let rights = r#"attributes = { email = "mail", groups = "role", teams = "memberOf" }, grants_rights = true"#;
    vec![
        oidc(
            "a",
            &format!(r#"{ACCOUNTS}, factors = {{ gold = "mfa-gauth" }}, {rights}"#),
        ),
        format!(
            r#"name = "saml", {saml}, user = "eduPersonPrincipalName", user_pattern = '(\w+)@a\.edu', account = "required", factors = {{ "urn:example:password" = "mfa-gauth" }}"#
        ),
        format!(r#"name = "old", cas.url = "{{url}}/cas", user = "user", {accounts}"#),
        format!(
            r#"name = "github", {github}, user = "login", {accounts}, attributes = {{ email = "mail" }}"#
        ),
        format!(r#"name = "krb", {header}, user = "Remote-User", {accounts}"#),
    ]
}

pub(super) struct World {
    pub(super) stage: Stage,
    pub(super) slapd: Slapd,
    pub(super) duo: Duo,
    pub(super) callback: Callback,
    turn: Cell<usize>,
    _folder: tempfile::TempDir,
}

impl World {
    pub(super) async fn start() -> Self {
        Self::start_with(Options::default()).await
    }

    pub(super) async fn start_with(mut options: Options) -> Self {
        let (slapd, duo) = (Slapd::start().await, Duo::start().await);
        let (callback, folder) = (
            Callback::start("200 OK").await,
            tempfile::tempdir().unwrap(),
        );
        options.quic = true;
        options.people = vec![slapd.people()];
        options.set.extend(duo.settings());
        options.set.extend([
            ("http.rest", "true"),
            ("tickets.remember_me.enabled", "true"),
            ("factors.key_host", "example.edu"),
            ("passkeys.allowed", "*"),
            ("console.admins", "memberOf=operators,role=admins"),
        ]);
        for service in Service::ALL {
            let file = folder.path().join(service.name());
            let unsigned =
                metadata(&service.entity_id(), "").replace(" AuthnRequestsSigned=\"true\"", "");
            std::fs::write(&file, unsigned).unwrap();
            let saml = json!({
                "@class": "org.apereo.cas.support.saml.services.SamlRegisteredService", "id": 200 + service as u32,
                "name": service.name(), "serviceId": service.entity_id(), "metadataLocation": format!("file:{}", file.display()),
            });
            options
                .services
                .push(merge(service.rules(), saml).to_string().leak());
            options.services.push(definition(
                100 + service as u32,
                service.name(),
                service.rules(),
            ));
        }
        let stage = Stage::start(3, &idps(), options).await;
        let cas = folder.path().join("ca.pem");
        std::fs::write(&cas, duo.ca() + &callback.ca()).unwrap();
        for node in &stage.cluster.nodes {
            node.sso
                .outbound
                .set_trust(Trust::load(Some(&cas)).unwrap());
        }
        let world = Self {
            stage,
            slapd,
            duo,
            callback,
            turn: Cell::new(0),
            _folder: folder,
        };
        world.store_keys().await;
        let api = merge(
            Service::Open.client(),
            json!({ "id": 399, "clientId": API }),
        );
        let clients = Service::ALL.map(Service::client);
        for definition in clients.iter().chain([&api, &proxy_service()]) {
            world.put(definition).await;
        }
        world
    }

    /// The same with a login hook, which may add the attribute `room`.
    pub(super) async fn start_with_hook() -> (Self, Hook) {
        let hook = Hook::start().await;
        let options = Options {
            set: [hook.settings(), vec![("hook.attributes", "room")]].concat(),
            ..Options::default()
        };
        let world = Self::start_with(options).await;
        let cas = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(
            cas.path(),
            world.duo.ca() + &world.callback.ca() + &hook.ca(),
        )
        .unwrap();
        for node in world.nodes() {
            node.sso
                .outbound
                .set_trust(Trust::load(Some(cas.path())).unwrap());
        }
        (world, hook)
    }

    /// Ends sessions as `castor sessions end` does.
    pub(super) async fn end_sessions(&self, filter: &str) {
        let (status, text) = self
            .node()
            .operators
            .ask_at(Who::Socket, "POST", "/admin/v1/sessions/end", filter)
            .await;
        assert_eq!(status, 200, "{text}");
    }

    async fn store_keys(&self) {
        let key = oidc_key::StoredKey {
            state: KeyState::Active,
            kid: "test".to_owned(),
            private_key: stored_key().private_key.clone(),
        };
        self.store(Id::new(OIDC_KEY, "test"), Some(key.to_text()))
            .await;
        self.store(Id::new(SAML_KEY, "test"), Some(stored_key().to_text()))
            .await;
        let signs = |node: &Node| node.saml.state(now()).certificate_ends.is_some();
        until("all nodes sign", || self.nodes().iter().all(signs)).await;
    }

    pub(super) fn nodes(&self) -> &[Node] {
        &self.stage.cluster.nodes
    }

    /// Another node at each call, as behind a reverse proxy.
    pub(super) fn node(&self) -> &Node {
        &self.nodes()[self.turn.replace(self.turn.get() + 1) % self.nodes().len()]
    }

    /// Changes a setting on all nodes, beyond its permitted range too.
    pub(super) fn configure(&self, change: impl Fn(&mut Config)) {
        self.nodes()
            .iter()
            .for_each(|node| node.reconfigure(&change));
    }

    /// Stores a service definition, and waits until all nodes use it.
    pub(super) async fn put(&self, definition: &Value) {
        let id = definition["id"].as_i64().unwrap();
        let description = self.turn.replace(self.turn.get() + 1).to_string();
        let text = merge(definition.clone(), json!({ "description": description })).to_string();
        self.store(Id::new(SERVICE, id.to_string()), Some(text))
            .await;
        let has_it = |node: &Node| {
            let found = node.sso.services.by_id(id);
            found.is_some_and(|found| found.description.as_ref() == Some(&description))
        };
        until("all nodes have the service", || {
            self.nodes().iter().all(has_it)
        })
        .await;
    }

    pub(super) async fn disable(&self, definition: &Value) {
        let disabled = json!({ "accessStrategy": {
            "@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy", "enabled": false,
        }});
        self.put(&merge(definition.clone(), disabled)).await;
    }

    pub(super) async fn delete(&self, definition: &Value) {
        let id = definition["id"].as_i64().unwrap();
        self.store(Id::new(SERVICE, id.to_string()), None).await;
        let lacks_it = |node: &Node| node.sso.services.by_id(id).is_none();
        until("no node has the service", || {
            self.nodes().iter().all(lacks_it)
        })
        .await;
    }

    async fn store(&self, id: Id, content: Option<String>) {
        let change = Change {
            id,
            content,
            seen: Seen::Any,
        };
        let node = &self.nodes()[0];
        // A node is unready for a moment after the test has blocked their common thread.
        until("the node is ready", || {
            node.handle.readiness() == Readiness::Ready
        })
        .await;
        let documents = node.documents.as_ref().unwrap();
        documents.change(vec![change], "ada").await.unwrap();
    }

    /// How many audit events of all nodes contain a text.
    pub(super) fn count_events(&self, text: &str) -> usize {
        let logs = (0..self.nodes().len()).map(|node| self.stage.cluster.audit_text(node));
        logs.map(|log| log.matches(text).count()).sum()
    }

    /// Waits until ticket time has advanced by more than this.
    pub(super) async fn let_pass(&self, milliseconds: u64) {
        let then = self.nodes()[0].tickets.now() + milliseconds;
        let has_passed = |node: &Node| node.tickets.now() > then;
        until("the time has passed", || {
            self.nodes().iter().all(has_passed)
        })
        .await;
    }
}
