//! Shows what applications may learn, and takes it back; and of which the person was told, and forgets that.

use std::collections::BTreeSet;

use axum::response::Response;
use minijinja::{Value, context};

use super::SignedInRequest;
use castor_ops::audit::Action;
use castor_services::oidc::OFFLINE_ACCESS;
use castor_sso::consents::{Allowed, noticed};
use castor_sso::gate;
use castor_web::pages::learns;

pub(super) const TAKE_BACK: &str = "/take-back";

impl SignedInRequest {
    /// The applications that the person has allowed to learn something, or was told of; the latest first.
    pub(super) async fn applications(&self) -> Vec<Value> {
        let sso = &self.site.sso;
        let Some(consents) = &sso.consents else {
            return Vec::new();
        };
        let identity = self.context().identify(&self.session.tgt.principal).await;
        let allowed = consents.of(self.person(), &identity);
        let row = |one: &Allowed| {
            let context = self.context();
            let names = one.attributes.iter();
            // Several attributes may have one name.
            let names: BTreeSet<String> = names.map(|name| context.text(learns(name))).collect();
            context! {
                id => one.application.as_str(),
                name => self.name_of(&one.application),
                learns => names.into_iter().collect::<Vec<_>>().join(", "),
                lasts => one.scopes.contains(OFFLINE_ACCESS),
                since => one.at,
                is_notice => noticed(&one.application).is_some(),
            }
        };
        allowed.iter().rev().map(row).collect()
    }

    /// What the definition or the metadata calls an application; without them, what it calls itself.
    pub(super) fn name_of(&self, application: &str) -> String {
        if let Some(entity_id) = noticed(application) {
            let name = self.context().name_of_noticed(entity_id);
            return name.unwrap_or_else(|| entity_id.to_owned());
        }
        let registered = self.site.sso.services.client(application);
        registered.map_or_else(|| application.to_owned(), |found| found.name.clone())
    }
}

/// `POST /account/take-back`: the application `application` may learn nothing more, or its notice is shown again.
pub(super) async fn take_back(request: SignedInRequest) -> Response {
    let sso = &request.site.sso;
    let (person, application) = (request.person(), request.given("application"));
    let Some(consents) = &sso.consents else {
        return request.refused("", "account_not_saved", &[]);
    };
    let identity = request
        .context()
        .identify(&request.session.tgt.principal)
        .await;
    let taken = consents.take_back(person, &identity, application, sso.replica.date_now());
    if let Err(error) = taken.await {
        return request.not_saved(&error);
    }
    let (context, name) = (request.context(), request.name_of(application));
    if let Some(entity_id) = noticed(application) {
        context.audit(Action::NoticeForgotten, Some(person.as_str()), entity_id);
        return request.done("", "account_notice_forgotten", &[("name", name)]);
    }
    context.audit(Action::ConsentTakenBack, Some(person.as_str()), application);
    gate::end_client_tokens(&context, person, application).await;
    request.done("", "account_taken_back", &[("name", name)])
}
