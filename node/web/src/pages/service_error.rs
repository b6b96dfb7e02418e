//! The page to which a SAML SP sends users whom it has rejected: the `errorURL` in the metadata.
//!
//! *Security*: an attacker can craft the URL of this page. It therefore displays only recognized
//! values, and never text from the URL.

use minijinja::context;
use minijinja::value::Value;

use super::{attribute_label_key, text_with_service};
use crate::form::encode;
use crate::messages::{self, LocalizedMessages};

/// What the SP required but did not get.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UnmetRequirement {
    /// Attributes, with those names that were recognized.
    Attributes(Vec<&'static str>),
    /// A second factor.
    Factor,
    /// Another login method.
    Method,
    /// A higher level of identity assurance.
    Assurance,
    /// Authorization to use the service.
    Permission,
    /// The SP gave no reason.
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

/// Explains what the SP required, and whom to contact.
#[derive(Debug, Clone)]
pub struct ServiceErrorPage {
    /// The reason for the rejection.
    pub requirement: UnmetRequirement,
    /// The name of the service, if Castor knows it.
    pub service: Option<String>,
    /// The information page of the service.
    pub service_url: Option<String>,
    /// The name of the help desk.
    pub help_name: Option<String>,
    /// The email address of the help desk. It must not need escaping in a link.
    pub help_email: Option<String>,
    /// The web page of the help desk.
    pub help_url: Option<String>,
    /// Help with second factors.
    pub factor_url: Option<String>,
    /// The id by which the help desk finds the SP's report.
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
