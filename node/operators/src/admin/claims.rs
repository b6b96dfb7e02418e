//! Finds claims that map to no attribute, such as mistyped ones, without querying a directory or
//! database.

use std::collections::BTreeSet;

use axum::Json;
use axum::extract::{Query, State};
use axum::response::{IntoResponse as _, Response};
use serde::Deserialize;

use super::{Admin, AdminError};
use castor_api::oidc::MissingClaims;
use castor_config::AuthnConfig;
use castor_services::oidc::claim_mapping;

/// A comma-separated list of claims.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ClaimsQuery {
    names: String,
}

/// `GET /admin/v1/oidc/claims`
pub(super) async fn list_missing(
    State(admin): State<Admin>,
    Query(query): Query<ClaimsQuery>,
) -> Response {
    let claims = query.names.split(',').map(str::to_owned).collect();
    match find_missing_claims(&admin, claims).await {
        Ok(missing) => Json(missing).into_response(),
        Err(error) => error.to_response(),
    }
}

/// Returns the claims that map to no attribute known to this node.
pub(crate) async fn find_missing_claims(
    admin: &Admin,
    mut claims: Vec<String>,
) -> Result<MissingClaims, AdminError> {
    let (config, sources) = (admin.config.load_full(), admin.accounts.sources.clone());
    admin
        .scanner
        .run_lookup(move |_| {
            let (mut available, unlisted) = configured_attributes(&config.authn);
            for source in &sources {
                source.visit_attributes(&mut |name| {
                    if !available.contains(name) {
                        available.insert(name.to_owned());
                    }
                });
            }
            let (names, attributes) = (claim_mapping(&config.oidc), Vec::from_iter(available));
            claims.retain(|claim| !names.has_attribute_for(claim, &attributes));
            MissingClaims {
                missing: claims,
                attributes,
                unlisted,
            }
        })
        .await
}

/// Returns the configured attribute names, and the sources from which all attributes are read.
fn configured_attributes(authn: &AuthnConfig) -> (BTreeSet<String>, Vec<String>) {
    let sources = &authn.attributes.0;
    let attribute_directories = sources.iter().filter_map(|source| source.ldap.as_deref());
    let directories = authn
        .ldap
        .0
        .iter()
        .chain(attribute_directories)
        .flat_map(|source| {
            let groups = source.groups.iter().map(|groups| &groups.name);
            source.attributes.iter().chain(groups)
        });
    let listed = directories.chain(sources.iter().flat_map(|source| &source.attributes));
    // `empno:employeeNumber` renames an attribute.
    let effective_name = |name: &String| {
        name.split_once(':')
            .map_or(&**name, |(_, new)| new)
            .trim()
            .to_owned()
    };
    let unlisted = sources.iter();
    let unlisted = unlisted.filter(|source| source.ldap.is_none() && source.attributes.is_empty());
    let rest = authn
        .rest
        .url
        .as_ref()
        .map(|_| castor_config::REST_HANDLER.to_owned());
    let unlisted = unlisted.map(|source| source.name.clone()).chain(rest);
    let upstream_attributes = authn.upstream.0.iter();
    let upstream_attributes =
        upstream_attributes.flat_map(|source| source.attributes.values().cloned());
    (
        listed
            .map(effective_name)
            .chain(upstream_attributes)
            .collect(),
        unlisted.collect(),
    )
}
