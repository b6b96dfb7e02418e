//! What a user does with the cookie of a session: single sign-on, and logout.

use castor_loadtest::http::HttpRequest;

use super::{Held, User};
use crate::client::BASE_URL;
use crate::files;
use crate::machine::clock;
use crate::security::browser::Page;
use crate::security::model::{Scope, Service, Subject};
use crate::security::operator::{NOTES_URL, WIKI_URL};

/// Returns the URL at which a service receives tickets or codes.
pub(super) fn service_url(service: Service) -> String {
    match service {
        Service::Portal => files::service_url(0),
        Service::Wiki => WIKI_URL.to_owned(),
        Service::Notes => NOTES_URL.to_owned(),
    }
}

impl User {
    /// Opens a URL with a session. Returns the index of the ticket or code for the service.
    pub(super) async fn use_session(
        &mut self,
        session: &Held,
        service: Service,
        url: String,
    ) -> Option<usize> {
        self.browser.begin(Some(&session.secret));
        let page = self.browser.navigate(HttpRequest::get(url)).await;

        let login = self.world.model().login_of(session.id);
        let action = format!("visits {service:?} with login {login}");
        self.note_page(Subject::Login(login), &action, &page);

        let call = self.browser.call();
        match page {
            Page::Granted(value) => {
                self.world.model().grant(session.id, service, &call);
                return Some(self.keep_proof(session.id, service, value));
            }
            Page::Login(_) => self.world.model().refuse(session.id, &call),
            _ => {}
        }
        None
    }

    pub(super) async fn log_out(&mut self, session: &Held) {
        let login = self.world.model().login_of(session.id);
        let open = self
            .world
            .model()
            .begin_revocation(Scope::Logout(login), clock::elapsed());

        self.browser.begin(Some(&session.secret));
        let request = HttpRequest::get(format!("{BASE_URL}/logout"));
        let page = self.browser.navigate(request).await;
        let action = format!("logs out of login {login}");
        self.note_page(Subject::Revocation(login), &action, &page);

        let is_acknowledged = matches!(page, Page::SignedOut);
        self.world
            .model()
            .end_revocation(open, &self.browser.call(), is_acknowledged);
        if is_acknowledged {
            self.world.count("logouts");
        }
    }
}
