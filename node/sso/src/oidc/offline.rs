//! `offline_access`: an application goes on when the person signs out, with a session of its own.
//!
//! Nobody types a password for such a session, for weeks. So each use looks the person up: who may not sign in any more has no
//! session, and the application learns the attributes of today. A source that does not answer changes nothing.

use castor_oidc::token::Error;
use castor_proto::ticket::TicketId;

use super::client::Client;
use super::code::Code;
use crate::consents::LASTING;
use crate::sign_in::request::RequestContext;
use castor_cluster::tickets::{Grant, Holder, Session};
use castor_services::factors::{PASSKEY, marks, without_marks};
use castor_services::oidc::Grant as GrantType;
use castor_services::{attributes, upstream};

impl RequestContext<'_> {
    /// The session on which the tokens for a code hang: that of the browser, or one of the application's own.
    pub(super) async fn session_for(
        &self,
        client: &Client,
        code: &Code,
        ticket: &TicketId,
        session: Session,
    ) -> Result<Session, Error> {
        let (terms, tickets) = (&client.terms, &self.sso.tickets);
        let may_refresh = terms.grants.contains(&GrantType::RefreshToken);
        let asks = terms.allowed(&code.scopes).contains(&LASTING);
        if !(asks && may_refresh && tickets.may_go_offline()) {
            return Ok(session);
        }
        let life = self.refresh_life(client);
        let own = tickets.go_offline(ticket, &session, &terms.client_id, life);
        own.await.map_err(|_| Error::TemporarilyUnavailable)
    }

    /// The session of a grant. If no browser has it, the person is as the sources know them now. No source knows
    /// somebody without an account.
    pub(super) async fn holder_now(&self, grant: Grant) -> Holder {
        let mut session = match self.sso.tickets.holder(grant, self.retry()).await {
            Holder::Live(session)
                if session.offline.is_some() && session.tgt.handler != upstream::HANDLER =>
            {
                session
            }
            other => return other,
        };
        let person = &mut session.tgt.principal;
        match self.sso.authn.look_again(&person.id).await {
            Ok(Some(now)) => {
                let added = upstream::noted(person).unwrap_or_default().added;
                let before =
                    std::mem::replace(&mut person.attributes, without_marks(now.attributes));
                let is_of_sign_in = |name: &String| {
                    name == PASSKEY || upstream::is_mark(name) || added.contains(name)
                };
                let of_sign_in = before.iter().filter(|(name, _)| is_of_sign_in(name));
                for (name, values) in marks(&before)
                    .chain(upstream::facts(&before))
                    .chain(of_sign_in)
                {
                    if attributes::get(&person.attributes, name).is_none() {
                        person.attributes.push((name.clone(), values.clone()));
                    }
                }
                Holder::Live(session)
            }
            Ok(None) => Holder::Live(session),
            Err(_) => Holder::Gone,
        }
    }
}
