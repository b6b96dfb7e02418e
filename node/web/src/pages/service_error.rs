//! The page to which a SAML application sends people whom it has not let in: the `errorURL` of the metadata.
//!
//! *Security*: anybody can write the address of this page. So no text of the address gets here, only what it was recognised as.

use minijinja::context;
use minijinja::value::Value;

use super::{attribute_label_key, text_with_service};
use crate::form::encode;
use crate::messages::{self, LocalizedMessages};

/// What an application misses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UnmetRequirement {
    /// Attributes; these, as far as they are known.
    Attributes(Vec<&'static str>),
    /// A second factor.
    Factor,
    /// Another way of signing in.
    Method,
    /// A better proof of who the person is.
    Assurance,
    /// The right to use it.
    Permission,
    /// It does not say what.
    Unknown,
}

impl UnmetRequirement {
    fn as_str(&self) -> &'static str {
        match self {
            Self::Attributes(_) => "attributes",
            Self::Factor => "factor",
            Self::Method => "method",
            Self::Assurance => "assurance",
            Self::Permission => "permission",
            Self::Unknown => "unknown",
        }
    }
}

/// Says what an application misses, and whom to ask.
#[derive(Debug, Clone)]
pub struct ServiceErrorPage {
    /// What it misses.
    pub requirement: UnmetRequirement,
    /// The name of the application, if Castor knows it.
    pub service: Option<String>,
    /// The page about this application.
    pub service_url: Option<String>,
    /// The name of the help desk.
    pub help_name: Option<String>,
    /// Its mail address, which needs no escapes in a link.
    pub help_email: Option<String>,
    /// Its page.
    pub help_url: Option<String>,
    /// Help with second factors.
    pub factor_url: Option<String>,
    /// The id by which the help desk finds what the application has reported.
    pub reference: String,
}

impl ServiceErrorPage {
    pub(super) fn context(&self, account_url: &str, texts: &LocalizedMessages) -> Value {
        let kind = self.requirement.as_str();
        let part = |part: &str| {
            let key = format!("application_error_{kind}_{part}");
            messages::text(texts, &key).to_owned()
        };
        let mut attributes = Vec::new();
        if let UnmetRequirement::Attributes(names) = &self.requirement {
            for name in names {
                let name = messages::text(texts, attribute_label_key(name)).to_owned();
                if !attributes.contains(&name) {
                    attributes.push(name);
                }
            }
        }
        let describe = |name: &String| text_with_service(texts, "application_error_from", name);
        let subject = format!(
            "{}: {}",
            messages::text(texts, "error_reference"),
            self.reference
        );
        let mailto = |email: &String| format!("mailto:{email}?subject={}", encode(&subject));
        let is_factor = self.requirement == UnmetRequirement::Factor;
        context! {
            kind,
            title => part("title"),
            text => part("text"),
            hint => part("hint"),
            attributes,
            service_text => self.service.as_ref().map(describe),
            service_url => self.service_url.as_deref(),
            account_url => is_factor.then_some(account_url),
            factor_url => self.factor_url.as_deref().filter(|_| is_factor),
            help => context! {
                name => self.help_name.as_deref(),
                email => self.help_email.as_deref(),
                mailto => self.help_email.as_ref().map(mailto),
                url => self.help_url.as_deref(),
            },
            reference => self.reference.as_str(),
        }
    }
}

pub(super) fn samples() -> [ServiceErrorPage; 6] {
    let all = [
        UnmetRequirement::Attributes(vec!["mail", "eduPersonOrcid"]),
        UnmetRequirement::Factor,
        UnmetRequirement::Method,
        UnmetRequirement::Assurance,
        UnmetRequirement::Permission,
        UnmetRequirement::Unknown,
    ];
    all.map(|requirement| {
        let some = |text: &str| (requirement != UnmetRequirement::Unknown).then(|| text.to_owned());
        ServiceErrorPage {
            service: some("App"),
            service_url: some("https://app.example.edu/about"),
            help_name: some("Help desk"),
            help_email: some("help@example.edu"),
            help_url: some("https://help.example.edu/"),
            factor_url: some("https://id.example.edu/proof"),
            reference: "1234-5678".into(),
            requirement,
        }
    })
}
