//! Converts between the fields of the service form and the JSON definition.
//!
//! An unchanged field writes nothing, and unknown JSON members are left alone, so a handwritten
//! definition survives every save. A field has the value `other` if it cannot represent the
//! definition.

use serde::Serialize;
use serde_json::{Map, Value as Json, json};

use super::address::to_service_pattern;
use super::factor;
use super::oidc::OidcFields;
use super::saml::{SamlFields, build_uri_name_mapping, read_uri_name_mapping};
use crate::site::text::is_invisible;
use castor_services::base_url::{METACHARACTERS, extract_base_url};
use castor_services::connect;
use castor_web::form::Form;

pub(super) const JAVA_PACKAGE: &str = "org.apereo.cas.services.";
/// The value of a field that cannot represent the definition.
pub(super) const OTHER: &str = "other";

type JsonObject = Map<String, Json>;

/// The values of the form fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct ServiceFields {
    pub(super) name: String,
    pub(super) address: String,
    pub(super) description: String,
    pub(super) order: String,
    pub(super) enabled: String,
    /// `all`, `some` or `other`
    #[serde(rename = "people")]
    access: String,
    #[serde(rename = "people_attribute")]
    access_attribute: String,
    #[serde(rename = "people_values")]
    access_values: String,
    /// `no`, `any`, `code`, `key`, `duo`, `all` or `other`
    pub(super) factor: String,
    /// `none`, `all`, `chosen` or `other`
    pub(super) release: String,
    pub(super) attributes: Vec<String>,
    sso: String,
    proxy: String,
    logout: String,
    /// The fields of a SAML SP.
    pub(super) saml: Option<SamlFields>,
    /// The fields of an OIDC or OAuth 2 client.
    pub(super) oidc: Option<OidcFields>,
}

/// An error or warning in the form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct FormError {
    /// The field; empty for the whole form.
    pub(super) field: &'static str,
    /// The message key, without the prefix `mistake_`.
    #[serde(rename = "text")]
    pub(super) message_key: &'static str,
    /// The message of the definition parser, in English.
    #[serde(rename = "says")]
    pub(super) detail: String,
}

impl FormError {
    pub(super) fn new(field: &'static str, message_key: &'static str) -> Self {
        Self {
            field,
            message_key,
            detail: String::new(),
        }
    }

    /// Reports that the id in the JSON differs from the id in the form.
    pub(super) fn id_mismatch() -> Self {
        Self::new("", "id")
    }

    /// Reports that the change could not be stored.
    pub(super) fn save_failed(detail: String) -> Self {
        Self {
            detail,
            ..Self::new("", "refused")
        }
    }

    /// Attaches a parser message about a JSON key to the corresponding form field.
    pub(super) fn for_json_key(key: &str, detail: &str) -> Self {
        let (first, inner) = key.split_once('.').unwrap_or((key, ""));
        let field = match first {
            "name" => "name",
            "serviceId" => "address",
            "evaluationOrder" => "order",
            "logoutUrl" => "logout",
            "attributeReleasePolicy" => "release",
            "accessStrategy" => "people",
            "multifactorPolicy" => "factor",
            "metadata" | "metadataLocation" => "metadata",
            _ => "",
        };
        let key = if field.is_empty() { key } else { inner };
        Self {
            field,
            message_key: "",
            detail: format!("{key} {detail}").trim_start().to_owned(),
        }
    }

    /// Wraps a parser message about JSON that was edited directly.
    pub(super) fn for_raw_json(detail: String) -> Self {
        Self {
            detail,
            ..Self::new("", "")
        }
    }
}

pub(super) fn yes_no(value: bool) -> String {
    if value { "yes" } else { "no" }.to_owned()
}

pub(super) fn json_text(value: &Json) -> String {
    match value {
        Json::String(text) => text.clone(),
        Json::Null => String::new(),
        other => other.to_string(),
    }
}

pub(super) fn json_flag(value: &Json, default: bool) -> bool {
    match value {
        Json::Bool(value) => *value,
        Json::String(text) => text.eq_ignore_ascii_case("true"),
        _ => default,
    }
}

pub(super) fn class_name(value: &Json) -> &str {
    let class = value["@class"].as_str().unwrap_or_default();
    class.rsplit('.').next().unwrap_or_default()
}

/// Reads a list, which Apereo CAS may wrap with its Java class: `["java.util.HashSet", ["a"]]`.
pub(super) fn json_list(value: &Json) -> Vec<String> {
    match value {
        Json::Array(items) => match items.as_slice() {
            [Json::String(class), Json::Array(items)] if class.starts_with("java.util.") => {
                items.iter().map(json_text).collect()
            }
            items => items.iter().map(json_text).collect(),
        },
        Json::Null => Vec::new(),
        scalar => vec![json_text(scalar)],
    }
}

/// Returns the trimmed value of a form field, or `previous` if the field is missing.
pub(super) fn field_or(form: &Form, name: &'static str, previous: &str) -> String {
    if !form.has(name) {
        return previous.to_owned();
    }
    let text = form.single(name).ok().flatten().unwrap_or_default();
    text.replace("\r\n", "\n").trim().to_owned()
}

/// Returns the literal that a pattern matches, if it matches exactly one string.
fn pattern_literal(pattern: &str) -> Option<String> {
    let inner = pattern.strip_prefix('^')?.strip_suffix('$')?;
    let mut value = String::new();
    let mut chars = inner.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => value.push(chars.next().filter(|next| METACHARACTERS.contains(*next))?),
            c if METACHARACTERS.contains(c) => return None,
            c => value.push(c),
        }
    }
    Some(value)
}

fn exact_pattern(value: &str) -> String {
    let escaped = value.chars().flat_map(|c| {
        let escape = METACHARACTERS.contains(c).then_some('\\');
        escape.into_iter().chain([c])
    });
    format!("^{}$", escaped.collect::<String>())
}

/// Returns the required attribute and its values, if there is exactly one and all its values are
/// literal.
fn required_attribute(strategy: &Json) -> Option<(String, Vec<String>)> {
    let rules = strategy["requiredAttributes"].as_object()?;
    let mut rules = rules.iter().filter(|(name, _)| *name != "@class");
    let (name, patterns) = rules.next()?;
    let values: Option<Vec<String>> = json_list(patterns)
        .iter()
        .map(|pattern| pattern_literal(pattern))
        .collect();
    let values = values.filter(|values| !values.is_empty() && rules.next().is_none())?;
    Some((name.clone(), values))
}

impl ServiceFields {
    pub(super) fn from_document(document: &Json) -> Self {
        let pattern = json_text(&document["serviceId"]);
        let is_pattern = document["matchingStrategy"].is_null();
        let oidc = OidcFields::from_document(document);
        let address = match &oidc {
            Some(_) => OidcFields::redirect_uris(&pattern),
            None => extract_base_url(&pattern),
        };
        let address = address.filter(|_| is_pattern);
        let order = json_text(&document["evaluationOrder"]);
        let mut fields = Self {
            name: json_text(&document["name"]),
            address: address.unwrap_or(pattern),
            description: json_text(&document["description"]),
            order: if order.is_empty() {
                "0".to_owned()
            } else {
                order
            },
            logout: json_text(&document["logoutUrl"]),
            factor: factor::read_choice(document),
            saml: SamlFields::from_document(document),
            oidc,
            ..Self::default()
        };
        fields.read_access(&document["accessStrategy"]);
        let policy = &document["attributeReleasePolicy"];
        fields.release = match class_name(policy) {
            "" | "DenyAllAttributeReleasePolicy" => "none",
            "ReturnAllAttributeReleasePolicy"
                if json_list(&policy["excludedAttributes"]).is_empty() =>
            {
                "all"
            }
            "ReturnAllowedAttributeReleasePolicy" => "chosen",
            _ => OTHER,
        }
        .to_owned();
        if fields.release == "chosen" {
            fields.attributes = json_list(&policy["allowedAttributes"]);
        } else if fields.oidc.is_some() && policy["@class"] == connect::RELEASE_POLICY_CLASS {
            "chosen".clone_into(&mut fields.release);
            fields.attributes = json_list(&policy["allowedAttributes"]);
        } else if fields.saml.is_some()
            && let Some(names) = read_uri_name_mapping(policy)
        {
            "chosen".clone_into(&mut fields.release);
            fields.attributes = names;
        }
        fields.proxy = match class_name(&document["proxyPolicy"]) {
            "" | "RefuseRegisteredServiceProxyPolicy" => "no",
            "RegexMatchingRegisteredServiceProxyPolicy" => "yes",
            _ => OTHER,
        }
        .to_owned();
        fields
    }

    pub(super) fn is_disabled(&self) -> bool {
        self.enabled == "no"
    }

    fn read_access(&mut self, strategy: &Json) {
        OTHER.clone_into(&mut self.access);
        if !matches!(
            class_name(strategy),
            "" | "DefaultRegisteredServiceAccessStrategy"
        ) {
            OTHER.clone_into(&mut self.enabled);
            OTHER.clone_into(&mut self.sso);
            return;
        }
        self.enabled = yes_no(json_flag(&strategy["enabled"], true));
        self.sso = yes_no(json_flag(&strategy["ssoEnabled"], true));
        let is_empty = |key: &str| match &strategy[key] {
            Json::Null => true,
            Json::Object(rules) => rules.keys().all(|name| name == "@class"),
            _ => false,
        };
        if !is_empty("rejectedAttributes") {
            return;
        }
        if is_empty("requiredAttributes") {
            "all".clone_into(&mut self.access);
        } else if let Some((name, values)) = required_attribute(strategy) {
            "some".clone_into(&mut self.access);
            self.access_attribute = name;
            self.access_values = values.join("\n");
        }
    }

    /// Returns the fields with the submitted values. Missing fields keep their values.
    pub(super) fn with_form(&self, form: &Form) -> Self {
        let field = |name: &'static str, before: &String| field_or(form, name, before);
        let mut attributes: Vec<String> = self.attributes.clone();
        if form.has("release") {
            let checked = form.iter().filter(|(name, _)| *name == "attribute");
            let extra = field("attributes", &String::new());
            let extra = extra.split([',', '\n', ' ']).map(str::trim);
            attributes = checked.map(|(_, value)| value).chain(extra).fold(
                Vec::new(),
                |mut names: Vec<String>, item| {
                    if !item.is_empty() && !names.iter().any(|existing| existing == item) {
                        names.push(item.to_owned());
                    }
                    names
                },
            );
        }
        Self {
            name: field("name", &self.name),
            address: field("address", &self.address),
            description: field("description", &self.description),
            order: field("order", &self.order),
            enabled: field("enabled", &self.enabled),
            access: field("people", &self.access),
            access_attribute: field("people_attribute", &self.access_attribute),
            access_values: field("people_values", &self.access_values),
            factor: field("factor", &self.factor),
            release: field("release", &self.release),
            attributes,
            sso: field("sso", &self.sso),
            proxy: field("proxy", &self.proxy),
            logout: field("logout", &self.logout),
            saml: self.saml.as_ref().map(|saml| saml.with_form(form)),
            oidc: self.oidc.as_ref().map(|oidc| oidc.with_form(form)),
        }
    }

    /// Writes the changed fields into the definition, and returns the errors.
    pub(super) fn apply(&self, document: &mut Json) -> Vec<FormError> {
        let before = Self::from_document(document);
        let mut errors = Vec::new();
        let Some(document) = document.as_object_mut() else {
            return vec![FormError::new("", "object")];
        };
        let mut put = |key: &str, value: Json| match value {
            Json::Null => drop(document.shift_remove(key)),
            value => drop(document.insert(key.to_owned(), value)),
        };
        let optional = |text: &String| {
            if text.is_empty() {
                Json::Null
            } else {
                json!(text)
            }
        };
        if !eq_ignoring_whitespace(&self.name, &before.name) || self.name.is_empty() {
            put("name", json!(self.name));
            if self.name.is_empty() {
                errors.push(FormError::new("name", "name"));
            } else if self.name.contains(is_invisible) {
                errors.push(FormError::new("name", "hidden"));
            }
        }
        if !eq_ignoring_whitespace(&self.description, &before.description) {
            put("description", optional(&self.description));
        }
        if !eq_ignoring_whitespace(&self.order, &before.order) {
            match self.order.parse::<i32>() {
                Ok(order) => put("evaluationOrder", json!(order)),
                Err(_) => errors.push(FormError::new("order", "order")),
            }
        }
        if !eq_ignoring_whitespace(&self.logout, &before.logout) {
            put("logoutUrl", optional(&self.logout));
        }
        // For an SP, `serviceId` comes from the metadata.
        let has_address_field = self.saml.is_none();
        if has_address_field
            && (!eq_ignoring_whitespace(&self.address, &before.address) || self.address.is_empty())
        {
            match self.service_id(document.contains_key("matchingStrategy")) {
                Ok(pattern) => drop(document.insert("serviceId".to_owned(), json!(pattern))),
                Err(error) => errors.push(error),
            }
        }
        if let (Some(saml), Some(before)) = (&self.saml, &before.saml) {
            saml.apply(before, document, &mut errors);
        }
        self.apply_access(&before, document, &mut errors);
        self.apply_release(&before, document, &mut errors);
        if self.proxy != before.proxy && self.proxy != OTHER {
            let policy = if self.proxy == "yes" {
                json!({
                    "@class": format!("{JAVA_PACKAGE}RegexMatchingRegisteredServiceProxyPolicy"),
                    "useServiceId": true,
                })
            } else {
                json!({ "@class": format!("{JAVA_PACKAGE}RefuseRegisteredServiceProxyPolicy") })
            };
            document.insert("proxyPolicy".to_owned(), policy);
        }
        errors
    }

    /// Converts the address to the `serviceId` of the definition.
    fn service_id(&self, is_literal: bool) -> Result<String, FormError> {
        match &self.oidc {
            _ if is_literal => Ok(self.address.clone()),
            Some(oidc) => oidc.redirect_pattern(&self.address),
            None if self.address.contains(is_invisible) => Err(FormError::new("address", "hidden")),
            None => to_service_pattern(&self.address).ok_or(FormError::new("address", "address")),
        }
    }

    fn apply_access(&self, before: &Self, document: &mut JsonObject, errors: &mut Vec<FormError>) {
        if self.factor != before.factor {
            factor::write_choice(&self.factor, document);
        }
        let rules = |fields: &Self| {
            let values = fields.access_values.lines().map(str::trim);
            let values: Vec<String> = values
                .filter(|value| !value.is_empty())
                .map(exact_pattern)
                .collect();
            (
                fields.access.clone(),
                fields.access_attribute.clone(),
                values,
            )
        };
        let is_unchanged = match self.access.as_str() {
            "some" => rules(self) == rules(before),
            access => access == before.access,
        };
        if self.enabled == before.enabled && self.sso == before.sso && is_unchanged {
            return;
        }
        let class = "DefaultRegisteredServiceAccessStrategy";
        let Some(strategy) = object_or_insert(document, "accessStrategy", class) else {
            return;
        };
        if self.enabled != before.enabled {
            strategy.insert("enabled".to_owned(), json!(self.enabled == "yes"));
        }
        if self.sso != before.sso {
            strategy.insert("ssoEnabled".to_owned(), json!(self.sso == "yes"));
        }
        match self.access.as_str() {
            _ if is_unchanged => {}
            "all" => {
                strategy.shift_remove("requiredAttributes");
                strategy.shift_remove("rejectedAttributes");
            }
            "some" => {
                let (_, attribute, values) = rules(self);
                if attribute.is_empty() || values.is_empty() {
                    errors.push(FormError::new("people", "people"));
                }
                let mut rules = Map::new();
                rules.insert("@class".to_owned(), json!("java.util.HashMap"));
                rules.insert(attribute, json!(["java.util.HashSet", values]));
                strategy.shift_remove("rejectedAttributes");
                strategy.insert("requiredAttributes".to_owned(), Json::Object(rules));
            }
            _ => {}
        }
    }

    fn apply_release(&self, before: &Self, document: &mut JsonObject, errors: &mut Vec<FormError>) {
        if self.release == "chosen" && self.attributes.is_empty() {
            let message_key = self.oidc.as_ref().map_or("release", |_| "no_claims");
            errors.push(FormError::new("release", message_key));
        }
        let uses_uri_names = |fields: &Self| {
            let saml = fields.saml.as_ref();
            saml.is_some_and(|saml| saml.names == "official")
        };
        let is_unchanged = self.release == before.release
            && (self.release != "chosen"
                || (self.attributes == before.attributes
                    && uses_uri_names(self) == uses_uri_names(before)));
        let class = match self.release.as_str() {
            _ if is_unchanged => return,
            "chosen" if self.oidc.is_some() => {
                let policy = connect::release_policy(&self.attributes);
                document.insert("attributeReleasePolicy".to_owned(), policy);
                return;
            }
            "none" => "DenyAllAttributeReleasePolicy",
            "all" => "ReturnAllAttributeReleasePolicy",
            "chosen" if uses_uri_names(self) => "ReturnMappedAttributeReleasePolicy",
            "chosen" => "ReturnAllowedAttributeReleasePolicy",
            _ => return,
        };
        let Some(policy) = object_or_insert(document, "attributeReleasePolicy", class) else {
            return;
        };
        for key in [
            "allowedAttributes",
            "excludedAttributes",
            "policies",
            "mergingPolicy",
        ] {
            policy.shift_remove(key);
        }
        policy.insert("@class".to_owned(), json!(format!("{JAVA_PACKAGE}{class}")));
        if self.release == "chosen" {
            let names = if uses_uri_names(self) {
                build_uri_name_mapping(&self.attributes)
            } else {
                json!(["java.util.ArrayList", self.attributes])
            };
            policy.insert("allowedAttributes".to_owned(), names);
        }
    }
}

/// White space is ignored because browsers do not keep line breaks in single-line fields.
fn eq_ignoring_whitespace(a: &str, b: &str) -> bool {
    a.split_whitespace().eq(b.split_whitespace())
}

/// Returns the object at `key`, and creates it with this class if it is missing.
fn object_or_insert<'a>(
    document: &'a mut JsonObject,
    key: &str,
    class: &str,
) -> Option<&'a mut JsonObject> {
    let value = document.entry(key).or_insert(Json::Null);
    if !value.is_object() {
        *value = json!({ "@class": format!("{JAVA_PACKAGE}{class}") });
    }
    value.as_object_mut()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn form(text: &str) -> Form {
        Form::parse(text.as_bytes()).unwrap()
    }

    /// Applies a form body to a definition.
    fn submit(document: &Json, body: &str) -> (Json, Vec<FormError>) {
        let mut document = document.clone();
        let fields = ServiceFields::from_document(&document).with_form(&form(body));
        let errors = fields.apply(&mut document);
        (document, errors)
    }

    fn handwritten_definition() -> Json {
        json!({
            "@class": "org.apereo.cas.services.CasRegisteredService",
            "serviceId": "^https://wiki\\.example\\.org/.*",
            "name": "Wiki  two", "id": 7, "evaluationOrder": "3", "theme": "dark",
            "accessStrategy": {
                "@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy",
                "requireAllAttributes": false, "delegatedAuthenticationPolicy": { "x": 1 },
                "requiredAttributes": { "@class": "java.util.HashMap", "role": ["java.util.HashSet", ["^a\\.b$", "^c$"]] },
            },
            "attributeReleasePolicy": {
                "@class": "org.apereo.cas.services.ReturnMappedAttributeReleasePolicy",
                "allowedAttributes": { "mail": "email" },
            },
        })
    }

    #[test]
    fn unchanged_fields_preserve_definition() {
        let document = handwritten_definition();
        let fields = ServiceFields::from_document(&document);
        assert_eq!(
            (
                fields.address.as_str(),
                fields.release.as_str(),
                fields.access_values.as_str()
            ),
            ("https://wiki.example.org", "other", "a.b\nc")
        );
        let body = "name=Wiki+two&address=https%3A%2F%2Fwiki.example.org&description=&order=3&enabled=yes&people=some\
                    &people_attribute=role&people_values=a.b%0D%0Ac&release=other&sso=yes&proxy=no&logout=";
        for body in [body, ""] {
            assert_eq!(
                submit(&document, body),
                (document.clone(), Vec::new()),
                "{body}"
            );
        }
    }

    #[test]
    fn field_changes_only_its_own_key() {
        let (changed, errors) = submit(
            &handwritten_definition(),
            "enabled=no&release=chosen&attribute=mail&attributes=cn,+mail",
        );
        assert_eq!(errors, []);
        let mut expected = handwritten_definition();
        expected["accessStrategy"]["enabled"] = json!(false);
        expected["attributeReleasePolicy"] = json!({
            "@class": "org.apereo.cas.services.ReturnAllowedAttributeReleasePolicy",
            "allowedAttributes": ["java.util.ArrayList", ["mail", "cn"]],
        });
        assert_eq!(changed, expected);
    }

    #[test]
    fn errors_name_their_field() {
        for (body, field) in [
            ("name=", "name"),
            ("name=a%E2%80%AEb", "name"),
            ("address=the+wiki", "address"),
            ("order=first", "order"),
            ("people=some&people_attribute=&people_values=x", "people"),
            ("release=chosen", "release"),
        ] {
            let (_, errors) = submit(&handwritten_definition(), body);
            let fields: Vec<_> = errors.iter().map(|error| error.field).collect();
            assert_eq!(fields, [field], "{body}");
        }
    }

    #[test]
    fn malformed_definition_does_not_panic() {
        for document in [
            json!(null),
            json!([1]),
            json!("x"),
            json!({ "accessStrategy": 1 }),
        ] {
            submit(
                &document,
                "name=x&enabled=no&proxy=yes&release=all&address=a.example",
            );
        }
    }
}
