//! A user's logins, with the password and TOTP, and changes of the password.

use castor_loadtest::cas;
use castor_loadtest::http::HttpRequest;

use super::session::service_url;
use super::{Held, User};
use crate::client::BASE_URL;
use crate::files::PASSWORD;
use crate::machine::clock;
use crate::security::browser::{Form, Page};
use crate::security::model::{Login, Promise, Scope, Service, Subject};
use crate::security::totp::{TotpApp, TotpCode};

/// Makes a service ask for a second factor, whatever the rules are.
const ASK_FOR_MFA: &str = "&authn_method=mfa-gauth";

/// The end of a login flow.
struct FlowResult {
    page: Page,
    has_factor: bool,
}

impl User {
    /// Logs in for a service. Returns whether the service has received a ticket.
    pub(super) async fn log_in(&mut self, service: Service) -> bool {
        let asks_for_mfa = self.browser.chance.percent(20);
        self.log_in_with(service, asks_for_mfa, None).await
    }

    /// Logs in with the code that was accepted last.
    pub(super) async fn replay_totp_code(&mut self) {
        if let Some(code) = self.last_accepted_code.take() {
            self.world.count("replayed TOTP codes");
            self.log_in_with(Service::Portal, true, Some(code)).await;
        }
    }

    async fn log_in_with(
        &mut self,
        service: Service,
        asks_for_mfa: bool,
        old_code: Option<TotpCode>,
    ) -> bool {
        let mut url = cas::login_url(BASE_URL, &service_url(service));
        if asks_for_mfa {
            url.push_str(ASK_FOR_MFA);
        }
        let FlowResult { page, has_factor } = self.run_login_flow(url, old_code).await;

        let Some(secret) = self.browser.session_cookie() else {
            self.note_page(Subject::Attempts(self.id), "tries to log in", &page);
            return false;
        };
        let call = self.browser.call();
        let login = self.world.model().next_login();
        let factor = if has_factor { "with" } else { "without" };
        let action = format!("logs in {factor} a code, as login {login}, for {service:?}");
        self.note_page(Subject::Login(login), &action, &page);

        self.world.count("logins");
        let id = self.world.model().log_in(Login {
            user: self.id,
            call: call.clone(),
            has_factor,
        });
        self.sessions.push(Held {
            id,
            secret,
            access_token: String::new(),
        });

        let Page::Granted(ticket) = page else {
            return false;
        };
        if asks_for_mfa && !has_factor {
            let text = format!("login {login} has passed the service's demand for MFA");
            self.world
                .model()
                .violate(Promise::RulesHold, text, Subject::Login(login));
        }
        self.world.model().grant(id, service, &call);
        let ticket = self.keep_proof(id, service, ticket);
        self.validate(ticket).await
    }

    /// Changes the password on the account page, and ends the other sessions.
    pub(super) async fn change_password(&mut self) {
        let subject = Subject::User(self.id);
        let url = format!("{BASE_URL}/account/password");
        let FlowResult { page, has_factor } = self.run_login_flow(url, None).await;
        let Page::PasswordChange(form) = page else {
            return self.note_page(Subject::Attempts(self.id), "opens the password form", &page);
        };
        self.check_account_access(has_factor);

        let new_password = format!("{PASSWORD} {}", clock::elapsed().as_millis());
        let request = form.fill_in(&[
            ("password", &self.password()),
            ("newPassword", &new_password),
            ("confirmedPassword", &new_password),
            ("endSessions", "true"),
        ]);
        let open = self
            .world
            .model()
            .begin_revocation(Scope::User(self.id), clock::elapsed());
        let response = self.browser.send(request).await;

        let is_changed = response.is_some_and(|response| response.location().is_some())
            && self.password() == new_password;
        let outcome = if is_changed { "changed" } else { "failed" };
        self.note(
            subject,
            "changes the password and ends the other sessions",
            outcome,
        );
        self.world
            .model()
            .end_revocation(open, &self.browser.call(), is_changed);
        if is_changed {
            self.world.count("password changes");
        }
    }

    /// Chooses "Sign out everywhere else" on the account page.
    pub(super) async fn sign_out_elsewhere(&mut self) {
        let FlowResult { page, has_factor } = self
            .run_login_flow(format!("{BASE_URL}/account"), None)
            .await;
        let Page::Account(Some(form)) = page else {
            return self.note_page(Subject::Attempts(self.id), "opens the account page", &page);
        };
        self.check_account_access(has_factor);

        let open = self
            .world
            .model()
            .begin_revocation(Scope::User(self.id), clock::elapsed());
        let response = self.browser.send(form.fill_in(&[])).await;

        // A redirect to the login page asks for a second factor first.
        let location = response.as_ref().and_then(|response| response.location());
        let is_done = location.is_some_and(|location| !location.contains("/login"));
        let outcome = if is_done { "done" } else { "failed" };
        self.note(Subject::User(self.id), "signs out everywhere else", outcome);
        self.world
            .model()
            .end_revocation(open, &self.browser.call(), is_done);
        if is_done {
            self.world.count("sign-outs everywhere else");
        }
    }

    fn check_account_access(&self, has_factor: bool) {
        if !has_factor {
            self.note(
                Subject::User(self.id),
                "opens the account page",
                "no code was needed",
            );
            self.world
                .model()
                .open_account_without_factor(self.id, &self.browser.call());
        }
    }

    /// Opens a URL in a new browser, and answers each page of the login once.
    async fn run_login_flow(&mut self, url: String, old_code: Option<TotpCode>) -> FlowResult {
        self.browser.begin(None);
        let mut page = self.browser.navigate(HttpRequest::get(url)).await;

        if let Page::Login(form) = &page {
            let fields = [("username", &*self.name), ("password", &self.password())];
            page = self.browser.navigate(form.fill_in(&fields)).await;
        }

        // A session that follows a prompt has passed it.
        let has_factor = matches!(page, Page::CodePrompt(_) | Page::Enrollment(..));
        page = match page {
            Page::CodePrompt(form) => self.answer_prompt(form, old_code).await,
            Page::Enrollment(form, secret) => self.enroll(&form, &secret).await,
            other => other,
        };

        if let Page::RecoveryCodes(form) = &page {
            page = self.browser.navigate(form.fill_in(&[])).await;
        }
        FlowResult { page, has_factor }
    }

    async fn answer_prompt(&mut self, form: Form, old_code: Option<TotpCode>) -> Page {
        let is_replay = old_code.is_some();
        let index = self.current_app % self.apps.len().max(1);
        let Some(code) = old_code.or_else(|| self.apps.get_mut(index)?.take_code()) else {
            return Page::CodePrompt(form);
        };

        let page = self.submit_code(&form, code).await;
        if matches!(page, Page::CodePrompt(_)) && !is_replay {
            // An enrollment without an answer may have been stored in place of this app's.
            self.current_app = index + 1;
        }
        page
    }

    async fn enroll(&mut self, form: &Form, secret: &str) -> Page {
        let mut app = TotpApp::new(secret);
        let code = app.take_code().expect("a new app has a code");
        let page = self.submit_code(form, code).await;

        // The enrollment may have been stored even if the answer does not say so.
        let call = self.browser.call();
        if matches!(page, Page::RecoveryCodes(_)) {
            self.current_app = 0;
            self.apps.insert(0, app);
            self.enrolled_apps += 1;

            self.note(Subject::User(self.id), "enrolls an app", "stored");
            self.world.count("enrollments");
            self.world.model().enroll(self.id, &call);
        } else {
            self.apps.insert(self.enrolled_apps, app);
        }
        page
    }

    async fn submit_code(&mut self, form: &Form, code: TotpCode) -> Page {
        let page = self
            .browser
            .navigate(form.fill_in(&[("code", &code.digits)]))
            .await;
        self.note_page(
            Subject::Attempts(self.id),
            &format!("sends {}", code.name),
            &page,
        );

        if matches!(page, Page::RecoveryCodes(_)) || self.browser.session_cookie().is_some() {
            self.world.count("TOTP codes accepted");
            self.world
                .model()
                .spend(code.name.clone(), Subject::Attempts(self.id));
            self.last_accepted_code = Some(code);
        }
        page
    }

    fn password(&self) -> String {
        let changed = self.world.cluster.directory.password(&self.name);
        changed.unwrap_or_else(|| PASSWORD.to_owned())
    }
}
