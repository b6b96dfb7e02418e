//! The page itself.

use axum::response::Response;
use minijinja::{Value, context};

use super::SignedInRequest;
use super::needed_factors::{Demand, is_missed};
use crate::admin::{Filter, Pick, handle_of};
use castor_cluster::tickets::Offline;
use castor_services::factors::Factor;
use castor_sso::factors::kinds;
use castor_sso::factors::{Browser, Record};
use castor_user::User;
use castor_web::agent;

/// Most sessions that are shown, the last used first.
const SESSIONS: usize = 20;
/// With fewer recovery codes it is time for a new set.
const CODES_FEW: usize = 4;

/// `GET /account`
pub(super) async fn show(request: SignedInRequest) -> Response {
    let factors = match request.factors() {
        Ok(factors) => factors,
        Err(refusal) => return *refusal,
    };
    let record = match request.record() {
        Ok(record) => record,
        Err(refusal) => return *refusal,
    };
    let filter = Filter {
        limit: Some(SESSIONS),
        ..Filter::of_user(request.person())
    };
    let found = match request
        .site
        .admin
        .find_sessions(&filter, Pick::LastUsed)
        .await
    {
        Ok(found) => found,
        Err(hindrance) => return request.hindered(&hindrance),
    };
    let tickets = &request.site.sso.replica;
    let ring = tickets.keyring();
    let sessions = found.sessions.iter().map(|session| {
        context! {
            handle => handle_of(&ring, &session.entry.key),
            address => session.tgt.client_address.as_str(),
            provider => provider_of(&request, &session.tgt.principal),
            began => tickets.date(session.tgt.authenticated_at),
            used => tickets.date(session.entry.last_used),
            is_own => session.entry.key == request.session.key(),
            offline => Offline::of(&session.body.fields).map(|one| request.name_of(&one.application)),
        }
    });
    let applications = request.applications().await;
    let (demands, passkeys) = (request.demands(), request.passkeys(&record).await);
    let asks = |demand: &Demand| {
        context! { by => demand.by.as_deref(), only => demand.only().map(|factor| factor.names().thing) }
    };
    request.page(
        "account.html",
        context! {
            sessions => sessions.collect::<Vec<_>>(),
            provider => provider_of(&request, &request.session.tgt.principal),
            sessions_total => found.total,
            applications,
            passkeys,
            demands => demands.iter().map(asks).collect::<Vec<_>>(),
            frozen => !factors.can_change(),
            // What most people choose comes first.
            kinds => Factor::OWN.iter().rev().map(|factor| kind(&request, &record, &demands, *factor)).collect::<Vec<_>>(),
            ..of_record(&request, &record),
        },
    )
}

/// What people call the other provider at which somebody has signed in.
fn provider_of(request: &SignedInRequest, person: &User) -> Option<String> {
    let name = person.login.provider()?;
    let provider = request.site.sso.upstreams.find(name);
    Some(provider.map_or_else(|| name.to_owned(), |one| request.context().title_of(&one)))
}

/// The things of a kind that somebody has, and what they can do with them.
fn kind(request: &SignedInRequest, record: &Record, demands: &[Demand], factor: Factor) -> Value {
    let kind = kinds::of(factor);
    let rows = kind.things(record).into_iter();
    let rows = rows.map(|thing| {
        let key = record.keys.iter().find(|key| key.credential.id == thing.id);
        let (alone, used) = (key.map(|key| key.alone), key.and_then(|key| key.used));
        context! { id => thing.id, name => thing.name, since => thing.since, alone, used }
    });
    let rows: Vec<_> = rows.collect();
    let had = record.factors();
    let mut left = had.clone();
    left.retain(|one| *one != factor || rows.len() > 1);
    context! {
        word => factor.names().thing,
        needs_script => kind.needs_script(),
        stays => is_missed(demands, &had, &left),
        can_add => kind.is_possible(&request.site.sso.config.load()),
        rows,
    }
}

fn of_record(request: &SignedInRequest, record: &Record) -> Value {
    let now = request.site.sso.replica.date_now();
    let own = request.context().known_browser(record);
    let own = own.map(|browser| browser.digest.clone());
    let row = |browser: &Browser| {
        let (program, system) = agent::names(&browser.name);
        context! {
            id => browser.digest.as_str(),
            program,
            system,
            since => browser.since,
            until => browser.until,
            is_own => own.as_ref() == Some(&browser.digest),
        }
    };
    let browsers = record.browsers.iter().filter(|one| now < one.until);
    context! {
        has_factor => !record.factors().is_empty(),
        mark => record.mark(),
        codes => record.recovery.len(),
        codes_few => record.recovery.len() < CODES_FEW,
        browsers => browsers.map(row).collect::<Vec<_>>(),
    }
}
