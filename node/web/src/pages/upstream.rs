//! What pages say about other providers: the ways to sign in, and why one of them has failed.

use minijinja::context;
use minijinja::value::Value;

use super::{LoginPage, Page, SignedOutPage};
use crate::Look;
use crate::language::LanguageWishes;
use crate::messages::{self, Texts};

/// A link to a provider.
#[derive(Debug, Clone, Default)]
pub struct WayIn {
    /// What people call the provider.
    pub title: String,
    /// The address that begins the sign-in.
    pub url: String,
    /// URL of its picture.
    pub logo: Option<String>,
    /// Whether this browser has used it last.
    pub is_last: bool,
}

/// The session at their provider of somebody who has signed out here.
#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize)]
pub struct ProviderSession {
    /// What people call the provider.
    pub title: String,
    /// The address that signs out there.
    pub url: Option<String>,
    /// Whether the browser has been there to sign out.
    pub has_ended: bool,
}

/// Says why a sign-in at a provider has failed, or that a trial is over.
#[derive(Debug, Clone, Default)]
pub struct UpstreamPage {
    /// The word in the keys of its texts, such as `silent`.
    pub kind: &'static str,
    /// What people call the provider.
    pub provider: String,
    /// The words of the provider, or the name of the attribute that is missing.
    pub shown: Option<String>,
    /// The name that came.
    pub user: Option<String>,
    /// Link to those who can help.
    pub help: Option<String>,
    /// The address that begins the same sign-in again.
    pub again_url: Option<String>,
    /// The address that asks the provider for another account.
    pub other_account_url: Option<String>,
    /// The address of the page with all ways.
    pub choice_url: Option<String>,
    /// The id by which the help desk finds the reason.
    pub reference: Option<String>,
}

fn naming(texts: &Texts, key: &str, provider: &str) -> String {
    messages::text(texts, key).replace("{provider}", provider)
}

pub(super) fn ways(ways: &[WayIn], texts: &Texts) -> Vec<Value> {
    let way = |way: &WayIn| {
        context! {
            title => way.title.as_str(),
            text => naming(texts, "ways_with", &way.title),
            url => way.url.as_str(),
            logo => way.logo.as_deref(),
            is_last => way.is_last,
        }
    };
    ways.iter().map(way).collect()
}

impl ProviderSession {
    pub(super) fn context(&self, texts: &Texts) -> Value {
        let key = match self.has_ended {
            true => "signed_out_upstream_too",
            false => "signed_out_upstream",
        };
        context! {
            has_ended => self.has_ended,
            text => naming(texts, key, &self.title),
            action => naming(texts, "signed_out_upstream_action", &self.title),
            url => self.url.as_deref(),
        }
    }
}

impl UpstreamPage {
    pub(super) fn context(&self, texts: &Texts) -> Value {
        let part = |part: &str| {
            let key = format!("upstream_{}_{part}", self.kind);
            naming(texts, &key, &self.provider)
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
            shown => self.shown.as_deref(),
            shown_label => naming(texts, label, &self.provider),
            user => self.user.as_deref(),
            help,
            help_email => help.and_then(|link| link.strip_prefix("mailto:")?.split('?').next()),
            again_url => self.again_url.as_deref(),
            other_account_url => self.other_account_url.as_deref(),
            choice_url => self.choice_url.as_deref(),
            reference => self.reference.as_deref(),
        }
    }
}

const SAMPLE_URL: &str = "/clientredirect?client_name=sample";

fn with_ways(without_password: bool) -> Page {
    Page::Login(Box::new(LoginPage {
        ways: vec![WayIn {
            title: "Example".into(),
            url: SAMPLE_URL.into(),
            logo: Some("https://id.example.edu/logo.svg".into()),
            is_last: without_password,
        }],
        without_password,
        ..LoginPage::default()
    }))
}

fn still_signed_in() -> Page {
    Page::SignedOut(Box::new(SignedOutPage {
        had_session: true,
        upstream: Some(ProviderSession {
            title: "Example".into(),
            url: Some(SAMPLE_URL.into()),
            has_ended: false,
        }),
        ..SignedOutPage::default()
    }))
}

pub(super) fn samples() -> [Page; 4] {
    let failure = UpstreamPage {
        kind: "refused",
        provider: "Example".into(),
        shown: Some("<not assigned>".into()),
        user: Some("ada@example.edu".into()),
        help: Some("mailto:help@example.edu".into()),
        again_url: Some(SAMPLE_URL.into()),
        other_account_url: Some(SAMPLE_URL.into()),
        choice_url: Some("login?choose=true".into()),
        reference: Some("1234abcd".into()),
    };
    let failure = Page::Upstream(Box::new(failure));
    [
        with_ways(false),
        with_ways(true),
        still_signed_in(),
        failure,
    ]
}

impl Look {
    /// What an institution's own templates lack for other providers, one sentence each. They work all the same.
    pub fn lacks_for_upstreams(&self) -> Vec<&'static str> {
        let wanted = LanguageWishes {
            locale: None,
            accept_language: None,
        };
        let pages = [
            (
                with_ways(false),
                "login.html has no links to the external IdPs; add {% include \"ways.html\" %} to \
                 it",
            ),
            (
                still_signed_in(),
                "signed_out.html does not say that users are still logged in at their IdP; add {% \
                 include \"still_signed_in.html\" %} to it",
            ),
        ];
        let lacks = |(page, _): &(Page, _)| !self.render(page, &wanted).contains(SAMPLE_URL);
        pages
            .into_iter()
            .filter(lacks)
            .map(|(_, says)| says)
            .collect()
    }
}
