//! The page content for external IdPs: login links, error pages and the logout notice.

use minijinja::context;
use minijinja::value::Value;

use super::{LoggedOutPage, LoginPage, Page};
use crate::PageRenderer;
use crate::language::LanguagePreferences;
use crate::messages::{self, LocalizedMessages};

/// A link to an external IdP on the login page.
#[derive(Debug, Clone, Default)]
pub struct ProviderLink {
    /// The display name of the IdP.
    pub title: String,
    /// The URL that starts the login.
    pub url: String,
    /// The URL of its logo.
    pub logo: Option<String>,
    /// Whether this browser has used it last.
    pub was_used_last: bool,
}

/// The state of the user's session at the external IdP after a logout at Castor.
#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize)]
pub struct ProviderSession {
    /// The display name of the IdP.
    pub title: String,
    /// The URL that logs out at the IdP.
    pub url: Option<String>,
    /// Whether the browser has already logged out there.
    pub has_ended: bool,
}

/// Explains why a login at an external IdP failed, or confirms the end of a test login.
#[derive(Debug, Clone, Default)]
pub struct UpstreamPage {
    /// The variable part of the message keys, such as `silent`.
    pub kind: &'static str,
    /// The display name of the IdP.
    pub provider: String,
    /// The IdP's message, or the name of the missing attribute.
    pub detail: Option<String>,
    /// The user name that the IdP sent.
    pub user: Option<String>,
    /// A link to the support contact.
    pub help: Option<String>,
    /// The URL that restarts the same login.
    pub retry_url: Option<String>,
    /// The URL that asks the IdP for another account.
    pub other_account_url: Option<String>,
    /// The URL of the page with all login methods.
    pub selection_url: Option<String>,
    /// The id by which the help desk finds the reason.
    pub reference: Option<String>,
}

fn text_with_provider(texts: &LocalizedMessages, key: &str, provider: &str) -> String {
    messages::text(texts, key).replace("{provider}", provider)
}

pub(super) fn link_values(links: &[ProviderLink], texts: &LocalizedMessages) -> Vec<Value> {
    let link = |link: &ProviderLink| {
        context! {
            title => link.title.as_str(),
            text => text_with_provider(texts, "ways_with", &link.title),
            url => link.url.as_str(),
            logo => link.logo.as_deref(),
            is_last => link.was_used_last,
        }
    };
    links.iter().map(link).collect()
}

impl ProviderSession {
    pub(super) fn context(&self, texts: &LocalizedMessages) -> Value {
        let key = if self.has_ended {
            "signed_out_upstream_too"
        } else {
            "signed_out_upstream"
        };
        context! {
            has_ended => self.has_ended,
            text => text_with_provider(texts, key, &self.title),
            action => text_with_provider(texts, "signed_out_upstream_action", &self.title),
            url => self.url.as_deref(),
        }
    }
}

impl UpstreamPage {
    pub(super) fn context(&self, texts: &LocalizedMessages) -> Value {
        let part = |part: &str| {
            let key = format!("upstream_{}_{part}", self.kind);
            text_with_provider(texts, &key, &self.provider)
        };
        let label = match self.kind {
            "missing" => "upstream_attribute",
            _ => "upstream_said",
        };
        let help = self.help.as_deref();
        context! {
            kind => self.kind,
            title => part("title"),
            text => part("text"),
            shown => self.detail.as_deref(),
            shown_label => text_with_provider(texts, label, &self.provider),
            user => self.user.as_deref(),
            help,
            help_email => help.and_then(|link| link.strip_prefix("mailto:")?.split('?').next()),
            again_url => self.retry_url.as_deref(),
            other_account_url => self.other_account_url.as_deref(),
            choice_url => self.selection_url.as_deref(),
            reference => self.reference.as_deref(),
        }
    }
}

const SAMPLE_URL: &str = "/clientredirect?client_name=sample";

fn sample_login(without_password: bool) -> Page {
    Page::Login(Box::new(LoginPage {
        providers: vec![ProviderLink {
            title: "Example".into(),
            url: SAMPLE_URL.into(),
            logo: Some("https://id.example.edu/logo.svg".into()),
            was_used_last: without_password,
        }],
        without_password,
        ..LoginPage::default()
    }))
}

fn sample_logged_out() -> Page {
    Page::LoggedOut(Box::new(LoggedOutPage {
        had_session: true,
        upstream: Some(ProviderSession {
            title: "Example".into(),
            url: Some(SAMPLE_URL.into()),
            has_ended: false,
        }),
        ..LoggedOutPage::default()
    }))
}

pub(super) fn samples() -> [Page; 4] {
    let failure = UpstreamPage {
        kind: "refused",
        provider: "Example".into(),
        detail: Some("<not assigned>".into()),
        user: Some("ada@example.edu".into()),
        help: Some("mailto:help@example.edu".into()),
        retry_url: Some(SAMPLE_URL.into()),
        other_account_url: Some(SAMPLE_URL.into()),
        selection_url: Some("login?choose=true".into()),
        reference: Some("1234abcd".into()),
    };
    let failure = Page::Upstream(Box::new(failure));
    [
        sample_login(false),
        sample_login(true),
        sample_logged_out(),
        failure,
    ]
}

impl PageRenderer {
    /// Returns a warning for each custom template that lacks its part for external IdPs. The
    /// templates still work without it.
    pub fn upstream_template_warnings(&self) -> Vec<&'static str> {
        let languages = LanguagePreferences {
            locale: None,
            accept_language: None,
        };
        let pages = [
            (
                sample_login(false),
                "login.html has no links to the external IdPs; add {% include \"ways.html\" %} to \
                 it",
            ),
            (
                sample_logged_out(),
                "signed_out.html does not say that users are still logged in at their IdP; add {% \
                 include \"still_signed_in.html\" %} to it",
            ),
        ];
        let lacks_link =
            |(page, _): &(Page, _)| !self.render(page, &languages).contains(SAMPLE_URL);
        pages
            .into_iter()
            .filter(lacks_link)
            .map(|(_, warning)| warning)
            .collect()
    }
}
