//! The fields of the form for an application, and the definition that they change.
//!
//! A field that says what it said before changes nothing, and no field touches what it does not know. So a definition that was
//! written by hand survives every save. Where it says more than a field can show, the field has the value `other`.

use serde::Serialize;
use serde_json::{Map, Value as Json, json};

use super::address::pattern_of;
use super::factor;
use super::oidc::OidcFields;
use super::saml::{SamlFields, named_officially, officially_named};
use crate::site::text::is_hidden;
use castor_services::address::{SPECIAL, address_of};
use castor_services::connect;
use castor_web::form::Form;

pub(super) const PACKAGE: &str = "org.apereo.cas.services.";
/// Says more than the form can show.
pub(super) const OTHER: &str = "other";

type Members = Map<String, Json>;

/// What the form shows, as text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Fields {
    pub(super) name: String,
    pub(super) address: String,
    pub(super) description: String,
    pub(super) order: String,
    pub(super) enabled: String,
    /// `all`, `some` or `other`
    people: String,
    people_attribute: String,
    people_values: String,
    /// `no`, `any`, `code`, `key` or `other`
    pub(super) factor: String,
    /// `none`, `all`, `chosen` or `other`
    pub(super) release: String,
    pub(super) attributes: Vec<String>,
    sso: String,
    proxy: String,
    logout: String,
    /// What only SAML applications have.
    pub(super) saml: Option<SamlFields>,
    /// What only those with OpenID Connect or OAuth 2 have.
    pub(super) oidc: Option<OidcFields>,
}

/// A mistake in a field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Mistake {
    /// The field; empty for the whole form.
    pub(super) field: &'static str,
    /// The text `mistake_` and this.
    pub(super) text: &'static str,
    /// What the reader of definitions says, in English.
    pub(super) says: String,
}

impl Mistake {
    pub(super) fn of(field: &'static str, text: &'static str) -> Self {
        Self {
            field,
            text,
            says: String::new(),
        }
    }

    /// A text has another id than the page.
    pub(super) fn id() -> Self {
        Self::of("", "id")
    }

    /// What the disks or the other nodes complain about.
    pub(super) fn refused(says: String) -> Self {
        Self {
            says,
            ..Self::of("", "refused")
        }
    }

    /// What the reader of definitions says about a key. The page names the field that stands for it.
    pub(super) fn of_key(key: &str, says: &str) -> Self {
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
            text: "",
            says: format!("{key} {says}").trim_start().to_owned(),
        }
    }

    /// What the reader of definitions says about a text that somebody has written.
    pub(super) fn written(says: String) -> Self {
        Self {
            says,
            ..Self::of("", "")
        }
    }
}

pub(super) fn yes(is: bool) -> String {
    if is { "yes" } else { "no" }.to_owned()
}

pub(super) fn text(value: &Json) -> String {
    match value {
        Json::String(text) => text.clone(),
        Json::Null => String::new(),
        other => other.to_string(),
    }
}

pub(super) fn flag(value: &Json, default: bool) -> bool {
    match value {
        Json::Bool(value) => *value,
        Json::String(text) => text.eq_ignore_ascii_case("true"),
        _ => default,
    }
}

pub(super) fn class(value: &Json) -> &str {
    let class = value["@class"].as_str().unwrap_or_default();
    class.rsplit('.').next().unwrap_or_default()
}

/// A list, which Apereo CAS writes with the name of its Java class: `["java.util.HashSet", ["a"]]`.
pub(super) fn list(value: &Json) -> Vec<String> {
    match value {
        Json::Array(items) => match items.as_slice() {
            [Json::String(class), Json::Array(items)] if class.starts_with("java.util.") => {
                items.iter().map(text).collect()
            }
            items => items.iter().map(text).collect(),
        },
        Json::Null => Vec::new(),
        one => vec![text(one)],
    }
}

/// What somebody typed into a field. One that is missing says the same as before.
pub(super) fn typed(form: &Form, name: &'static str, before: &str) -> String {
    if !form.has(name) {
        return before.to_owned();
    }
    let text = form.one(name).ok().flatten().unwrap_or_default();
    text.replace("\r\n", "\n").trim().to_owned()
}

/// The value that a pattern means, if it means one.
fn exactly(pattern: &str) -> Option<String> {
    let inner = pattern.strip_prefix('^')?.strip_suffix('$')?;
    let mut value = String::new();
    let mut chars = inner.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => value.push(chars.next().filter(|next| SPECIAL.contains(*next))?),
            c if SPECIAL.contains(c) => return None,
            c => value.push(c),
        }
    }
    Some(value)
}

fn pattern_for(value: &str) -> String {
    let escaped = value.chars().flat_map(|c| {
        let escape = SPECIAL.contains(c).then_some('\\');
        escape.into_iter().chain([c])
    });
    format!("^{}$", escaped.collect::<String>())
}

/// The one attribute that people need, with its values.
fn needed(strategy: &Json) -> Option<(String, Vec<String>)> {
    let rules = strategy["requiredAttributes"].as_object()?;
    let mut rules = rules.iter().filter(|(name, _)| *name != "@class");
    let (name, patterns) = rules.next()?;
    let values: Option<Vec<String>> = list(patterns).iter().map(|one| exactly(one)).collect();
    let values = values.filter(|values| !values.is_empty() && rules.next().is_none())?;
    Some((name.clone(), values))
}

impl Fields {
    /// What a definition says.
    pub(super) fn of(document: &Json) -> Self {
        let pattern = text(&document["serviceId"]);
        let is_pattern = document["matchingStrategy"].is_null();
        let oidc = OidcFields::of(document);
        let address = match &oidc {
            Some(_) => OidcFields::address(&pattern),
            None => address_of(&pattern),
        };
        let address = address.filter(|_| is_pattern);
        let order = text(&document["evaluationOrder"]);
        let mut fields = Self {
            name: text(&document["name"]),
            address: address.unwrap_or(pattern),
            description: text(&document["description"]),
            order: if order.is_empty() {
                "0".to_owned()
            } else {
                order
            },
            logout: text(&document["logoutUrl"]),
            factor: factor::choice_of(document),
            saml: SamlFields::of(document),
            oidc,
            ..Self::default()
        };
        fields.read_access(&document["accessStrategy"]);
        let policy = &document["attributeReleasePolicy"];
        fields.release = match class(policy) {
            "" | "DenyAllAttributeReleasePolicy" => "none",
            "ReturnAllAttributeReleasePolicy" if list(&policy["excludedAttributes"]).is_empty() => {
                "all"
            }
            "ReturnAllowedAttributeReleasePolicy" => "chosen",
            _ => OTHER,
        }
        .to_owned();
        if fields.release == "chosen" {
            fields.attributes = list(&policy["allowedAttributes"]);
        } else if fields.oidc.is_some() && policy["@class"] == connect::RELEASE {
            "chosen".clone_into(&mut fields.release);
            fields.attributes = list(&policy["allowedAttributes"]);
        } else if fields.saml.is_some()
            && let Some(names) = officially_named(policy)
        {
            "chosen".clone_into(&mut fields.release);
            fields.attributes = names;
        }
        fields.proxy = match class(&document["proxyPolicy"]) {
            "" | "RefuseRegisteredServiceProxyPolicy" => "no",
            "RegexMatchingRegisteredServiceProxyPolicy" => "yes",
            _ => OTHER,
        }
        .to_owned();
        fields
    }

    /// Whether nobody gets in.
    pub(super) fn is_closed(&self) -> bool {
        self.enabled == "no"
    }

    fn read_access(&mut self, strategy: &Json) {
        OTHER.clone_into(&mut self.people);
        if !matches!(
            class(strategy),
            "" | "DefaultRegisteredServiceAccessStrategy"
        ) {
            OTHER.clone_into(&mut self.enabled);
            OTHER.clone_into(&mut self.sso);
            return;
        }
        self.enabled = yes(flag(&strategy["enabled"], true));
        self.sso = yes(flag(&strategy["ssoEnabled"], true));
        let is_empty = |key: &str| match &strategy[key] {
            Json::Null => true,
            Json::Object(rules) => rules.keys().all(|name| name == "@class"),
            _ => false,
        };
        if !is_empty("rejectedAttributes") {
            return;
        }
        if is_empty("requiredAttributes") {
            "all".clone_into(&mut self.people);
        } else if let Some((name, values)) = needed(strategy) {
            "some".clone_into(&mut self.people);
            self.people_attribute = name;
            self.people_values = values.join("\n");
        }
    }

    /// What somebody typed. A field that is missing says the same as before.
    pub(super) fn typed(&self, form: &Form) -> Self {
        let typed = |name: &'static str, before: &String| typed(form, name, before);
        let mut attributes: Vec<String> = self.attributes.clone();
        if form.has("release") {
            let ticked = form.iter().filter(|(name, _)| *name == "attribute");
            let more = typed("attributes", &String::new());
            let more = more.split([',', '\n', ' ']).map(str::trim);
            attributes = ticked.map(|(_, value)| value).chain(more).fold(
                Vec::new(),
                |mut all: Vec<String>, one| {
                    if !one.is_empty() && !all.iter().any(|known| known == one) {
                        all.push(one.to_owned());
                    }
                    all
                },
            );
        }
        Self {
            name: typed("name", &self.name),
            address: typed("address", &self.address),
            description: typed("description", &self.description),
            order: typed("order", &self.order),
            enabled: typed("enabled", &self.enabled),
            people: typed("people", &self.people),
            people_attribute: typed("people_attribute", &self.people_attribute),
            people_values: typed("people_values", &self.people_values),
            factor: typed("factor", &self.factor),
            release: typed("release", &self.release),
            attributes,
            sso: typed("sso", &self.sso),
            proxy: typed("proxy", &self.proxy),
            logout: typed("logout", &self.logout),
            saml: self.saml.as_ref().map(|saml| saml.typed(form)),
            oidc: self.oidc.as_ref().map(|oidc| oidc.typed(form)),
        }
    }

    /// Changes a definition as far as the fields say something else than it does.
    pub(super) fn apply(&self, document: &mut Json) -> Vec<Mistake> {
        let before = Self::of(document);
        let mut mistakes = Vec::new();
        let Some(document) = document.as_object_mut() else {
            return vec![Mistake::of("", "object")];
        };
        let mut put = |key: &str, value: Json| match value {
            Json::Null => drop(document.shift_remove(key)),
            value => drop(document.insert(key.to_owned(), value)),
        };
        let optional = |text: &String| match text.is_empty() {
            true => Json::Null,
            false => json!(text),
        };
        if !is_same(&self.name, &before.name) || self.name.is_empty() {
            put("name", json!(self.name));
            if self.name.is_empty() {
                mistakes.push(Mistake::of("name", "name"));
            } else if self.name.contains(is_hidden) {
                mistakes.push(Mistake::of("name", "hidden"));
            }
        }
        if !is_same(&self.description, &before.description) {
            put("description", optional(&self.description));
        }
        if !is_same(&self.order, &before.order) {
            match self.order.parse::<i32>() {
                Ok(order) => put("evaluationOrder", json!(order)),
                Err(_) => mistakes.push(Mistake::of("order", "order")),
            }
        }
        if !is_same(&self.logout, &before.logout) {
            put("logoutUrl", optional(&self.logout));
        }
        // Metadata says for which SAML application it is.
        let is_address = self.saml.is_none();
        if is_address && (!is_same(&self.address, &before.address) || self.address.is_empty()) {
            let is_literal = document.contains_key("matchingStrategy");
            let pattern = match &self.oidc {
                _ if is_literal => Ok(self.address.clone()),
                Some(oidc) => oidc.pattern(&self.address),
                None if self.address.contains(is_hidden) => Err(Mistake::of("address", "hidden")),
                None => pattern_of(&self.address).ok_or(Mistake::of("address", "address")),
            };
            match pattern {
                Ok(pattern) => drop(document.insert("serviceId".to_owned(), json!(pattern))),
                Err(mistake) => mistakes.push(mistake),
            }
        }
        if let (Some(saml), Some(before)) = (&self.saml, &before.saml) {
            saml.apply(before, document, &mut mistakes);
        }
        self.apply_access(&before, document, &mut mistakes);
        self.apply_release(&before, document, &mut mistakes);
        if self.proxy != before.proxy && self.proxy != OTHER {
            let policy = match self.proxy == "yes" {
                true => json!({
                    "@class": format!("{PACKAGE}RegexMatchingRegisteredServiceProxyPolicy"),
                    "useServiceId": true,
                }),
                false => {
                    json!({ "@class": format!("{PACKAGE}RefuseRegisteredServiceProxyPolicy") })
                }
            };
            document.insert("proxyPolicy".to_owned(), policy);
        }
        mistakes
    }

    fn apply_access(&self, before: &Self, document: &mut Members, mistakes: &mut Vec<Mistake>) {
        if self.factor != before.factor {
            factor::choose(&self.factor, document);
        }
        let rules = |fields: &Self| {
            let values = fields.people_values.lines().map(str::trim);
            let values: Vec<String> = values
                .filter(|value| !value.is_empty())
                .map(pattern_for)
                .collect();
            (
                fields.people.clone(),
                fields.people_attribute.clone(),
                values,
            )
        };
        let is_same = match self.people.as_str() {
            "some" => rules(self) == rules(before),
            people => people == before.people,
        };
        if self.enabled == before.enabled && self.sso == before.sso && is_same {
            return;
        }
        let class = "DefaultRegisteredServiceAccessStrategy";
        let Some(strategy) = object(document, "accessStrategy", class) else {
            return;
        };
        if self.enabled != before.enabled {
            strategy.insert("enabled".to_owned(), json!(self.enabled == "yes"));
        }
        if self.sso != before.sso {
            strategy.insert("ssoEnabled".to_owned(), json!(self.sso == "yes"));
        }
        match self.people.as_str() {
            _ if is_same => {}
            "all" => {
                strategy.shift_remove("requiredAttributes");
                strategy.shift_remove("rejectedAttributes");
            }
            "some" => {
                let (_, attribute, values) = rules(self);
                if attribute.is_empty() || values.is_empty() {
                    mistakes.push(Mistake::of("people", "people"));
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

    fn apply_release(&self, before: &Self, document: &mut Members, mistakes: &mut Vec<Mistake>) {
        if self.release == "chosen" && self.attributes.is_empty() {
            let text = self.oidc.as_ref().map_or("release", |_| "no_claims");
            mistakes.push(Mistake::of("release", text));
        }
        let is_official = |fields: &Self| {
            let saml = fields.saml.as_ref();
            saml.is_some_and(|saml| saml.names == "official")
        };
        let is_same = self.release == before.release
            && (self.release != "chosen"
                || (self.attributes == before.attributes
                    && is_official(self) == is_official(before)));
        let class = match self.release.as_str() {
            _ if is_same => return,
            "chosen" if self.oidc.is_some() => {
                let policy = connect::release(&self.attributes);
                document.insert("attributeReleasePolicy".to_owned(), policy);
                return;
            }
            "none" => "DenyAllAttributeReleasePolicy",
            "all" => "ReturnAllAttributeReleasePolicy",
            "chosen" if is_official(self) => "ReturnMappedAttributeReleasePolicy",
            "chosen" => "ReturnAllowedAttributeReleasePolicy",
            _ => return,
        };
        let Some(policy) = object(document, "attributeReleasePolicy", class) else {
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
        policy.insert("@class".to_owned(), json!(format!("{PACKAGE}{class}")));
        if self.release == "chosen" {
            let names = match is_official(self) {
                true => named_officially(&self.attributes),
                false => json!(["java.util.ArrayList", self.attributes]),
            };
            policy.insert("allowedAttributes".to_owned(), names);
        }
    }
}

/// Whether a browser could have made one text of the other: fields for one line have no line breaks.
fn is_same(one: &str, other: &str) -> bool {
    one.split_whitespace().eq(other.split_whitespace())
}

/// The object below a key, made with this class if it is missing.
fn object<'a>(document: &'a mut Members, key: &str, class: &str) -> Option<&'a mut Members> {
    let value = document.entry(key).or_insert(Json::Null);
    if !value.is_object() {
        *value = json!({ "@class": format!("{PACKAGE}{class}") });
    }
    value.as_object_mut()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn form(text: &str) -> Form {
        Form::parse(text.as_bytes()).unwrap()
    }

    /// The definition after somebody has sent this form.
    fn after(document: &Json, sent: &str) -> (Json, Vec<Mistake>) {
        let mut document = document.clone();
        let fields = Fields::of(&document).typed(&form(sent));
        let mistakes = fields.apply(&mut document);
        (document, mistakes)
    }

    fn by_hand() -> Json {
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
    fn what_nobody_changed_stays_as_it_was_written() {
        let document = by_hand();
        let shown = Fields::of(&document);
        assert_eq!(
            (
                shown.address.as_str(),
                shown.release.as_str(),
                shown.people_values.as_str()
            ),
            ("https://wiki.example.org", "other", "a.b\nc")
        );
        let sent = "name=Wiki+two&address=https%3A%2F%2Fwiki.example.org&description=&order=3&enabled=yes&people=some\
                    &people_attribute=role&people_values=a.b%0D%0Ac&release=other&sso=yes&proxy=no&logout=";
        for sent in [sent, ""] {
            assert_eq!(
                after(&document, sent),
                (document.clone(), Vec::new()),
                "{sent}"
            );
        }
    }

    #[test]
    fn a_field_changes_only_its_own_key() {
        let (changed, mistakes) = after(
            &by_hand(),
            "enabled=no&release=chosen&attribute=mail&attributes=cn,+mail",
        );
        assert_eq!(mistakes, []);
        let mut expected = by_hand();
        expected["accessStrategy"]["enabled"] = json!(false);
        expected["attributeReleasePolicy"] = json!({
            "@class": "org.apereo.cas.services.ReturnAllowedAttributeReleasePolicy",
            "allowedAttributes": ["java.util.ArrayList", ["mail", "cn"]],
        });
        assert_eq!(changed, expected);
    }

    #[test]
    fn mistakes_name_their_field() {
        for (sent, field) in [
            ("name=", "name"),
            ("name=a%E2%80%AEb", "name"),
            ("address=the+wiki", "address"),
            ("order=first", "order"),
            ("people=some&people_attribute=&people_values=x", "people"),
            ("release=chosen", "release"),
        ] {
            let (_, mistakes) = after(&by_hand(), sent);
            let fields: Vec<_> = mistakes.iter().map(|one| one.field).collect();
            assert_eq!(fields, [field], "{sent}");
        }
    }

    #[test]
    fn a_definition_that_is_no_object_is_no_reason_to_panic() {
        for document in [
            json!(null),
            json!([1]),
            json!("x"),
            json!({ "accessStrategy": 1 }),
        ] {
            after(
                &document,
                "name=x&enabled=no&proxy=yes&release=all&address=a.example",
            );
        }
    }
}
