//! What a user is told before a service learns it: the attributes of the response, and the name if it lasts.

use castor_saml::message::{Attribute, Value};

use crate::answer::SamlResponder;
use crate::issuer::Issuer;
use crate::name_id::PERSISTENT_FORMAT;
use castor_services::user_view::UserView;
use castor_sso::consents::{Disclosure, TELLS};
use castor_sso::sign_in::request::RequestContext;
use castor_user::UserKey;

impl SamlResponder {
    /// What the response will say about this user; `None` if that is nothing, or nobody is told.
    pub(crate) fn notice(
        &self,
        context: &RequestContext<'_>,
        user: UserView<'_>,
    ) -> Option<Disclosure> {
        let (application, request) = (&self.application, &self.request);
        let config = context.sso.config.load();
        let release = &application.registered.release;
        if request.passive || !release.has_notice(config.saml.attribute_notice) {
            return None;
        }
        // An older node would take any session for a request that has had its password.
        if !context.sso.replica.is_read_by_all(TELLS) {
            return None;
        }
        let issuer = Issuer::of(&config)?;
        let learnt = self.release(&config, user)?;
        let names = &learnt.names;
        let format = &request.name_format;
        let name = application.lasting_name(names, format);
        // A name that each session has anew says nothing, also where an attribute repeats it.
        let subject =
            application.name(&issuer, name.unwrap_or_default().to_owned(), format.clone());
        let attributes =
            application.attributes(&issuer, &subject, names, learnt.attributes, |_| None);
        let name = name.map(|name| {
            (
                kind_of(name, format, user).to_owned(),
                vec![name.to_owned()],
            )
        });
        let facts = name
            .into_iter()
            .chain(attributes.into_iter().filter_map(fact));
        let facts: Vec<_> = facts.collect();
        (!facts.is_empty()).then(|| Disclosure::notice(&request.application, facts))
    }
}

/// What a `NameID` is to the user, as the page knows it. A persistent one need not be a pseudonym.
fn kind_of(name: &str, format: &str, user: UserView<'_>) -> &'static str {
    if UserKey::of(name) == user.name().key() {
        "sub"
    } else if format == PERSISTENT_FORMAT && !user.has_value(name) {
        "pseudonym"
    } else {
        "NameID"
    }
}

/// An attribute under its usual name, so that nobody is told again when it gets the official one.
fn fact(attribute: Attribute) -> Option<(String, Vec<String>)> {
    let values = attribute.values.into_iter().map(|value| match value {
        Value::Text(text) => text,
        Value::NameId(name) => name.value,
    });
    let values: Vec<String> = values.filter(|value| !value.is_empty()).collect();
    let is_official = attribute.name.starts_with("urn:");
    let name = attribute.friendly_name.filter(|_| is_official);
    let name = name.unwrap_or(attribute.name);
    (!values.is_empty()).then_some((name, values))
}
