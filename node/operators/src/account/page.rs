//! Renders the account page.

use axum::response::Response;
use minijinja::{Value, context};

use super::SignedInRequest;
use super::requirements::{FactorRequirement, is_removal_blocked};
use crate::admin::{SessionFilter, SessionSelection, StoredSession, ticket_handle};
use castor_cluster::tickets::{BROWSER_FIELD, OfflineAccess};
use castor_proto::time::WallMs;
use castor_services::factors::Factor;
use castor_sso::factors::kinds;
use castor_sso::factors::{MfaRecord, TrustedBrowser};
use castor_sso::sign_in::idp;
use castor_sso::sign_in::login::trusted_browser;
use castor_sso::sign_in::target::visited_service_names;
use castor_user::{User, attributes};
use castor_web::agent;

const MAX_LISTED_SESSIONS: usize = 20;
/// With fewer recovery codes, the page suggests a new set.
const LOW_RECOVERY_CODES: usize = 4;

/// `GET /account`
pub(super) async fn show(request: SignedInRequest) -> Response {
    let factors = request.factors();
    let record = match request.mfa_record() {
        Ok(record) => record,
        Err(response) => return *response,
    };
    let filter = SessionFilter {
        limit: Some(MAX_LISTED_SESSIONS),
        ..SessionFilter::for_user(request.user_name())
    };
    let found = match request
        .site
        .sessions
        .find(&filter, SessionSelection::LastUsed)
        .await
    {
        Ok(found) => found,
        Err(error) => return request.admin_error_page(&error),
    };
    let sessions = found
        .sessions
        .iter()
        .map(|session| session_row(&request, session));
    let applications = request.consent_rows().await;
    let (requirements, passkeys) = (
        request.factor_requirements(),
        request.passkey_context(&record).await,
    );
    let requirement_row = |requirement: &FactorRequirement| {
        context! { by => requirement.service.as_deref(), only => requirement.sole_factor().map(|factor| factor.names().slug) }
    };
    request.render(
        "account.html",
        context! {
            profile => profile(&request),
            password => request.password_context(),
            sessions => sessions.collect::<Vec<_>>(),
            provider => provider_title(&request, &request.session.tgt.principal),
            sessions_total => found.total,
            applications,
            passkeys,
            organization => request.site.sso.config.load().web.title.as_str(),
            demands => requirements.iter().map(requirement_row).collect::<Vec<_>>(),
            frozen => !factors.is_writable(),
            // The most popular factor comes first.
            kinds => Factor::BUILT_IN.iter().rev().map(|factor| factor_section(&request, &record, &requirements, *factor)).collect::<Vec<_>>(),
            ..record_context(&request, &record),
        },
    )
}

/// Builds the user's name and email address from the usual attributes of LDAP and OIDC.
fn profile(request: &SignedInRequest) -> Value {
    let user = &request.session.tgt.principal;
    let find = |names: &[&str]| {
        let mut values = names
            .iter()
            .filter_map(|name| attributes::get(&user.attributes, name)?.first());
        values.find(|value| !value.trim().is_empty()).cloned()
    };
    let join_names = || {
        let given = find(&["givenName", "given_name"])?;
        let family = find(&["sn", "family_name"])?;
        Some(format!("{given} {family}"))
    };
    let name = find(&["displayName"])
        .or_else(join_names)
        .or_else(|| find(&["name", "cn"]))
        .unwrap_or_else(|| user.name.to_string());
    let initial: String = name.chars().take(1).flat_map(char::to_uppercase).collect();
    let config = request.site.sso.config.load();
    let email = find(&[config.mail.attribute.as_str(), "email"]);
    context! { name, initial, email }
}

fn session_row(request: &SignedInRequest, session: &StoredSession) -> Value {
    let replica = &request.site.sso.replica;
    let StoredSession { entry, body, tgt } = session;
    let browser = String::from_utf8_lossy(body.fields.get(BROWSER_FIELD).unwrap_or_default());
    let (program, system) = agent::browser_and_system(&browser);
    let services = visited_service_names(&request.context(), &entry.services);
    context! {
        handle => ticket_handle(&replica.keyring(), &entry.key),
        program,
        system,
        services,
        address => tgt.client_address.as_str(),
        provider => provider_title(request, &tgt.principal),
        began => replica.to_wall_time(tgt.authenticated_at).as_millis(),
        used => replica.to_wall_time(entry.last_used).as_millis(),
        is_own => entry.key == request.session.key(),
        offline => OfflineAccess::from_fields(&body.fields).map(|grant| request.service_name(&grant.client_id)),
    }
}

/// Returns the display name of the external IdP at which the user logged in.
fn provider_title(request: &SignedInRequest, user: &User) -> Option<String> {
    let name = user.login.provider()?;
    let provider = request.site.sso.upstreams.find(name);
    Some(provider.map_or_else(
        || name.to_owned(),
        |upstream| idp::provider_title(&request.context(), &upstream),
    ))
}

/// Builds the template context for the user's authenticators of one kind.
fn factor_section(
    request: &SignedInRequest,
    record: &MfaRecord,
    requirements: &[FactorRequirement],
    factor: Factor,
) -> Value {
    let kind = kinds::for_factor(factor);
    let rows = kind.authenticators(record).into_iter();
    let rows = rows.map(|authenticator| {
        let key = record.keys.iter().find(|key| key.credential.id == authenticator.id);
        let (alone, used) = (key.map(|key| key.is_passkey), key.and_then(|key| key.last_used).map(WallMs::as_millis));
        context! { id => authenticator.id, name => authenticator.name, since => authenticator.enrolled_at.as_millis(), alone, used }
    });
    let rows: Vec<_> = rows.collect();
    let before = record.factors();
    let mut after = before.clone();
    after.retain(|other| *other != factor || rows.len() > 1);
    context! {
        word => factor.names().slug,
        needs_script => kind.needs_script(),
        stays => is_removal_blocked(requirements, &before, &after),
        can_add => kind.is_available(&request.site.sso.config.load()),
        rows,
    }
}

fn record_context(request: &SignedInRequest, record: &MfaRecord) -> Value {
    let now = request.site.sso.replica.wall_now();
    let current = trusted_browser(&request.context(), record);
    let current = current.map(|browser| browser.digest.clone());
    let row = |browser: &TrustedBrowser| {
        let (program, system) = agent::browser_and_system(&browser.name);
        context! {
            id => browser.digest.as_str(),
            program,
            system,
            since => browser.since.as_millis(),
            until => browser.until.as_millis(),
            is_own => current.as_ref() == Some(&browser.digest),
        }
    };
    let browsers = record.browsers.iter().filter(|trusted| now < trusted.until);
    context! {
        has_factor => !record.factors().is_empty(),
        mark => record.fingerprint(),
        codes => record.recovery.len(),
        codes_few => record.recovery.len() < LOW_RECOVERY_CODES,
        browsers => browsers.map(row).collect::<Vec<_>>(),
    }
}
