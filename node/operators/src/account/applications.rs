//! Shows what applications may learn, and takes it back; and of which the person was told, and forgets that.

use std::collections::BTreeSet;

use axum::response::Response;
use castor_proto::ticket::TicketId;
use minijinja::{Value, context};

use super::SignedInRequest;
use crate::admin::{Filter, Hindrance, LIMIT_MAX, Pick, Session};
use castor_cluster::tickets::Offline;
use castor_ops::audit::Action;
use castor_sso::consents::{Allowed, LASTING, noticed};
use castor_web::pages::learns;

pub(super) const TAKE_BACK: &str = "/take-back";

impl SignedInRequest {
    /// The applications that the person has allowed to learn something, or was told of; the latest first.
    pub(super) async fn applications(&self) -> Vec<Value> {
        let sso = &self.site.sso;
        let Some(consents) = &sso.consents else {
            return Vec::new();
        };
        let identity = sso.authn.identify(self.person()).await;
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
                lasts => one.scopes.contains(LASTING),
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

    /// Ends the tokens that an application has got in the sessions of the person, and its own session.
    async fn end_tokens(&self, application: &str) -> Result<(), Hindrance> {
        let filter = Filter {
            user: Some(self.person().to_owned()),
            limit: Some(LIMIT_MAX),
            ..Filter::default()
        };
        let found = self.site.admin.find_sessions(&filter, Pick::Any).await?;
        let tickets = &self.site.sso.tickets;
        for session in &found.sessions {
            let offline = Offline::of(&session.body.fields);
            let mut ended = match offline.is_some_and(|offline| offline.application == application)
            {
                true => tickets.end_offline(session.entry.key).await,
                false => Ok(()),
            };
            for code in self.codes_of(session, application) {
                ended = ended.and(tickets.end_grants_of(&code).await);
            }
            if let Err(error) = ended {
                tracing::warn!(%error, "tokens go on after a consent was taken back");
            }
        }
        Ok(())
    }

    /// The tickets of the codes that an application got in a session.
    fn codes_of(&self, session: &Session, application: &str) -> Vec<TicketId> {
        let visits = session.entry.services.iter();
        let own = visits.filter(|(key, used)| {
            let registered = self.site.sso.services.of_visit(*key, used);
            let terms = registered.as_ref().and_then(|found| found.oidc.as_ref());
            terms.is_some_and(|terms| terms.client_id == application)
        });
        own.filter_map(|(_, used)| TicketId::parse(&used.ticket).ok())
            .collect()
    }
}

/// `POST /account/take-back`: the application `application` may learn nothing more, or its notice is shown again.
pub(super) async fn take_back(request: SignedInRequest) -> Response {
    let sso = &request.site.sso;
    let (person, application) = (request.person(), request.given("application"));
    let Some(consents) = &sso.consents else {
        return request.refused("", "account_not_saved", &[]);
    };
    let identity = sso.authn.identify(person).await;
    let taken = consents.take_back(person, &identity, application);
    if let Err(error) = taken.await {
        return request.not_saved(&error);
    }
    let (context, name) = (request.context(), request.name_of(application));
    if let Some(entity_id) = noticed(application) {
        context.audit(Action::NoticeForgotten, Some(person), entity_id);
        return request.done("", "account_notice_forgotten", &[("name", name)]);
    }
    context.audit(Action::ConsentTakenBack, Some(person), application);
    if let Err(hindrance) = request.end_tokens(application).await {
        return request.hindered(&hindrance);
    }
    request.done("", "account_taken_back", &[("name", name)])
}
