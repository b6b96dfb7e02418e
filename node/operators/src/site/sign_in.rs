//! Logs in to a site through Castor itself, like any CAS service: the browser goes to the login
//! page and returns with a service ticket, which is validated in process.

use axum::response::Response;
use castor_proto::ticket::TicketId;
use castor_proto::time::TicketTime;

use super::Site;
use super::signed_in_request::UncheckedRequest;
use castor_services::upstream;
use castor_sso::gate::{self, Denial};
use castor_sso::sign_in::request::set_cookie;
use castor_user::SessionData;
use castor_web::form;
use castor_web::pages::ErrorPageKind;
use castor_web::paths::LOGIN;

/// The kind of login that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoginRequirement {
    /// An SSO session of any age.
    AnySession,
    /// A new login with the password or at the external IdP, and with the second factor if the user
    /// has one.
    Reauthenticate,
}

/// A path and query within a site, without the `ticket` parameter. It is empty or begins with `/`
/// or `?`.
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

    /// Returns the path without the query.
    pub(super) fn path(&self) -> &str {
        self.0.split('?').next().unwrap_or_default()
    }
}

impl<S: Site> UncheckedRequest<'_, S> {
    pub(super) fn redirect_to_login(
        &self,
        return_to: &PagePath,
        requirement: LoginRequirement,
    ) -> Response {
        let service = form::encode(&format!("{}?{}", S::ENTRY.service, return_to.0));
        let renew = match requirement {
            LoginRequirement::AnySession => "",
            LoginRequirement::Reauthenticate => "&renew=true",
        };
        let prefix = self.context.sso.prefix();
        let target = format!("{prefix}{LOGIN}?service={service}{renew}");
        self.context.redirect(&target)
    }

    /// Returns the time since the user last authenticated.
    pub(crate) fn auth_age_ms(&self, tgt: &SessionData) -> u64 {
        let now = self.context.sso.replica.now();
        now.millis_since(tgt.authentication_time().unwrap_or(TicketTime::ZERO))
    }

    /// Requires a new login. Returns an error page if the user's external IdP cannot force
    /// reauthentication.
    pub(crate) fn require_reauthentication(
        &self,
        tgt: &SessionData,
    ) -> Result<Option<LoginRequirement>, Box<Response>> {
        let name = tgt
            .principal
            .login
            .provider()
            .filter(|_| tgt.handler == upstream::UPSTREAM_HANDLER);
        let provider = name.and_then(|name| self.context.sso.upstreams.find(name));
        match provider.filter(|provider| !provider.can_force_authn()) {
            // A user without an account cannot use the password form instead.
            Some(_) => Err(Box::new(self.refuse("old", tgt.principal.name.as_str()))),
            None => Ok(Some(LoginRequirement::Reauthenticate)),
        }
    }

    /// Validates the service ticket, sets the site cookie, and redirects to the URL without the
    /// ticket, which users can bookmark.
    pub(super) async fn redeem_ticket(&self, page: &PagePath, ticket: &str) -> Response {
        let consumed = match TicketId::parse(ticket) {
            Ok(id) => gate::consume_site_ticket(&self.context, &S::ENTRY, &id).await,
            Err(_) => Err(Denial::SESSION_ENDED),
        };
        let session = match consumed {
            Ok(session) => session,
            Err(denial) if denial.is_temporary() => {
                return self.context.error(ErrorPageKind::NotReady);
            }
            Err(_) => return self.refuse("ticket", ""),
        };
        let mut response = self.context.redirect(&self.site.full_path(&page.0));
        set_cookie(
            &mut response,
            self.issue_cookie(session.id(), session.user_name()),
        );
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_path_drops_ticket() {
        for (text, expected, path) in [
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
            let parsed = PagePath::new(text);
            assert_eq!(
                (parsed.0.as_str(), parsed.path()),
                (expected, path),
                "{text}"
            );
        }
    }
}
