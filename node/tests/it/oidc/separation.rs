//! Two accounts never share a session, factor, consent, token or role, however similar their names are.
//!
//! Each run covers every kind of difference for every pair of sources. The variable `SEED` chooses the names.

use castor_factors::totp::{STEP_SECONDS, Secret};
use castor_util::clock::{Clock, Rng};
use serde_json::{Value, json};

use super::application::{NOTES, Stage, carried, granted, refused, request, text};
use crate::accounts::sources::{Account, start_rest, write_users_file};
use crate::accounts::{CONSOLE, VAULT, define_vault, visit};
use crate::factors::{with_code, with_password};
use crate::util::operators::Who;
use crate::util::scene::{between, encode};
use crate::util::sites::{browser, follow, hidden};
use crate::util::{Answer, Browser, Node, Options};

const PORTAL: &str = "/cas/login?service=https://portal.example.edu/";
const ACCOUNT: &str = "/cas/account";
const OTHER_PERSON: &str = "The help desk has to make sure who you are";
const NEW_SECRET: &str = "<code class=\"secret\">";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    File,
    Rest,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Difference {
    Case,
    Invisible,
    Homoglyph,
    Decomposed,
    Kelvin,
    Padding,
}

#[derive(Debug)]
struct User {
    source: Source,
    account: Account,
}

#[derive(Debug)]
struct Pair {
    difference: Difference,
    /// Is an administrator, and is the first to consent and to enroll.
    owner: User,
    other: User,
}

#[tokio::test]
async fn two_accounts_share_nothing_whatever_their_names_are() {
    let seed: u64 = std::env::var("SEED")
        .ok()
        .and_then(|seed| seed.parse().ok())
        .unwrap_or(1);
    println!("repeat this run with SEED={seed}");
    let pairs = generate_pairs(&Rng::seeded(seed));
    let accounts_in = |source: Source| -> Vec<Account> {
        let users = pairs.iter().flat_map(|pair| [&pair.owner, &pair.other]);
        users
            .filter(|user| user.source == source)
            .map(|user| user.account.clone())
            .collect()
    };
    let (_file, file) = write_users_file(&accounts_in(Source::File));
    let (_, rest) = start_rest(&accounts_in(Source::Rest)).await;
    let admins: Vec<&str> = pairs.iter().map(|pair| &*pair.owner.account.name).collect();
    let client = json!({
        "@class": "org.apereo.cas.services.OidcRegisteredService", "id": 90, "name": "Notes",
        "serviceId": NOTES.redirect_uri, "clientId": NOTES.client_id, "clientSecret": NOTES.secret,
        "generateRefreshToken": true, "scopes": ["openid", "email", "offline_access"],
    });
    let options = Options {
        set: vec![
            file,
            rest,
            ("console.admins", &*admins.join(",").leak()),
            ("authn.throttle.enabled", "false"),
        ],
        services: vec![define_vault(), &*client.to_string().leak()],
        documents: true,
        ..Options::default()
    };
    let stage = Stage::with(1, options).await;

    for pair in &pairs {
        println!("{pair:?}");
        let node = &stage.cluster.nodes[0];
        if pair.difference.is_normalized_away() {
            let (_, answer) = pair.other.log_in(node, PORTAL).await;
            assert!(answer.status == 401 && answer.tgc().is_none(), "{answer:?}");
            pair.owner.start_session(node).await;
        } else {
            check_sessions_and_roles(node, pair).await;
            check_consents_and_tokens(&stage, pair).await;
            check_factors(node, pair).await;
        }
    }
}

async fn check_sessions_and_roles(node: &Node, pair: &Pair) {
    let mut owner = pair.owner.start_session(node).await;
    let mut other = pair.other.start_session(node).await;
    for (user, console) in [(&mut owner, 200_u16), (&mut other, 403)] {
        assert_eq!(visit(user, node, CONSOLE).await.status, console);
        let page = visit(user, node, ACCOUNT).await;
        assert!(page.body.contains("Authenticator apps"), "{page:?}");
        assert!(
            !page.body.contains("name=\"session\""),
            "it lists a second session"
        );
    }
    assert_eq!(pair.other.administer(node, "sessions/end").await, 200);
    assert!(visit(&mut other, node, PORTAL).await.ticket().is_none());
    assert!(visit(&mut owner, node, PORTAL).await.ticket().is_some());
}

async fn check_consents_and_tokens(stage: &Stage, pair: &Pair) {
    let node = &stage.cluster.nodes[0];
    let (mut owner, kept) = pair.owner.consent(stage).await;
    let (mut other, revoked) = pair.other.consent(stage).await;
    let passive = request(NOTES, &[("prompt", "none")]);
    for user in [&mut owner, &mut other] {
        assert!(carried(&visit(user, node, &passive).await, NOTES).contains_key("code"));
    }

    let page = visit(&mut other, node, ACCOUNT).await;
    submit(
        &mut other,
        node,
        &page,
        "take-back",
        &[("application", NOTES.client_id)],
    )
    .await;

    let answer = visit(&mut other, node, &passive).await;
    assert_eq!(carried(&answer, NOTES)["error"], "consent_required");
    let answer = stage
        .renew(0, NOTES, text(&revoked, "refresh_token"), &[])
        .await;
    refused(&answer, 400, "invalid_grant");
    assert!(carried(&visit(&mut owner, node, &passive).await, NOTES).contains_key("code"));
    granted(&stage.userinfo(0, text(&kept, "access_token")).await);
    let tokens = granted(
        &stage
            .renew(0, NOTES, text(&kept, "refresh_token"), &[])
            .await,
    );
    assert_eq!(
        stage.verified(0, &tokens).await["email"],
        pair.owner.account.key
    );
}

async fn check_factors(node: &Node, pair: &Pair) {
    let mut earlier = pair.other.start_session(node).await;
    let next_code = pair.owner.enroll(node).await;

    if pair.difference == Difference::Case {
        // Both names have the same key in the store of factors.
        for path in [VAULT, ACCOUNT, CONSOLE] {
            let (_, at_login) = pair.other.log_in(node, path).await;
            for page in [at_login, visit(&mut earlier, node, path).await] {
                assert!(
                    page.status == 403 && page.body.contains(OTHER_PERSON),
                    "{path}: {page:?}"
                );
            }
        }
        if pair.other.source == Source::File {
            let status = pair.other.administer(node, "factors/reset").await;
            assert!((400..500).contains(&status), "{status}");
        }
    } else {
        pair.other.enroll(node).await;
        assert_eq!(pair.other.administer(node, "factors/reset").await, 200);
    }

    pair.other.start_session(node).await;
    let (mut owner, page) = pair.owner.log_in(node, VAULT).await;
    let answer = with_code(&mut owner, node, (&page, VAULT), &next_code).await;
    assert!(answer.ticket().is_some(), "{answer:?}");
}

#[tokio::test]
async fn imported_factors_belong_to_the_rest_user_who_has_used_them() {
    let [owner, other] = [(1, "ada"), (2, "Ada")].map(|(number, name)| User {
        source: Source::Rest,
        account: Account::new(number, name),
    });
    let (_, rest) = start_rest(&[owner.account.clone(), other.account.clone()]).await;
    let options = Options {
        set: vec![rest],
        services: vec![define_vault()],
        documents: true,
        ..Options::default()
    };
    let stage = Stage::with(1, options).await;
    let node = &stage.cluster.nodes[0];
    let (factors, name) = (
        node.sso.factors.as_ref().unwrap(),
        castor_user::UserName::from_stored("ada"),
    );
    let code = owner.enroll(node).await;
    assert!(
        factors
            .change(&name, "import", |record| std::mem::take(
                &mut record.is_self_enrolled
            ))
            .await
            .unwrap()
    );

    let (mut browser, page) = owner.log_in(node, VAULT).await;
    with_code(&mut browser, node, (&page, VAULT), &code).await;

    stage
        .cluster
        .until("the name is confirmed", || {
            factors.of(&name).unwrap().is_self_enrolled
        })
        .await;
    assert!(
        other
            .log_in(node, VAULT)
            .await
            .1
            .body
            .contains(OTHER_PERSON)
    );

    // An empty record has no owner to protect.
    other.start_session(node).await;
    assert!(
        factors
            .change(&name, "test", |record| !std::mem::take(&mut record.apps)
                .is_empty())
            .await
            .unwrap()
    );
    let reset = node.operators.ask_at(
        Who::Socket,
        "POST",
        "/admin/v1/factors/reset",
        "user=Ada&force=true",
    );
    assert_eq!(reset.await.0, 200);
    assert_eq!(factors.of(&name).unwrap().person.as_str(), "Ada");
}

impl User {
    async fn log_in(&self, node: &Node, path: &str) -> (Browser, Answer) {
        let (mut user, account) = (browser(), &self.account);
        let typed = match self.source {
            Source::File => account.name.as_str(),
            Source::Rest => account.key.as_str(),
        };
        let (answer, _) = with_password(&mut user, node, path, (typed, &account.key)).await;
        (user, answer)
    }

    async fn start_session(&self, node: &Node) -> Browser {
        let (user, answer) = self.log_in(node, PORTAL).await;
        assert!(answer.ticket().is_some(), "{self:?}: {answer:?}");
        user
    }

    /// Asserts that the user is asked for consent, gives it, and returns the client's tokens.
    async fn consent(&self, stage: &Stage) -> (Browser, Value) {
        let node = &stage.cluster.nodes[0];
        let mut user = self.start_session(node).await;
        let path = request(NOTES, &[("scope", "openid email offline_access")]);
        let page = visit(&mut user, node, &path).await;
        let form = page
            .body
            .split("<form")
            .find(|form| form.contains("value=\"proceed\""));
        let form = form.unwrap_or_else(|| panic!("{self:?} is not asked: {page:?}"));
        let action = between(form, "action=\"", "\"")
            .unwrap()
            .replace("&amp;", "&");
        let action = format!("/cas/{}", action.trim_start_matches("/cas/"));
        let inputs = form.split("<input type=\"hidden\" name=\"").skip(1);
        let fields: Vec<_> = inputs
            .filter_map(|input| Some((input.split('"').next()?, between(input, "value=\"", "\"")?)))
            .collect();
        let answer = user.post(&node.router, &action, &fields).await;
        let tokens = granted(
            &stage
                .redeem(0, NOTES, &carried(&answer, NOTES)["code"], &[])
                .await,
        );
        let claims = stage.verified(0, &tokens).await;
        assert_eq!(claims["sub"], self.account.name);
        assert_eq!(claims["email"], self.account.key);
        (user, tokens)
    }

    /// Enrolls a first authenticator app, and returns its next code.
    async fn enroll(&self, node: &Node) -> String {
        let mut user = self.start_session(node).await;
        let page = visit(&mut user, node, ACCOUNT).await;
        let setup = submit(&mut user, node, &page, "app", &[]).await;
        let secret = Secret::read(between(&setup.body, NEW_SECRET, "<").unwrap()).unwrap();
        let step = Clock::system().wall_ms() / 1000 / STEP_SECONDS;
        let code = secret.code(step).to_string();
        let fields = [
            ("sealed", hidden(&setup, "<form", "sealed")),
            ("name", "Phone"),
            ("code", &*code),
        ];
        let page = submit(&mut user, node, &setup, "app-confirm", &fields).await;
        assert!(page.body.contains("Phone is registered"), "{page:?}");
        secret.code(step + 1).to_string()
    }

    /// Posts this user's exact name to the admin socket, and returns the status.
    async fn administer(&self, node: &Node, action: &str) -> u16 {
        let path = format!("/admin/v1/{action}");
        let form = format!("user={}", encode(&self.account.name));
        node.operators
            .ask_at(Who::Socket, "POST", &path, &form)
            .await
            .0
    }
}

/// Submits a form of the account page.
async fn submit(
    user: &mut Browser,
    node: &Node,
    page: &Answer,
    action: &str,
    fields: &[(&str, &str)],
) -> Answer {
    let path = format!("{ACCOUNT}/{action}");
    let mut all = vec![(
        "token",
        hidden(page, &format!("action=\"{path}\""), "token"),
    )];
    all.extend_from_slice(fields);
    let answer = user.post(&node.router, &path, &all).await;
    follow(user, &[&node.router], answer).await
}

fn generate_pairs(rng: &Rng) -> Vec<Pair> {
    use Difference::{Case, Decomposed, Homoglyph, Invisible, Kelvin, Padding};
    use Source::{File, Rest};
    let mut pairs = Vec::new();
    for sources in [[File, File], [File, Rest], [Rest, File], [Rest, Rest]] {
        for difference in [Case, Invisible, Homoglyph, Decomposed, Kelvin, Padding] {
            // The users file is asked first, so its account would be the owner of the name.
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
            let [owner, other] = [0_usize, 1].map(|index| User {
                source: sources[index],
                account: Account::new(number + index, &names[index]),
            });
            pairs.push(Pair {
                difference,
                owner,
                other,
            });
        }
    }
    pairs
}

impl Difference {
    /// Whether trimming and NFC make the two names equal.
    fn is_normalized_away(self) -> bool {
        matches!(self, Self::Decomposed | Self::Kelvin | Self::Padding)
    }

    /// Changes a name that contains `K` and `é`.
    fn apply(self, name: &str, rng: &Rng) -> String {
        let insert = |characters: &[char]| {
            let mut name = name.to_owned();
            let place = pick(rng, &[0, name.len()]);
            name.insert(place, pick(rng, characters));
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
