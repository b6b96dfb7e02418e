//! A user's CAS tickets, and the services that validate them.

use castor_loadtest::cas;
use castor_loadtest::cas::validation::{self, ValidationResponse};
use castor_loadtest::http::HttpRequest;

use super::session::service_url;
use super::{Held, User};
use crate::client::BASE_URL;
use crate::security::model::{Service, Subject};

impl User {
    /// Asks for a service ticket with a session. Usually the service validates it at once.
    pub(super) async fn visit(&mut self, session: &Held, service: Service) {
        let url = cas::login_url(BASE_URL, &service_url(service));
        let Some(ticket) = self.use_session(session, service, url).await else {
            return;
        };

        for _ in 0..self.browser.chance.weighted(&[(1, 0), (2, 1), (1, 2)]) {
            self.validate(ticket).await;
        }
    }

    /// Validates the kept ticket with this index. Returns whether it was accepted.
    pub(super) async fn validate(&mut self, index: usize) -> bool {
        let ticket = self.proofs[index].clone();
        let login = self.world.model().login_of(ticket.session);
        let subject = Subject::Login(login);
        let url = cas::validate_url(BASE_URL, &service_url(ticket.service), &ticket.value);

        self.browser.begin(None);
        let Some(response) = self.browser.send(HttpRequest::get(url)).await else {
            return false;
        };

        match validation::from_response(Ok(response)) {
            ValidationResponse::Success { user, .. } if user == self.name => {
                let action = format!("validates the ticket from {:?}", ticket.issued_at);
                self.note(subject, &action, "accepted");
                self.world.count("tickets validated");

                let mut model = self.world.model();
                model.spend(ticket.value, subject);
                model.redeem(ticket.session, &self.browser.call());
                return true;
            }
            other @ (ValidationResponse::Success { .. } | ValidationResponse::Unexpected(_)) => {
                self.report_unexpected(subject, &format!("{other:?}"));
            }
            _ => self.world.count("tickets refused"),
        }
        false
    }
}
