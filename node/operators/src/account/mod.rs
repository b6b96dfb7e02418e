//! Everybody's own page, at `/account`: apps that show codes, security keys, recovery codes, remembered browsers, sessions, and what
//! applications may learn.
//!
//! | file | subject |
//! |---|---|
//! | `page` | what the page shows |
//! | [`add`] | adds apps and security keys |
//! | [`registered`] | renames and removes them |
//! | [`passkeys`] | lets keys work without a password |
//! | [`needed_factors`] | which of them something demands |
//! | [`codes`] | makes recovery codes |
//! | [`applications`] | what applications may learn, and takes it back |
//! | [`places`] | forgets browsers, and ends sessions elsewhere |
//!
//! Whoever has a second factor needs it to come in. For a change it must have been shown a moment ago; without a factor, the
//! password typed. Forms go to a place right below the page.

mod add;
mod applications;
mod codes;
mod needed_factors;
mod page;
mod passkeys;
mod places;
mod registered;

use std::sync::Arc;

use axum::Router;
use axum::response::Response;
use minijinja::{Value, context};

use crate::admin::Admin;
use crate::site::look::{Look, Templates};
use crate::site::signed_in_request::UncheckedRequest;
use crate::site::{Again, ProvenChange, Site, pending_form, signed_in_request};
use castor_cluster::tickets::Session;
use castor_ops::server::Peer;
use castor_services::factors::Factor;
use castor_sso::factors::kinds;
use castor_sso::factors::record::FRESH_MS;
use castor_sso::factors::{Factors, Record};
use castor_sso::mail::What;
use castor_sso::sign_in::Sso;
use castor_sso::sign_in::sites::{ACCOUNT, Entry};
use castor_user::UserName;
use castor_web::WebError;
use castor_web::pages::ErrorKind;
use castor_web::routing::{get, post};

/// A request that was let in.
type SignedInRequest = signed_in_request::SignedInRequest<Account>;

/// How old the sign-in may be when somebody types the first code of an app or touches a key, in milliseconds. They began within
/// [`FRESH_MS`], but may have to install the app or to find the key first.
const SETUP_MS: u64 = 20 * 60_000;

const TEMPLATES: Templates = &[
    (
        "account.html",
        include_str!("../../templates/account/account.html"),
    ),
    (
        "codes.html",
        include_str!("../../templates/account/codes.html"),
    ),
];

/// The state of the page; cheap to clone.
#[derive(Clone, Debug)]
pub struct Account {
    sso: Arc<Sso>,
    admin: Admin,
    look: Arc<Look>,
}

impl Account {
    /// Puts the parts together.
    ///
    /// # Errors
    /// A built-in template or text is wrong, which the tests rule out.
    pub fn new(sso: Arc<Sso>, admin: Admin) -> Result<Self, WebError> {
        let kinds = Factor::OWN.map(|factor| kinds::of(factor).account_page());
        let pages: Vec<_> = kinds.into_iter().chain([TEMPLATES]).collect();
        let look = Arc::new(Look::of_account(&pages)?);
        Ok(Self { sso, admin, look })
    }

    /// The routes, for the listener of browsers.
    pub fn router(&self) -> Router {
        let mut router = Router::new();
        for factor in Factor::OWN {
            let place = self.at(&format!("/{}", factor.names().thing));
            let confirm = format!("{place}{}", add::CONFIRM);
            router = router
                .route(&place, post(move |request| add::begin(request, factor)))
                .route(&confirm, post(move |request| add::confirm(request, factor)));
        }
        router
            .route(&self.at(""), get(page::show))
            .route(&self.at("/"), get(page::show))
            .route(
                &self.at(pending_form::PLACE),
                get(pending_form::show::<Self>),
            )
            .route(&self.at(registered::RENAME), post(registered::rename))
            .route(&self.at(registered::REMOVE), post(registered::remove))
            .route(&self.at(passkeys::ALONE), post(passkeys::set_alone))
            .route(&self.at(codes::NEW), post(codes::make))
            .route(&self.at(places::FORGET), post(places::forget))
            .route(&self.at(places::END), post(places::end))
            .route(
                &self.at(applications::TAKE_BACK),
                post(applications::take_back),
            )
            .with_state(self.clone())
    }
}

impl Site for Account {
    type Role = ();

    const ENTRY: Entry = ACCOUNT;
    const COOKIE: &'static str = "__Host-CASACCOUNT";
    const ENDS_IDLE: bool = false;

    fn sso(&self) -> &Arc<Sso> {
        &self.sso
    }

    fn look(&self) -> &Look {
        &self.look
    }

    fn is_open(
        request: &UncheckedRequest<'_, Self>,
        _: Option<&Peer>,
    ) -> Result<(), Box<Response>> {
        match &request.site.sso.factors {
            Some(_) => Ok(()),
            None => Err(Box::new(request.context.error(ErrorKind::Missing))),
        }
    }

    fn role(_: &UncheckedRequest<'_, Self>, _: &Session, _: &str) -> Result<(), Box<Response>> {
        Ok(())
    }

    fn may_change(
        request: &UncheckedRequest<'_, Self>,
        change: &ProvenChange<'_>,
        (): (),
    ) -> Result<Option<Again>, Box<Response>> {
        let tgt = &change.session.tgt;
        let sso = &request.site.sso;
        let limit = match change.place.ends_with(add::CONFIRM) {
            true => SETUP_MS,
            false => FRESH_MS,
        };
        if tgt.principal.login.bypass_code_end().is_some() {
            // *Security*: who sets up a factor with it could go on after its end.
            return Err(Box::new(
                request.refuse("pass", tgt.principal.name.as_str()),
            ));
        }
        let record = sso
            .factors
            .as_ref()
            .map(|factors| factors.of(&tgt.principal.name));
        let own = change.session.key();
        let is_open = record.is_some_and(|record| record.is_ok_and(|one| one.is_open_to(&own)));
        match request.age_of_proof(tgt) <= limit
            && (is_open || tgt.principal.login.has_verified_factor())
        {
            true => Ok(None),
            false => request.prove_again(tgt),
        }
    }

    fn frame(_: &SignedInRequest) -> Value {
        context! { may_change => true }
    }
}

impl SignedInRequest {
    fn person(&self) -> &UserName {
        &self.session.tgt.principal.name
    }

    /// The factors of everybody; the refusal is the answer.
    fn factors(&self) -> Result<&Factors, Box<Response>> {
        let factors = self.site.sso.factors.as_ref();
        factors.ok_or_else(|| Box::new(self.context().error(ErrorKind::Unready)))
    }

    /// What the person has registered; the refusal is the answer.
    fn record(&self) -> Result<Record, Box<Response>> {
        let record = self.factors()?.of(self.person());
        record.map_err(|error| Box::new(self.hindered(&error.into())))
    }

    /// A field of the form. One that is missing or repeated is empty.
    fn given(&self, name: &'static str) -> &str {
        self.form.one(name).ok().flatten().unwrap_or_default()
    }

    /// Tells the person by mail. `event` is the same when a form is sent twice.
    fn tell(&self, what: What, event: &str) {
        let person = &self.session.tgt.principal;
        let context = self.context();
        context.tell((&person.name, &person.attributes), what, event);
    }

    /// The answer to a change that could not be stored.
    fn not_saved(&self, error: &castor_cluster::documents::ChangeRefusal) -> Response {
        tracing::warn!(%error, "a change of second factors was not saved");
        self.refused("", "account_not_saved", &[])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_factor_has_its_texts() {
        let messages = castor_web::messages::Messages::load_account(None).unwrap();
        let english = messages.first_of(&[]);
        for factor in Factor::OWN {
            let thing = factor.names().thing;
            for key in [
                format!("account_demanded_by_{thing}"),
                format!("account_{thing}s"),
                format!("account_{thing}s_none"),
                format!("account_{thing}_new"),
                format!("account_{thing}_remove_label"),
                format!("account_{thing}_added"),
                format!("account_{thing}_late"),
                format!("{thing}_wrong"),
                format!("{thing}_unnamed"),
            ] {
                assert!(english.contains_key(&key), "{key} is missing");
            }
        }
    }
}
