//! The form fields of a SAML SP: metadata, `NameID`, attribute names, signing and encryption.

use castor_saml::metadata::ServiceProvider;
use jiff::Timestamp;
use minijinja::{Value, context};
use serde::Serialize;
use serde_json::{Map, Value as Json, json};

use super::fields::{
    FormError, OTHER, ServiceFields, class_name, field_or, json_flag, json_list, json_text, yes_no,
};
use crate::console::SignedInRequest;
use castor_api::saml::ServiceProviderInfo;
use castor_services::attribute_names::attribute_urn;
use castor_services::uploaded;
use castor_web::form::Form;

const NAME_ID_FORMATS: [&str; 4] = ["transient", "persistent", "emailAddress", "unspecified"];
/// A federation has thousands of SPs.
const MAX_METADATA_ROWS: usize = 20;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct SamlFields {
    /// Newly pasted or uploaded metadata, or empty.
    pub(super) metadata: String,
    /// `asked`, one of [`NAME_ID_FORMATS`] or `other`
    name_id: String,
    /// `name`, `attribute` or `other`
    user: String,
    user_attribute: String,
    /// `usual` or `official`
    pub(super) names: String,
    /// `both`, `assertion`, `response` or `other`
    signs: String,
    encrypts: String,
}

impl SamlFields {
    /// Returns `None` if the definition is for another protocol.
    pub(super) fn from_document(document: &Json) -> Option<Self> {
        let format = json_text(&document["requiredNameIdFormat"]);
        let short_format = format.rsplit(':').next().unwrap_or_default();
        let name_id = match format.as_str() {
            "" => "asked",
            _ => NAME_ID_FORMATS
                .into_iter()
                .find(|known_format| *known_format == short_format)
                .unwrap_or(OTHER),
        };
        let provider = &document["usernameAttributeProvider"];
        let user = match class_name(provider) {
            "" | "DefaultRegisteredServiceUsernameProvider" => "name",
            "PrincipalAttributeRegisteredServiceUsernameProvider" => "attribute",
            _ => OTHER,
        };
        let is_off = |key: &str| json_text(&document[key]).eq_ignore_ascii_case("false");
        let signs = match (is_off("signAssertions"), is_off("signResponses")) {
            (false, false) => "both",
            (false, true) => "assertion",
            (true, false) => "response",
            (true, true) => OTHER,
        };
        let uses_uri_names = read_uri_name_mapping(&document["attributeReleasePolicy"]).is_some();
        (document["@class"] == uploaded::SAML_SERVICE_CLASS).then(|| Self {
            metadata: String::new(),
            name_id: name_id.to_owned(),
            user: user.to_owned(),
            user_attribute: json_text(&provider["usernameAttribute"]),
            names: if uses_uri_names { "official" } else { "usual" }.to_owned(),
            signs: signs.to_owned(),
            encrypts: yes_no(json_flag(&document["encryptAssertions"], false)),
        })
    }

    /// Returns the fields with the submitted values. Missing fields keep their values.
    pub(super) fn with_form(&self, form: &Form) -> Self {
        // A file that is not text must not be mistaken for no file.
        let is_text = form.single("metadata_file").is_ok();
        let file = field_or(form, "metadata_file", "");
        let metadata = match (is_text, file.as_str()) {
            (false, _) => char::REPLACEMENT_CHARACTER.to_string(),
            (true, "") => field_or(form, "metadata", &self.metadata),
            (true, _) => file,
        };
        Self {
            metadata: metadata.trim_start_matches('\u{feff}').to_owned(),
            name_id: field_or(form, "name_id", &self.name_id),
            user: field_or(form, "user", &self.user),
            user_attribute: field_or(form, "user_attribute", &self.user_attribute),
            names: field_or(form, "names", &self.names),
            signs: field_or(form, "signs", &self.signs),
            encrypts: field_or(form, "encrypts", &self.encrypts),
        }
    }

    /// Writes the changed fields, except the metadata, into the definition.
    pub(super) fn apply(
        &self,
        before: &Self,
        document: &mut Map<String, Json>,
        errors: &mut Vec<FormError>,
    ) {
        let mut put = |key: &str, value: Json| match value {
            Json::Null => drop(document.shift_remove(key)),
            value => drop(document.insert(key.to_owned(), value)),
        };
        if self.name_id != before.name_id {
            match self.name_id.as_str() {
                "asked" => put("requiredNameIdFormat", Json::Null),
                format if NAME_ID_FORMATS.contains(&format) => {
                    put("requiredNameIdFormat", json!(format))
                }
                _ => {}
            }
        }
        if self.signs != before.signs {
            let (assertions, responses) = match self.signs.as_str() {
                "assertion" => (json!("TRUE"), json!("FALSE")),
                "response" => (json!("FALSE"), json!("TRUE")),
                _ => (Json::Null, Json::Null),
            };
            put("signAssertions", assertions);
            put("signResponses", responses);
        }
        if self.encrypts != before.encrypts {
            put("encryptAssertions", json!(self.encrypts == "yes"));
        }
        let uses_attribute = self.user == "attribute";
        if uses_attribute && self.user_attribute.is_empty() {
            errors.push(FormError::new("user", "user"));
        }
        let is_unchanged = self.user == before.user
            && (!uses_attribute || self.user_attribute == before.user_attribute);
        match self.user.as_str() {
            _ if is_unchanged => {}
            "name" => put("usernameAttributeProvider", Json::Null),
            "attribute" => {
                let provider = uploaded::username_provider(&self.user_attribute);
                put("usernameAttributeProvider", provider);
            }
            _ => {}
        }
    }
}

/// Returns the attributes of a policy that only maps them to their standard URI names.
pub(super) fn read_uri_name_mapping(policy: &Json) -> Option<Vec<String>> {
    let is_mapped = class_name(policy) == "ReturnMappedAttributeReleasePolicy";
    let map = policy["allowedAttributes"].as_object();
    let names = map
        .filter(|_| is_mapped)?
        .iter()
        .filter(|(friendly_name, _)| *friendly_name != "@class");
    let names = names.map(|(friendly_name, name)| {
        let expected = attribute_urn(friendly_name).unwrap_or(friendly_name);
        (json_list(name) == [expected]).then(|| friendly_name.clone())
    });
    let names: Option<Vec<String>> = names.collect();
    names.filter(|names| !names.is_empty())
}

/// Builds the `allowedAttributes` that map attributes to their standard URI names.
pub(super) fn build_uri_name_mapping(attributes: &[String]) -> Json {
    let class = [("@class".to_owned(), json!("java.util.TreeMap"))];
    let names = attributes.iter().map(|friendly_name| {
        let name = attribute_urn(friendly_name).unwrap_or(friendly_name);
        (friendly_name.clone(), json!(name))
    });
    Json::Object(class.into_iter().chain(names).collect())
}

impl ServiceFields {
    /// Fills the form from the metadata of a new SP.
    pub(super) fn prefill_from(&mut self, provider: &ServiceProvider) {
        if self.name.is_empty() {
            uploaded::display_name(provider).clone_into(&mut self.name);
        }
        let Some(saml) = &mut self.saml else {
            return;
        };
        let (requested, uses_uri_names) = uploaded::requested_attributes(provider);
        if self.release == "none" && !requested.is_empty() {
            "chosen".clone_into(&mut self.release);
            self.attributes = requested;
            if uses_uri_names {
                "official".clone_into(&mut saml.names);
            }
        }
        if let Some(attribute) = uploaded::name_id_attribute(provider)
            && saml.user == "name"
        {
            "attribute".clone_into(&mut saml.user);
            attribute.clone_into(&mut saml.user_attribute);
        }
    }
}

/// Builds the template context of an SP, including which options its metadata leaves open.
pub(super) fn page_context(provider: Option<&ServiceProvider>) -> Value {
    let specifies_signing = |provider: &ServiceProvider| {
        provider.want_assertions_signed
            || provider
                .entity_flag(ServiceProvider::SIGN_ASSERTIONS)
                .is_some()
    };
    context! {
        entity_id => provider.map(|provider| provider.entity_id.as_str()),
        may_sign => !provider.is_some_and(specifies_signing),
        may_encrypt => provider.is_none_or(|provider| !provider.encryption.is_empty()),
        formats => NAME_ID_FORMATS,
    }
}

fn parse_millis(text: &Option<Option<String>>) -> Option<i64> {
    let timestamp: Timestamp = text.as_ref()?.as_ref()?.parse().ok()?;
    Some(timestamp.as_millisecond())
}

/// Returns the state of a definition's metadata, as `castor saml list` shows it.
pub(super) fn metadata_status(
    request: &SignedInRequest,
    key: &str,
    provider: Option<&ServiceProvider>,
) -> Value {
    let id: Option<i64> = key.parse().ok();
    let providers = request.site.admin.service_providers();
    let is_covered = |sp: &&ServiceProviderInfo| {
        let mut definitions = sp.definitions.iter().flatten();
        definitions.any(|definition| Some(*definition) == id)
    };
    let covered: Vec<&ServiceProviderInfo> = providers.iter().filter(is_covered).collect();
    // Problems come first, so that they are not truncated.
    let (broken, healthy): (Vec<&ServiceProviderInfo>, Vec<&ServiceProviderInfo>) =
        covered.iter().copied().partition(|sp| sp.problem.is_some());
    let rows = broken
        .into_iter()
        .chain(healthy)
        .take(MAX_METADATA_ROWS)
        .map(|sp| {
            context! {
                entity_id => sp.entity_id.as_deref(),
                source => sp.source.as_deref(),
                until => parse_millis(&sp.valid_until),
                since => parse_millis(&sp.since),
                problem => sp.problem.as_ref().or(sp.warning.as_ref().and_then(Option::as_ref)),
            }
        });
    let mut rows: Vec<Value> = rows.collect();
    // The node may not have loaded metadata that was just saved.
    if let Some(provider) = provider.filter(|_| rows.is_empty()) {
        let until = provider.validity.valid_until;
        rows.push(context! {
            entity_id => provider.entity_id.as_str(),
            source => "uploaded",
            until => until.map(|until| until.as_millisecond()),
            since => (),
            problem => (),
        });
    }
    context! { rows, total => covered.len() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn submit(document: &Json, body: &str) -> (Json, Vec<FormError>) {
        let mut document = document.clone();
        let form = Form::parse(body.as_bytes()).unwrap();
        let fields = ServiceFields::from_document(&document).with_form(&form);
        let errors = fields.apply(&mut document);
        (document, errors)
    }

    fn wiki() -> Json {
        json!({
            "@class": uploaded::SAML_SERVICE_CLASS, "id": 7, "name": "Wiki", "serviceId": "https://wiki.edu/sp",
            "metadataLocation": "file:/wiki.xml", "skewAllowance": 30, "signAssertions": "UNDEFINED",
            "requiredNameIdFormat": "urn:oasis:names:tc:SAML:1.1:nameid-format:emailAddress",
            "usernameAttributeProvider": {
                "@class": "org.apereo.cas.services.PrincipalAttributeRegisteredServiceUsernameProvider",
                "usernameAttribute": "mail", "canonicalizationMode": "LOWER",
            },
            "attributeReleasePolicy": {
                "@class": "org.apereo.cas.services.ReturnMappedAttributeReleasePolicy",
                "allowedAttributes": { "mail": "urn:oid:0.9.2342.19200300.100.1.3", "role": ["role"] },
            },
        })
    }

    #[test]
    fn unchanged_fields_preserve_definition() {
        let saml = SamlFields::from_document(&wiki()).unwrap();
        assert_eq!((&*saml.name_id, &*saml.user), ("emailAddress", "attribute"));
        let unchanged = "name=Wiki&release=chosen&attribute=mail&attribute=role&names=official&user=attribute&\
                    user_attribute=mail&name_id=emailAddress&signs=both&encrypts=no&metadata=&metadata_file=";
        for body in [unchanged, ""] {
            assert_eq!(submit(&wiki(), body), (wiki(), Vec::new()), "{body}");
        }
        let cas_service = json!({ "@class": "org.apereo.cas.services.CasRegisteredService" });
        assert_eq!(SamlFields::from_document(&cas_service), None);
    }

    #[test]
    fn field_changes_only_its_own_keys() {
        let body = "name_id=transient&user=name&signs=assertion&encrypts=yes&names=usual&release=chosen&attribute=mail";
        let (changed, errors) = submit(&wiki(), body);
        assert_eq!(errors, []);
        let mut expected = wiki();
        expected["requiredNameIdFormat"] = json!("transient");
        expected["signAssertions"] = json!("TRUE");
        expected["signResponses"] = json!("FALSE");
        expected["encryptAssertions"] = json!(true);
        expected["attributeReleasePolicy"] = json!({
            "@class": "org.apereo.cas.services.ReturnAllowedAttributeReleasePolicy",
            "allowedAttributes": ["java.util.ArrayList", ["mail"]],
        });
        let members = expected.as_object_mut().unwrap();
        members.shift_remove("usernameAttributeProvider");
        assert_eq!(changed, expected);
        let (_, errors) = submit(&wiki(), "user=attribute&user_attribute=");
        assert_eq!(errors, [FormError::new("user", "user")]);
    }
}
