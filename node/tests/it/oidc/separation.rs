//! Two accounts never share a session, factor, consent, token or role, however similar their names are.
//!
//! Each run covers every kind of difference for every pair of sources. The variable `SEED` chooses the names.

use castor_factors::totp::{STEP_SECONDS, TotpSecret};
use castor_util::clock::{Clock, Rng};
use serde_json::{Value, json};

use super::fixture::{
    NOTES, OidcFixture, assert_oauth_error, authorize_url, expect_success, json_str,
    redirect_params,
};
use crate::accounts::sources::{TestAccount, start_rest, write_users_file};
use crate::accounts::{CONSOLE, VAULT_LOGIN, follow_redirects, vault_definition};
use crate::factors::{submit_code, submit_password};
use crate::util::cas_fixture::{between, encode};
use crate::util::operators::AdminCaller;
use crate::util::sites::{browser, follow, hidden_field};
use crate::util::{Browser, ClusterOptions, TestNode, TestResponse};

const PORTAL: &str = "/cas/login?service=https://portal.example.edu/";
const ACCOUNT: &str = "/cas/account";
const OTHER_OWNER_MESSAGE: &str = "The help desk has to make sure who you are";
const NEW_SECRET: &str = "<code class=\"secret\">";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SourceKind {
    File,
    Rest,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NameDifference {
    Case,
    Invisible,
    Homoglyph,
    Decomposed,
    Kelvin,
    Padding,
}

#[derive(Debug)]
struct SourcedAccount {
    source: SourceKind,
    account: TestAccount,
}

#[derive(Debug)]
struct AccountPair {
    difference: NameDifference,
    /// The administrator, who is the first to consent and to enroll.
    owner: SourcedAccount,
    other: SourcedAccount,
}

#[tokio::test]
async fn accounts_with_similar_names_share_nothing() {
    let seed: u64 = std::env::var("SEED")
        .ok()
        .and_then(|seed| seed.parse().ok())
        .unwrap_or(1);
    println!("repeat this run with SEED={seed}");
    let pairs = generate_pairs(&Rng::seeded(seed));
    let accounts_in = |source: SourceKind| -> Vec<TestAccount> {
        let users = pairs.iter().flat_map(|pair| [&pair.owner, &pair.other]);
        users
            .filter(|user| user.source == source)
            .map(|user| user.account.clone())
            .collect()
    };
    let (_file, file) = write_users_file(&accounts_in(SourceKind::File));
    let (_, rest) = start_rest(&accounts_in(SourceKind::Rest)).await;
    let admins: Vec<&str> = pairs.iter().map(|pair| &*pair.owner.account.name).collect();
    let client = json!({
        "@class": "org.apereo.cas.services.OidcRegisteredService", "id": 90, "name": "Notes",
        "serviceId": NOTES.redirect_uri, "clientId": NOTES.client_id, "clientSecret": NOTES.secret,
        "generateRefreshToken": true, "scopes": ["openid", "email", "offline_access"],
    });
    let options = ClusterOptions {
        settings: vec![
            file,
            rest,
            ("console.admins", &*admins.join(",").leak()),
            ("authn.throttle.enabled", "false"),
        ],
        services: vec![vault_definition(), &*client.to_string().leak()],
        ..ClusterOptions::default()
    };
    let fixture = OidcFixture::start_with(1, options).await;

    for pair in &pairs {
        println!("{pair:?}");
        let node = &fixture.cluster.nodes[0];
        if pair.difference.is_normalized_away() {
            let (_, response) = pair.other.log_in(node, PORTAL).await;
            assert!(
                response.status == 401 && response.tgc().is_none(),
                "{response:?}"
            );
            pair.owner.start_session(node).await;
        } else {
            check_sessions_and_roles(node, pair).await;
            check_consents_and_tokens(&fixture, pair).await;
            check_factors(node, pair).await;
        }
    }
}

async fn check_sessions_and_roles(node: &TestNode, pair: &AccountPair) {
    let mut owner = pair.owner.start_session(node).await;
    let mut other = pair.other.start_session(node).await;
    for (user, console_status) in [(&mut owner, 200_u16), (&mut other, 403)] {
        assert_eq!(
            follow_redirects(user, node, CONSOLE).await.status,
            console_status
        );
        let page = follow_redirects(user, node, ACCOUNT).await;
        assert!(page.body.contains("Authenticator apps"), "{page:?}");
        assert!(
            !page.body.contains("name=\"session\""),
            "the page lists the other account's session"
        );
    }
    assert_eq!(pair.other.admin_action(node, "sessions/end").await, 200);
    assert!(
        follow_redirects(&mut other, node, PORTAL)
            .await
            .ticket()
            .is_none()
    );
    assert!(
        follow_redirects(&mut owner, node, PORTAL)
            .await
            .ticket()
            .is_some()
    );
}

async fn check_consents_and_tokens(fixture: &OidcFixture, pair: &AccountPair) {
    let node = &fixture.cluster.nodes[0];
    let (mut owner, kept) = pair.owner.consent(fixture).await;
    let (mut other, revoked) = pair.other.consent(fixture).await;
    let passive = authorize_url(NOTES, &[("prompt", "none")]);
    for user in [&mut owner, &mut other] {
        assert!(
            redirect_params(&follow_redirects(user, node, &passive).await, NOTES)
                .contains_key("code")
        );
    }

    let page = follow_redirects(&mut other, node, ACCOUNT).await;
    submit(
        &mut other,
        node,
        &page,
        "take-back",
        &[("application", NOTES.client_id)],
    )
    .await;

    let response = follow_redirects(&mut other, node, &passive).await;
    assert_eq!(
        redirect_params(&response, NOTES)["error"],
        "consent_required"
    );
    let response = fixture
        .refresh(0, NOTES, json_str(&revoked, "refresh_token"), &[])
        .await;
    assert_oauth_error(&response, 400, "invalid_grant");
    assert!(
        redirect_params(&follow_redirects(&mut owner, node, &passive).await, NOTES)
            .contains_key("code")
    );
    expect_success(&fixture.userinfo(0, json_str(&kept, "access_token")).await);
    let tokens = expect_success(
        &fixture
            .refresh(0, NOTES, json_str(&kept, "refresh_token"), &[])
            .await,
    );
    assert_eq!(
        fixture.verify_id_token(0, &tokens).await["email"],
        pair.owner.account.key
    );
}

async fn check_factors(node: &TestNode, pair: &AccountPair) {
    let mut existing_session = pair.other.start_session(node).await;
    let next_code = pair.owner.enroll(node).await;

    if pair.difference == NameDifference::Case {
        // Both names have the same key in the MFA store.
        for path in [VAULT_LOGIN, ACCOUNT, CONSOLE] {
            let (_, at_login) = pair.other.log_in(node, path).await;
            for page in [
                at_login,
                follow_redirects(&mut existing_session, node, path).await,
            ] {
                assert!(
                    page.status == 403 && page.body.contains(OTHER_OWNER_MESSAGE),
                    "{path}: {page:?}"
                );
            }
        }
        if pair.other.source == SourceKind::File {
            let status = pair.other.admin_action(node, "factors/reset").await;
            assert!((400..500).contains(&status), "{status}");
        }
    } else {
        pair.other.enroll(node).await;
        assert_eq!(pair.other.admin_action(node, "factors/reset").await, 200);
    }

    pair.other.start_session(node).await;
    let (mut owner, page) = pair.owner.log_in(node, VAULT_LOGIN).await;
    let response = submit_code(&mut owner, node, (&page, VAULT_LOGIN), &next_code).await;
    assert!(response.ticket().is_some(), "{response:?}");
}

#[tokio::test]
async fn imported_factors_bind_to_first_rest_user() {
    let [owner, other] = [(1, "ada"), (2, "Ada")].map(|(number, name)| SourcedAccount {
        source: SourceKind::Rest,
        account: TestAccount::new(number, name),
    });
    let (_, rest) = start_rest(&[owner.account.clone(), other.account.clone()]).await;
    let options = ClusterOptions {
        settings: vec![rest],
        services: vec![vault_definition()],
        ..ClusterOptions::default()
    };
    let fixture = OidcFixture::start_with(1, options).await;
    let node = &fixture.cluster.nodes[0];
    let (factors, name) = (&node.sso.factors, castor_user::UserName::from_stored("ada"));
    let code = owner.enroll(node).await;
    assert!(
        factors
            .update(&name, "import", |record| std::mem::take(
                &mut record.is_self_enrolled
            ))
            .await
            .unwrap()
    );

    let (mut browser, page) = owner.log_in(node, VAULT_LOGIN).await;
    submit_code(&mut browser, node, (&page, VAULT_LOGIN), &code).await;

    fixture
        .cluster
        .wait_until("the record is bound to its user", || {
            factors.load_record(&name).unwrap().is_self_enrolled
        })
        .await;
    assert!(
        other
            .log_in(node, VAULT_LOGIN)
            .await
            .1
            .body
            .contains(OTHER_OWNER_MESSAGE)
    );

    // An empty record has no owner to protect.
    other.start_session(node).await;
    assert!(
        factors
            .update(&name, "test", |record| !std::mem::take(&mut record.totp)
                .is_empty())
            .await
            .unwrap()
    );
    let reset = node.operators.request(
        AdminCaller::Socket,
        "POST",
        "/admin/v1/factors/reset",
        "user=Ada&force=true",
    );
    assert_eq!(reset.await.0, 200);
    assert_eq!(factors.load_record(&name).unwrap().user.as_str(), "Ada");
}

impl SourcedAccount {
    async fn log_in(&self, node: &TestNode, path: &str) -> (Browser, TestResponse) {
        let (mut user, account) = (browser(), &self.account);
        let username = match self.source {
            SourceKind::File => account.name.as_str(),
            SourceKind::Rest => account.key.as_str(),
        };
        let (response, _) = submit_password(&mut user, node, path, (username, &account.key)).await;
        (user, response)
    }

    async fn start_session(&self, node: &TestNode) -> Browser {
        let (user, response) = self.log_in(node, PORTAL).await;
        assert!(response.ticket().is_some(), "{self:?}: {response:?}");
        user
    }

    /// Asserts that the user is asked for consent, gives it, and returns the client's tokens.
    async fn consent(&self, fixture: &OidcFixture) -> (Browser, Value) {
        let node = &fixture.cluster.nodes[0];
        let mut user = self.start_session(node).await;
        let path = authorize_url(NOTES, &[("scope", "openid email offline_access")]);
        let page = follow_redirects(&mut user, node, &path).await;
        let form = page
            .body
            .split("<form")
            .find(|form| form.contains("value=\"proceed\""));
        let form = form.unwrap_or_else(|| panic!("{self:?} got no consent page: {page:?}"));
        let action = between(form, "action=\"", "\"")
            .unwrap()
            .replace("&amp;", "&");
        let action = format!("/cas/{}", action.trim_start_matches("/cas/"));
        let inputs = form.split("<input type=\"hidden\" name=\"").skip(1);
        let fields: Vec<_> = inputs
            .filter_map(|input| Some((input.split('"').next()?, between(input, "value=\"", "\"")?)))
            .collect();
        let response = user.post(&node.router, &action, &fields).await;
        let tokens = expect_success(
            &fixture
                .redeem(0, NOTES, &redirect_params(&response, NOTES)["code"], &[])
                .await,
        );
        let claims = fixture.verify_id_token(0, &tokens).await;
        assert_eq!(claims["sub"], self.account.name);
        assert_eq!(claims["email"], self.account.key);
        (user, tokens)
    }

    /// Enrolls a first authenticator app, and returns its next code.
    async fn enroll(&self, node: &TestNode) -> String {
        let mut user = self.start_session(node).await;
        let page = follow_redirects(&mut user, node, ACCOUNT).await;
        let setup = submit(&mut user, node, &page, "app", &[]).await;
        let secret =
            TotpSecret::from_base32(between(&setup.body, NEW_SECRET, "<").unwrap()).unwrap();
        let step = Clock::system().wall_ms().as_secs() / STEP_SECONDS;
        let code = secret.code(step).to_string();
        let fields = [
            ("sealed", hidden_field(&setup, "<form", "sealed")),
            ("name", "Phone"),
            ("code", &*code),
        ];
        let page = submit(&mut user, node, &setup, "app-confirm", &fields).await;
        assert!(page.body.contains("Phone is registered"), "{page:?}");
        secret.code(step + 1).to_string()
    }

    /// Posts this user's exact name to the admin socket, and returns the status.
    async fn admin_action(&self, node: &TestNode, action: &str) -> u16 {
        let path = format!("/admin/v1/{action}");
        let form = format!("user={}", encode(&self.account.name));
        node.operators
            .request(AdminCaller::Socket, "POST", &path, &form)
            .await
            .0
    }
}

/// Submits a form of the account page.
async fn submit(
    user: &mut Browser,
    node: &TestNode,
    page: &TestResponse,
    action: &str,
    fields: &[(&str, &str)],
) -> TestResponse {
    let path = format!("{ACCOUNT}/{action}");
    let mut all = vec![(
        "token",
        hidden_field(page, &format!("action=\"{path}\""), "token"),
    )];
    all.extend_from_slice(fields);
    let response = user.post(&node.router, &path, &all).await;
    follow(user, &[&node.router], response).await
}

fn generate_pairs(rng: &Rng) -> Vec<AccountPair> {
    use NameDifference::{Case, Decomposed, Homoglyph, Invisible, Kelvin, Padding};
    use SourceKind::{File, Rest};
    let mut pairs = Vec::new();
    for sources in [[File, File], [File, Rest], [Rest, File], [Rest, Rest]] {
        for difference in [Case, Invisible, Homoglyph, Decomposed, Kelvin, Padding] {
            // The users file is queried first, so its account would own the name.
            if sources == [Rest, File] && difference.is_normalized_away() {
                continue;
            }
            let number = 2 * pairs.len();
            let middle =
                [(); 3].map(|()| pick(rng, &["a", "B", "i", "I", "ö", "Ж", "σ", ".", "-"]));
            let name = format!("K{}\u{e9}{number}", middle.concat());
            let mut names = [name.clone(), difference.apply(&name, rng)];
            if !difference.is_normalized_away() && pick(rng, &[true, false]) {
                names.reverse();
            }
            let [owner, other] = [0_usize, 1].map(|index| SourcedAccount {
                source: sources[index],
                account: TestAccount::new(number + index, &names[index]),
            });
            pairs.push(AccountPair {
                difference,
                owner,
                other,
            });
        }
    }
    pairs
}

impl NameDifference {
    /// Whether trimming and NFC make the two names equal.
    fn is_normalized_away(self) -> bool {
        matches!(self, Self::Decomposed | Self::Kelvin | Self::Padding)
    }

    /// Changes a name that contains `K` and `é`.
    fn apply(self, name: &str, rng: &Rng) -> String {
        let insert = |characters: &[char]| {
            let mut name = name.to_owned();
            let offset = pick(rng, &[0, name.len()]);
            name.insert(offset, pick(rng, characters));
            name
        };
        match self {
            Self::Case => pick(
                rng,
                &[
                    name.to_lowercase(),
                    name.to_uppercase(),
                    name.replace('\u{e9}', "\u{c9}"),
                ],
            ),
            Self::Invisible => insert(&['\u{ad}', '\u{200b}', '\u{200d}', '\u{2060}']),
            Self::Homoglyph => name.replace('K', pick(rng, &["\u{39a}", "\u{41a}", "\u{ff2b}"])),
            Self::Decomposed => name.replace('\u{e9}', "e\u{301}"),
            Self::Kelvin => name.replace('K', "\u{212a}"),
            Self::Padding => insert(&[' ', '\u{a0}', '\u{2003}', '\u{3000}']),
        }
    }
}

fn pick<T: Clone>(rng: &Rng, choices: &[T]) -> T {
    choices[usize::from(rng.bytes::<1>()[0]) % choices.len()].clone()
}
