//! Metadata that somebody has uploaded for one SAML application. It stands in the definition, as the member `metadata`.
//!
//! So every node has it with the definition, and it shares the definition's history, backups and exports. The text stays as
//! it was published, because its signature covers every byte. Only a group that also has IdPs is reduced to its SP.

use castor_saml::metadata::{self, ServiceProvider, Trust};
use castor_saml::xml::{self, Element, Limits, Namespace};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value as Json, json};

use super::address::SPECIAL;
use super::json::TEXT_MAX;
use super::official;
use super::pattern::{Extent, Pattern};

/// The member of a definition that has the text.
pub const METADATA: &str = "metadata";
/// The class of definitions for SAML applications.
pub const CLASS: &str = "org.apereo.cas.support.saml.services.SamlRegisteredService";

const SPACE: Namespace = Namespace::new("md", "urn:oasis:names:tc:SAML:2.0:metadata");
/// A definition has room for no more bytes. No application has so many elements, and hostile text then needs little memory.
const LIMITS: Limits = Limits {
    bytes: TEXT_MAX,
    nodes: 20_000,
    ..Limits::METADATA
};

/// So long before its end, metadata that was given by hand has a warning.
const EARLY: SignedDuration = SignedDuration::from_hours(30 * 24);

/// Why a text is no metadata of one application.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unusable {
    /// A page of the application, for example.
    #[error("this is not valid SP metadata: {0}")]
    Xml(#[from] xml::Error),
    /// A federation, for example.
    #[error(
        "this describes {0} entities: use the metadata of the SP alone, or set metadataLocation \
         to the URL of the aggregate"
    )]
    Several(usize),
    /// It was understood, and cannot be used.
    #[error(transparent)]
    Metadata(#[from] metadata::Error),
}

fn find_entities(element: &Element) -> Vec<&Element> {
    if element.is(SPACE, "EntityDescriptor") {
        vec![element]
    } else if element.is(SPACE, "EntitiesDescriptor") {
        // The parser limits the depth.
        element.elements().flat_map(find_entities).collect()
    } else {
        Vec::new()
    }
}

fn trust_upload(now: Timestamp) -> Trust<'static> {
    Trust {
        now,
        certificates: None,
        max_validity: None,
        last: None,
        by_hand: true,
    }
}

/// The entity id in the metadata of one application.
///
/// # Errors
/// [`Unusable`], but not because of dates: a definition is the same at all times.
pub fn entity_id(text: &str) -> Result<String, Unusable> {
    let root = xml::read(xml::decoded(text).as_bytes(), &LIMITS)?;
    let mut entities = find_entities(&root);
    match entities.len() {
        0 => return Err(metadata::Error::Kind.into()),
        1 => {}
        // Some products export the SP together with its IdP.
        _ => entities.retain(|entity| !metadata::is_no_service(entity)),
    }
    match entities.as_slice() {
        [] => Err(metadata::Error::Role.into()),
        [entity] => Ok(entity
            .required_attribute("entityID")?
            .trim_ascii()
            .to_owned()),
        several => Err(Unusable::Several(several.len())),
    }
}

/// The application that metadata describes, if it can be served now.
///
/// # Errors
/// [`Unusable`].
pub fn read(text: &str, now: Timestamp) -> Result<ServiceProvider, Unusable> {
    entity_id(text)?;
    let trust = trust_upload(now);
    let read = metadata::read(xml::decoded(text).as_bytes(), &trust, |_| true)?;
    let provider = read.entities.into_values().next();
    Ok(provider.unwrap_or(Err(metadata::Error::Role))?)
}

/// What an operator should know about metadata that was given by hand, and that can be used all the same.
pub fn notes(provider: &ServiceProvider, now: Timestamp) -> Vec<String> {
    let left_out = provider.left_out.iter();
    let left_out =
        left_out.map(|what| format!("Castor does not use a part of the metadata: {what}"));
    let until = provider.validity.until;
    let ending = until.and_then(|until| ending(until, now));
    ending.into_iter().chain(left_out).collect()
}

/// The warning that metadata that nobody renews ends soon, or has ended.
pub fn ending(until: Timestamp, now: Timestamp) -> Option<String> {
    let day = until.strftime("%Y-%m-%d");
    let says = match until {
        _ if until <= now => "ended",
        _ if until.duration_since(now) < EARLY => "ends",
        _ => return None,
    };
    Some(format!(
        "the metadata {says} on {day}. It still works, but URLs and certificates may change: get \
         the SP's current metadata"
    ))
}

/// The pattern for one entity id.
fn pattern_of(entity_id: &str) -> String {
    let escaped = entity_id.chars().flat_map(|c| {
        let escape = SPECIAL.contains(c).then_some('\\');
        escape.into_iter().chain([c])
    });
    escaped.collect()
}

/// Whether a definition is for this SAML application alone, as people or [`put`] write it.
pub fn is_for(document: &Json, entity_id: &str) -> bool {
    let pattern = document["serviceId"].as_str().unwrap_or_default();
    let pattern = pattern.strip_prefix('^').unwrap_or(pattern);
    let pattern = pattern.strip_suffix('$').unwrap_or(pattern);
    document["@class"] == CLASS && (pattern == entity_id || pattern == pattern_of(entity_id))
}

/// Whether the pattern of a definition covers an entity id.
pub fn covers(document: &Json, entity_id: &str) -> bool {
    let pattern = document["serviceId"].as_str().unwrap_or_default();
    let pattern = Pattern::compile(pattern, Extent::Full, true);
    let is_covered = pattern.is_ok_and(|pattern| pattern.matches(entity_id) == Ok(true));
    is_covered && document["matchingStrategy"].is_null()
}

/// A new definition for an application, still without its metadata.
pub fn begin(id: u64) -> Json {
    json!({ "@class": CLASS, "serviceId": "", "name": "", "id": id })
}

/// Writes metadata into a definition, in place of what it had. Where the definition got its metadata before, and who had to
/// sign it there, no longer matters.
pub fn put(document: &mut Json, provider: &ServiceProvider, text: &str) {
    let is_covered = covers(document, &provider.entity_id);
    let Some(document) = document.as_object_mut() else {
        return;
    };
    for former in ["metadataLocation", "metadataSignatureLocation"] {
        document.shift_remove(former);
    }
    if !is_covered {
        let pattern = pattern_of(&provider.entity_id);
        document.insert("serviceId".to_owned(), json!(pattern));
        document.shift_remove("matchingStrategy");
    }
    // An earlier release reads nothing but UTF-8, and only one entity.
    let text = xml::decoded(text);
    let text = remove_idps(&text).unwrap_or_else(|| text.into_owned());
    document.insert(METADATA.to_owned(), json!(trim_entity_ids(&text)));
}

/// Release 0.2 compares the entity id with its blanks.
fn trim_entity_ids(text: &str) -> std::borrow::Cow<'_, str> {
    let padded =
        regex::Regex::new(r#"(\sentityID\s*=\s*)(?:(")\s*([^"]*?)\s*"|(')\s*([^']*?)\s*')"#);
    padded.map_or(text.into(), |padded| {
        padded.replace_all(text, "$1$2$3$2$4$5$4")
    })
}

/// A group of several entities without those that are no SP; `None` for any other text.
fn remove_idps(text: &str) -> Option<String> {
    let root = xml::read(text.as_bytes(), &LIMITS).ok()?;
    if find_entities(&root).len() < 2 {
        return None;
    }
    // `read` has checked the dates.
    let trust = trust_upload(Timestamp::MAX);
    let mut reduced = String::new();
    metadata::extract(text.as_bytes(), &trust, |part| reduced.push_str(part)).ok()?;
    Some(reduced)
}

/// What an application calls itself, in English if it can; otherwise its entity id.
pub fn name_of(provider: &ServiceProvider) -> &str {
    let names = &provider.display_names;
    let name = names.get("en").or_else(|| names.values().next());
    let name = name.map(|name| name.trim()).filter(|name| !name.is_empty());
    name.unwrap_or(&provider.entity_id)
}

/// The attribute that names people to an application, if it wants another one than their user name: it wants a mail address
/// before anything else.
pub fn naming_attribute(provider: &ServiceProvider) -> Option<&'static str> {
    let format = provider.name_id_formats.first()?;
    format.ends_with(":emailAddress").then_some("mail")
}

/// The `usernameAttributeProvider` that names people by an attribute.
pub fn named_by(attribute: &str) -> Json {
    let class = "org.apereo.cas.services.PrincipalAttributeRegisteredServiceUsernameProvider";
    json!({ "@class": class, "usernameAttribute": attribute })
}

/// The attributes that an application asks for, under their usual names, and whether it expects official ones.
pub fn wishes(provider: &ServiceProvider) -> (Vec<String>, bool) {
    let asked = provider.requested_attributes.iter();
    let usual = asked.map(
        |one| match (official::plain(&one.name), &one.friendly_name) {
            (unknown, Some(friendly)) if unknown.starts_with("urn:") => friendly.clone(),
            (usual, _) => usual.to_owned(),
        },
    );
    let mut asked = provider.requested_attributes.iter();
    (
        usual.collect(),
        asked.any(|one| one.name.starts_with("urn:oid:")),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::address::overshadowing;
    use crate::definition::{RegisteredService, Report};
    use crate::registry::Snapshot;

    const ROLE: &str = r#"<SPSSODescriptor protocolSupportEnumeration="urn:oasis:names:tc:SAML:2.0:protocol">
        <AssertionConsumerService index="0" Binding="urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST" Location="https://a.edu/acs"/>
        </SPSSODescriptor>"#;

    fn entity(id: &str, more: &str, role: &str) -> String {
        format!(
            r#"<EntityDescriptor xmlns="urn:oasis:names:tc:SAML:2.0:metadata" entityID="{id}"{more}>{role}</EntityDescriptor>"#
        )
    }

    fn group(parts: &str) -> String {
        format!(
            r#"<EntitiesDescriptor xmlns="urn:oasis:names:tc:SAML:2.0:metadata">{parts}</EntitiesDescriptor>"#
        )
    }

    #[test]
    fn only_metadata_of_one_application_is_taken() {
        let now = "2026-12-21T00:00:00Z".parse().unwrap();
        let one = entity("https://a.edu/sp?x+y", "", ROLE);
        for text in [one.clone(), group(&one)] {
            assert_eq!(read(&text, now).unwrap().entity_id, "https://a.edu/sp?x+y");
        }
        let ended = entity("a", " validUntil=\"2026-12-20T00:00:00Z\"", ROLE);
        let notes = notes(&read(&ended, now).unwrap(), now);
        assert!(notes[0].contains("ended on 2026-12-20"), "{notes:?}");
        for (text, says) in [
            ("<html><p>Sign in", "not valid SP metadata"),
            (
                &format!("This XML file has no style. {one}"),
                "something precedes",
            ),
            (
                &format!("<!-- a --><?xml version='1.0'?>{one}"),
                "something precedes",
            ),
            (
                &group(&entity("a", "", "<IDPSSODescriptor/>")),
                "not a SAML 2 service provider",
            ),
            ("<html/>", "give SAML 2 metadata"),
            (&group(""), "give SAML 2 metadata"),
            (&group(&format!("{one}{ended}")), "describes 2 entities"),
            (&entity("a", "", ""), "not a SAML 2 service provider"),
        ] {
            let error = read(text, now).unwrap_err().to_string();
            assert!(error.contains(says), "{text}: {error}");
        }
    }

    #[test]
    fn saved_metadata_with_one_meaning_is_accepted_and_stored_as_one_entity() {
        let now = "2026-12-21T00:00:00Z".parse().unwrap();
        let (sp, idp) = (
            entity("urn:sp", "", ROLE),
            entity("urn:idp", "", "<IDPSSODescriptor/>"),
        );
        for text in [
            format!("\u{FEFF}\r\n\n <?xml version='1.0' encoding='utf-16'?>{sp}"),
            entity(" urn:sp\n", "", ROLE),
            group(&format!("{idp}{sp}")),
            group(&format!("{}{}", group(&sp), group(&idp))),
        ] {
            assert_eq!(entity_id(&text).unwrap(), "urn:sp", "{text}");
            let mut document = begin(7);
            put(&mut document, &read(&text, now).unwrap(), &text);
            let stored = document[METADATA].as_str().unwrap();
            assert!(
                stored.starts_with('<')
                    && stored.contains("\"urn:sp\"")
                    && !stored.contains("urn:idp"),
                "{stored}"
            );
            assert_eq!(read(stored, now).unwrap().entity_id, "urn:sp");
            assert!(is_for(&document, "urn:sp"));
        }
    }

    #[test]
    fn a_definition_with_metadata_covers_its_application() {
        let now = "2026-12-21T00:00:00Z".parse().unwrap();
        let text = entity("https://a.edu/sp?x+y", "", ROLE);
        let provider = read(&text, now).unwrap();
        let mut document = json!({
            "@class": CLASS, "id": 7, "name": "A", "serviceId": "https://old.edu/", "theme": "dark",
            "metadataLocation": "file:/a.xml", "metadataSignatureLocation": "file:/a.crt",
        });
        put(&mut document, &provider, &text);
        assert!(is_for(&document, "https://a.edu/sp?x+y"));
        assert_eq!(document["theme"], "dark");
        let mut report = Report::default();
        let service = RegisteredService::read(&document.to_string(), &mut report);
        let service = service.unwrap_or_else(|| panic!("{report:?}"));
        assert_eq!(service.covers("https://a.edu/sp?x+y"), Ok(true));
        assert_eq!(service.covers("https://axedu/sp?x+y"), Ok(false));
    }

    #[test]
    fn of_two_definitions_for_one_application_the_first_counts() {
        let now = "2026-12-21T00:00:00Z".parse().unwrap();
        let text = entity("https://a.edu/sp", "", ROLE);
        let provider = read(&text, now).unwrap();
        let service = |id: u64, metadata: bool| {
            let mut document = begin(id);
            document["name"] = json!("A");
            match metadata {
                true => put(&mut document, &provider, &text),
                false => {
                    document["serviceId"] = json!(".+");
                    document["metadataLocation"] = json!("/federation.xml");
                }
            }
            let mut report = Report::default();
            let service = RegisteredService::read(&document.to_string(), &mut report);
            service.unwrap_or_else(|| panic!("{report:?}"))
        };
        let behind = |first: RegisteredService| {
            let snapshot = Snapshot::new(vec![first, service(8, true)]);
            overshadowing(&snapshot, &service(8, true)).map(|other| other.id)
        };
        assert_eq!(behind(service(7, true)), Some(7));
        assert_eq!(behind(service(7, false)), None, "it may not have it");
    }
}
