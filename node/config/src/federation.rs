//! `[federation]`: information about the institution in the SAML IdP metadata.
//!
//! This module rejects only values that cannot be written to metadata. `castor saml metadata check`
//! checks the requirements of federations.

use std::collections::BTreeMap;
use std::path::Path;

use super::mail::ConfigLanguage;
use super::schema::section;
use super::source::parse_toml_value;
use super::types::LinkUrl;
use super::value::{ListItem, SettingValue, ValueError, from_string};

/// Every federation requires English.
const ENGLISH: &str = "en";
const MAX_TEXT_CHARS: usize = 1_024;
const MAX_LOGO_SIDE_PIXELS: u32 = 10_000;

section! {
    /// Information about your institution in the SAML metadata, as required by
    /// [federations](../operating/federation.md).
    pub struct FederationConfig("federation") {
        /// Display name under which users select your institution at an SP. Defaults to
        /// `web.title`.
        name: Option<TextByLanguage> = "", Shared;
        /// One sentence that describes who logs in at this IdP.
        description: Option<TextByLanguage> = "", Shared;
        /// URL of an information page about your IdP.
        information_url: Option<LocalizedUrl> = "", Shared;
        /// URL of your privacy statement.
        privacy_url: Option<LocalizedUrl> = "", Shared;
        /// URL of your help desk's page. Users see this link when an SP has denied them access.
        help_url: Option<LocalizedUrl> = "", Shared;
        /// Logos that SPs display next to the name. A logo with a `language` is used only for that
        /// language.
        logos: Option<FederationLogos> = "", Shared;
        /// Version of Sirtfi that your institution follows for security incident response, or 0 for
        /// none. This is a commitment by your institution; Castor only publishes it.
        sirtfi: u8 = "0" in "0"..="2", Shared;
        /// Entity categories that this IdP supports. This setting only announces them; service
        /// definitions control attribute release.
        categories: Vec<EntityCategoryUri> = "", Shared;
    }
    sections {
        /// The organization that operates the IdP.
        organization: FederationOrganization,
        /// Contact addresses.
        contacts: FederationContacts,
    }
}

section! {
    /// The organization that operates the IdP. It appears in the metadata if `name` and `url` are
    /// set.
    pub struct FederationOrganization("federation.organization") {
        /// Legal name of the organization.
        name: Option<TextByLanguage> = "", Shared;
        /// Display name of the organization. Defaults to `federation.name`.
        display_name: Option<TextByLanguage> = "", Shared;
        /// URL of the organization's home page.
        url: Option<LocalizedUrl> = "", Shared;
    }
}

section! {
    /// Contacts in the metadata. These addresses are public, so use team addresses.
    pub struct FederationContacts("federation.contacts") {
        /// Technical contact for the operators of SPs and of the federation.
        technical: Option<FederationContact> = "", Shared;
        /// Help desk contact. Users see it when an SP has denied them access.
        support: Option<FederationContact> = "", Shared;
        /// Contact for contracts and membership.
        administrative: Option<FederationContact> = "", Shared;
        /// Contact for security incidents.
        security: Option<FederationContact> = "", Shared;
    }
}

/// The translations of a text, by language tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TextByLanguage(pub BTreeMap<String, String>);

impl SettingValue for TextByLanguage {
    const EXPECTED: &'static str = "a string in English, or strings by language such as { en = \"Library\", de = \
         \"Bibliothek\" }";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        match value {
            toml::Value::Table(table) => parse_translations(table, parse_line).map(Self),
            value => Ok(Self([(ENGLISH.to_owned(), parse_line(value)?)].into())),
        }
    }

    fn text_to_toml(text: &str) -> toml::Value {
        parse_inline_toml(text)
    }
}

/// The URL of a page, optionally per language.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LocalizedUrl {
    /// One page for all languages.
    AllLanguages(String),
    /// A page for each language.
    PerLanguage(BTreeMap<String, String>),
}

impl LocalizedUrl {
    /// Returns the URLs by language. A single URL is repeated for each of `languages`.
    pub fn by_language(&self, languages: &[&str]) -> BTreeMap<String, String> {
        match self {
            Self::AllLanguages(url) => languages
                .iter()
                .map(|language| ((*language).to_owned(), url.clone()))
                .collect(),
            Self::PerLanguage(pages) => pages.clone(),
        }
    }
}

impl SettingValue for LocalizedUrl {
    const EXPECTED: &'static str = "a URL, or URLs by language such as { en = \"https://example.org/en\", de = \
         \"https://example.org/de\" }";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        match value {
            toml::Value::Table(table) => {
                parse_translations(table, parse_url).map(Self::PerLanguage)
            }
            value => parse_url(value).map(Self::AllLanguages),
        }
    }

    fn text_to_toml(text: &str) -> toml::Value {
        parse_inline_toml(text)
    }
}

/// The institution's logos.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FederationLogos(pub Vec<FederationLogo>);

/// A logo of the institution.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FederationLogo {
    /// The URL of the image.
    pub url: String,
    /// In pixels.
    pub width: u32,
    /// In pixels.
    pub height: u32,
    /// `None` if it is for all languages.
    pub language: Option<String>,
}

impl SettingValue for FederationLogos {
    const EXPECTED: &'static str =
        "a list such as [{ url = \"https://example.org/logo.png\", width = 80, height = 60 }]";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        let logos = value.as_array().ok_or_else(ValueError::default)?.iter();
        logos
            .map(FederationLogo::parse)
            .collect::<Result<_, _>>()
            .map(Self)
    }

    fn text_to_toml(text: &str) -> toml::Value {
        parse_inline_toml(text)
    }
}

impl FederationLogo {
    fn parse(value: &toml::Value) -> Result<Self, ValueError> {
        let table = value.as_table().ok_or_else(ValueError::default)?;
        let known_keys = ["url", "width", "height", "language"];
        if let Some(other) = table.keys().find(|key| !known_keys.contains(&key.as_str())) {
            let message = format!("a logo has no {other}; it has {}", known_keys.join(", "));
            return Err(ValueError::with_detail(message));
        }
        let pixels = |key: &str| {
            let number = table.get(key).and_then(toml::Value::as_integer);
            let number = number.and_then(|number| u32::try_from(number).ok());
            let message = format!("a logo needs its {key} in pixels, 1 to {MAX_LOGO_SIDE_PIXELS}");
            number
                .filter(|number| (1..=MAX_LOGO_SIDE_PIXELS).contains(number))
                .ok_or_else(|| ValueError::with_detail(message))
        };
        let address = table.get("url").and_then(|address| parse_url(address).ok());
        let message = "a logo needs its url, such as \"https://example.org/logo.png\"";
        let tag = table.get("language");
        Ok(Self {
            url: address.ok_or_else(|| ValueError::with_detail(message))?,
            width: pixels("width")?,
            height: pixels("height")?,
            language: tag.map(parse_language_tag).transpose()?,
        })
    }
}

/// The URI of an entity category.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntityCategoryUri(pub String);

impl SettingValue for EntityCategoryUri {
    const EXPECTED: &'static str = "the URI of a category";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        let is_urn = |text: &String| text.starts_with("urn:") && !text.contains(' ');
        let uri = parse_url(value)
            .ok()
            .or_else(|| parse_line(value).ok().filter(is_urn));
        uri.map(Self).ok_or_else(ValueError::default)
    }
}

impl ListItem for EntityCategoryUri {
    const EXPECTED_LIST: &'static str =
        "a list such as [\"https://refeds.org/category/personalized\"]";
}

/// A contact in the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FederationContact {
    /// The name of a team or an individual.
    pub name: Option<String>,
    /// An address that needs no escaping in a `mailto:` URL.
    pub email: String,
}

impl SettingValue for FederationContact {
    const EXPECTED: &'static str = "a contact such as \"IT Services <it@example.org>\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        let text = parse_line(value)?;
        let name_and_email = text
            .strip_suffix('>')
            .and_then(|text| text.rsplit_once('<'));
        let (name, email) = name_and_email.unwrap_or(("", &text));
        let email = email.strip_prefix("mailto:").unwrap_or(email);
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "@.-_+'".contains(c);
        if !email.chars().all(is_allowed) || email.parse::<lettre::Address>().is_err() {
            return Err(ValueError::default());
        }
        let name = name.trim().trim_matches('"');
        Ok(Self {
            name: (!name.is_empty()).then(|| name.to_owned()),
            email: email.to_owned(),
        })
    }
}

/// Parses an inline TOML table or array. Any other input is treated as a string.
pub(super) fn parse_inline_toml(text: &str) -> toml::Value {
    let value = parse_toml_value(text.trim()).filter(|value| value.is_table() || value.is_array());
    value.unwrap_or_else(|| toml::Value::String(text.to_owned()))
}

pub(super) fn parse_translations(
    table: &toml::Table,
    parse: fn(&toml::Value) -> Result<String, ValueError>,
) -> Result<BTreeMap<String, String>, ValueError> {
    let mut translations = BTreeMap::new();
    for (tag, value) in table {
        let tag = parse_language_tag(&toml::Value::String(tag.clone()))?;
        let invalid = |ValueError(reason)| {
            ValueError::with_detail(format!(
                "{tag}: {}",
                reason.as_deref().unwrap_or("not a string")
            ))
        };
        let value = parse(value).map_err(invalid)?;
        if translations.insert(tag.clone(), value).is_some() {
            return Err(ValueError::with_detail(format!("{tag} appears twice")));
        }
    }
    if translations.is_empty() {
        Err(ValueError::with_detail("it has no language"))
    } else {
        Ok(translations)
    }
}

/// Lowercases the primary subtag, because metadata consumers compare tags case-sensitively.
fn parse_language_tag(value: &toml::Value) -> Result<String, ValueError> {
    let tag = ConfigLanguage::from_toml(value, Path::new(""));
    let message = || format!("{value} is not {}", ConfigLanguage::EXPECTED);
    let ConfigLanguage(tag) = tag.map_err(|_| ValueError::with_detail(message()))?;
    Ok(match tag.split_once('-') {
        Some((language, region)) => format!("{}-{region}", language.to_ascii_lowercase()),
        None => tag.to_ascii_lowercase(),
    })
}

/// Parses a single line of characters that are valid in XML.
fn parse_line(value: &toml::Value) -> Result<String, ValueError> {
    from_string(value, |text| {
        let text = text.trim();
        // Otherwise a malformed table would become the name of the institution.
        if text.starts_with('{') {
            let message = "put each string in double quotes, and the whole value in single quotes for the \
                 shell";
            return Err(ValueError::with_detail(message));
        }
        let is_forbidden = |c: char| c.is_control() || matches!(c, '\u{fffe}' | '\u{ffff}');
        if text.contains(is_forbidden) || !(1..=MAX_TEXT_CHARS).contains(&text.chars().count()) {
            let message = format!("use one line of 1 to {MAX_TEXT_CHARS} characters");
            return Err(ValueError::with_detail(message));
        }
        Ok(text.to_owned())
    })
}

fn parse_url(value: &toml::Value) -> Result<String, ValueError> {
    let link = LinkUrl::from_toml(&toml::Value::String(parse_line(value)?), Path::new(""));
    let link = link.ok().filter(|LinkUrl(link)| link.starts_with("http"));
    link.map(|LinkUrl(link)| link).ok_or_else(|| {
        ValueError::with_detail("a URL must begin with https:// and contain no spaces")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster_settings::input_to_toml;
    use crate::{ConfigSources, load_text};

    fn load_federation(text: &str) -> Result<FederationConfig, String> {
        let sources = ConfigSources {
            file: Some("castor.toml".into()),
            ..ConfigSources::default()
        };
        let loaded = load_text(&sources, &format!("[federation]\n{text}"));
        loaded
            .map(|loaded| loaded.config.federation)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn plain_text_is_english_and_plain_url_applies_to_all_languages() {
        let config = load_federation(
            "name = 'Library'\ndescription.DE = 'Für alle'\nprivacy_url = 'https://example.org/p'\n\
             contacts.support = 'Hilfe, Büro 1 <help@example.org>'\ncontacts.security = 'mailto:cert@example.org'",
        )
        .unwrap();
        assert_eq!(config.name.unwrap().0["en"], "Library");
        assert_eq!(config.description.unwrap().0["de"], "Für alle");
        let pages = config.privacy_url.unwrap().by_language(&["de", "en"]);
        assert_eq!(pages["de"], "https://example.org/p");
        let support = config.contacts.support.unwrap();
        assert_eq!(support.name.as_deref(), Some("Hilfe, Büro 1"));
        let security = config.contacts.security.unwrap();
        assert_eq!(
            (security.name, &*security.email),
            (None, "cert@example.org")
        );
    }

    #[test]
    fn cluster_wide_input_uses_file_syntax() {
        for (key, input) in [
            ("name", "{ de = \"A, B\", en = \"C\" }"),
            (
                "logos",
                "[{ height = 6, url = \"https://example.org/l\", width = 8 }]",
            ),
        ] {
            let stored = input_to_toml(&format!("federation.{key}"), input).unwrap();
            assert_eq!(stored, input);
            load_federation(&format!("{key} = {stored}")).unwrap();
        }
    }

    #[test]
    fn invalid_values_are_rejected_with_reason() {
        for (text, expected) in [
            ("name = '{ en = Library }'", "double quotes"),
            ("name = {}", "no language"),
            ("name.english = 'a'", "is not a language"),
            ("name = { en = 'a', EN = 'b' }", "en appears twice"),
            ("name.en = \"a\\nb\"", "en: use one line"),
            ("name = \"a\\uFFFF\"", "use one line"),
            (
                "help_url = 'javascript:alert(1)'",
                "must begin with https://",
            ),
            ("help_url.de = 'mailto:a@example.org'", "de: a URL"),
            (
                "logos = [{ url = 'https://a.example/' }]",
                "needs its width",
            ),
            ("logos = [{ size = 1 }]", "a logo has no size"),
            ("categories = ['personalized']", "not the URI of a category"),
            ("sirtfi = 3", "use 0 to 2"),
            ("contacts.support = 'Help'", "expected a contact"),
            (
                "contacts.support = 'a?cc=b@example.org'",
                "expected a contact",
            ),
        ] {
            let error = load_federation(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
