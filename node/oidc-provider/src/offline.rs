//! `offline_access`: a client goes on when the user logs out, with a session of its own.
//!
//! Nobody types a password for such a session, for weeks. So each use looks the user up: who may not log in any more has no
//! session, and the client learns the attributes of today. A source that does not answer changes nothing.

use castor_oidc::token::Error;
use castor_proto::ticket::TicketId;

use crate::client::Client;
use crate::code::Code;
use crate::token::refresh_life;
use castor_cluster::tickets::{Grant, Holder, Session};
use castor_services::factors::{PASSKEY, marks, without_marks};
use castor_services::oidc::Grant as GrantType;
use castor_services::{attributes, upstream};
use castor_sso::consents::LASTING;
use castor_sso::sign_in::request::RequestContext;

/// The session on which the tokens for a code hang: that of the browser, or one of the client's own.
pub(crate) async fn session_for(
    context: &RequestContext<'_>,
    client: &Client,
    code: &Code,
    ticket: &TicketId,
    session: Session,
) -> Result<Session, Error> {
    let (terms, tickets) = (&client.terms, &context.sso.tickets);
    let may_refresh = terms.grants.contains(&GrantType::RefreshToken);
    let asks = terms.allowed(&code.scopes).contains(&LASTING);
    if !(asks && may_refresh && tickets.may_go_offline()) {
        return Ok(session);
    }
    let life = refresh_life(context, client);
    let own = tickets.go_offline(ticket, &session, &terms.client_id, life);
    own.await.map_err(|_| Error::TemporarilyUnavailable)
}

/// The session of a grant. If no browser has it, the user is as the sources know them now. No source knows
/// a user without an account.
pub(crate) async fn holder_now(context: &RequestContext<'_>, grant: Grant) -> Holder {
    let mut session = match context.sso.tickets.holder(grant, context.retry()).await {
        Holder::Live(session)
            if session.offline.is_some() && session.tgt.handler != upstream::HANDLER =>
        {
            session
        }
        other => return other,
    };
    let person = &mut session.tgt.principal;
    match context.sso.authn.look_again(&person.id).await {
        Ok(Some(now)) => {
            let added = upstream::noted(person).unwrap_or_default().added;
            let before = std::mem::replace(&mut person.attributes, without_marks(now.attributes));
            let is_of_sign_in =
                |name: &String| name == PASSKEY || upstream::is_mark(name) || added.contains(name);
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
