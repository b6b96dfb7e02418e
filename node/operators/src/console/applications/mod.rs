//! `/console/applications`: which applications people can sign in to, and what these learn.
//!
//! | file | subject |
//! |---|---|
//! | here | the list |
//! | [`edit`] | one application: its form, and its text for experts |
//! | [`history`] | earlier versions, and buttons that need no form |
//! | [`draft`] | a definition while somebody works on it |
//! | [`fields`], [`address`] | the form, and the definition that it changes |
//! | [`factor`] | the second factor that it demands |
//! | [`saml`], [`oidc`] | what only applications with SAML or OpenID Connect have there |
//! | [`trial`] | tries an address and a person |
//! | [`differences`] | says in which fields two definitions differ |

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
use castor_documents::Version;
use castor_web::routing::{get, post};
use minijinja::{Value, context};

use super::{Console, Page, SignedInRequest};
use castor_cluster::documents::SERVICE;
use castor_services::RegisteredService;
use castor_services::address::{address_of, overshadowing};
use castor_services::definition::{Protocol, Standing};
use castor_services::registry::Snapshot;
use castor_web::form;
use trial::Trial;

pub(super) const PAGE: Page = Page {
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
    texts: [
        include_str!("../../../templates/console/applications.en.toml"),
        include_str!("../../../templates/console/applications.de.toml"),
    ],
    routes,
};

const PATH: &str = "/applications";
/// Applications on one page.
const ROWS: usize = 50;
/// Most deleted applications that are listed.
const DELETED: usize = 50;

fn routes(console: &Console) -> Router<Console> {
    Router::new()
        .route(&console.at(PATH), get(list))
        .route(&console.at("/applications/save"), post(edit::save))
        .route(&console.at("/applications/change"), post(history::change))
        .route(
            &console.at("/applications/oidc-key"),
            post(oidc::create_key),
        )
        .route(&console.at("/applications/{id}"), get(edit::show))
        .route(
            &console.at("/applications/{id}/history"),
            get(history::show),
        )
}

async fn list(request: SignedInRequest) -> Response {
    let search = request.asked("search").unwrap_or_default().to_owned();
    let snapshot = request.site.sso.services.snapshot();
    let wanted = search.to_lowercase();
    let found: Vec<_> = snapshot
        .iter()
        .filter(|service| fits(service, &wanted))
        .collect();
    let pages = found.len().div_ceil(ROWS).max(1);
    let page = request.asked("page").and_then(|page| page.parse().ok());
    let page: usize = page.unwrap_or(1).clamp(1, pages);
    let shown = found.iter().skip((page - 1) * ROWS).take(ROWS);
    let rows: Vec<Value> = shown.map(|service| row(&snapshot, service)).collect();
    let trial = Trial::of(&request.query);
    let protocol = trial.protocol(&snapshot);
    let trial = trial.run(&request, Arc::clone(&snapshot), protocol);
    let trial = trial.await;
    request.page(
        "applications.html",
        context! {
            rows,
            page,
            pages,
            total => found.len(),
            query => match search.as_str() {
                "" => String::new(),
                search => format!("search={}&", form::encode(search)),
            },
            deleted => deleted(&request),
            keeps => request.site.admin.cluster_documents().is_some(),
            search,
            trial,
        },
    )
}

/// Whether somebody means this one: by its name, its id, or a part of its address.
fn fits(service: &RegisteredService, wanted: &str) -> bool {
    wanted.is_empty()
        || service.name.to_lowercase().contains(wanted)
        || service.id.to_string() == wanted
        || (service.client_id()).is_some_and(|id| id.to_lowercase().contains(wanted))
        || service.service_id.to_lowercase().contains(wanted)
        || (service.service_id.to_lowercase().replace('\\', "")).contains(wanted)
        || (wanted.contains("://") && !service.backtracks() && service.covers(wanted) == Ok(true))
}

fn row(snapshot: &Snapshot, service: &RegisteredService) -> Value {
    let entity_id = service.entity_id().map(str::to_owned);
    let address = entity_id.or_else(|| address_of(&service.service_id));
    let other = overshadowing(snapshot, service);
    context! {
        id => service.id,
        name => service.name.as_str(),
        address => address.unwrap_or_else(|| service.service_id.clone()),
        order => service.evaluation_order,
        protocol => match service.protocol {
            Protocol::Saml => "SAML",
            Protocol::Oidc => "OpenID Connect",
            Protocol::OAuth => "OAuth 2",
            _ => "",
        },
        in_file => snapshot.file_of(service.id).is_some(),
        state => match service.standing {
            Standing::Good if service.access.is_enabled() => "",
            Standing::Good => "disabled",
            Standing::Refused => "broken",
            Standing::Aside => "skipped",
        },
        behind => other.map(|other| context! { id => other.id, name => other.name.as_str() }),
    }
}

/// Definitions that somebody has deleted, the latest first.
fn deleted(request: &SignedInRequest) -> Vec<Value> {
    let Some(documents) = request.site.admin.cluster_documents() else {
        return Vec::new();
    };
    let versions = documents.versions().read();
    let gone = versions.all_of_kind(SERVICE);
    let mut gone: Vec<&Version> = gone.filter(|version| version.content().is_none()).collect();
    gone.sort_by_key(|version| std::cmp::Reverse(version.stamp()));
    let rows = gone.into_iter().take(DELETED).map(|version| {
        let mut earlier = versions.history(version.id()).iter().rev();
        let last = earlier.find(|version| version.content().is_some());
        let name = last.map(|last| draft::document(last)["name"].as_str().map(str::to_owned));
        context! {
            id => version.id().key.as_str(),
            name => name.flatten(),
            by => version.by(),
            when => version.stamp().ms,
        }
    });
    rows.collect()
}
