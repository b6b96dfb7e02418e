//! Signs in to a site through Castor itself, like any application: the browser goes to the sign-in, and comes back with a
//! service ticket. The ticket is checked within this process.

use axum::response::Response;
use castor_proto::ticket::{Payload, Tgt, TicketId};

use super::Site;
use super::signed_in_request::UncheckedRequest;
use castor_cluster::tickets::{ClaimRequest, Consumed, Found, Session};
use castor_ops::audit::Action;
use castor_services::upstream;
use castor_sso::sign_in::request::set_cookie;
use castor_web::cookies::Presented;
use castor_web::form;
use castor_web::pages::ErrorKind;
use castor_web::paths::LOGIN;

/// What somebody needs before they are let in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Again {
    /// A session, from whenever.
    Session,
    /// To type the password or to sign in anew at their provider, and to show the second factor if there is one.
    Password,
}

/// A place within a site, with its query but without a ticket: empty, or beginning with `/` or `?`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PagePath(String);

impl PagePath {
    pub(super) fn new(text: &str) -> Self {
        let (path, query) = text.split_once('?').unwrap_or((text, ""));
        let pairs = query.split('&');
        let pairs: Vec<&str> = pairs
            .filter(|pair| !pair.is_empty() && !pair.starts_with("ticket="))
            .collect();
        Self(match pairs.as_slice() {
            [] => path.to_owned(),
            pairs => format!("{path}?{}", pairs.join("&")),
        })
    }

    /// Without the query.
    pub(super) fn path(&self) -> &str {
        self.0.split('?').next().unwrap_or_default()
    }
}

impl<S: Site> UncheckedRequest<'_, S> {
    /// Sends the browser to the sign-in, and from there to this place.
    pub(super) fn send_to_sign_in(&self, to: &PagePath, again: Again) -> Response {
        let service = form::encode(&format!("{}?{}", S::ENTRY.service, to.0));
        let renew = match again {
            Again::Session => "",
            Again::Password => "&renew=true",
        };
        let prefix = self.context.sso.prefix();
        let target = format!("{prefix}{LOGIN}?service={service}{renew}");
        self.context.redirect(&target)
    }

    /// How many milliseconds ago somebody has proved who they are.
    pub(crate) fn age_of_proof(&self, tgt: &Tgt) -> u64 {
        let now = self.context.sso.tickets.now();
        now.saturating_sub(upstream::proved_at(tgt))
    }

    /// Asks somebody to prove anew who they are. The refusal says that their provider cannot be made to ask them.
    pub(crate) fn prove_again(&self, tgt: &Tgt) -> Result<Option<Again>, Box<Response>> {
        let name = upstream::provider(&tgt.principal).filter(|_| tgt.handler == upstream::HANDLER);
        let provider = name.and_then(|name| self.context.sso.upstreams.find(name));
        match provider.filter(|provider| !provider.can_force()) {
            // Without an account, the password form would be of no use.
            Some(_) => Err(Box::new(self.refuse("old", &tgt.principal.id))),
            None => Ok(Some(Again::Password)),
        }
    }

    /// Takes the ticket with which the browser comes back. The address without it is what people see and keep.
    pub(super) async fn take_ticket(&self, place: &PagePath, ticket: &str) -> Response {
        let session = match self.session_of(ticket).await {
            Ok(session) => session,
            Err(refusal) => return *refusal,
        };
        let mut response = self.context.redirect(&self.site.at(&place.0));
        set_cookie(&mut response, self.new_pass(&session));
        response
    }

    /// The session that a ticket belongs to. It must be the browser's own one: a link with the ticket of somebody else must not
    /// sign in as them.
    async fn session_of(&self, ticket: &str) -> Result<Session, Box<Response>> {
        let tickets = &self.context.sso.tickets;
        let failed = || Box::new(self.refuse("ticket", ""));
        let id = TicketId::parse(ticket).map_err(|_| failed())?;
        let claim = ClaimRequest {
            request_id: &self.context.client.request_id,
            endpoint: S::ENTRY.path,
            ticket: &id,
            service: S::ENTRY.service,
            pgt_url: None,
            renew: false,
            format: None,
        };
        let refused = Action::ServiceTicketValidateFailed;
        let shown = format!("{} for {}", id.masked(), S::ENTRY.service);
        let granted = match tickets.consume(&claim).await {
            Consumed::Granted(granted) => granted,
            Consumed::Refused(refusal) => {
                let what = format!("{shown}: {}", refusal.as_str());
                self.context.audit(refused, None, what);
                return Err(failed());
            }
            Consumed::Undecided => return Err(Box::new(self.context.error(ErrorKind::Unready))),
        };
        let who = &granted.session.principal.id;
        let is_for_site =
            matches!(&granted.payload, Payload::St(st) if st.registered_service == S::ENTRY.id);
        if let Presented::Session { id, .. } = self.context.presented()
            && is_for_site
            && granted.ancestors.first() == Some(&id.key())
            && let Found::Live(session) = tickets.session(&id).await
        {
            self.context
                .audit(Action::ServiceTicketValidated, Some(who), shown);
            return Ok(*session);
        }
        let what = format!("{shown}: not of this browser's session");
        self.context.audit(refused, Some(who), what);
        Err(failed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_has_no_ticket() {
        for (text, place, path) in [
            ("", "", ""),
            ("?ticket=ST-1", "", ""),
            (
                "/sessions?user=jane&ticket=ST-1",
                "/sessions?user=jane",
                "/sessions",
            ),
            (
                "/sessions?ticket=ST-1&page=2",
                "/sessions?page=2",
                "/sessions",
            ),
        ] {
            let found = PagePath::new(text);
            assert_eq!((found.0.as_str(), found.path()), (place, path), "{text}");
        }
    }
}
