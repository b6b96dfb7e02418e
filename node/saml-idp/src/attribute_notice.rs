//! Builds the notice that shows a user what an SP will receive: the attributes, and the `NameID`
//! unless it is transient.

use castor_saml::message::{SamlAttribute, SamlAttributeValue};

use crate::issuer::SamlIssuer;
use crate::name_id::PERSISTENT_FORMAT;
use crate::response::SamlResponder;
use castor_services::user_view::UserView;
use castor_sso::consents::{ConsentRequest, NOTICE_FEATURE};
use castor_sso::sign_in::request::RequestContext;
use castor_user::UserKey;

impl SamlResponder {
    /// Returns `None` if the notice is disabled or would be empty.
    pub(crate) fn attribute_notice(
        &self,
        context: &RequestContext<'_>,
        user: UserView<'_>,
    ) -> Option<ConsentRequest> {
        let (sp, request) = (&self.sp, &self.request);
        let config = context.sso.config.load();
        let policy = &sp.service.release;
        if request.passive || !policy.has_notice(config.saml.attribute_notice) {
            return None;
        }
        // After a forced login, a node of an older release would accept any session for the
        // request.
        if !context.sso.replica.all_support_format(NOTICE_FEATURE) {
            return None;
        }
        let issuer = SamlIssuer::from_config(&config)?;
        let released = self.release(&config, user)?;
        let names = &released.names;
        let format = &request.name_id_format;
        let name = sp.stable_id(names, format);
        // A transient identifier reveals nothing, so omit it, even where an attribute repeats it.
        let subject =
            sp.qualified_name_id(&issuer, name.unwrap_or_default().to_owned(), format.clone());
        let attributes =
            sp.encode_attributes(&issuer, &subject, names, released.attributes, |_| None);
        let name = name.map(|name| {
            (
                name_id_label(name, format, user).to_owned(),
                vec![name.to_owned()],
            )
        });
        let entries = name
            .into_iter()
            .chain(attributes.into_iter().filter_map(to_notice_entry));
        let entries: Vec<_> = entries.collect();
        (!entries.is_empty()).then(|| ConsentRequest::notice(&request.entity_id, entries))
    }
}

/// Returns the label under which the page shows a `NameID`. A persistent one is not necessarily a
/// pseudonym.
fn name_id_label(name: &str, format: &str, user: UserView<'_>) -> &'static str {
    if UserKey::new(name) == user.name().key() {
        "sub"
    } else if format == PERSISTENT_FORMAT && !user.has_value(name) {
        "pseudonym"
    } else {
        "NameID"
    }
}

/// Uses the friendly name, so that switching to URN names does not trigger the notice again.
fn to_notice_entry(attribute: SamlAttribute) -> Option<(String, Vec<String>)> {
    let values = attribute.values.into_iter().map(|value| match value {
        SamlAttributeValue::Text(text) => text,
        SamlAttributeValue::NameId(name) => name.value,
    });
    let values: Vec<String> = values.filter(|value| !value.is_empty()).collect();
    let is_urn = attribute.name.starts_with("urn:");
    let name = attribute.friendly_name.filter(|_| is_urn);
    let name = name.unwrap_or(attribute.name);
    (!values.is_empty()).then_some((name, values))
}
