//! Tests pages as browsers and scripts read them.

use super::rehearsal::{full_login, full_warn, plain_pages};
use super::*;
use crate::Web;
use castor_config::{Config, Live, Sources, load};
use std::path::Path;

fn config(templates: Option<&Path>) -> castor_config::Web {
    let mut web = Config::defaults().unwrap().web;
    web.template_folder = templates.map(Path::to_owned);
    web
}

fn look() -> Look {
    Look::build(&config(None), "/cas").unwrap()
}

fn login(login: LoginPage) -> String {
    look().render(&Page::Login(Box::new(login)), &LanguageWishes::default())
}

/// Renders a page in the language of a `locale`.
fn page_in(locale: &str, look: &Look, page: &Page) -> String {
    let tag = Tag::parse(locale).unwrap();
    let wanted = LanguageWishes {
        locale: Some(&tag),
        accept_language: None,
    };
    look.render(page, &wanted)
}

#[test]
fn hidden_inputs_are_what_scripts_look_for() {
    let html = login(LoginPage {
        execution: "abc_DEF-123".into(),
        action: "login".into(),
        ..LoginPage::default()
    });
    let find = |pattern: &str| {
        let found = regex::Regex::new(pattern).unwrap().captures(&html);
        found.unwrap_or_else(|| panic!("{pattern}\n{html}"))[1].to_owned()
    };
    // The same expressions as in the locust and artillery scripts of the CAS project.
    let locust = find(r#"<input type="hidden" name="execution" value="([^"]+)""#);
    assert_eq!(locust, "abc_DEF-123");
    let artillery = find(r#"<input type="hidden" name="execution" value="(.+?)"\s*/>"#);
    assert_eq!(artillery, "abc_DEF-123");
    let event = find(r#"<input type="hidden" name="_eventId" value="([^"]+)""#);
    assert_eq!(event, "submit");
    assert!(html.contains("<form method=\"post\" id=\"fm1\" action=\"login\""));
}

#[test]
fn a_logo_that_this_node_does_not_have_is_refused_before_it_is_shared() {
    let live = Live::start(load(&Sources::default()).unwrap());
    let web = Web::open(&live.load().web, "/cas").unwrap();
    let judge = |key, value| web.judge(&live, key, value);
    let says = judge("web.logo", Some("\"crest.svg\"")).unwrap_err();
    assert!(says.to_string().contains("no asset crest.svg"), "{says}");
    assert_eq!(judge("web.logo", Some("\"favicon.svg\"")), Ok(()));
    assert_eq!(judge("web.logo", None), Ok(()));
    assert!(judge("web.title", Some("1")).is_err());
}

#[test]
fn a_notice_is_text_in_the_language_of_the_page_or_the_other_one() {
    let look = look();
    let shown = |locale: &str, notice: Vec<(&'static str, String)>| {
        let notice = notice.into_iter();
        let login = LoginPage {
            notice: notice.map(|(tag, text)| (tag.to_owned(), text)).collect(),
            ..LoginPage::default()
        };
        let html = page_in(locale, &look, &Page::Login(Box::new(login)));
        let (_, rest) = html.split_once("announcement\" lang=\"")?;
        Some(rest.split_once("</p>")?.0.to_owned())
    };
    let both = || vec![("en", "<b>Up</b>".to_owned()), ("de", "Auf".to_owned())];
    let escaped = "en\" dir=\"auto\">&lt;b&gt;Up&lt;/b&gt;";
    assert_eq!(shown("en", both()).as_deref(), Some(escaped));
    assert_eq!(shown("de-AT", both()).unwrap(), "de\" dir=\"auto\">Auf");
    let german = both().split_off(1);
    assert_eq!(shown("en", german).unwrap(), "de\" dir=\"auto\">Auf");
    let mut three = both();
    three.push(("zh", "维护".to_owned()));
    assert_eq!(shown("zh-CN", three).unwrap(), "zh\" dir=\"auto\">维护");
    assert_eq!(shown("en", Vec::new()), None);
}

#[test]
fn labels_belong_to_their_inputs_and_errors_are_announced() {
    let html = login(LoginPage {
        failure: Some(Failure::Credentials),
        username: "mlee7".into(),
        ..LoginPage::default()
    });
    for part in [
        "<html lang=\"en\" dir=\"ltr\">",
        "<label for=\"username\">",
        "<label for=\"password\">",
        "autocomplete=\"username\"",
        "autocomplete=\"current-password\"",
        "role=\"alert\" id=\"failure\"",
        "aria-invalid=\"true\" aria-describedby=\"failure\"",
        "value=\"mlee7\"",
    ] {
        assert!(html.contains(part), "{part}\n{html}");
    }
    assert_eq!(html.matches("<h1>").count(), 1);
    assert_eq!(html.matches("<script").count(), 1);
    assert!(html.contains("<script src=\"/cas/assets/password.js?v=") && !html.contains(" style="));
    // The script adds the button that shows the password.
    assert_eq!(html.matches("<button").count(), 1);
    assert!(!login(LoginPage::default()).contains("role=\"alert\""));
}

#[test]
fn whatever_people_send_is_escaped() {
    let evil = "\"><script>alert(1)</script>";
    let html = login(LoginPage {
        username: evil.into(),
        action: format!("login?service={evil}"),
        service: Some(ServiceInfo {
            name: evil.into(),
            description: Some(evil.into()),
            ..ServiceInfo::default()
        }),
        ..LoginPage::default()
    });
    assert_eq!(html.matches("<script").count(), 1, "only our own: {html}");
    let post = look().render(
        &Page::Post {
            action: evil.into(),
            service: evil.into(),
            fields: vec![(evil.into(), evil.into())],
        },
        &LanguageWishes::default(),
    );
    assert_eq!(post.matches("<script").count(), 1, "only our own: {post}");
    assert!(!post.contains("alert(1)</script>"));
}

#[test]
fn a_replaced_template_is_tried_before_it_is_put_in_force() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
    let build = || Look::build(&config(Some(dir.path())), "/cas").map_err(|e| e.to_string());

    write("error.html", "<h1>{{ title }}</h1> house style");
    let look = build().unwrap();
    let page = Page::Error {
        kind: ErrorKind::Busy,
        reference: None,
    };
    assert!(page_in("en", &look, &page).contains("house style"));

    for (name, text, part) in [
        ("error.html", "<h1>{{ titel }}</h1>", "error.html: line 1"),
        ("error.html", "\n{% if %}", "line 2"),
        (
            "error.html",
            "{% for a in range(9999) %}{% for b in range(9999) %}{% endfor %}{% endfor %}",
            "fuel",
        ),
        ("login.html", "<form method=\"post\"></form>", "flow_fields"),
        ("warn.html", "<form method=\"post\"></form>", "flow_fields"),
    ] {
        write("error.html", "ok");
        write("login.html", include_str!("../../templates/login.html"));
        write(name, text);
        let error = build().map(|_| ()).unwrap_err();
        assert!(error.contains(part), "{text}: {error}");
    }
}

#[test]
fn every_error_page_has_its_own_words() {
    let look = look();
    let mut seen = std::collections::BTreeSet::new();
    for kind in ErrorKind::ALL {
        let page = Page::Error {
            kind,
            reference: Some("ref12345".into()),
        };
        let html = page_in("en", &look, &page);
        assert!(
            html.contains("ref12345") && !html.contains("error_"),
            "{html}"
        );
        assert!(seen.insert(html));
    }
}

#[test]
fn every_page_is_there_in_every_language() {
    let look = look();
    let heading = |html: &str| {
        let (_, rest) = html.split_once("<h1>").unwrap();
        rest.split("</h1>").next().unwrap().to_owned()
    };
    let mut pages = plain_pages();
    pages.push(Page::Login(Box::new(full_login())));
    pages.push(Page::Warn(Box::new(full_warn())));
    pages.push(Page::SignedOut(Box::default()));
    pages.push(Page::SignOut {
        action: "logout".into(),
    });
    for page in &pages {
        let english = page_in("en", &look, page);
        let german = page_in("de", &look, page);
        assert!(
            english.contains("<html lang=\"en\" dir=\"ltr\">"),
            "{english}"
        );
        assert!(
            german.contains("<html lang=\"de\" dir=\"ltr\">"),
            "{german}"
        );
        assert_ne!(heading(&english), heading(&german));
        // A missing text would show its key, which has an underscore.
        assert!(!heading(&english).contains('_') && !heading(&german).contains('_'));
    }
}

#[test]
fn a_language_from_right_to_left_turns_the_page_and_goes_along() {
    let dir = tempfile::tempdir().unwrap();
    let texts = "login_title = \"دخول\"\ndir = \"rtl\"\n";
    std::fs::write(dir.path().join("messages.ar.toml"), texts).unwrap();
    let look = Look::build(&config(Some(dir.path())), "/cas").unwrap();
    let html = page_in("ar", &look, &Page::Login(Box::new(full_login())));
    assert!(html.contains("<html lang=\"ar\" dir=\"rtl\">"), "{html}");
    assert!(
        html.contains("دخول") && html.contains("User name"),
        "{html}"
    );
    let signed_in = Page::SignedIn {
        username: "casuser".into(),
    };
    let html = page_in("ar", &look, &signed_in);
    assert!(html.contains("href=\"/cas/logout?locale=ar\""), "{html}");
}

#[test]
fn the_page_before_an_application_names_it_and_works_without_scripts() {
    let html = page_in("en", &look(), &Page::Warn(Box::new(full_warn())));
    for part in [
        "<strong>App</strong>",
        "https://app.example.edu</bdi>",
        "<strong>casuser</strong>",
        "<form method=\"post\" action=\"login?service=x\"",
        "<input type=\"hidden\" name=\"execution\" value=\"AAAA_-sample\"/>",
        "<input type=\"hidden\" name=\"_eventId\" value=\"proceed\"/>",
        "<label for=\"ignorewarn\">",
        "href=\"/cas/login?locale=en\"",
    ] {
        assert!(html.contains(part), "{part}\n{html}");
    }
    assert!(!html.contains("<script"));
}

#[test]
fn the_default_language_is_for_requests_that_name_no_available_one() {
    let mut web = config(None);
    web.default_language.0 = "fr".into();
    let look = Look::build(&web, "/cas").unwrap();
    let page = Page::Login(Box::default());
    assert!(page_in("it", &look, &page).contains("<html lang=\"fr\""));
    assert!(page_in("en", &look, &page).contains("<html lang=\"en\""));
    assert_eq!(look.account_messages.first_of(&[])["lang"], "fr");
    let login = LoginPage {
        notice: vec![("de".into(), "Zu".into()), ("fr".into(), "Fermé".into())],
        ..LoginPage::default()
    };
    assert!(page_in("es", &look, &Page::Login(Box::new(login))).contains(">Fermé<"));

    web.default_language.0 = "it".into();
    let error = Look::build(&web, "/cas").unwrap_err().to_string();
    assert!(error.contains("messages.it.toml"), "{error}");
}

#[test]
fn the_template_of_emails_is_plain_text_and_can_be_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let build = |text: &str| {
        std::fs::write(dir.path().join("mail.txt"), text).unwrap();
        Look::build(&config(Some(dir.path())), "/cas")
    };
    let look = build("Hello,\n{{ opening }}\n{{ brand.title }}\n").unwrap();
    let mail = Mail {
        opening: "R&D's <key>".into(),
        ..Mail::default()
    };
    let body = look.render_mail(&mail, look.messages.first_of(&[]));
    assert_eq!(body, "Hello,\nR&D's <key>\nCastor\n");
    let error = build("{{ misspelt }}").unwrap_err().to_string();
    assert!(error.contains("mail.txt: line 1"), "{error}");
}
