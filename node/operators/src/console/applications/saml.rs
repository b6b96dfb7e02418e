//! What only the form of a SAML application has: its metadata, and how people and attributes are named and protected there.

use castor_saml::metadata::ServiceProvider;
use jiff::Timestamp;
use minijinja::{Value, context};
use serde::Serialize;
use serde_json::{Map, Value as Json, json};

use super::fields::{Fields, Mistake, OTHER, class, flag, list, text, typed, yes};
use crate::console::SignedInRequest;
use castor_api::saml::Application;
use castor_services::official::official;
use castor_services::uploaded;
use castor_web::form::Form;

/// The formats of names that can be chosen.
const FORMATS: [&str; 4] = ["transient", "persistent", "emailAddress", "unspecified"];
/// Most lines about metadata on a page; a federation has thousands of applications.
const SHOWN_MAX: usize = 20;

/// What the form shows, as text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct SamlFields {
    /// Metadata that somebody has pasted or chosen; empty if nothing new.
    pub(super) metadata: String,
    /// `asked`, one of [`FORMATS`] or `other`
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
    /// What a definition says; `None` if it is for another protocol.
    pub(super) fn of(document: &Json) -> Option<Self> {
        let format = text(&document["requiredNameIdFormat"]);
        let short = format.rsplit(':').next().unwrap_or_default();
        let name_id = match format.as_str() {
            "" => "asked",
            _ => FORMATS
                .into_iter()
                .find(|one| *one == short)
                .unwrap_or(OTHER),
        };
        let provider = &document["usernameAttributeProvider"];
        let user = match class(provider) {
            "" | "DefaultRegisteredServiceUsernameProvider" => "name",
            "PrincipalAttributeRegisteredServiceUsernameProvider" => "attribute",
            _ => OTHER,
        };
        let is_off = |key: &str| text(&document[key]).eq_ignore_ascii_case("false");
        let signs = match (is_off("signAssertions"), is_off("signResponses")) {
            (false, false) => "both",
            (false, true) => "assertion",
            (true, false) => "response",
            (true, true) => OTHER,
        };
        let is_official = officially_named(&document["attributeReleasePolicy"]).is_some();
        (document["@class"] == uploaded::CLASS).then(|| Self {
            metadata: String::new(),
            name_id: name_id.to_owned(),
            user: user.to_owned(),
            user_attribute: text(&provider["usernameAttribute"]),
            names: if is_official { "official" } else { "usual" }.to_owned(),
            signs: signs.to_owned(),
            encrypts: yes(flag(&document["encryptAssertions"], false)),
        })
    }

    /// What somebody typed. A field that is missing says the same as before.
    pub(super) fn typed(&self, form: &Form) -> Self {
        // A file that is no text must not look like a file that nobody has chosen.
        let is_text = form.one("metadata_file").is_ok();
        let file = typed(form, "metadata_file", "");
        let metadata = match (is_text, file.as_str()) {
            (false, _) => char::REPLACEMENT_CHARACTER.to_string(),
            (true, "") => typed(form, "metadata", &self.metadata),
            (true, _) => file,
        };
        Self {
            metadata: metadata.trim_start_matches('\u{feff}').to_owned(),
            name_id: typed(form, "name_id", &self.name_id),
            user: typed(form, "user", &self.user),
            user_attribute: typed(form, "user_attribute", &self.user_attribute),
            names: typed(form, "names", &self.names),
            signs: typed(form, "signs", &self.signs),
            encrypts: typed(form, "encrypts", &self.encrypts),
        }
    }

    /// Changes a definition as far as the fields say something else than it does, but for its metadata.
    pub(super) fn apply(
        &self,
        before: &Self,
        document: &mut Map<String, Json>,
        mistakes: &mut Vec<Mistake>,
    ) {
        let mut put = |key: &str, value: Json| match value {
            Json::Null => drop(document.shift_remove(key)),
            value => drop(document.insert(key.to_owned(), value)),
        };
        if self.name_id != before.name_id {
            match self.name_id.as_str() {
                "asked" => put("requiredNameIdFormat", Json::Null),
                format if FORMATS.contains(&format) => put("requiredNameIdFormat", json!(format)),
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
        let is_named = self.user == "attribute";
        if is_named && self.user_attribute.is_empty() {
            mistakes.push(Mistake::of("user", "user"));
        }
        let is_same =
            self.user == before.user && (!is_named || self.user_attribute == before.user_attribute);
        match self.user.as_str() {
            _ if is_same => {}
            "name" => put("usernameAttributeProvider", Json::Null),
            "attribute" => {
                let provider = uploaded::named_by(&self.user_attribute);
                put("usernameAttributeProvider", provider);
            }
            _ => {}
        }
    }
}

/// The attributes of a policy that does nothing but give them their official names.
pub(super) fn officially_named(policy: &Json) -> Option<Vec<String>> {
    let is_mapped = class(policy) == "ReturnMappedAttributeReleasePolicy";
    let map = policy["allowedAttributes"].as_object();
    let names = map
        .filter(|_| is_mapped)?
        .iter()
        .filter(|(usual, _)| *usual != "@class");
    let names = names.map(|(usual, name)| {
        let wanted = official(usual).unwrap_or(usual);
        (list(name) == [wanted]).then(|| usual.clone())
    });
    let names: Option<Vec<String>> = names.collect();
    names.filter(|names| !names.is_empty())
}

/// The attributes of such a policy, as a definition has them.
pub(super) fn named_officially(attributes: &[String]) -> Json {
    let class = [("@class".to_owned(), json!("java.util.TreeMap"))];
    let names = attributes.iter().map(|usual| {
        let name = official(usual).unwrap_or(usual);
        (usual.clone(), json!(name))
    });
    Json::Object(class.into_iter().chain(names).collect())
}

impl Fields {
    /// Fills the form with what a new application says about itself.
    pub(super) fn begin_with(&mut self, provider: &ServiceProvider) {
        if self.name.is_empty() {
            uploaded::name_of(provider).clone_into(&mut self.name);
        }
        let Some(saml) = &mut self.saml else {
            return;
        };
        let (wishes, is_official) = uploaded::wishes(provider);
        if self.release == "none" && !wishes.is_empty() {
            "chosen".clone_into(&mut self.release);
            self.attributes = wishes;
            if is_official {
                "official".clone_into(&mut saml.names);
            }
        }
        if let Some(attribute) = uploaded::naming_attribute(provider)
            && saml.user == "name"
        {
            "attribute".clone_into(&mut saml.user);
            attribute.clone_into(&mut saml.user_attribute);
        }
    }
}

/// What the page shows of an application, and which of its wishes its metadata tells already.
pub(super) fn about(provider: Option<&ServiceProvider>) -> Value {
    let tells_signature = |provider: &ServiceProvider| {
        provider.want_assertions_signed
            || provider
                .entity_flag(ServiceProvider::SIGN_ASSERTIONS)
                .is_some()
    };
    context! {
        entity_id => provider.map(|provider| provider.entity_id.as_str()),
        may_sign => !provider.is_some_and(tells_signature),
        may_encrypt => provider.is_none_or(|provider| !provider.encryption.is_empty()),
        formats => FORMATS,
    }
}

fn moment(text: &Option<Option<String>>) -> Option<i64> {
    let moment: Timestamp = text.as_ref()?.as_ref()?.parse().ok()?;
    Some(moment.as_millisecond())
}

/// The state of the metadata of a definition, as `castor saml list` has it.
pub(super) fn state(
    request: &SignedInRequest,
    key: &str,
    provider: Option<&ServiceProvider>,
) -> Value {
    let id: Option<i64> = key.parse().ok();
    let all = request.site.admin.saml_applications();
    let is_own = |one: &&Application| {
        let mut definitions = one.definitions.iter().flatten();
        definitions.any(|definition| Some(*definition) == id)
    };
    let own: Vec<&Application> = all.iter().filter(is_own).collect();
    // What is wrong must not be cut off.
    let (wrong, good): (Vec<&Application>, Vec<&Application>) =
        own.iter().copied().partition(|one| one.problem.is_some());
    let rows = wrong.into_iter().chain(good).take(SHOWN_MAX).map(|one| {
        context! {
            entity_id => one.entity_id.as_deref(),
            source => one.source.as_deref(),
            until => moment(&one.valid_until),
            since => moment(&one.since),
            problem => one.problem.as_ref().or(one.warning.as_ref().and_then(Option::as_ref)),
        }
    });
    let mut rows: Vec<Value> = rows.collect();
    // The node may be about to read what was saved a moment ago.
    if let Some(provider) = provider.filter(|_| rows.is_empty()) {
        let until = provider.validity.until;
        rows.push(context! {
            entity_id => provider.entity_id.as_str(),
            source => "uploaded",
            until => until.map(|until| until.as_millisecond()),
            since => (),
            problem => (),
        });
    }
    context! { rows, total => own.len() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(document: &Json, sent: &str) -> (Json, Vec<Mistake>) {
        let mut document = document.clone();
        let form = Form::parse(sent.as_bytes()).unwrap();
        let fields = Fields::of(&document).typed(&form);
        let mistakes = fields.apply(&mut document);
        (document, mistakes)
    }

    fn wiki() -> Json {
        json!({
            "@class": uploaded::CLASS, "id": 7, "name": "Wiki", "serviceId": "https://wiki.edu/sp",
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
    fn what_nobody_changed_stays_as_it_was_written() {
        let saml = SamlFields::of(&wiki()).unwrap();
        assert_eq!((&*saml.name_id, &*saml.user), ("emailAddress", "attribute"));
        let same = "name=Wiki&release=chosen&attribute=mail&attribute=role&names=official&user=attribute&\
                    user_attribute=mail&name_id=emailAddress&signs=both&encrypts=no&metadata=&metadata_file=";
        for sent in [same, ""] {
            assert_eq!(after(&wiki(), sent), (wiki(), Vec::new()), "{sent}");
        }
        let foreign = json!({ "@class": "org.apereo.cas.services.CasRegisteredService" });
        assert_eq!(SamlFields::of(&foreign), None);
    }

    #[test]
    fn a_field_changes_only_what_it_stands_for() {
        let sent = "name_id=transient&user=name&signs=assertion&encrypts=yes&names=usual&release=chosen&attribute=mail";
        let (changed, mistakes) = after(&wiki(), sent);
        assert_eq!(mistakes, []);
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
        let (_, mistakes) = after(&wiki(), "user=attribute&user_attribute=");
        assert_eq!(mistakes, [Mistake::of("user", "user")]);
    }
}
