//! Describes an SP to users, with the texts of its metadata in their language.
//!
//! Loading an image reveals the visit to its host. A logo is therefore shown only if it is embedded
//! in the metadata, or has the same origin as the ACS.

use castor_saml::metadata::LocalizedStrings;

use crate::sp::SamlSp;
use castor_sso::sign_in::login::service_info;
use castor_url::Url;
use castor_web::language::{LanguagePreferences, LocaleTag};
use castor_web::pages::ServiceInfo;

impl SamlSp {
    /// Returns the SP's name. It comes from the metadata if the service definition is for a
    /// federation.
    pub(crate) fn display_name(&self, languages: &LanguagePreferences<'_>) -> String {
        if self.service.release.depends_on_sp() {
            self.display_info(languages, "").name
        } else {
            self.service.name.clone()
        }
    }

    /// Returns the SP's name, description, logo and links.
    pub(crate) fn display_info(
        &self,
        languages: &LanguagePreferences<'_>,
        acs_url: &str,
    ) -> ServiceInfo {
        let (metadata, languages) = (&self.metadata, languages.tags());
        let localized = |texts| select_translation(texts, &languages).map(str::to_owned);
        // Use the definition's name and links only if it is specific to this SP.
        let pattern = self.service.service_id.replace('\\', "");
        let fallback = if pattern.contains(&metadata.entity_id) {
            service_info(&self.service)
        } else {
            ServiceInfo {
                name: metadata.entity_id.clone(),
                ..ServiceInfo::default()
            }
        };
        let logos = metadata.logos.iter();
        let logos = logos.filter(|logo| is_first_party_logo(&logo.url, acs_url));
        // The page has a square slot, and the smallest logos are list icons.
        let logo = logos.max_by_key(|logo| logo.width.min(logo.height));
        ServiceInfo {
            name: localized(&metadata.display_names).unwrap_or(fallback.name),
            description: localized(&metadata.descriptions).or(fallback.description),
            logo: logo.map(|logo| logo.url.clone()).or(fallback.logo),
            information_url: localized(&metadata.information_urls).or(fallback.information_url),
            privacy_url: localized(&metadata.privacy_urls).or(fallback.privacy_url),
        }
    }
}

fn is_first_party_logo(logo: &str, acs_url: &str) -> bool {
    let origin = |url| {
        Url::parse(url)
            .filter(|url| url.user_info().is_none())?
            .origin()
    };
    logo.starts_with("data:") || origin(logo).is_some_and(|logo| Some(logo) == origin(acs_url))
}

/// Returns the text in the first of `languages` that is available, falling back to English and then
/// to any language.
pub(crate) fn select_translation<'a>(
    texts: &'a LocalizedStrings,
    languages: &[LocaleTag],
) -> Option<&'a str> {
    let tagged: Vec<_> = texts
        .iter()
        .filter_map(|(tag, text)| Some((LocaleTag::parse(tag)?, text)))
        .collect();
    let english = LocaleTag::parse("en");
    let mut preferred = languages.iter().chain(&english);
    let best = preferred
        .find_map(|preferred| preferred.best_match(tagged.iter().map(|(tag, text)| (tag, *text))));
    best.or(texts.values().next()).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_first_available_language() {
        for (available, preferred, expected) in [
            ("de en sv", "fr sv de", Some("sv")),
            ("de en", "de-AT en", Some("de")),
            ("pt pt-BR", "pt-br", Some("pt-BR")),
            ("de-CH en-GB", "fr", Some("en-GB")),
            ("zh zh-HK zh-TW", "zh-Hant-TW", Some("zh-TW")),
            ("fi sv", "", Some("fi")),
            ("", "de", None),
        ] {
            let texts = available.split_whitespace();
            let texts = texts.map(|tag| (tag.to_owned(), tag.to_owned())).collect();
            let tags: Vec<LocaleTag> = preferred.split(' ').filter_map(LocaleTag::parse).collect();
            assert_eq!(
                select_translation(&texts, &tags),
                expected,
                "{available}: {preferred}"
            );
        }
    }

    #[test]
    fn third_party_logos_are_not_shown() {
        for (logo, expected) in [
            ("data:image/png;base64,AAAA", true),
            ("https://WIKI.example.edu/logo.png", true),
            ("https://cdn.example.com/logo.png", false),
            ("https://wiki.example.edu.example.com/logo.png", false),
            ("https://wiki.example.edu@example.com/logo.png", false),
            ("https://wiki.example.edu;@example.com/logo.png", false),
        ] {
            let actual = is_first_party_logo(logo, "https://wiki.example.edu/acs");
            assert_eq!(actual, expected, "{logo}");
        }
    }
}
