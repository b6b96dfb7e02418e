//! Renders every page with sample content when templates and texts are loaded.

use minijinja::{Value, context};

use super::{
    AccountState, ConsentPage, DevicePage, ErrorKind, ExpiringPage, FactorFailure, FactorField,
    FactorNotice, FactorNoticePage, FactorPage, Failure, LoginPage, NewCodes, NewPasswordPage,
    NotTaken, Page, Part, PasswordEnd, ServiceInfo, WarnPage, application_error, device,
    flow_fields, signed_out,
};
use crate::language::LanguageWishes;
use crate::{Look, WebError};

/// Renders every page in every language. A broken template is then found when it is loaded, and not when a person opens
/// the page.
///
/// # Errors
/// A page that cannot be rendered, or something that a template lacks.
pub(crate) fn rehearse(look: &Look) -> Result<(), WebError> {
    for language in look.messages.languages() {
        let wanted = LanguageWishes {
            locale: Some(language),
            accept_language: None,
        };
        rehearse_in(look, &wanted)?;
        look.rehearse_mail(look.messages.pick(&wanted))?;
    }
    // A template may have a branch for one theme.
    let login = Page::Login(Box::new(full_login()));
    for brand in look.themes.values() {
        let (name, context) = look.context_of(&login, &LanguageWishes::default(), brand);
        look.templates.render_chosen(name, &context)?;
    }
    Ok(())
}

fn rehearse_in(look: &Look, wanted: &LanguageWishes<'_>) -> Result<(), WebError> {
    let render = |page: &Page| {
        let (name, context) = look.context_of(page, wanted, &look.brand);
        look.templates.render_chosen(name, &context)
    };
    let login = render(&Page::Login(Box::new(full_login())))?;
    for needed in [
        flow_fields(&full_login().execution, "submit").as_str(),
        "name=\"username\"",
        "name=\"password\"",
        "method=\"post\"",
    ] {
        if !login.contains(needed) {
            return Err(WebError(format!(
                "login.html: the form has no {}; it must place {{{{ flow_fields }}}} and the \
                 inputs username and password",
                needed.lines().next().unwrap_or(needed)
            )));
        }
    }
    let warn = render(&Page::Warn(Box::new(full_warn())))?;
    let fields = flow_fields(&full_warn().execution, "proceed");
    let says = "warn.html: the form must place {{ flow_fields }}, or users cannot continue";
    expect(&warn, &[fields], says)?;
    let consent = render(&Page::Consent(Box::new(full_consent())))?;
    let refuse = flow_fields(&full_consent().execution, "refuse");
    let says = "consent.html: it must place {{ flow_fields }} and {{ refuse_fields }} in forms of their \
         own, or users cannot answer";
    expect(&consent, &[full_consent().allow_fields(), refuse], says)?;
    let told = render(&Page::AttributeNotice(Box::new(full_consent())))?;
    let says =
        "attribute_notice.html: the form must place {{ flow_fields }}, or users cannot continue";
    expect(&told, &[full_consent().allow_fields()], says)?;
    let expiring = render(&Page::Expiring(Box::new(full_expiring())))?;
    let fields = flow_fields(&full_expiring().execution, "proceed");
    let says = "expiring.html: the form must place {{ flow_fields }}, or users cannot continue";
    expect(&expiring, &[fields], says)?;
    let changing = render(&Page::NewPassword(Box::new(full_new_password())))?;
    for needed in [
        flow_fields(&full_new_password().execution, "change").as_str(),
        "name=\"username\"",
        "name=\"password\"",
        "name=\"newPassword\"",
        "name=\"confirmedPassword\"",
    ] {
        if !changing.contains(needed) {
            return Err(WebError(format!(
                "new_password.html: the form has no {}; it must place {{{{ flow_fields }}}} and four inputs",
                needed.lines().next().unwrap_or(needed)
            )));
        }
    }
    let notice = render(&Page::FactorNotice(Box::new(full_factor_notice())))?;
    let fields = |event| flow_fields(&full_factor_notice().execution, event);
    let says = "factor_notice.html: it must place {{ flow_fields }} and {{ setup_fields }} in forms of \
         their own, or users cannot continue";
    expect(&notice, &["proceed", "setup"].map(fields), says)?;
    let question = DevicePage::Question(Box::new(device::full_question()));
    let question = render(&Page::Device(Box::new(question)))?;
    let fields = |event| flow_fields(&device::full_question().execution, event);
    let says = "device.html: it must place {{ yes_fields }} and {{ no_fields }} in forms of their own, \
         or users cannot answer";
    expect(&question, &["proceed", "refuse"].map(fields), says)?;
    for page in plain_pages() {
        render(&page)?;
    }
    signed_out::rehearse(render)
}

/// Refuses a page that lacks one of these fields.
fn expect(page: &str, fields: &[String], says: &str) -> Result<(), WebError> {
    match fields.iter().all(|field| page.contains(field)) {
        true => Ok(()),
        false => Err(WebError(says.to_owned())),
    }
}

/// Pages that only have to render without an error.
pub(super) fn plain_pages() -> Vec<Page> {
    let mut pages = vec![
        Page::Login(Box::default()),
        Page::Warn(Box::default()),
        Page::Consent(Box::default()),
        Page::AttributeNotice(Box::default()),
        Page::Factor(Box::new(FactorPage {
            parts: ["code", "key", "duo"]
                .map(|kind| (kind, Part::default()))
                .into(),
            ..FactorPage::default()
        })),
        Page::Factor(Box::new(full_factor())),
        Page::FactorNotice(Box::new(full_factor_notice())),
        Page::SignedIn {
            username: "casuser".into(),
        },
        Page::Post {
            action: "https://app.example.edu/".into(),
            service: "App".into(),
            fields: vec![("ticket".into(), "ST-1".into())],
        },
    ];
    pages.extend(super::DuoPage::samples().map(|page| Page::Duo(Box::new(page))));
    pages.extend(super::HookPage::samples().map(|page| Page::Hook(Box::new(page))));
    pages.extend(device::samples().map(|page| Page::Device(Box::new(page))));
    pages.extend(super::upstream::samples());
    pages.extend([false, true].map(super::passkey::sample));
    let samples = application_error::samples();
    pages.extend(samples.map(|page| Page::ApplicationError(Box::new(page))));
    pages.extend(ErrorKind::ALL.map(|kind| Page::Error {
        kind,
        reference: Some("1234abcd".into()),
    }));
    pages
}

pub(super) fn full_service() -> ServiceInfo {
    ServiceInfo {
        name: "App".into(),
        description: Some("About".into()),
        logo: Some("https://app.example.edu/logo.svg".into()),
        information_url: Some("https://app.example.edu/about".into()),
        privacy_url: Some("https://app.example.edu/privacy".into()),
    }
}

pub(super) fn full_warn() -> WarnPage {
    WarnPage {
        execution: "AAAA_-sample".into(),
        action: "login?service=x".into(),
        service: full_service(),
        address: "https://app.example.edu".into(),
        username: "casuser".into(),
        other_account_url: None,
    }
}

pub(super) fn full_consent() -> ConsentPage {
    let groups = (1..=7).map(|number| format!("group {number}"));
    ConsentPage {
        execution: "AAAA_-sample".into(),
        action: "login?service=x".into(),
        service: full_service(),
        address: "https://app.example.edu".into(),
        facts: vec![
            ("email".into(), vec!["casuser@example.edu".into()]),
            ("memberOf".into(), groups.collect()),
            ("shoeSize".into(), vec!["<43>".into()]),
        ],
        lasts: true,
        shown: "0123456789abcdef".into(),
    }
}

pub(super) fn full_expiring() -> ExpiringPage {
    ExpiringPage {
        execution: "AAAA_-sample".into(),
        action: "login?service=x".into(),
        end: PasswordEnd::Days(3),
        can_change: true,
        help: Some("https://id.example.edu/password".into()),
    }
}

pub(super) fn full_factor() -> FactorPage {
    let code = context! {
        picture => Value::from_safe_string("<svg></svg>".into()),
        secret => "ABCD EFGH",
        address => "otpauth://totp/x",
    };
    FactorPage {
        execution: "AAAA_-sample".into(),
        action: "login?service=x".into(),
        attempt: "TST-1-sample".into(),
        username: "casuser".into(),
        service: Some("App".into()),
        parts: vec![
            ("code", Part(code)),
            ("key", Part(context! { options => "{}", call => "get" })),
            ("duo", Part(context! { is_offered => true })),
        ],
        recovery: true,
        day_pass: true,
        pass: true,
        lacks_pass: false,
        remember_days: Some(30),
        setup: Some(NewCodes(vec!["ABCD-EFGH".into()])),
        can_wait: true,
        help: Some("https://www.example.org/".into()),
        failure: Some(FactorFailure::ClockOff(4)),
        failed: FactorField::Code,
    }
}

pub(super) fn full_factor_notice() -> FactorNoticePage {
    FactorNoticePage {
        execution: "AAAA_-sample".into(),
        action: "login?service=x".into(),
        notice: FactorNotice::Soon {
            days: 3,
            can_set_up: true,
        },
        help: Some("https://id.example.edu/proof".into()),
    }
}

pub(super) fn full_new_password() -> NewPasswordPage {
    NewPasswordPage {
        execution: "AAAA_-sample".into(),
        action: "login?service=x".into(),
        username: "casuser".into(),
        remember_me: true,
        warn: true,
        help: Some("https://id.example.edu/password".into()),
        state: Some(AccountState::PasswordExpired),
        not_taken: Some(NotTaken::Differ),
    }
}

pub(super) fn full_login() -> LoginPage {
    LoginPage {
        ways: Vec::new(),
        without_password: false,
        passkey: None,
        execution: "AAAA_-sample".into(),
        action: "login?service=x".into(),
        service: Some(full_service()),
        failure: Some(Failure::Credentials),
        help: Some("https://id.example.edu/help".into()),
        username: "casuser".into(),
        notice: vec![("en".into(), "Maintenance".into())],
        renew: true,
        remember_me: true,
        warn: true,
        warn_checked: true,
    }
}
