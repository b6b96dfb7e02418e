//! Finds claims that nobody has, such as mistyped ones. Asks no directory and no database.

use std::collections::BTreeSet;

use axum::Json;
use axum::extract::{Query, State};
use axum::response::{IntoResponse as _, Response};
use serde::Deserialize;

use super::{Admin, Hindrance};
use castor_api::oidc::MissingClaims;
use castor_config::Authn;
use castor_services::oidc::names;

/// Claims, with commas between them.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ClaimsQuery {
    names: String,
}

/// `GET /admin/v1/oidc/claims`
pub(super) async fn missing(
    State(admin): State<Admin>,
    Query(wanted): Query<ClaimsQuery>,
) -> Response {
    let claims = wanted.names.split(',').map(str::to_owned).collect();
    match admin.missing_claims(claims).await {
        Ok(missing) => Json(missing).into_response(),
        Err(hindrance) => hindrance.answer(),
    }
}

impl Admin {
    /// Those of the claims for which no attribute stands, as far as this node knows.
    pub(crate) async fn missing_claims(
        &self,
        mut claims: Vec<String>,
    ) -> Result<MissingClaims, Hindrance> {
        let (config, people) = (self.config.load_full(), self.people.clone());
        self.look_up(move |_| {
            let (mut known, unlisted) = configured(&config.authn);
            for source in &people {
                source.visit_attributes(&mut |name| {
                    if !known.contains(name) {
                        known.insert(name.to_owned());
                    }
                });
            }
            let (names, attributes) = (names(&config.oidc), Vec::from_iter(known));
            claims.retain(|claim| !names.has(claim, &attributes));
            MissingClaims {
                missing: claims,
                attributes,
                unlisted,
            }
        })
        .await
    }
}

/// The attributes that the configuration takes from its sources, and the sources of which it takes all.
fn configured(authn: &Authn) -> (BTreeSet<String>, Vec<String>) {
    let sources = &authn.attributes.0;
    let further = sources.iter().filter_map(|one| one.ldap.as_deref());
    let directories = authn.ldap.0.iter().chain(further).flat_map(|one| {
        let groups = one.groups.iter().map(|groups| &groups.name);
        one.attributes.iter().chain(groups)
    });
    let listed = directories.chain(sources.iter().flat_map(|one| &one.attributes));
    // `empno:employeeNumber` renames one.
    let renamed = |name: &String| {
        name.split_once(':')
            .map_or(&**name, |(_, new)| new)
            .trim()
            .to_owned()
    };
    let unlisted = sources.iter();
    let unlisted = unlisted.filter(|one| one.ldap.is_none() && one.attributes.is_empty());
    let rest = authn
        .rest
        .url
        .as_ref()
        .map(|_| castor_config::REST_HANDLER.to_owned());
    let unlisted = unlisted.map(|one| one.name.clone()).chain(rest);
    let of_providers = authn.upstream.0.iter();
    let of_providers = of_providers.flat_map(|one| one.attributes.values().cloned());
    (
        listed.map(renamed).chain(of_providers).collect(),
        unlisted.collect(),
    )
}
