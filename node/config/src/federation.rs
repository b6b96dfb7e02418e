//! `[federation]`: what the metadata of the SAML identity provider says about the institution.
//!
//! This file refuses only what cannot be written into metadata. `castor saml metadata check` knows what federations demand.

use std::collections::BTreeMap;
use std::path::Path;

use super::mail::Language;
use super::schema::section;
use super::source::toml_value;
use super::types::Link;
use super::value::{ListItem, Mismatch, Value, from_string};

/// The language that every federation demands.
const ENGLISH: &str = "en";
/// Most characters of a text.
const CHARACTERS_MAX: usize = 1_024;
/// Most pixels of each side of a logo.
const PIXELS_MAX: u32 = 10_000;

section! {
    /// Information about your institution in the SAML metadata, as required by
    /// [federations](../operating/federation.md).
    pub struct Federation("federation") {
        /// Display name under which users select your institution at an SP. Defaults to
        /// `web.title`.
        name: Option<Translated> = "", Shared;
        /// One sentence that describes who logs in at this IdP.
        description: Option<Translated> = "", Shared;
        /// URL of an information page about your IdP.
        information_url: Option<Pages> = "", Shared;
        /// URL of your privacy statement.
        privacy_url: Option<Pages> = "", Shared;
        /// URL of your help desk's page. Users see this link when an SP has denied them access.
        help_url: Option<Pages> = "", Shared;
        /// Logos that SPs display next to the name. A logo with a `language` is used only for that
        /// language.
        logos: Option<Logos> = "", Shared;
        /// Version of Sirtfi that your institution follows for security incident response, or 0 for
        /// none. This is a commitment by your institution; Castor only publishes it.
        sirtfi: u8 = "0" in "0"..="2", Shared;
        /// Entity categories that this IdP supports. This setting only announces them; service
        /// definitions control attribute release.
        categories: Vec<Category> = "", Shared;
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
        name: Option<Translated> = "", Shared;
        /// Display name of the organization. Defaults to `federation.name`.
        display_name: Option<Translated> = "", Shared;
        /// URL of the organization's home page.
        url: Option<Pages> = "", Shared;
    }
}

section! {
    /// Contacts in the metadata. These addresses are public, so use team addresses.
    pub struct FederationContacts("federation.contacts") {
        /// Technical contact for the operators of SPs and of the federation.
        technical: Option<Contact> = "", Shared;
        /// Help desk contact. Users see it when an SP has denied them access.
        support: Option<Contact> = "", Shared;
        /// Contact for contracts and membership.
        administrative: Option<Contact> = "", Shared;
        /// Contact for security incidents.
        security: Option<Contact> = "", Shared;
    }
}

/// A text by its languages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Translated(pub BTreeMap<String, String>);

impl Value for Translated {
    const EXPECTED: &'static str = "a string in English, or strings by language such as { en = \"Library\", de = \
         \"Bibliothek\" }";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, Mismatch> {
        match value {
            toml::Value::Table(table) => by_language(table, line).map(Self),
            value => Ok(Self([(ENGLISH.to_owned(), line(value)?)].into())),
        }
    }

    fn text_to_toml(text: &str) -> toml::Value {
        as_in_the_file(text)
    }
}

/// The address of a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pages {
    /// One page for all languages.
    One(String),
    /// A page for each language.
    Each(BTreeMap<String, String>),
}

impl Pages {
    /// The pages by language. One page for all stands under each of `languages`.
    pub fn by_language(&self, languages: &[&str]) -> BTreeMap<String, String> {
        match self {
            Self::One(url) => languages
                .iter()
                .map(|language| ((*language).to_owned(), url.clone()))
                .collect(),
            Self::Each(pages) => pages.clone(),
        }
    }
}

impl Value for Pages {
    const EXPECTED: &'static str = "a URL, or URLs by language such as { en = \"https://example.org/en\", de = \
         \"https://example.org/de\" }";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, Mismatch> {
        match value {
            toml::Value::Table(table) => by_language(table, url).map(Self::Each),
            value => url(value).map(Self::One),
        }
    }

    fn text_to_toml(text: &str) -> toml::Value {
        as_in_the_file(text)
    }
}

/// Pictures of the institution.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Logos(pub Vec<Logo>);

/// A picture of the institution.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Logo {
    /// Where it is.
    pub url: String,
    /// In pixels.
    pub width: u32,
    /// In pixels.
    pub height: u32,
    /// `None` if it is for all languages.
    pub language: Option<String>,
}

impl Value for Logos {
    const EXPECTED: &'static str =
        "a list such as [{ url = \"https://example.org/logo.png\", width = 80, height = 60 }]";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, Mismatch> {
        let logos = value.as_array().ok_or_else(Mismatch::default)?.iter();
        logos.map(Logo::read).collect::<Result<_, _>>().map(Self)
    }

    fn text_to_toml(text: &str) -> toml::Value {
        as_in_the_file(text)
    }
}

impl Logo {
    fn read(value: &toml::Value) -> Result<Self, Mismatch> {
        let table = value.as_table().ok_or_else(Mismatch::default)?;
        let known = ["url", "width", "height", "language"];
        if let Some(other) = table.keys().find(|key| !known.contains(&key.as_str())) {
            let says = format!("a logo has no {other}; it has {}", known.join(", "));
            return Err(Mismatch::because(says));
        }
        let pixels = |key: &str| {
            let number = table.get(key).and_then(toml::Value::as_integer);
            let number = number.and_then(|number| u32::try_from(number).ok());
            let says = format!("a logo needs its {key} in pixels, 1 to {PIXELS_MAX}");
            number
                .filter(|number| (1..=PIXELS_MAX).contains(number))
                .ok_or_else(|| Mismatch::because(says))
        };
        let address = table.get("url").and_then(|address| url(address).ok());
        let says = "a logo needs its url, such as \"https://example.org/logo.png\"";
        let tag = table.get("language");
        Ok(Self {
            url: address.ok_or_else(|| Mismatch::because(says))?,
            width: pixels("width")?,
            height: pixels("height")?,
            language: tag.map(language).transpose()?,
        })
    }
}

/// The URI of an entity category.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Category(pub String);

impl Value for Category {
    const EXPECTED: &'static str = "the URI of a category";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, Mismatch> {
        let is_urn = |text: &String| text.starts_with("urn:") && !text.contains(' ');
        let uri = url(value).ok().or_else(|| line(value).ok().filter(is_urn));
        uri.map(Self).ok_or_else(Mismatch::default)
    }
}

impl ListItem for Category {
    const EXPECTED_LIST: &'static str =
        "a list such as [\"https://refeds.org/category/personalized\"]";
}

/// Somebody to write to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contact {
    /// Of a team or a person.
    pub name: Option<String>,
    /// It can stand behind `mailto:` as it is.
    pub email: String,
}

impl Value for Contact {
    const EXPECTED: &'static str = "a contact such as \"IT Services <it@example.org>\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, Mismatch> {
        let text = line(value)?;
        let named = text
            .strip_suffix('>')
            .and_then(|text| text.rsplit_once('<'));
        let (name, email) = named.unwrap_or(("", &text));
        let email = email.strip_prefix("mailto:").unwrap_or(email);
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "@.-_+'".contains(c);
        if !email.chars().all(is_plain) || email.parse::<lettre::Address>().is_err() {
            return Err(Mismatch::default());
        }
        let name = name.trim().trim_matches('"');
        Ok(Self {
            name: (!name.is_empty()).then(|| name.to_owned()),
            email: email.to_owned(),
        })
    }
}

/// A table or list as in the file. Everything else is a text.
pub(super) fn as_in_the_file(text: &str) -> toml::Value {
    let value = toml_value(text.trim()).filter(|value| value.is_table() || value.is_array());
    value.unwrap_or_else(|| toml::Value::String(text.to_owned()))
}

pub(super) fn by_language(
    table: &toml::Table,
    read: fn(&toml::Value) -> Result<String, Mismatch>,
) -> Result<BTreeMap<String, String>, Mismatch> {
    let mut all = BTreeMap::new();
    for (tag, value) in table {
        let tag = language(&toml::Value::String(tag.clone()))?;
        let wrong = |Mismatch(why)| {
            Mismatch::because(format!(
                "{tag}: {}",
                why.as_deref().unwrap_or("not a string")
            ))
        };
        let value = read(value).map_err(wrong)?;
        if all.insert(tag.clone(), value).is_some() {
            return Err(Mismatch::because(format!("{tag} appears twice")));
        }
    }
    match all.is_empty() {
        true => Err(Mismatch::because("it has no language")),
        false => Ok(all),
    }
}

/// A language tag in lower case: readers of metadata compare letter by letter.
fn language(value: &toml::Value) -> Result<String, Mismatch> {
    let tag = Language::from_toml(value, Path::new(""));
    let says = || format!("{value} is not {}", Language::EXPECTED);
    let Language(tag) = tag.map_err(|_| Mismatch::because(says()))?;
    Ok(match tag.split_once('-') {
        Some((language, region)) => format!("{}-{region}", language.to_ascii_lowercase()),
        None => tag.to_ascii_lowercase(),
    })
}

/// A text of one line that XML can carry.
fn line(value: &toml::Value) -> Result<String, Mismatch> {
    from_string(value, |text| {
        let text = text.trim();
        // Otherwise a table with a mistake would become the name of the institution.
        if text.starts_with('{') {
            let says = "put each string in double quotes, and the whole value in single quotes for the \
                 shell";
            return Err(Mismatch::because(says));
        }
        let is_unfit = |c: char| c.is_control() || matches!(c, '\u{fffe}' | '\u{ffff}');
        if text.contains(is_unfit) || !(1..=CHARACTERS_MAX).contains(&text.chars().count()) {
            let says = format!("use one line of 1 to {CHARACTERS_MAX} characters");
            return Err(Mismatch::because(says));
        }
        Ok(text.to_owned())
    })
}

fn url(value: &toml::Value) -> Result<String, Mismatch> {
    let link = Link::from_toml(&toml::Value::String(line(value)?), Path::new(""));
    let link = link.ok().filter(|Link(link)| link.starts_with("http"));
    link.map(|Link(link)| link)
        .ok_or_else(|| Mismatch::because("a URL must begin with https:// and contain no spaces"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster_settings::written;
    use crate::{Sources, load_text};

    fn federation(text: &str) -> Result<Federation, String> {
        let sources = Sources {
            file: Some("castor.toml".into()),
            ..Sources::default()
        };
        let loaded = load_text(&sources, &format!("[federation]\n{text}"));
        loaded
            .map(|loaded| loaded.config.federation)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn a_plain_text_is_english_and_a_plain_address_is_for_all_languages() {
        let read = federation(
            "name = 'Library'\ndescription.DE = 'Für alle'\nprivacy_url = 'https://example.org/p'\n\
             contacts.support = 'Hilfe, Büro 1 <help@example.org>'\ncontacts.security = 'mailto:cert@example.org'",
        )
        .unwrap();
        assert_eq!(read.name.unwrap().0["en"], "Library");
        assert_eq!(read.description.unwrap().0["de"], "Für alle");
        let pages = read.privacy_url.unwrap().by_language(&["de", "en"]);
        assert_eq!(pages["de"], "https://example.org/p");
        let support = read.contacts.support.unwrap();
        assert_eq!(support.name.as_deref(), Some("Hilfe, Büro 1"));
        let security = read.contacts.security.unwrap();
        assert_eq!(
            (security.name, &*security.email),
            (None, "cert@example.org")
        );
    }

    #[test]
    fn what_somebody_types_for_the_cluster_is_read_as_in_the_file() {
        for (key, typed) in [
            ("name", "{ de = \"A, B\", en = \"C\" }"),
            (
                "logos",
                "[{ height = 6, url = \"https://example.org/l\", width = 8 }]",
            ),
        ] {
            let stored = written(&format!("federation.{key}"), typed).unwrap();
            assert_eq!(stored, typed);
            federation(&format!("{key} = {stored}")).unwrap();
        }
    }

    #[test]
    fn what_metadata_cannot_have_is_refused_with_the_reason() {
        for (text, says) in [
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
            let error = federation(text).unwrap_err();
            assert!(error.contains(says), "{text}: {error}");
        }
    }
}
