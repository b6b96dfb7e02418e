//! Uploaded SP metadata, which is embedded in a definition under the key `metadata`.
//!
//! It is therefore replicated with the definition, and shares its history, backups and exports. The
//! XML is kept as published, because a signature covers every byte. The exception is a group that
//! also contains IdPs, which is reduced to its SP.

use castor_saml::metadata::{self, ServiceProvider, TrustPolicy};
use castor_saml::xml::{self, Element, Namespace, XmlLimits};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value as Json, json};

use super::attribute_names;
use super::base_url::METACHARACTERS;
use super::json::MAX_DEFINITION_BYTES;
use super::pattern::{MatchMode, Pattern};

/// The key that holds the XML.
pub const METADATA_KEY: &str = "metadata";
/// The `@class` of a SAML service definition.
pub const SAML_SERVICE_CLASS: &str = "org.apereo.cas.support.saml.services.SamlRegisteredService";

const METADATA_NS: Namespace = Namespace::new("md", "urn:oasis:names:tc:SAML:2.0:metadata");
/// The XML must fit in a definition. The node limit is ample for any SP, and bounds the memory that
/// hostile input can use.
const LIMITS: XmlLimits = XmlLimits {
    max_bytes: MAX_DEFINITION_BYTES,
    max_nodes: 20_000,
    ..XmlLimits::METADATA
};

/// How long before its expiry uploaded metadata causes a warning.
const EXPIRY_WARNING_PERIOD: SignedDuration = SignedDuration::from_hours(30 * 24);

/// Why an upload is not the metadata of exactly one SP.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MetadataUploadError {
    /// The upload is not valid XML. It may be a web page.
    #[error("this is not valid SP metadata: {0}")]
    Xml(#[from] xml::XmlError),
    /// The upload describes several SPs, as a federation's aggregate does.
    #[error(
        "this describes {0} entities: use the metadata of the SP alone, or set metadataLocation \
         to the URL of the aggregate"
    )]
    MultipleEntities(usize),
    /// The XML is well-formed, but is not usable SP metadata.
    #[error(transparent)]
    Metadata(#[from] metadata::MetadataError),
}

fn find_entities(element: &Element) -> Vec<&Element> {
    if element.is(METADATA_NS, "EntityDescriptor") {
        vec![element]
    } else if element.is(METADATA_NS, "EntitiesDescriptor") {
        // The parser limits the depth.
        element.elements().flat_map(find_entities).collect()
    } else {
        Vec::new()
    }
}

fn upload_trust(now: Timestamp) -> TrustPolicy<'static> {
    TrustPolicy {
        now,
        certificates: None,
        max_validity: None,
        previous: None,
        ignore_expiry: true,
    }
}

/// Extracts the entity id from an SP's metadata.
///
/// # Errors
/// See [`MetadataUploadError`]. Dates are not checked, because a definition's validity must not
/// depend on the time.
pub fn entity_id(text: &str) -> Result<String, MetadataUploadError> {
    let root = xml::parse(xml::normalize_declaration(text).as_bytes(), &LIMITS)?;
    let mut entities = find_entities(&root);
    match entities.len() {
        0 => return Err(metadata::MetadataError::UnexpectedRoot.into()),
        1 => {}
        // Some products export the SP together with its IdP.
        _ => entities.retain(|entity| !metadata::is_non_sp_entity(entity)),
    }
    match entities.as_slice() {
        [] => Err(metadata::MetadataError::NotServiceProvider.into()),
        [entity] => Ok(entity
            .required_attribute("entityID")?
            .trim_ascii()
            .to_owned()),
        several => Err(MetadataUploadError::MultipleEntities(several.len())),
    }
}

/// Parses an SP's metadata, and checks that it is usable at `now`.
///
/// # Errors
/// See [`MetadataUploadError`].
pub fn parse(text: &str, now: Timestamp) -> Result<ServiceProvider, MetadataUploadError> {
    entity_id(text)?;
    let trust = upload_trust(now);
    let parsed =
        metadata::parse_metadata(xml::normalize_declaration(text).as_bytes(), &trust, |_| {
            true
        })?;
    let provider = parsed.entities.into_values().next();
    Ok(provider.unwrap_or(Err(metadata::MetadataError::NotServiceProvider))?)
}

/// Returns the warnings for usable uploaded metadata.
pub fn warnings(provider: &ServiceProvider, now: Timestamp) -> Vec<String> {
    let ignored = provider.skipped.iter();
    let ignored = ignored.map(|part| format!("Castor does not use a part of the metadata: {part}"));
    let until = provider.validity.valid_until;
    let expiry = until.and_then(|until| expiry_warning(until, now));
    expiry.into_iter().chain(ignored).collect()
}

/// Returns a warning if metadata that is not refreshed automatically has expired or will soon.
pub fn expiry_warning(until: Timestamp, now: Timestamp) -> Option<String> {
    let day = until.strftime("%Y-%m-%d");
    let verb = match until {
        _ if until <= now => "ended",
        _ if until.duration_since(now) < EXPIRY_WARNING_PERIOD => "ends",
        _ => return None,
    };
    Some(format!(
        "the metadata {verb} on {day}. It still works, but URLs and certificates may change: get \
         the SP's current metadata"
    ))
}

fn literal_pattern(entity_id: &str) -> String {
    let escaped = entity_id.chars().flat_map(|c| {
        let escape = METACHARACTERS.contains(c).then_some('\\');
        escape.into_iter().chain([c])
    });
    escaped.collect()
}

/// Returns whether a definition is for this SP alone, with the entity id either verbatim or
/// escaped.
pub fn is_dedicated_to(document: &Json, entity_id: &str) -> bool {
    let pattern = document["serviceId"].as_str().unwrap_or_default();
    let pattern = pattern.strip_prefix('^').unwrap_or(pattern);
    let pattern = pattern.strip_suffix('$').unwrap_or(pattern);
    document["@class"] == SAML_SERVICE_CLASS
        && (pattern == entity_id || pattern == literal_pattern(entity_id))
}

/// Returns whether a definition's pattern matches an entity id.
pub fn matches_entity(document: &Json, entity_id: &str) -> bool {
    let pattern = document["serviceId"].as_str().unwrap_or_default();
    let pattern = Pattern::compile_for_urls(pattern, MatchMode::Full);
    let is_match = pattern.is_ok_and(|pattern| pattern.matches(entity_id) == Ok(true));
    is_match && document["matchingStrategy"].is_null()
}

/// Creates an SP definition without metadata.
pub fn new_definition(id: u64) -> Json {
    json!({ "@class": SAML_SERVICE_CLASS, "serviceId": "", "name": "", "id": id })
}

/// Embeds metadata in a definition, and removes any previous metadata location and signature
/// requirement.
pub fn embed_metadata(document: &mut Json, provider: &ServiceProvider, text: &str) {
    let is_match = matches_entity(document, &provider.entity_id);
    let Some(document) = document.as_object_mut() else {
        return;
    };
    for key in ["metadataLocation", "metadataSignatureLocation"] {
        document.shift_remove(key);
    }
    if !is_match {
        let pattern = literal_pattern(&provider.entity_id);
        document.insert("serviceId".to_owned(), json!(pattern));
        document.shift_remove("matchingStrategy");
    }
    // Older releases accept only UTF-8 and a single entity.
    let text = xml::normalize_declaration(text);
    let text = remove_idps(&text).unwrap_or_else(|| text.into_owned());
    document.insert(METADATA_KEY.to_owned(), json!(trim_entity_ids(&text)));
}

/// Trims `entityID` values, because release 0.2 compares them including whitespace.
fn trim_entity_ids(text: &str) -> std::borrow::Cow<'_, str> {
    let padded =
        regex::Regex::new(r#"(\sentityID\s*=\s*)(?:(")\s*([^"]*?)\s*"|(')\s*([^']*?)\s*')"#);
    padded.map_or(text.into(), |padded| {
        padded.replace_all(text, "$1$2$3$2$4$5$4")
    })
}

/// Removes all but the SPs from a group of entities. Returns `None` if `text` is not such a group.
fn remove_idps(text: &str) -> Option<String> {
    let root = xml::parse(text.as_bytes(), &LIMITS).ok()?;
    if find_entities(&root).len() < 2 {
        return None;
    }
    // `parse` has already checked the dates.
    let trust = upload_trust(Timestamp::MAX);
    let mut reduced = String::new();
    metadata::extract(text.as_bytes(), &trust, |part| reduced.push_str(part)).ok()?;
    Some(reduced)
}

/// Returns the SP's display name, preferably in English, or else its entity id.
pub fn display_name(provider: &ServiceProvider) -> &str {
    let names = &provider.display_names;
    let name = names.get("en").or_else(|| names.values().next());
    let name = name.map(|name| name.trim()).filter(|name| !name.is_empty());
    name.unwrap_or(&provider.entity_id)
}

/// Returns the attribute to use instead of the user name: `mail`, if the SP prefers email addresses
/// as `NameID`s.
pub fn name_id_attribute(provider: &ServiceProvider) -> Option<&'static str> {
    let format = provider.name_id_formats.first()?;
    format.ends_with(":emailAddress").then_some("mail")
}

/// Builds a `usernameAttributeProvider` that takes the user name from an attribute.
pub fn username_provider(attribute: &str) -> Json {
    let class = "org.apereo.cas.services.PrincipalAttributeRegisteredServiceUsernameProvider";
    json!({ "@class": class, "usernameAttribute": attribute })
}

/// Returns the friendly names of the attributes that an SP requests, and whether it expects OID
/// names.
pub fn requested_attributes(provider: &ServiceProvider) -> (Vec<String>, bool) {
    let requests = provider.requested_attributes.iter();
    let short = requests.map(|request| {
        match (
            attribute_names::to_friendly_name(&request.name),
            &request.friendly_name,
        ) {
            (unknown, Some(friendly)) if unknown.starts_with("urn:") => friendly.clone(),
            (short, _) => short.to_owned(),
        }
    });
    let mut requests = provider.requested_attributes.iter();
    (
        short.collect(),
        requests.any(|request| request.name.starts_with("urn:oid:")),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base_url::find_shadowing;
    use crate::definition::{DefinitionReport, RegisteredService};
    use crate::registry::RegistrySnapshot;

    const SP_DESCRIPTOR: &str = r#"<SPSSODescriptor protocolSupportEnumeration="urn:oasis:names:tc:SAML:2.0:protocol">
        <AssertionConsumerService index="0" Binding="urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST" Location="https://a.edu/acs"/>
        </SPSSODescriptor>"#;

    fn entity(id: &str, attributes: &str, role: &str) -> String {
        format!(
            r#"<EntityDescriptor xmlns="urn:oasis:names:tc:SAML:2.0:metadata" entityID="{id}"{attributes}>{role}</EntityDescriptor>"#
        )
    }

    fn group(parts: &str) -> String {
        format!(
            r#"<EntitiesDescriptor xmlns="urn:oasis:names:tc:SAML:2.0:metadata">{parts}</EntitiesDescriptor>"#
        )
    }

    #[test]
    fn accepts_only_metadata_of_one_sp() {
        let now = "2026-12-21T00:00:00Z".parse().unwrap();
        let single = entity("https://a.edu/sp?x+y", "", SP_DESCRIPTOR);
        for text in [single.clone(), group(&single)] {
            assert_eq!(parse(&text, now).unwrap().entity_id, "https://a.edu/sp?x+y");
        }
        let expired = entity("a", " validUntil=\"2026-12-20T00:00:00Z\"", SP_DESCRIPTOR);
        let messages = warnings(&parse(&expired, now).unwrap(), now);
        assert!(messages[0].contains("ended on 2026-12-20"), "{messages:?}");
        for (text, expected) in [
            ("<html><p>Sign in", "not valid SP metadata"),
            (
                &format!("This XML file has no style. {single}"),
                "something precedes",
            ),
            (
                &format!("<!-- a --><?xml version='1.0'?>{single}"),
                "something precedes",
            ),
            (
                &group(&entity("a", "", "<IDPSSODescriptor/>")),
                "not a SAML 2 service provider",
            ),
            ("<html/>", "give SAML 2 metadata"),
            (&group(""), "give SAML 2 metadata"),
            (
                &group(&format!("{single}{expired}")),
                "describes 2 entities",
            ),
            (&entity("a", "", ""), "not a SAML 2 service provider"),
        ] {
            let error = parse(text, now).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn unambiguous_metadata_is_stored_as_one_entity() {
        let now = "2026-12-21T00:00:00Z".parse().unwrap();
        let (sp, idp) = (
            entity("urn:sp", "", SP_DESCRIPTOR),
            entity("urn:idp", "", "<IDPSSODescriptor/>"),
        );
        for text in [
            format!("\u{FEFF}\r\n\n <?xml version='1.0' encoding='utf-16'?>{sp}"),
            entity(" urn:sp\n", "", SP_DESCRIPTOR),
            group(&format!("{idp}{sp}")),
            group(&format!("{}{}", group(&sp), group(&idp))),
        ] {
            assert_eq!(entity_id(&text).unwrap(), "urn:sp", "{text}");
            let mut document = new_definition(7);
            embed_metadata(&mut document, &parse(&text, now).unwrap(), &text);
            let stored = document[METADATA_KEY].as_str().unwrap();
            assert!(
                stored.starts_with('<')
                    && stored.contains("\"urn:sp\"")
                    && !stored.contains("urn:idp"),
                "{stored}"
            );
            assert_eq!(parse(stored, now).unwrap().entity_id, "urn:sp");
            assert!(is_dedicated_to(&document, "urn:sp"));
        }
    }

    #[test]
    fn embedding_metadata_updates_pattern() {
        let now = "2026-12-21T00:00:00Z".parse().unwrap();
        let text = entity("https://a.edu/sp?x+y", "", SP_DESCRIPTOR);
        let provider = parse(&text, now).unwrap();
        let mut document = json!({
            "@class": SAML_SERVICE_CLASS, "id": 7, "name": "A", "serviceId": "https://old.edu/", "theme": "dark",
            "metadataLocation": "file:/a.xml", "metadataSignatureLocation": "file:/a.crt",
        });
        embed_metadata(&mut document, &provider, &text);
        assert!(is_dedicated_to(&document, "https://a.edu/sp?x+y"));
        assert_eq!(document["theme"], "dark");
        let mut report = DefinitionReport::default();
        let service = RegisteredService::parse(&document.to_string(), &mut report);
        let service = service.unwrap_or_else(|| panic!("{report:?}"));
        assert_eq!(service.matches("https://a.edu/sp?x+y"), Ok(true));
        assert_eq!(service.matches("https://axedu/sp?x+y"), Ok(false));
    }

    #[test]
    fn first_definition_for_sp_shadows_second() {
        let now = "2026-12-21T00:00:00Z".parse().unwrap();
        let text = entity("https://a.edu/sp", "", SP_DESCRIPTOR);
        let provider = parse(&text, now).unwrap();
        let service = |id: u64, embeds_metadata: bool| {
            let mut document = new_definition(id);
            document["name"] = json!("A");
            if embeds_metadata {
                embed_metadata(&mut document, &provider, &text)
            } else {
                document["serviceId"] = json!(".+");
                document["metadataLocation"] = json!("/federation.xml");
            }
            let mut report = DefinitionReport::default();
            let service = RegisteredService::parse(&document.to_string(), &mut report);
            service.unwrap_or_else(|| panic!("{report:?}"))
        };
        let shadowed_by = |first: RegisteredService| {
            let snapshot = RegistrySnapshot::new(vec![first, service(8, true)]);
            find_shadowing(&snapshot, &service(8, true)).map(|other| other.id)
        };
        assert_eq!(shadowed_by(service(7, true)), Some(7));
        assert_eq!(
            shadowed_by(service(7, false)),
            None,
            "the federation's metadata may not contain the SP"
        );
    }
}
