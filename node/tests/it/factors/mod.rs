//! Second factors: everybody's own page, the help desk, guessing, and apps that come from another server.

mod account;
mod attempts;
mod changes;
mod day_pass;
mod duo;
mod guessing;
mod help_desk;
mod import;
pub(crate) mod keys;
mod mail;
mod owners;
pub(crate) mod passkeys;
mod records;
mod refused;
mod resets;
mod theme;
mod tokens;
mod ways;
mod without_quorum;

use castor_factors::totp::{STEP_SECONDS, Secret};
use castor_sso::factors::Record;
use castor_user::UserName;

use crate::util::cluster::Node;
use crate::util::sites::{browser, follow, hidden};
use crate::util::{Answer, Browser, Cluster, Options};

pub(crate) const CASUSER: (&str, &str) = ("casuser", "Mellon");
const PROFESSOR: (&str, &str) = ("professor", "Chair");
const ACCOUNT: &str = "/cas/account";
/// Without it there are no security keys.
const PUBLIC_URL: (&str, &str) = ("http.public_url", "https://sso.example.edu/cas");

async fn cluster(set: &[(&'static str, &'static str)]) -> Cluster {
    let options = Options {
        set: set.to_vec(),
        documents: true,
        ..Options::default()
    };
    started(options).await
}

/// A cluster that knows all records.
async fn started(options: Options) -> Cluster {
    let cluster = Cluster::start(1, options).await;
    let documents = cluster.nodes[0].documents.as_ref().unwrap();
    documents.caught_up().await;
    cluster
}

/// An app that shows codes. Each code is good once, and two in a row are good at any time.
pub(crate) struct Phone {
    secret: Secret,
    last: u64,
}

impl Phone {
    fn new(base32: &str) -> Self {
        let secret = Secret::read(base32).unwrap();
        Self { secret, last: 0 }
    }

    pub(crate) fn code(&mut self) -> String {
        let now = castor_util::clock::Clock::system().wall_ms() / 1000;
        self.last = (now / STEP_SECONDS).max(self.last + 1);
        self.secret.code(self.last).to_string()
    }
}

/// Registers an app for somebody.
pub(crate) async fn give_app(node: &Node, person: &str, name: &str) -> Phone {
    let factors = node.sso.factors.as_ref().unwrap();
    let secret = Secret::new(&node.sso.rng.bytes());
    let app = factors.new_app(name, 0, &secret);
    let add = |record: &mut Record| record.add_app(app.clone()).is_ok();
    assert!(
        factors
            .change(&UserName::from_stored(person), person, add)
            .await
            .unwrap()
    );
    Phone { secret, last: 0 }
}

fn record(node: &Node, person: &str) -> Record {
    node.sso
        .factors
        .as_ref()
        .unwrap()
        .of(&UserName::from_stored(person))
        .unwrap()
}

/// Sends a form of the login page.
pub(crate) async fn answer_login(
    browser: &mut Browser,
    node: &Node,
    (login, page): (&str, &Answer),
    fields: &[(&str, &str)],
) -> Answer {
    let execution = page.execution();
    let mut all = vec![("execution", &*execution)];
    all.extend(fields);
    browser.post(&node.router, login, &all).await
}

/// Opens a page as somebody who types the password on the way. The answer is what follows the password, and the address of the
/// form.
pub(crate) async fn with_password(
    browser: &mut Browser,
    node: &Node,
    path: &str,
    (name, password): (&str, &str),
) -> (Answer, String) {
    let first = browser.get(&node.router, path).await;
    let login = match first.header("location") {
        "" => path.to_owned(),
        login => login.to_owned(),
    };
    let form = follow(browser, &[&node.router], first).await;
    let fields = [
        ("username", name),
        ("password", password),
        ("_eventId", "submit"),
    ];
    let answer = answer_login(browser, node, (&login, &form), &fields).await;
    (answer, login)
}

/// Types a code into the page that asks for one.
pub(crate) async fn with_code(
    browser: &mut Browser,
    node: &Node,
    (page, login): (&Answer, &str),
    code: &str,
) -> Answer {
    let attempt = hidden(page, "<form", "attempt").to_owned();
    let fields = [
        ("attempt", &*attempt),
        ("code", code),
        ("_eventId", "factor"),
    ];
    answer_login(browser, node, (login, page), &fields).await
}

/// Somebody who has opened their own page, with the second factor if there is one.
async fn signed_in(
    node: &Node,
    person: (&str, &str),
    phone: Option<&mut Phone>,
) -> (Browser, Answer) {
    let mut browser = browser();
    let (mut answer, login) = with_password(&mut browser, node, ACCOUNT, person).await;
    if let Some(phone) = phone {
        answer = with_code(&mut browser, node, (&answer, &login), &phone.code()).await;
    }
    let page = follow(&mut browser, &[&node.router], answer).await;
    assert!(
        page.status == 200 && page.body.contains("Authenticator apps"),
        "{page:?}"
    );
    (browser, page)
}

/// Sends the form of a page to this place below `/account`, with further fields.
async fn send(
    browser: &mut Browser,
    node: &Node,
    (page, place): (&Answer, &str),
    fields: &[(&str, &str)],
) -> Answer {
    let path = format!("{ACCOUNT}{place}");
    let token = hidden(page, &format!("action=\"{path}\""), "token").to_owned();
    let mut all = vec![("token", &*token)];
    all.extend(fields);
    let answer = browser.post(&node.router, &path, &all).await;
    follow(browser, &[&node.router], answer).await
}
