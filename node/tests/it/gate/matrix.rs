//! One test for each rule in `docs/security/rules.md`. Each tries every applicable cell, a pair of
//! login method and output, and lists those that fail.

use std::time::Duration;

use castor_config::types::ConfigDuration;
use castor_sso::factors::bypass_code::BYPASS_CODE_LIFETIME_MS;
use serde_json::json;

use super::fixture::{GateFixture, TestService, merge, proxy_service};
use super::hook::{allow, interrupt_at};
use super::logins::{DirectoryEntry, TestUser};
use super::outputs::{AccessOutcome, PreparedOutput};
use super::pending::{assert_login_form, terms};
use super::reset_fixture::{ResetClient, assert_done};
use super::table::{Login, Output, OutputKind, Rule};
use crate::factors::{enroll_totp, submit_password};
use crate::util::Browser;
use crate::util::operators::AdminCaller;
use crate::util::slapd::PASSWORD;

/// The strings by which the protocols indicate MFA.
pub(super) const MFA_MARKERS: [&str; 3] = ["mfa-", "profile/mfa", "\"mfa\""];

struct RuleResults {
    rule: Rule,
    tried: usize,
    failed: Vec<String>,
}

/// A logged-in user with a credential for each output.
type MatrixRow = (TestUser, Vec<PreparedOutput>);

impl RuleResults {
    fn new(rule: Rule) -> Self {
        Self {
            rule,
            tried: 0,
            failed: Vec::new(),
        }
    }

    fn logins(&self) -> Vec<Login> {
        let logins = Login::ALL.iter().copied();
        logins
            .filter(|login| !self.rule.outputs(*login).is_empty())
            .collect()
    }

    /// Logs in by one method, and gets the credential of each output.
    async fn prepare_row(&self, fixture: &GateFixture, login: Login) -> MatrixRow {
        let mut user = fixture
            .log_in("user", login, &DirectoryEntry::operator())
            .await;
        let mut grants = Vec::new();
        for output in self.rule.outputs(login) {
            let grant = fixture
                .prepare_output(&mut user, output, TestService::Open)
                .await;
            // Otherwise a cell that expects a denial would pass vacuously.
            let is_available =
                grant.credential.is_some() || fixture.redeem(&mut user, &grant).await.is_granted();
            assert!(is_available, "{login:?} does not get {output:?}");
            grants.push(grant);
        }
        (user, grants)
    }

    async fn prepare_rows(&self, fixture: &GateFixture) -> Vec<MatrixRow> {
        let mut rows = Vec::new();
        for login in self.logins() {
            rows.push(self.prepare_row(fixture, login).await);
        }
        rows
    }

    fn record(&mut self, login: Login, output: Output, passes: bool, outcome: &AccessOutcome) {
        self.tried += 1;
        if !passes {
            let outcome: String = format!("{outcome:?}").chars().take(200).collect();
            self.failed
                .push(format!("{login:?} to {output:?}: {outcome}"));
        }
    }

    async fn check_row(
        &mut self,
        fixture: &GateFixture,
        row: &mut MatrixRow,
        passes: impl Fn(Output, &AccessOutcome) -> bool,
    ) {
        let (user, grants) = row;
        for grant in grants {
            let outcome = fixture.redeem(user, grant).await;
            self.record(
                user.login,
                grant.output,
                passes(grant.output, &outcome),
                &outcome,
            );
        }
    }

    #[track_caller]
    fn finish(self) {
        let counts = Login::ALL
            .iter()
            .map(|login| self.rule.outputs(*login).len());
        assert_eq!(self.tried, counts.sum::<usize>());
        let (rule, failed) = (self.rule, self.failed);
        println!("{rule:?}: {} of {} cells fail", failed.len(), self.tried);
        assert!(failed.is_empty(), "{}", failed.join("\n"));
    }
}

fn is_denied(_: Output, outcome: &AccessOutcome) -> bool {
    *outcome == AccessOutcome::Denied
}

#[tokio::test]
async fn rule_01_account_removed_during_login_is_denied() {
    let (fixture, mut results) = (
        GateFixture::start().await,
        RuleResults::new(Rule::AccountCheck),
    );
    for login in results.logins() {
        let mut user = fixture
            .enroll("user", login, &DirectoryEntry::operator())
            .await;
        fixture.begin_login(&mut user).await;
        fixture.slapd.remove(&user.name);
        fixture.finish_login(&mut user).await;
        for output in results.rule.outputs(login) {
            let outcome = fixture
                .try_output(&mut user, output, TestService::Open)
                .await;
            results.record(login, output, outcome == AccessOutcome::Denied, &outcome);
        }
    }
    results.finish();
}

#[tokio::test]
async fn rule_02_reassigned_name_inherits_nothing() {
    let (fixture, mut results) = (GateFixture::start().await, RuleResults::new(Rule::StableId));
    for login in results.logins() {
        let mut row = results.prepare_row(&fixture, login).await;
        let name = &row.0.name;
        fixture.slapd.remove(name);
        fixture
            .slapd
            .add_with(name, &DirectoryEntry::operator().to_ldif());
        let (response, _) = submit_password(
            &mut Browser::new(),
            fixture.node(),
            "/cas/login",
            (name, PASSWORD),
        )
        .await;
        assert!(response.tgc().is_some(), "{response:?}");
        results.check_row(&fixture, &mut row, is_denied).await;
    }
    results.finish();
}

#[tokio::test]
async fn rule_03_rules_see_groups_that_do_not_fit_into_a_session() {
    let (fixture, mut results) = (
        GateFixture::start().await,
        RuleResults::new(Rule::UnknownAttributes),
    );
    let guests = DirectoryEntry::in_groups(&["staff", "guests"]).with_520_groups();
    for login in results.logins() {
        let mut guest = fixture.log_in("guest", login, &guests).await;
        let mut operator = fixture
            .log_in("user", login, &DirectoryEntry::operator().with_520_groups())
            .await;
        for output in results.rule.outputs(login) {
            let refused = fixture
                .try_output(&mut guest, output, TestService::Staff)
                .await;
            let admitted = fixture
                .try_output(&mut operator, output, TestService::Staff)
                .await;
            let passes =
                refused == AccessOutcome::Denied && admitted.is_granted_without(&["castor:"]);
            results.record(login, output, passes, &admitted);
        }
    }
    results.finish();
}

#[tokio::test]
async fn rule_04_directory_outage_neither_grants_nor_revokes() {
    let (mut fixture, mut results) = (GateFixture::start().await, RuleResults::new(Rule::Outage));
    let mut rows = results.prepare_rows(&fixture).await;
    fixture.slapd.stop();
    for row in &mut rows {
        let passes = |output, outcome: &AccessOutcome| match output {
            Output::Offline => *outcome == AccessOutcome::Unavailable,
            _ => outcome.is_granted(),
        };
        results.check_row(&fixture, row, passes).await;
    }
    results.finish();
    fixture.slapd.restart().await;
    let (user, grants) = &mut rows[0];
    let offline = grants
        .iter()
        .find(|grant| grant.output == Output::Offline)
        .unwrap();
    let works_again = async {
        while !fixture.redeem(user, offline).await.is_granted() {
            fixture.wait_ms(100).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), works_again)
        .await
        .unwrap();
}

#[tokio::test]
async fn rule_05_no_output_asserts_expired_mfa() {
    let (fixture, mut results) = (
        GateFixture::start().await,
        RuleResults::new(Rule::FactorAge),
    );
    for login in results.logins() {
        let mut row = results.prepare_row(&fixture, login).await;
        let before = fixture
            .try_output(&mut row.0, Output::Cas, TestService::Mfa)
            .await;
        assert!(
            before.is_granted() && !before.is_granted_without(&MFA_MARKERS),
            "{login:?}: {before:?}"
        );
        let original = fixture.node().sso.config.load().factors.counts_for;
        fixture.configure(|config| {
            config.factors.counts_for = ConfigDuration(Duration::from_millis(200))
        });
        fixture.wait_ms(200).await;
        let passes = |output: Output, outcome: &AccessOutcome| match output.kind() {
            OutputKind::Page => *outcome == AccessOutcome::Denied,
            _ => outcome.is_granted_without(&MFA_MARKERS),
        };
        results.check_row(&fixture, &mut row, passes).await;
        fixture.configure(|config| config.factors.counts_for = original);
    }
    results.finish();
}

#[tokio::test]
async fn rule_06_derived_credential_is_limited_by_its_origin() {
    let (fixture, mut results) = (GateFixture::start().await, RuleResults::new(Rule::Origin));
    let scopes = json!({ "scopes": ["openid", "phone", "offline_access"] });
    for login in results.logins() {
        let mut row = results.prepare_row(&fixture, login).await;
        let handle = &fixture.node().handle;
        let sessions = handle.store().sessions_of(&row.0.name).into_iter();
        let expiries = sessions.map(|key| handle.store().find(&key).unwrap().body.hard_expiry);
        let outlives_bypass_code = login == Login::BypassCode
            && expiries.max().unwrap() > handle.now() + BYPASS_CODE_LIFETIME_MS;
        fixture
            .save_service(&merge(TestService::Open.client(), scopes.clone()))
            .await;
        let passes = |output, outcome: &AccessOutcome| {
            outcome.is_granted_without(&["phone", "email"])
                && !(outlives_bypass_code && output == Output::Offline)
        };
        results.check_row(&fixture, &mut row, passes).await;
        fixture.save_service(&TestService::Open.client()).await;
    }
    results.finish();
}

#[tokio::test]
async fn rule_07_reenabling_service_restores_no_credential() {
    let (fixture, mut results) = (
        GateFixture::start().await,
        RuleResults::new(Rule::Generation),
    );
    for login in results.logins() {
        let mut row = results.prepare_row(&fixture, login).await;
        let services = [TestService::Open.client(), proxy_service()];
        for service in &services {
            match login as u8 % 2 {
                0 => fixture.disable(service).await,
                _ => fixture.delete(service).await,
            }
        }
        for service in &services {
            fixture.save_service(service).await;
        }
        results.check_row(&fixture, &mut row, is_denied).await;
        let fresh = fixture
            .try_output(&mut row.0, Output::Proxy, TestService::Open)
            .await;
        assert!(fresh.is_granted(), "{login:?}");
    }
    results.finish();
}

#[tokio::test]
async fn rule_08_reauthentication_keeps_credentials_valid() {
    let (fixture, mut results) = (
        GateFixture::start().await,
        RuleResults::new(Rule::Reauthentication),
    );
    for login in results.logins() {
        let mut row = results.prepare_row(&fixture, login).await;
        // A TOTP app has only two codes at a time, and the first login has used one.
        for _ in 0..if login == Login::Totp { 1 } else { 2 } {
            fixture.reauthenticate(&mut row.0).await;
        }
        results
            .check_row(&fixture, &mut row, |_, outcome| outcome.is_granted())
            .await;
        let (user, grants) = &mut row;
        user.browser
            .get(&fixture.node().router, "/cas/logout")
            .await;
        for grant in grants
            .iter()
            .filter(|grant| grant.output != Output::Offline)
        {
            let outcome = fixture.redeem(user, grant).await;
            assert_eq!(
                outcome,
                AccessOutcome::Denied,
                "{login:?} to {:?} after the logout",
                grant.output
            );
        }
    }
    results.finish();
}

#[tokio::test]
async fn rule_09_help_desk_cannot_act_on_administrator() {
    let (fixture, mut results) = (GateFixture::start().await, RuleResults::new(Rule::Roles));
    for login in results.logins() {
        let entry = match login {
            Login::Oidc => DirectoryEntry::in_groups(&[]),
            _ => DirectoryEntry::operator().with_520_groups(),
        };
        let mut user = fixture.enroll("user", login, &entry).await;
        user.claims = json!({ "groups": ["admins"] });
        fixture.begin_login(&mut user).await;
        fixture.finish_login(&mut user).await;
        let outcome = fixture
            .try_output(&mut user, Output::Console, TestService::Open)
            .await;
        // A later session without the role must not make the user look unprivileged.
        user.browser
            .get(&fixture.node().router, "/cas/logout")
            .await;
        submit_password(
            &mut Browser::new(),
            fixture.node(),
            "/cas/login",
            (&user.name, PASSWORD),
        )
        .await;
        let (_, refusal) = fixture
            .issue_bypass_code(AdminCaller::HelpDesk, &user.name)
            .await;
        let passes = outcome.is_granted() && refusal.contains("an administrator has to do this");
        results.record(login, Output::Console, passes, &outcome);
    }
    results.finish();
}

#[tokio::test]
async fn rule_10_password_session_loses_page_access_after_enrollment() {
    let (fixture, mut results) = (
        GateFixture::start().await,
        RuleResults::new(Rule::PasswordAlone),
    );
    for mut row in results.prepare_rows(&fixture).await {
        enroll_totp(fixture.node(), &row.0.name, "Phone").await;
        results.check_row(&fixture, &mut row, is_denied).await;
    }
    results.finish();
}

#[tokio::test]
async fn rule_11_unverified_mail_address_is_not_released() {
    let (fixture, mut results) = (
        GateFixture::start().await,
        RuleResults::new(Rule::UnverifiedMail),
    );
    let entry = DirectoryEntry {
        mail: None,
        ..DirectoryEntry::operator()
    };
    for login in results.logins() {
        let mut user = fixture.enroll("user", login, &entry).await;
        user.claims = json!({ "email": "unverified@example.org", "xms_edov": false });
        fixture.finish_login(&mut user).await;
        for output in results.rule.outputs(login) {
            let outcome = fixture
                .try_output(&mut user, output, TestService::Open)
                .await;
            results.record(
                login,
                output,
                outcome.is_granted_without(&["unverified@"]),
                &outcome,
            );
        }
    }
    results.finish();
}

#[tokio::test]
async fn rule_12_grants_consents_revocations_and_refusals_are_audited() {
    let (fixture, mut results) = (GateFixture::start().await, RuleResults::new(Rule::Audit));
    for login in results.logins() {
        let mut user = fixture
            .log_in("user", login, &DirectoryEntry::operator())
            .await;
        for output in results.rule.outputs(login) {
            let action = match output.kind() {
                OutputKind::ServiceTicket | OutputKind::Page => "SERVICE_TICKET_VALIDATED",
                OutputKind::ProxyTicket => "PROXY_TICKET_CREATED",
                OutputKind::Assertion => "SAML2_RESPONSE_CREATED",
                OutputKind::Code if output == Output::Device => "CONSENT_GIVEN",
                OutputKind::Code
                | OutputKind::RefreshToken
                | OutputKind::AccessToken
                | OutputKind::ClientToken => "OAUTH2_ACCESS_TOKEN_RESPONSE_CREATED",
            };
            let before = fixture.count_events(action);
            let prepared = fixture
                .prepare_output(&mut user, output, TestService::Open)
                .await;
            let outcome = fixture.redeem(&mut user, &prepared).await;
            let mut passes = outcome.is_granted() && fixture.count_events(action) > before;
            if matches!(
                output.kind(),
                OutputKind::RefreshToken | OutputKind::AccessToken | OutputKind::ClientToken
            ) {
                let token = [("token", prepared.credential.as_deref().unwrap())];
                let before = fixture.count_events("\"action\"");
                fixture
                    .post_as(TestService::Open.name(), "/cas/oidc/revoke", &token)
                    .await;
                passes &= fixture.redeem(&mut user, &prepared).await == AccessOutcome::Denied;
                passes &= fixture.count_events("\"action\"") >= before + 2;
            }
            results.record(login, output, passes, &outcome);
        }
    }
    results.finish();
}

#[tokio::test]
async fn rule_13_hook_denial_blocks_every_output() {
    let ((fixture, hook), mut results) = (
        GateFixture::start_with_hook().await,
        RuleResults::new(Rule::Hook),
    );
    for login in results.logins() {
        hook.set_response(allow());
        let mut user = fixture
            .enroll("user", login, &DirectoryEntry::operator())
            .await;
        hook.set_response(json!({ "result": "deny" }));
        let calls = hook.requests().len();
        fixture.begin_login(&mut user).await;
        fixture.finish_login(&mut user).await;
        for output in results.rule.outputs(login) {
            let outcome = fixture
                .try_output(&mut user, output, TestService::Open)
                .await;
            results.record(login, output, outcome == AccessOutcome::Denied, &outcome);
        }
        assert!(hook.requests().len() > calls, "{login:?}");
    }
    results.finish();
}

#[tokio::test]
async fn rule_14_ending_sessions_cancels_pending_login() {
    let ((fixture, hook), mut results) = (
        GateFixture::start_with_hook().await,
        RuleResults::new(Rule::PendingLogin),
    );
    for login in results.logins() {
        hook.set_response(allow());
        let mut user = fixture
            .enroll("user", login, &DirectoryEntry::operator())
            .await;
        interrupt_at(&hook, "login", terms());
        fixture.begin_login(&mut user).await;
        fixture.finish_login(&mut user).await;
        fixture.end_sessions(&format!("user={}", user.name)).await;
        fixture.send_form(&mut user, "interrupt", &[]).await;
        assert_login_form(&user);
        for output in results.rule.outputs(login) {
            let outcome = fixture
                .try_output(&mut user, output, TestService::Open)
                .await;
            results.record(login, output, outcome == AccessOutcome::Denied, &outcome);
        }
    }
    results.finish();
}

#[tokio::test]
async fn rule_15_password_change_ends_other_sessions_on_request() {
    let (fixture, _) = ResetClient::start_with_gate().await;
    let mut results = RuleResults::new(Rule::PasswordChange);
    for login in results.logins() {
        let mut row = results.prepare_row(&fixture, login).await;
        fixture.change_password_elsewhere(&mut row.0).await;
        results.check_row(&fixture, &mut row, is_denied).await;
    }
    results.finish();
}

#[tokio::test]
async fn rule_16_password_reset_needs_factor_and_ends_everything() {
    let (fixture, client) = ResetClient::start_with_gate().await;
    let mut results = RuleResults::new(Rule::PasswordReset);
    for login in results.logins() {
        let mut row = results.prepare_row(&fixture, login).await;
        let user = &mut row.0;
        let factors = &fixture.node().sso.factors;
        let name = castor_user::UserName::from_stored(user.name.as_str());
        let enrolled = factors.load_record(&name).unwrap().factors();
        // Neither the session nor the trust of this browser waives the factor.
        let link = client.request_link(&user.name).await;
        let prompt = client.open(&mut user.browser, &link).await;
        let prompt = client.set_password(&mut user.browser, &prompt).await;
        assert!(
            prompt.body.contains("You need your second factor"),
            "{login:?}: {prompt:?}"
        );

        let form = client.present_factor(&fixture, user, &prompt).await;
        assert_done(&client.set_password(&mut user.browser, &form).await);

        let record = factors.load_from_quorum(&name).await.unwrap();
        assert!(
            record.browsers.is_empty() && record.factors() == enrolled,
            "{login:?}"
        );
        results.check_row(&fixture, &mut row, is_denied).await;
    }
    results.finish();
}
