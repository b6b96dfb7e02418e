//! What only the form of an application with OpenID Connect has, and what operators type into the application afterwards.

use axum::response::Response;
use castor_api::oidc::OidcClient;
use castor_services::connect::applications::{APPLICATIONS, Application};
use castor_services::connect::{self, SCOPES};
use castor_services::{RegisteredService, definition::Protocol};
use castor_util::clock::Rng;
use castor_web::form::Form;
use minijinja::context;
use minijinja::value::{Serde, Value};
use serde::Serialize;
use serde_json::{Value as Json, json};

use super::fields::{Fields, Mistake, text, typed};
use crate::console::SignedInRequest;

/// What the form shows, as text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct OidcFields {
    /// The name of one of [`APPLICATIONS`], or nothing for another one.
    app: String,
    /// `server`, or `device` if the application runs in a browser or on a phone.
    runs: String,
}

impl OidcFields {
    /// What a definition says; `None` if it is for another protocol.
    pub(super) fn of(document: &Json) -> Option<Self> {
        let class = text(&document["@class"]);
        Protocol::of(&class).has_clients().then(|| Self {
            app: String::new(),
            runs: match document["tokenEndpointAuthenticationMethod"] == "none" {
                true => "device".to_owned(),
                false => "server".to_owned(),
            },
        })
    }

    /// What somebody typed.
    pub(super) fn typed(&self, form: &Form) -> Self {
        Self {
            app: typed(form, "app", &self.app),
            runs: typed(form, "runs", &self.runs),
        }
    }

    /// The redirect URIs of a definition, one a line, if it lists them.
    pub(super) fn address(pattern: &str) -> Option<String> {
        connect::uris_of(pattern).map(|uris| uris.join("\n"))
    }

    /// The pattern for what somebody typed: redirect URIs, one a line, or the address of a well-known application.
    pub(super) fn pattern(&self, typed: &str) -> Result<String, Mistake> {
        let lines = typed.split_whitespace();
        let uris: Vec<String> = match Application::find(&self.app) {
            Some(one) => lines.flat_map(|line| one.redirect_uris(line)).collect(),
            None => lines.map(str::to_owned).collect(),
        };
        let wrong = uris
            .iter()
            .find_map(|uri| Some((uri, connect::check(uri).err()?)));
        match wrong {
            Some((uri, error)) => Err(Mistake {
                says: format!("{uri}: {error}"),
                ..Mistake::of("address", "redirect")
            }),
            None if uris.is_empty() => Err(match Application::find(&self.app) {
                Some(one) => Mistake {
                    says: one.example.to_owned(),
                    ..Mistake::of("address", "no_address")
                },
                None => Mistake::of("address", "no_redirect"),
            }),
            None => Ok(connect::pattern_of(&uris)),
        }
    }

    /// Gives a new definition its client id and its secret.
    pub(super) fn identify(&self, document: &mut Json) {
        if document["clientId"].is_null() {
            connect::identify(document, self.runs == "device", &Rng::system());
            if let Some(application) = Application::find(&self.app) {
                application.register_logout(document);
            }
        }
    }
}

/// `POST /console/applications/oidc-key`: creates the first signing key.
pub(super) async fn create_key(request: SignedInRequest) -> Response {
    match request
        .site
        .admin
        .create_first_oidc_key(&request.actor())
        .await
    {
        Ok(()) => request.done(super::PATH, "oidc_key_created", &[]),
        Err(_) => request.refused(super::PATH, "oidc_key_not_created", &[]),
    }
}

/// A warning if the application shall learn claims that nobody has.
pub(super) async fn missing_claims(request: &SignedInRequest, fields: &Fields) -> Option<Mistake> {
    if fields.oidc.is_none() || fields.release != "chosen" {
        return None;
    }
    let found = request.site.admin.missing_claims(fields.attributes.clone());
    let missing = found.await.ok()?.missing;
    (!missing.is_empty()).then(|| Mistake {
        says: missing.join(", "),
        ..Mistake::of("release", "claims")
    })
}

/// What the page of an application shows. With `is_new` it has the secret, which no later page shows.
pub(super) fn about(
    request: &SignedInRequest,
    service: Option<&RegisteredService>,
    is_new: bool,
) -> Value {
    let provider = request.site.admin.oidc_provider();
    let client = service.and_then(connect::client).map(|client| OidcClient {
        client_secret: client.client_secret.filter(|_| is_new),
        ..client
    });
    let told = client.as_ref().zip(provider.addresses.as_ref());
    // The redirect URI says which well-known application it is.
    let settings = told.and_then(|(client, addresses)| {
        let mut known = APPLICATIONS.iter();
        let one = known.find(|one| one.fits(&client.redirect_uris))?;
        let text = one.settings(client, addresses)?;
        Some(context! { title => one.title, place => one.place, text })
    });
    let scopes = client
        .as_ref()
        .map(|client| match client.scopes.is_empty() {
            true => SCOPES.join(" "),
            false => client.scopes.join(" "),
        });
    context! {
        choices => APPLICATIONS.iter().map(|one| {
            context! { name => one.name, title => one.title }
        }).collect::<Vec<_>>(),
        signs => provider.signs,
        provider => provider.addresses.map(|addresses| Value::from(Serde(json!(addresses)))),
        client => client.map(|client| Value::from(Serde(json!(client)))),
        scopes,
        settings,
        is_new,
    }
}
