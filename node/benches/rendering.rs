//! Benchmarks the rendering of the login page, and of a validation response in each format.
//!
//! `cargo bench -p castor-node --bench rendering`

#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::hint::black_box;

use castor_cas::outcome::{AuthenticationFacts, ValidationOutcome, ValidationSuccess};
use castor_cas::response::{json, plain, xml};
use castor_config::Config;
use castor_services::credentials::LoginCredentials;
use castor_user::LoginFacts;
use castor_web::PageRenderer;
use castor_web::language::LanguagePreferences;
use castor_web::pages::{LoginFailure, LoginPage, Page};
use criterion::{Criterion, criterion_group, criterion_main};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn login_page(failure: Option<LoginFailure>) -> Page {
    Page::Login(Box::new(LoginPage {
        // The same length as a sealed login flow.
        execution: "abcDEF0123456789".repeat(16),
        action: "login?service=https%3A%2F%2Fapp.example.org%2Flogin%2Fcas".into(),
        failure,
        username: "mlee7".into(),
        remember_me: true,
        ..LoginPage::default()
    }))
}

fn success() -> ValidationOutcome {
    let attribute = |index: u32| {
        (
            format!("attribute-{index}"),
            vec!["mlee7@example.org".to_owned()],
        )
    };
    ValidationOutcome::Success(Box::new(ValidationSuccess {
        user: "mlee7".into(),
        attributes: (0..10).map(attribute).collect(),
        facts: Some(AuthenticationFacts {
            long_term: false,
            new_login: true,
            credentials: LoginCredentials::new(&LoginFacts::default(), "ldap"),
        }),
        authenticated_at: "2026-11-20T17:30:00.123Z".into(),
        pgt_iou: None,
        proxies: Vec::new(),
    }))
}

fn rendering(criterion: &mut Criterion) {
    let web = Config::defaults().unwrap().web;
    let renderer = PageRenderer::build(&web, "/cas").unwrap();
    let languages = LanguagePreferences {
        locale: None,
        accept_language: Some("de-CH,de;q=0.9,en;q=0.8"),
    };
    for (name, page) in [
        ("page/login", login_page(None)),
        (
            "page/login again",
            login_page(Some(LoginFailure::Credentials)),
        ),
    ] {
        criterion.bench_function(name, |b| {
            b.iter(|| renderer.render(black_box(&page), &languages))
        });
    }
    let outcome = success();
    criterion.bench_function("validation/XML, ten attributes", |b| {
        b.iter(|| xml::write(black_box(&outcome)))
    });
    criterion.bench_function("validation/JSON, ten attributes", |b| {
        b.iter(|| json::write(black_box(&outcome), json::SingleValueStyle::List))
    });
    criterion.bench_function("validation/plain text", |b| {
        b.iter(|| plain::write(black_box(&outcome)))
    });
}

criterion_group!(benches, rendering);
criterion_main!(benches);
