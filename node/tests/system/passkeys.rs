//! Passkeys in a real browser and over three nodes.

#[expect(
    dead_code,
    clippy::unwrap_used,
    reason = "it belongs to the tests of the crate for keys"
)]
#[path = "../../factors/tests/webauthn/key.rs"]
mod key;

use std::sync::Barrier;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use key::{Key, Signer, USER_PRESENT, USER_VERIFIED};
use serde_json::{Value, json};

use crate::pages::{arrives, fits, picture};
use crate::support::answer::{Answer, unescaped};
use crate::support::demo::Demo;
use crate::support::person::{encode, login_url};
use crate::support::wait;
use crate::support::webdriver::{Browser, ENTER, Look, TAB};

const APP: &str = "http://127.0.0.1:8001/passkeys";
const NARROW: Look = Look {
    width: 320,
    height: 700,
    scripts: true,
};

fn demo() -> Demo {
    Demo::start_with(&["--set", "passkeys.allowed=*"])
}

/// Presses the tab key until the element with this text has the focus, and then the enter key.
fn press(browser: &Browser, text: &str) {
    let has_focus = |_: &u8| {
        browser.keys(TAB);
        browser.focused("tagName") == "BUTTON" && browser.focused("textContent") == text
    };
    assert!((0..30).any(|turn| has_focus(&turn)), "no button {text}");
    browser.keys(ENTER);
}

#[test]
fn a_passkey_is_made_and_used_by_keyboard_while_a_node_dies() {
    let mut demo = demo();
    let (cluster, browser) = (demo.cluster.clone(), Browser::open(&NARROW));
    let front = &cluster.front;
    let see = |name: &str, text: &str| {
        let is_there = || browser.source().contains(text).then_some(());
        wait::until(text, Duration::from_secs(30), is_there);
        fits(&browser, &NARROW, name);
        picture(&browser, &format!("passkey-{name}"));
    };
    // Nobody can remove their last factor while an application demands one.
    let demanding = "services/Second_factor-5817420396617744.json";
    std::fs::remove_file(demo.folder().join(demanding)).expect("a definition of the demo");
    let reader = browser.build_in_reader();
    browser.go(&login_url(front, APP));
    see("login", "face, fingerprint or PIN");
    browser.keys(&format!(
        "{}{TAB}{}{ENTER}",
        cluster.username, cluster.password
    ));
    see("offer", "Sign in faster next time");
    browser.go(&format!("{front}/account"));
    press(&browser, "Make a passkey");
    see("new", "data-webauthn=\"create\"");
    press(&browser, "Make a passkey");
    see("made", "Works without password");

    // The browser fills in a passkey at once. Without the finger it cannot, and the page stays.
    browser.set_finger(&reader, false);
    browser.go(&format!("{front}/logout"));
    browser.go(&format!("{}&locale=de", login_url(front, APP)));
    let button = "Mit Gesicht, Fingerabdruck oder PIN anmelden";
    press(&browser, button);
    see("failed-de", "role=\"alert\">");
    let served = |index| demo.metric_of(index, "castor_factors_registered_total", "key");
    let dying = (0..3).find(|&index| served(index) > 0.0).unwrap_or(0);
    demo.kill(dying);
    browser.set_finger(&reader, true);
    browser.keys(ENTER);
    arrives(&browser, &format!("{APP}?ticket="));

    browser.go(&format!("{front}/logout?locale=en"));
    browser.go(&format!("{front}/account"));
    see("used", "Works without password");
    browser.click("form[action$='/remove'] button");
    see("removed", "is removed");
    let is_forgotten = || (browser.passkeys_in(&reader) == 0).then_some(());
    wait::until(
        "the browser forgets it",
        Duration::from_secs(10),
        is_forgotten,
    );
    let complaints = browser.complaints();
    let mut texts = complaints.iter();
    assert!(
        !texts.any(|one| one.contains("Content Security Policy")),
        "{complaints:#?}"
    );

    let plain = Browser::open(&Look {
        scripts: false,
        ..NARROW
    });
    plain.go(&login_url(front, APP));
    assert!(plain.source().contains("data-autofill=\"\" hidden"));
    picture(&plain, "passkey-no-scripts");
}

fn between<'a>(page: &'a Answer, start: &str, end: &str) -> &'a str {
    let (_, rest) = page
        .body
        .split_once(start)
        .unwrap_or_else(|| panic!("no {start}: {}", page.body));
    rest.split_once(end).expect("an end").0
}

/// The hidden fields of the first form that goes to this place.
fn fields_of(page: &Answer, place: &str) -> Vec<(String, String)> {
    let body = between(page, &format!("/account{place}\""), "</form>").to_owned();
    let (status, headers) = (page.status, page.headers.clone());
    Answer {
        status,
        headers,
        body,
    }
    .hidden_fields()
}

/// Makes a passkey for the person of the demo.
fn make(demo: &Demo) -> Key {
    let (mut jane, front) = (demo.person(), &demo.cluster.front);
    let origin = front.trim_end_matches("/cas");
    jane.sign_in(&demo.cluster, front, APP);
    let mut page = jane.get(&format!("{front}/account"));
    while page.status.is_redirection() {
        page = jane.get(&format!("{origin}{}", page.header("location")));
    }
    let mut send = |place: &str, fields: &[(String, String)]| {
        let pairs = fields
            .iter()
            .map(|(name, value)| format!("{name}={}", encode(value)));
        let cookies = jane.cookie_header().expect("a session");
        let headers = [
            ("origin", origin),
            ("cookie", &cookies),
            ("content-type", "application/x-www-form-urlencoded"),
        ];
        jane.post_text(
            &format!("{front}/account{place}"),
            &headers,
            &Vec::from_iter(pairs).join("&"),
        )
    };
    let asked = send("/key", &fields_of(&page, "/key"));
    let text = unescaped(between(&asked, "data-options=\"", "\""));
    let options: Value = serde_json::from_str(&text).expect("JSON");
    let handle = URL_SAFE_NO_PAD.decode(options["user"]["id"].as_str().expect("a handle"));
    let key = Key {
        user_handle: handle.ok(),
        rp_id: options["rp"]["id"].as_str().expect("a host").to_owned(),
        flags: USER_PRESENT | USER_VERIFIED,
        client_data: json!({"origin": origin}),
        ..Key::new(Signer::es256())
    };
    let mut fields = fields_of(&asked, "/key-confirm");
    fields.retain(|(name, _)| name != "answer");
    fields.push(("answer".to_owned(), key.create(&text)));
    let made = send("/key-confirm", &fields);
    assert_eq!(made.status, 303, "{}", made.body);
    key
}

/// The form of a login page of this node, with the answer of the key.
fn answered(demo: &Demo, index: usize, key: &Key) -> Vec<(String, String)> {
    let page = demo
        .person()
        .get(&login_url(&demo.cluster.nodes[index].url, APP));
    let answer = key.get(between(&page, "application/json\">", "</script>"));
    let date = between(&page, "data-date=\"", "\"");
    let mut fields = page.hidden_fields();
    fields.push(("passkey".to_owned(), format!("{date}.{answer}")));
    fields
}

fn signs_in(demo: &Demo, index: usize, fields: &[(String, String)]) -> bool {
    let login = login_url(&demo.cluster.nodes[index].url, APP);
    demo.person()
        .post(&login, fields)
        .header("location")
        .contains("ticket=")
}

/// Sends each of so many answers to all nodes at once, and the last one again after all have started anew.
fn race(answers: usize) {
    let mut demo = demo();
    let key = make(&demo);
    let works = |demo: &Demo| {
        (0..3)
            .all(|index| signs_in(demo, index, &answered(demo, index, &key)))
            .then_some(())
    };
    wait::until("passkeys work", Duration::from_secs(90), || works(&demo));
    let mut fields = Vec::new();
    for round in 0..answers {
        fields = answered(&demo, round % 3, &key);
        let together = Barrier::new(3);
        let send = |index| {
            together.wait();
            signs_in(&demo, index, &fields)
        };
        let won = std::thread::scope(|scope| {
            let sent = [0, 1, 2].map(|index| scope.spawn(move || send(index)));
            sent.map(|one| one.join().expect("an answer"))
        });
        assert_eq!(
            won.iter().filter(|won| **won).count(),
            1,
            "round {round}: {won:?}"
        );
    }
    (0..3).for_each(|index| demo.kill(index));
    (0..3).for_each(|index| demo.restart(index));
    (0..3).for_each(|index| demo.wait_ready(index));
    wait::until("passkeys work again", Duration::from_secs(90), || {
        works(&demo)
    });
    assert!((0..3).all(|index| !signs_in(&demo, index, &fields)));
    // A node that is cut off cannot know whether the key is still there.
    (1..3).for_each(|index| demo.kill(index));
    assert!(!signs_in(&demo, 0, &answered(&demo, 0, &key)));
}

#[test]
fn an_answer_at_three_nodes_makes_one_session() {
    race(30);
}

#[test]
#[ignore = "it takes minutes; `make clients` runs it"]
fn a_thousand_answers_at_three_nodes_make_a_thousand_sessions() {
    race(1000);
}
