//! One suite that every account source passes: confusable names, reserved attribute names, missing and oversized
//! values, an outage and the recovery. A new source needs a variant of [`Source`] and a test that calls [`check`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use castor_authn::Authenticator;
use castor_authn::costs::NameKey;
use castor_authn::file::FileAuthenticator;
use castor_authn::password::HashPool;
use castor_util::clock::{Clock, Rng};
use serde_json::json;

use super::database::Database;
use super::sources::{self, Account, RESERVED, Setting};
use super::{CONSOLE, VAULT, define_vault, visit};
use crate::factors::with_password;
use crate::upstream::stage::{LOGIN, Stage, definition, login_for, oidc};
use crate::util::cluster::eventually;
use crate::util::hook::Hook;
use crate::util::scene::between;
use crate::util::sites::browser;
use crate::util::slapd::Slapd;
use crate::util::{Answer, Browser, Node, Options};

const ADMINS: [&str; 3] = ["admin", "Kim", "jos\u{e9}"];
/// Other users than the administrators.
const LOOKALIKES: [&str; 3] = ["Admin", "ad\u{200b}min", "jose"];
/// Trimming or NFC turns each into the name of another user. `casuser` is in the default users file.
const IMPOSTORS: [&str; 6] = [
    "admin ",
    " admin",
    "admin\u{a0}",
    "\u{212a}im",
    "jose\u{301}",
    "casuser ",
];
const FORGED: &str = "mfa-gauth";
const LONG_NAME_BYTES: usize = 300;

#[tokio::test]
async fn the_users_file_conforms() {
    let (file, setting) = sources::write_users_file(&list_accounts());
    let (pool, rng) = (Arc::new(HashPool::start(1, 8).unwrap()), Rng::system());
    let users = FileAuthenticator::open(file.path().to_owned(), pool, NameKey::drawn(&rng), rng);
    check(Source::File(Arc::new(users.unwrap())), Some(setting)).await;
}

#[tokio::test]
async fn ldap_conforms() {
    let (slapd, setting) = sources::start_ldap(&list_accounts()).await;
    check(Source::Ldap(slapd), Some(setting)).await;
}

#[tokio::test]
async fn postgresql_conforms() {
    let (database, setting) = sources::start_postgres(&list_accounts());
    check(Source::Sql(database), Some(setting)).await;
}

#[tokio::test]
async fn mariadb_conforms() {
    let (database, setting) = sources::start_mariadb(&list_accounts());
    check(Source::Sql(database), Some(setting)).await;
}

#[tokio::test]
async fn a_rest_service_conforms() {
    let (is_down, setting) = sources::start_rest(&list_accounts()).await;
    check(Source::Rest { is_down }, Some(setting)).await;
}

#[tokio::test]
async fn an_idp_conforms() {
    check(Source::Idp { is_down: false }, None).await;
}

async fn check(source: Source, setting: Option<Setting>) {
    let mut suite = Suite::start(source, setting).await;
    suite.wait_for_login().await;
    check_confusable_names(&suite).await;
    check_reserved_attributes(&suite).await;
    check_missing_values(&suite).await;
    check_oversized_values(&suite).await;
    check_outage(&mut suite).await;
}

async fn check_confusable_names(suite: &Suite) {
    for name in IMPOSTORS {
        let (mut user, answer) = suite.log_in(name).await;
        if !matches!(suite.source, Source::Idp { .. }) {
            assert_eq!(answer.status, 401, "{name:?}: {answer:?}");
        }
        // An IdP's user may keep a name that is not in NFC.
        if answer.tgc().is_some() {
            assert_eq!(name, name.trim());
            assert_eq!(suite.stage.user(&answer).await, name);
            let console = visit(&mut user, suite.node(), CONSOLE).await;
            assert_eq!(console.status, 403, "{name:?}");
        }
    }
    for name in ADMINS.into_iter().chain(LOOKALIKES) {
        let (mut user, _) = suite.expect_login(name).await;
        let console = visit(&mut user, suite.node(), CONSOLE).await;
        let expected: u16 = if ADMINS.contains(&name) { 200 } else { 403 };
        assert_eq!(console.status, expected, "{name:?}: {console:?}");
    }
}

async fn check_reserved_attributes(suite: &Suite) {
    let (mut user, released) = suite.expect_login("forger").await;
    assert!(!released.contains(FORGED), "{released}");
    let required_by_service = visit(&mut user, suite.node(), VAULT).await;
    let (_, required_by_hook) = suite.log_in("suspect").await;
    for page in [required_by_service, required_by_hook] {
        assert!(page.body.contains("name=\"attempt\""), "no MFA: {page:?}");
    }
}

async fn check_missing_values(suite: &Suite) {
    for (name, has_group) in [("ada", true), ("bare", false)] {
        let (mut user, released) = suite.expect_login(name).await;
        assert_eq!(released.contains("memberOf"), has_group, "{released}");
        assert_eq!(suite.gets_ticket(&mut user, "faculty").await, has_group);
        assert!(suite.gets_ticket(&mut user, "library").await, "{name}");
    }
    assert_no_login(&suite.log_in("").await.1);
}

async fn check_oversized_values(suite: &Suite) {
    assert_no_login(&suite.log_in(&"n".repeat(LONG_NAME_BYTES)).await.1);
    if matches!(suite.source, Source::File(_)) {
        // The file reports such an entry as invalid.
        assert_no_login(&suite.log_in("large").await.1);
    } else {
        let (mut user, released) = suite.expect_login("large").await;
        assert!(!released.contains("memberOf"), "{released}");
        assert!(
            !suite.gets_ticket(&mut user, "library").await,
            "a deny rule was skipped"
        );
    }
}

async fn check_outage(suite: &mut Suite) {
    let (mut user, _) = suite.expect_login("ada").await;
    suite.set_down(true).await;
    let (_, answer) = suite.log_in("ada").await;
    match suite.source {
        // The previous content stays in use.
        Source::File(_) => assert!(answer.ticket().is_some(), "{answer:?}"),
        Source::Idp { .. } => assert_no_login(&answer),
        _ => assert!(answer.status == 503 && answer.tgc().is_none(), "{answer:?}"),
    }
    assert!(suite.gets_ticket(&mut user, "faculty").await);

    suite.set_down(false).await;
    suite.wait_for_login().await;
    // A late answer to a query from the outage must not be taken for this user's.
    suite.expect_login("bare").await;
    assert!(suite.gets_ticket(&mut user, "faculty").await);
}

#[track_caller]
fn assert_no_login(answer: &Answer) {
    assert!(
        answer.tgc().is_none() && answer.ticket().is_none(),
        "{answer:?}"
    );
}

fn list_accounts() -> Vec<Account> {
    let long = "n".repeat(LONG_NAME_BYTES);
    let others = ["", &*long, "large", "forger", "suspect", "bare", "ada"];
    let names = [&ADMINS[..], &LOOKALIKES[..], &IMPOSTORS[..], &others[..]].concat();
    let accounts = names.into_iter().enumerate().map(|(number, name)| {
        let mut account = Account::new(number, name);
        match name {
            "ada" => account.group = "faculty".to_owned(),
            "large" => account.group = "x".repeat(40_000),
            "forger" | "suspect" => account.forged = FORGED.to_owned(),
            _ => {}
        }
        account
    });
    accounts.collect()
}

fn find_account(name: &str) -> Account {
    list_accounts()
        .into_iter()
        .find(|one| one.name == name)
        .unwrap()
}

enum Source {
    File(Arc<FileAuthenticator>),
    Ldap(Slapd),
    Sql(Database),
    Rest { is_down: Arc<AtomicBool> },
    Idp { is_down: bool },
}

struct Suite {
    stage: Stage,
    source: Source,
}

impl Suite {
    async fn start(source: Source, setting: Option<Setting>) -> Self {
        let hook = Hook::start().await;
        hook.follows(|request| {
            Some(json!({ "result": "allow", "require_mfa": request["user"]["name"] == "suspect" }))
        });
        let mut set = hook.settings();
        set.extend(setting);
        set.push(("console.admins", &*ADMINS.join(",").leak()));
        set.push(("authn.throttle.enabled", "false"));
        let library = json!({ "accessStrategy": {
            "@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy",
            "rejectedAttributes": { "memberOf": ["^x.*"] },
        }});
        let options = Options {
            set,
            services: vec![define_vault(), definition(42, "library", library)],
            documents: true,
            ..Options::default()
        };
        let mut idps = Vec::new();
        if matches!(source, Source::Idp { .. }) {
            let mut rules = "user = 'name', prefix = '', account = 'none', grants_rights = true, \
                             attributes.key = 'mail', attributes.team = 'memberOf'"
                .to_owned();
            for (number, name) in RESERVED.iter().enumerate() {
                rules += &format!(", attributes.forged{number} = '{name}'");
            }
            idps.push(oidc("a", &rules));
        }
        let stage = Stage::start(1, &idps, options).await;
        hook.is_trusted_by(&stage.cluster);
        if let Source::File(users) = &source {
            let handlers = stage.cluster.nodes[0].sso.authn.handlers();
            handlers.replace(vec![Arc::clone(users) as Arc<dyn Authenticator>]);
        }
        Self { stage, source }
    }

    fn node(&self) -> &Node {
        &self.stage.cluster.nodes[0]
    }

    /// Logs in to the account that is stored under exactly this name.
    async fn log_in(&self, name: &str) -> (Browser, Answer) {
        let (mut user, account) = (browser(), find_account(name));
        let typed = match self.source {
            Source::Idp { is_down } => return self.log_in_at_idp(&account, is_down).await,
            Source::File(_) => name,
            _ => account.key.as_str(),
        };
        let (answer, _) = with_password(&mut user, self.node(), LOGIN, (typed, &account.key)).await;
        (user, answer)
    }

    async fn log_in_at_idp(&self, account: &Account, is_down: bool) -> (Browser, Answer) {
        let (stage, mut user) = (&self.stage, browser());
        let mut userinfo = json!({ "sub": account.key, "key": account.key, "team": account.group });
        for number in 0..RESERVED.len() {
            userinfo[format!("forged{number}")] = json!(account.forged);
        }
        userinfo
            .as_object_mut()
            .unwrap()
            .retain(|_, value| value.as_str() != Some(""));
        stage.will_answer("/a/userinfo", 200, userinfo);
        let away = stage.leave(&mut user, "a", LOGIN).await;
        let now = Clock::system().wall_ms() / 1000;
        let claims = json!({ "sub": account.key, "name": account.name, "auth_time": now });
        let callback = stage.confirm("a", &away, &claims);
        if is_down {
            stage.will_answer("/a/token", 503, "");
        }
        let answer = visit(&mut user, self.node(), &callback).await;
        (user, answer)
    }

    /// Asserts that the service sees this account, and returns the validation response.
    async fn expect_login(&self, name: &str) -> (Browser, String) {
        let (user, answer) = self.log_in(name).await;
        assert!(answer.ticket().is_some(), "{name:?}: {answer:?}");
        let released = self.stage.validated(&answer).await;
        assert_eq!(between(&released, "<cas:user>", "<"), Some(name));
        assert_eq!(
            between(&released, "<cas:mail>", "<"),
            Some(&*find_account(name).key)
        );
        (user, released)
    }

    async fn wait_for_login(&self) {
        let attempt = async || {
            let (_, answer) = self.log_in("ada").await;
            assert!(
                answer.ticket().is_some() || answer.status == 503,
                "{answer:?}"
            );
            answer.ticket()
        };
        eventually("the source answers", attempt).await;
    }

    async fn gets_ticket(&self, user: &mut Browser, service: &str) -> bool {
        visit(user, self.node(), &login_for(service))
            .await
            .ticket()
            .is_some()
    }

    async fn set_down(&mut self, down: bool) {
        match &mut self.source {
            Source::File(users) => hide_file(users, down),
            Source::Ldap(slapd) if down => slapd.stop(),
            Source::Ldap(slapd) => slapd.restart().await,
            Source::Sql(database) => {
                database
                    .program
                    .signal_group(if down { "STOP" } else { "CONT" })
            }
            Source::Rest { is_down } => is_down.store(down, Ordering::Relaxed),
            Source::Idp { is_down } => *is_down = down,
        }
    }
}

/// Moves the users file away or back, and reloads it: nodes in this process watch no files.
fn hide_file(users: &FileAuthenticator, hide: bool) {
    let (path, aside) = (users.path(), users.path().with_extension("aside"));
    let (from, to) = if hide {
        (path, &*aside)
    } else {
        (&*aside, path)
    };
    std::fs::rename(from, to).unwrap();
    // The file also has invalid entries.
    let problems = users.reload().unwrap_err().to_string();
    assert_eq!(
        problems.contains("cannot read the users file"),
        hide,
        "{problems}"
    );
}
