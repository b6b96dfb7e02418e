//! The endpoints for the keys of the OpenID Connect provider, and for what applications need to know.

use axum::Json;
use axum::extract::{Extension, Query, State};
use axum::response::{IntoResponse, Response};
use castor_api::oidc::{NamedOidcKey, NewOidcKey, OidcClient, OidcKey, OidcKeys, OidcProvider};
use castor_documents::Version;
use castor_oidc::jwk;
use castor_signing::{KeyKind, PrivateKey};
use http::StatusCode;
use serde::Deserialize;

use super::Admin;
use super::access::Actor;
use super::api::refusal;
use super::provider::addresses;
use castor_cluster::documents::oidc_key::StoredKey;
use castor_cluster::documents::saml_key::KeyState;
use castor_cluster::documents::{Documents, OIDC_KEY, Seen};
use castor_ops::audit::Action;
use castor_services::connect;

/// Most client ids that a message names.
const NAMED_MAX: usize = 20;
/// Longest name of a key. Keys of other servers keep theirs.
const KID_MAX: usize = 128;

/// The keys that this node can open.
fn keys(documents: &Documents) -> Vec<(StoredKey, PrivateKey)> {
    let stored = documents.versions().read();
    let versions: Vec<Version> = stored.of_kind(OIDC_KEY).cloned().collect();
    drop(stored);
    let plain = versions
        .iter()
        .filter_map(|version| documents.plain(version).ok()?);
    plain
        .filter_map(|text| StoredKey::read(&text).ok())
        .collect()
}

/// `GET /admin/v1/oidc`
pub(super) async fn show(State(admin): State<Admin>) -> Response {
    let documents = match admin.documents() {
        Ok(documents) => documents,
        Err(refusal) => return *refusal,
    };
    let shown = |(stored, key): &(StoredKey, PrivateKey)| OidcKey {
        kid: stored.kid.clone(),
        state: match stored.state {
            KeyState::Active => "active".to_owned(),
            KeyState::Published => "published".to_owned(),
        },
        algorithm: jwk::algorithm(key.kind()).to_owned(),
    };
    let keys = keys(documents).iter().map(shown).collect();
    Json(OidcKeys { keys }).into_response()
}

/// `GET /admin/v1/oidc/provider`
pub(super) async fn provider(State(admin): State<Admin>) -> Response {
    Json(admin.oidc_provider()).into_response()
}

/// Selects an application.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ClientQuery {
    /// Its client id, or the id of its definition.
    id: String,
}

/// `GET /admin/v1/oidc/client`
pub(super) async fn client(
    State(admin): State<Admin>,
    Query(wanted): Query<ClientQuery>,
) -> Response {
    let all = admin.oidc_clients();
    let is_wanted =
        |one: &&OidcClient| one.client_id == wanted.id || one.definition.to_string() == wanted.id;
    if let Some(found) = all.iter().find(is_wanted) {
        return Json(found).into_response();
    }
    let names: Vec<&str> = all.iter().map(|one| one.client_id.as_str()).collect();
    let says = match names.as_slice() {
        [] => "there are no clients: add one with castor oidc add".to_owned(),
        names if names.len() > NAMED_MAX => "castor services list shows all definitions".to_owned(),
        names => format!("there are {}", names.join(", ")),
    };
    let says = format!("no definition has the client id {}; {says}", wanted.id);
    refusal(StatusCode::NOT_FOUND, says)
}

/// `POST /admin/v1/oidc/keys`: adds a key. The first one of its kind signs at once.
pub(super) async fn add(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(new): Json<NewOidcKey>,
) -> Response {
    let documents = match admin.documents() {
        Ok(documents) => documents.clone(),
        Err(refusal) => return *refusal,
    };
    let key = match PrivateKey::read(&new.private_key) {
        Ok(key) => key,
        Err(error) => return refusal(StatusCode::BAD_REQUEST, error.to_string()),
    };
    let kid = new
        .kid
        .clone()
        .unwrap_or_else(|| jwk::thumbprint(key.public()));
    if kid.is_empty() || kid.len() > KID_MAX || kid.chars().any(char::is_control) {
        let says = format!("the name of a key has 1 to {KID_MAX} characters");
        return refusal(StatusCode::BAD_REQUEST, says);
    }
    let is_first = keys(&documents)
        .iter()
        .all(|(_, other)| other.kind() != key.kind());
    let stored = StoredKey {
        state: if is_first {
            KeyState::Active
        } else {
            KeyState::Published
        },
        kid,
        private_key: new.private_key.clone(),
    };
    let saved = vec![(stored.kid.clone(), Some(stored))];
    admin
        .save_oidc(&documents, &actor, saved, Seen::Nothing)
        .await
}

/// `POST /admin/v1/oidc/keys/activate`: signs with this key from now on. The former one of its kind stays published.
pub(super) async fn activate(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(named): Json<NamedOidcKey>,
) -> Response {
    let documents = match admin.documents() {
        Ok(documents) => documents.clone(),
        Err(refusal) => return *refusal,
    };
    let keys = keys(&documents);
    let Some(kind) = kind_of(&keys, &named.kid) else {
        return no_such_key(&named.kid);
    };
    let same = keys.into_iter().filter(|(_, key)| key.kind() == kind);
    let saved = same.map(|(mut stored, _)| {
        stored.state = match stored.kid == named.kid {
            true => KeyState::Active,
            false => KeyState::Published,
        };
        (stored.kid.clone(), Some(stored))
    });
    let saved = saved.collect();
    admin.save_oidc(&documents, &actor, saved, Seen::Any).await
}

/// `POST /admin/v1/oidc/keys/retire`: removes a key that does not sign any more.
pub(super) async fn retire(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(named): Json<NamedOidcKey>,
) -> Response {
    let documents = match admin.documents() {
        Ok(documents) => documents.clone(),
        Err(refusal) => return *refusal,
    };
    let keys = keys(&documents);
    let found = keys.iter().find(|(stored, _)| stored.kid == named.kid);
    match found.map(|(stored, _)| stored.state) {
        None => no_such_key(&named.kid),
        Some(KeyState::Active) => refusal(
            StatusCode::CONFLICT,
            "this is the signing key: activate another one first, and wait two days, because \
             clients cache the keys",
        ),
        Some(KeyState::Published) => {
            let saved = vec![(named.kid, None)];
            admin.save_oidc(&documents, &actor, saved, Seen::Any).await
        }
    }
}

fn kind_of(keys: &[(StoredKey, PrivateKey)], kid: &str) -> Option<KeyKind> {
    let found = keys.iter().find(|(stored, _)| stored.kid == kid);
    found.map(|(_, key)| key.kind())
}

fn no_such_key(kid: &str) -> Response {
    let says = format!("there is no key {kid}; `castor oidc keys list` shows them");
    refusal(StatusCode::NOT_FOUND, says)
}

impl Admin {
    /// What the provider calls itself, and whether it can sign.
    pub(crate) fn oidc_provider(&self) -> OidcProvider {
        let keys = self.documents.as_ref().map(keys).unwrap_or_default();
        OidcProvider {
            addresses: addresses(&self.config.load()),
            signs: keys.iter().any(|(key, _)| key.state == KeyState::Active),
        }
    }

    /// Creates an RSA key that signs, unless there is a key already.
    pub(crate) async fn create_first_oidc_key(&self, actor: &Actor) -> Result<(), Box<Response>> {
        let documents = self.documents()?;
        if !keys(documents).is_empty() {
            return Ok(());
        }
        let generate = || {
            let key = PrivateKey::generate_rsa()?;
            Some((jwk::thumbprint(key.public()), key.to_pem().ok()?))
        };
        let generated = tokio::task::spawn_blocking(generate).await.ok().flatten();
        let (kid, pem) = generated.ok_or_else(|| {
            Box::new(refusal(
                StatusCode::INTERNAL_SERVER_ERROR,
                "no key could be generated",
            ))
        })?;
        let key = StoredKey {
            state: KeyState::Active,
            kid: kid.clone(),
            private_key: pem.to_string(),
        };
        let texts = std::iter::once((kid, Some(key.to_text())));
        self.save_signing_keys(
            documents,
            actor,
            (OIDC_KEY, Action::OidcKeyChanged),
            texts,
            &Seen::Nothing,
        )
        .await
    }

    /// All applications that speak OpenID Connect or OAuth 2. The secret of one in a file stays there.
    pub(super) fn oidc_clients(&self) -> Vec<OidcClient> {
        let snapshot = self.services.snapshot();
        let clients = snapshot.iter().filter_map(|service| {
            let client = connect::client(service)?;
            Some(match snapshot.file_of(service.id) {
                None => client,
                Some(file) => OidcClient {
                    file: Some(file.to_owned()),
                    client_secret: None,
                    ..client
                },
            })
        });
        clients.collect()
    }

    async fn save_oidc(
        &self,
        documents: &Documents,
        actor: &Actor,
        keys: Vec<(String, Option<StoredKey>)>,
        seen: Seen,
    ) -> Response {
        let texts = keys
            .into_iter()
            .map(|(kid, key)| (kid, key.map(|key| key.to_text())));
        let kind = (OIDC_KEY, Action::OidcKeyChanged);
        match self
            .save_signing_keys(documents, actor, kind, texts, &seen)
            .await
        {
            Ok(()) => show(State(self.clone())).await,
            Err(refusal) => *refusal,
        }
    }
}
