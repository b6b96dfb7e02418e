//! `/console/applications`: lists and edits service definitions.
//!
//! | file | subject |
//! |---|---|
//! | here | the list |
//! | [`edit`] | the form and the JSON editor for one service |
//! | [`history`] | earlier versions, and the actions enable, disable, delete and restore |
//! | [`draft`] | a definition that is being edited |
//! | [`fields`], [`address`] | conversion between the form and the definition |
//! | [`factor`] | the MFA policy |
//! | [`saml`], [`oidc`] | the fields for SAML SPs and OIDC clients |
//! | [`trial`] | tests a definition with a URL and a user |
//! | [`differences`] | compares two definitions field by field |

mod address;
mod differences;
mod draft;
mod edit;
mod factor;
mod fields;
mod history;
mod oidc;
mod saml;
mod trial;

use std::sync::Arc;

use axum::Router;
use axum::response::Response;
use castor_documents::DocumentVersion;
use castor_web::routing::{get, post};
use minijinja::{Value, context};

use super::{Console, ConsolePage, SignedInRequest};
use castor_cluster::documents::SERVICE;
use castor_services::RegisteredService;
use castor_services::base_url::{extract_base_url, find_shadowing};
use castor_services::definition::{DefinitionStatus, ServiceProtocol};
use castor_services::registry::RegistrySnapshot;
use castor_web::form;
use trial::TrialForm;

pub(super) const PAGE: ConsolePage = ConsolePage {
    name: "applications",
    path: PATH,
    templates: &[
        (
            "applications.html",
            include_str!("../../../templates/console/applications.html"),
        ),
        (
            "application.html",
            include_str!("../../../templates/console/application.html"),
        ),
        (
            "application_metadata.html",
            include_str!("../../../templates/console/application_metadata.html"),
        ),
        (
            "application_saml.html",
            include_str!("../../../templates/console/application_saml.html"),
        ),
        (
            "application_oidc.html",
            include_str!("../../../templates/console/application_oidc.html"),
        ),
        (
            "application_history.html",
            include_str!("../../../templates/console/application_history.html"),
        ),
        (
            "application_trial.html",
            include_str!("../../../templates/console/application_trial.html"),
        ),
        (
            "application_differences.html",
            include_str!("../../../templates/console/application_differences.html"),
        ),
    ],
    messages: [
        include_str!("../../../templates/console/applications.en.toml"),
        include_str!("../../../templates/console/applications.de.toml"),
    ],
    routes,
};

const PATH: &str = "/applications";
const PAGE_SIZE: usize = 50;
const MAX_DELETED_ROWS: usize = 50;

fn routes(console: &Console) -> Router<Console> {
    Router::new()
        .route(&console.full_path(PATH), get(list))
        .route(&console.full_path("/applications/save"), post(edit::save))
        .route(
            &console.full_path("/applications/change"),
            post(history::change),
        )
        .route(
            &console.full_path("/applications/oidc-key"),
            post(oidc::create_key),
        )
        .route(&console.full_path("/applications/{id}"), get(edit::show))
        .route(
            &console.full_path("/applications/{id}/history"),
            get(history::show),
        )
}

async fn list(request: SignedInRequest) -> Response {
    let search = request.query_param("search").unwrap_or_default().to_owned();
    let snapshot = request.site.sso.services.snapshot();
    let needle = search.to_lowercase();
    let matches: Vec<_> = snapshot
        .iter()
        .filter(|service| matches_search(service, &needle))
        .collect();
    let pages = matches.len().div_ceil(PAGE_SIZE).max(1);
    let page = request
        .query_param("page")
        .and_then(|page| page.parse().ok());
    let page: usize = page.unwrap_or(1).clamp(1, pages);
    let visible = matches.iter().skip((page - 1) * PAGE_SIZE).take(PAGE_SIZE);
    let rows: Vec<Value> = visible
        .map(|service| service_row(&snapshot, service))
        .collect();
    let trial = TrialForm::from_form(&request.query);
    let protocol = trial.guess_protocol(&snapshot);
    let trial = trial.run(&request, Arc::clone(&snapshot), protocol);
    let trial = trial.await;
    request.render(
        "applications.html",
        context! {
            rows,
            page,
            pages,
            total => matches.len(),
            query => match search.as_str() {
                "" => String::new(),
                search => format!("search={}&", form::encode(search)),
            },
            deleted => deleted_rows(&request),
            keeps => request.site.admin.cluster_documents().is_some(),
            search,
            trial,
        },
    )
}

/// Matches a lowercase search term against the name, the id, the client id and the URL pattern.
fn matches_search(service: &RegisteredService, needle: &str) -> bool {
    needle.is_empty()
        || service.name.to_lowercase().contains(needle)
        || service.id.to_string() == needle
        || (service.client_id()).is_some_and(|id| id.to_lowercase().contains(needle))
        || service.service_id.to_lowercase().contains(needle)
        || (service.service_id.to_lowercase().replace('\\', "")).contains(needle)
        || (needle.contains("://") && !service.backtracks() && service.matches(needle) == Ok(true))
}

fn service_row(snapshot: &RegistrySnapshot, service: &RegisteredService) -> Value {
    let entity_id = service.entity_id().map(str::to_owned);
    let address = entity_id.or_else(|| extract_base_url(&service.service_id));
    let shadowing = find_shadowing(snapshot, service);
    context! {
        id => service.id,
        name => service.name.as_str(),
        address => address.unwrap_or_else(|| service.service_id.clone()),
        order => service.evaluation_order,
        protocol => match service.protocol {
            ServiceProtocol::Saml => "SAML",
            ServiceProtocol::Oidc => "OpenID Connect",
            ServiceProtocol::OAuth => "OAuth 2",
            _ => "",
        },
        in_file => snapshot.source_file(service.id).is_some(),
        state => match service.status {
            DefinitionStatus::Valid if service.access.is_enabled() => "",
            DefinitionStatus::Valid => "disabled",
            DefinitionStatus::Rejected => "broken",
            DefinitionStatus::Skipped => "skipped",
        },
        behind => shadowing.map(|shadowing| context! { id => shadowing.id, name => shadowing.name.as_str() }),
    }
}

/// Returns the deleted definitions, latest first.
fn deleted_rows(request: &SignedInRequest) -> Vec<Value> {
    let Some(documents) = request.site.admin.cluster_documents() else {
        return Vec::new();
    };
    let versions = documents.versions().read();
    let deletions = versions.by_kind_with_deleted(SERVICE);
    let mut deletions: Vec<&DocumentVersion> = deletions
        .filter(|version| version.content().is_none())
        .collect();
    deletions.sort_by_key(|version| std::cmp::Reverse(version.stamp()));
    let rows = deletions.into_iter().take(MAX_DELETED_ROWS).map(|version| {
        let mut history = versions.history(version.id()).iter().rev();
        let last = history.find(|version| version.content().is_some());
        let name = last.map(|last| {
            draft::parse_document(last)["name"]
                .as_str()
                .map(str::to_owned)
        });
        context! {
            id => version.id().key.as_str(),
            name => name.flatten(),
            by => version.author(),
            when => version.stamp().ms.as_millis(),
        }
    });
    rows.collect()
}
