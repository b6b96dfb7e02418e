//! One test for each rule. It tries every cell that applies, and lists those that fail.

use std::time::Duration;

use castor_config::types::Period;
use castor_sso::factors::day_pass::DAY_MS;
use serde_json::json;

use super::hook::{allow, interrupt_at};
use super::logins::{Entry, User};
use super::outputs::{Held, Outcome};
use super::pending::{assert_login_form, terms};
use super::table::{Kind, Login, Output, Rule};
use super::world::{Service, World, merge, proxy_service};
use crate::factors::{give_app, with_password};
use crate::util::Browser;
use crate::util::operators::Who;
use crate::util::slapd::PASSWORD;

/// How each protocol says that a second factor was verified.
pub(super) const MFA: [&str; 3] = ["mfa-", "profile/mfa", "\"mfa\""];

/// The results of one rule.
struct Cells {
    rule: Rule,
    tried: usize,
    failed: Vec<String>,
}

/// A user who has logged in, and the credentials of the outputs.
type Row = (User, Vec<Held>);

impl Cells {
    fn of(rule: Rule) -> Self {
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
    async fn row(&self, world: &World, login: Login) -> Row {
        let mut user = world.log_in("user", login, &Entry::operator()).await;
        let mut all = Vec::new();
        for output in self.rule.outputs(login) {
            let held = world.hold(&mut user, output, Service::Open).await;
            // Otherwise a cell that expects a refusal would pass for no reason.
            let is_held =
                held.credential.is_some() || world.redeem(&mut user, &held).await.is_granted();
            assert!(is_held, "{login:?} does not get {output:?}");
            all.push(held);
        }
        (user, all)
    }

    async fn rows(&self, world: &World) -> Vec<Row> {
        let mut rows = Vec::new();
        for login in self.logins() {
            rows.push(self.row(world, login).await);
        }
        rows
    }

    fn record(&mut self, login: Login, output: Output, holds: bool, outcome: &Outcome) {
        self.tried += 1;
        if !holds {
            let outcome: String = format!("{outcome:?}").chars().take(200).collect();
            self.failed
                .push(format!("{login:?} to {output:?}: {outcome}"));
        }
    }

    async fn expect(
        &mut self,
        world: &World,
        row: &mut Row,
        holds: impl Fn(Output, &Outcome) -> bool,
    ) {
        let (user, all) = row;
        for held in all {
            let outcome = world.redeem(user, held).await;
            self.record(
                user.login,
                held.output,
                holds(held.output, &outcome),
                &outcome,
            );
        }
    }

    #[track_caller]
    fn finish(self) {
        let cells = Login::ALL
            .iter()
            .map(|login| self.rule.outputs(*login).len());
        assert_eq!(self.tried, cells.sum::<usize>());
        let (rule, failed) = (self.rule, self.failed);
        println!("{rule:?}: {} of {} cells fail", failed.len(), self.tried);
        assert!(failed.is_empty(), "{}", failed.join("\n"));
    }
}

fn is_denied(_: Output, outcome: &Outcome) -> bool {
    *outcome == Outcome::Denied
}

#[tokio::test]
async fn rule_01_an_account_that_is_removed_during_the_login_gets_nothing() {
    let (world, mut cells) = (World::start().await, Cells::of(Rule::AccountCheck));
    for login in cells.logins() {
        let mut user = world.enrol("user", login, &Entry::operator()).await;
        world.begin_login(&mut user).await;
        world.slapd.remove(&user.name);
        world.finish_login(&mut user).await;
        for output in cells.rule.outputs(login) {
            let outcome = world.try_output(&mut user, output, Service::Open).await;
            cells.record(login, output, outcome == Outcome::Denied, &outcome);
        }
    }
    cells.finish();
}

#[tokio::test]
async fn rule_02_nothing_passes_to_the_next_owner_of_a_name() {
    let (world, mut cells) = (World::start().await, Cells::of(Rule::StableId));
    for login in cells.logins() {
        let mut row = cells.row(&world, login).await;
        let name = &row.0.name;
        world.slapd.remove(name);
        world.slapd.add_with(name, &Entry::operator().to_ldif());
        let (answer, _) = with_password(
            &mut Browser::new(),
            world.node(),
            "/cas/login",
            (name, PASSWORD),
        )
        .await;
        assert!(answer.tgc().is_some(), "{answer:?}");
        cells.expect(&world, &mut row, is_denied).await;
    }
    cells.finish();
}

#[tokio::test]
async fn rule_03_rules_see_groups_that_do_not_fit_into_a_session() {
    let (world, mut cells) = (World::start().await, Cells::of(Rule::UnknownAttributes));
    let guests = Entry::in_groups(&["staff", "guests"]).with_520_groups();
    for login in cells.logins() {
        let mut guest = world.log_in("guest", login, &guests).await;
        let mut operator = world
            .log_in("user", login, &Entry::operator().with_520_groups())
            .await;
        for output in cells.rule.outputs(login) {
            let refused = world.try_output(&mut guest, output, Service::Staff).await;
            let admitted = world
                .try_output(&mut operator, output, Service::Staff)
                .await;
            let holds = refused == Outcome::Denied && admitted.lacks(&["castor:"]);
            cells.record(login, output, holds, &admitted);
        }
    }
    cells.finish();
}

#[tokio::test]
async fn rule_04_an_outage_of_the_directory_grants_nothing_and_ends_nothing() {
    let (mut world, mut cells) = (World::start().await, Cells::of(Rule::Outage));
    let mut rows = cells.rows(&world).await;
    world.slapd.stop();
    for row in &mut rows {
        let holds = |output, outcome: &Outcome| match output {
            Output::Offline => *outcome == Outcome::Unavailable,
            _ => outcome.is_granted(),
        };
        cells.expect(&world, row, holds).await;
    }
    cells.finish();
    world.slapd.restart().await;
    let (user, all) = &mut rows[0];
    let offline = all
        .iter()
        .find(|held| held.output == Output::Offline)
        .unwrap();
    let works_again = async {
        while !world.redeem(user, offline).await.is_granted() {
            world.let_pass(100).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), works_again)
        .await
        .unwrap();
}

#[tokio::test]
async fn rule_05_no_output_claims_a_factor_that_is_too_old() {
    let (world, mut cells) = (World::start().await, Cells::of(Rule::FactorAge));
    for login in cells.logins() {
        let mut row = cells.row(&world, login).await;
        let before = world
            .try_output(&mut row.0, Output::Cas, Service::Mfa)
            .await;
        assert!(
            before.is_granted() && !before.lacks(&MFA),
            "{login:?}: {before:?}"
        );
        let usual = world.node().sso.config.load().factors.counts_for;
        world.configure(|config| config.factors.counts_for = Period(Duration::from_millis(200)));
        world.let_pass(200).await;
        let holds = |output: Output, outcome: &Outcome| match output.kind() {
            Kind::Page => *outcome == Outcome::Denied,
            _ => outcome.lacks(&MFA),
        };
        cells.expect(&world, &mut row, holds).await;
        world.configure(|config| config.factors.counts_for = usual);
    }
    cells.finish();
}

#[tokio::test]
async fn rule_06_nothing_outlasts_or_exceeds_its_origin() {
    let (world, mut cells) = (World::start().await, Cells::of(Rule::Origin));
    let scopes = json!({ "scopes": ["openid", "phone", "offline_access"] });
    for login in cells.logins() {
        let mut row = cells.row(&world, login).await;
        let handle = &world.node().handle;
        let sessions = handle.store().sessions_of(&row.0.name).into_iter();
        let ends = sessions.map(|key| handle.store().find(&key).unwrap().body.hard_expiry);
        let outlasts = login == Login::BypassCode && ends.max().unwrap() > handle.now() + DAY_MS;
        world
            .put(&merge(Service::Open.client(), scopes.clone()))
            .await;
        let holds = |output, outcome: &Outcome| {
            outcome.lacks(&["phone", "email"]) && !(outlasts && output == Output::Offline)
        };
        cells.expect(&world, &mut row, holds).await;
        world.put(&Service::Open.client()).await;
    }
    cells.finish();
}

#[tokio::test]
async fn rule_07_enabling_a_service_again_revives_nothing() {
    let (world, mut cells) = (World::start().await, Cells::of(Rule::Generation));
    for login in cells.logins() {
        let mut row = cells.row(&world, login).await;
        let services = [Service::Open.client(), proxy_service()];
        for service in &services {
            match login as u8 % 2 {
                0 => world.disable(service).await,
                _ => world.delete(service).await,
            }
        }
        for service in &services {
            world.put(service).await;
        }
        cells.expect(&world, &mut row, is_denied).await;
        let anew = world
            .try_output(&mut row.0, Output::Proxy, Service::Open)
            .await;
        assert!(anew.is_granted(), "{login:?}");
    }
    cells.finish();
}

#[tokio::test]
async fn rule_08_logging_in_again_takes_nothing_away() {
    let (world, mut cells) = (World::start().await, Cells::of(Rule::Reauthentication));
    for login in cells.logins() {
        let mut row = cells.row(&world, login).await;
        // A TOTP app has only two codes at a time, and the first login has used one.
        for _ in 0..if login == Login::Totp { 1 } else { 2 } {
            world.log_in_again(&mut row.0).await;
        }
        cells
            .expect(&world, &mut row, |_, outcome| outcome.is_granted())
            .await;
        let (user, all) = &mut row;
        user.browser.get(&world.node().router, "/cas/logout").await;
        for held in all.iter().filter(|held| held.output != Output::Offline) {
            let outcome = world.redeem(user, held).await;
            assert_eq!(
                outcome,
                Outcome::Denied,
                "{login:?} to {:?} after the logout",
                held.output
            );
        }
    }
    cells.finish();
}

#[tokio::test]
async fn rule_09_the_help_desk_cannot_act_on_an_administrator() {
    let (world, mut cells) = (World::start().await, Cells::of(Rule::Roles));
    for login in cells.logins() {
        let entry = match login {
            Login::Oidc => Entry::in_groups(&[]),
            _ => Entry::operator().with_520_groups(),
        };
        let mut user = world.enrol("user", login, &entry).await;
        user.claims = json!({ "groups": ["admins"] });
        world.begin_login(&mut user).await;
        world.finish_login(&mut user).await;
        let outcome = world
            .try_output(&mut user, Output::Console, Service::Open)
            .await;
        // A session without the role must not hide it.
        user.browser.get(&world.node().router, "/cas/logout").await;
        with_password(
            &mut Browser::new(),
            world.node(),
            "/cas/login",
            (&user.name, PASSWORD),
        )
        .await;
        let (_, refusal) = world.issue_bypass_code(Who::HelpDesk, &user.name).await;
        let holds = outcome.is_granted() && refusal.contains("an administrator has to do this");
        cells.record(login, Output::Console, holds, &outcome);
    }
    cells.finish();
}

#[tokio::test]
async fn rule_10_an_open_page_closes_when_the_user_gets_a_second_factor() {
    let (world, mut cells) = (World::start().await, Cells::of(Rule::PasswordAlone));
    for mut row in cells.rows(&world).await {
        give_app(world.node(), &row.0.name, "Phone").await;
        cells.expect(&world, &mut row, is_denied).await;
    }
    cells.finish();
}

#[tokio::test]
async fn rule_11_an_unverified_mail_address_is_not_released() {
    let (world, mut cells) = (World::start().await, Cells::of(Rule::UnverifiedMail));
    let entry = Entry {
        mail: None,
        ..Entry::operator()
    };
    for login in cells.logins() {
        let mut user = world.enrol("user", login, &entry).await;
        user.claims = json!({ "email": "unverified@example.org", "xms_edov": false });
        world.finish_login(&mut user).await;
        for output in cells.rule.outputs(login) {
            let outcome = world.try_output(&mut user, output, Service::Open).await;
            cells.record(login, output, outcome.lacks(&["unverified@"]), &outcome);
        }
    }
    cells.finish();
}

#[tokio::test]
async fn rule_12_grants_consents_revocations_and_refusals_are_audited() {
    let (world, mut cells) = (World::start().await, Cells::of(Rule::Audit));
    for login in cells.logins() {
        let mut user = world.log_in("user", login, &Entry::operator()).await;
        for output in cells.rule.outputs(login) {
            let grant = match output.kind() {
                Kind::ServiceTicket | Kind::Page => "SERVICE_TICKET_VALIDATED",
                Kind::ProxyTicket => "PROXY_TICKET_CREATED",
                Kind::Assertion => "SAML2_RESPONSE_CREATED",
                Kind::Code if output == Output::Device => "CONSENT_GIVEN",
                Kind::Code | Kind::RefreshToken | Kind::AccessToken | Kind::ClientToken => {
                    "OAUTH2_ACCESS_TOKEN_RESPONSE_CREATED"
                }
            };
            let before = world.count_events(grant);
            let held = world.hold(&mut user, output, Service::Open).await;
            let outcome = world.redeem(&mut user, &held).await;
            let mut holds = outcome.is_granted() && world.count_events(grant) > before;
            if matches!(
                output.kind(),
                Kind::RefreshToken | Kind::AccessToken | Kind::ClientToken
            ) {
                let token = [("token", held.credential.as_deref().unwrap())];
                let before = world.count_events("\"action\"");
                world
                    .post_as(Service::Open.name(), "/cas/oidc/revoke", &token)
                    .await;
                holds &= world.redeem(&mut user, &held).await == Outcome::Denied;
                holds &= world.count_events("\"action\"") >= before + 2;
            }
            cells.record(login, output, holds, &outcome);
        }
    }
    cells.finish();
}

#[tokio::test]
async fn rule_13_a_login_that_the_hook_denies_gets_nothing() {
    let ((world, hook), mut cells) = (World::start_with_hook().await, Cells::of(Rule::Hook));
    for login in cells.logins() {
        hook.answers(allow());
        let mut user = world.enrol("user", login, &Entry::operator()).await;
        hook.answers(json!({ "result": "deny" }));
        let calls = hook.requests().len();
        world.begin_login(&mut user).await;
        world.finish_login(&mut user).await;
        for output in cells.rule.outputs(login) {
            let outcome = world.try_output(&mut user, output, Service::Open).await;
            cells.record(login, output, outcome == Outcome::Denied, &outcome);
        }
        assert!(hook.requests().len() > calls, "{login:?}");
    }
    cells.finish();
}

#[tokio::test]
async fn rule_14_a_pending_login_ends_with_the_sessions_of_its_user() {
    let ((world, hook), mut cells) = (
        World::start_with_hook().await,
        Cells::of(Rule::PendingLogin),
    );
    for login in cells.logins() {
        hook.answers(allow());
        let mut user = world.enrol("user", login, &Entry::operator()).await;
        interrupt_at(&hook, "login", terms());
        world.begin_login(&mut user).await;
        world.finish_login(&mut user).await;
        world.end_sessions(&format!("user={}", user.name)).await;
        world.send_form(&mut user, "interrupt", &[]).await;
        assert_login_form(&user);
        for output in cells.rule.outputs(login) {
            let outcome = world.try_output(&mut user, output, Service::Open).await;
            cells.record(login, output, outcome == Outcome::Denied, &outcome);
        }
    }
    cells.finish();
}
