//! What users read about a service: what its metadata says, in their language.
//!
//! A browser that loads a picture tells its host of the visit. So a logo of the metadata is shown only if it stands there itself, or
//! is on the host that gets the response anyway.

use castor_saml::metadata::Texts;

use crate::application::Application;
use castor_sso::sign_in::login::service_info;
use castor_url::Url;
use castor_web::language::{LanguageWishes, Tag};
use castor_web::pages::ServiceInfo;

impl Application {
    /// What a page calls it. The definition of a federation does not have the name of one service.
    pub(crate) fn title(&self, languages: &LanguageWishes<'_>) -> String {
        match self.registered.release.reads_provider() {
            true => self.shown(languages, "").name,
            false => self.registered.name.clone(),
        }
    }

    /// What a page shows of this service, which takes the response at `consumer`.
    pub(crate) fn shown(&self, languages: &LanguageWishes<'_>, consumer: &str) -> ServiceInfo {
        let (provider, languages) = (&self.provider, languages.tags());
        let text = |texts| in_language(texts, &languages).map(str::to_owned);
        // The name and the pages of a definition for a whole federation are not those of this service.
        let pattern = self.registered.service_id.replace('\\', "");
        let own = match pattern.contains(&provider.entity_id) {
            true => service_info(&self.registered),
            false => ServiceInfo {
                name: provider.entity_id.clone(),
                ..ServiceInfo::default()
            },
        };
        let logos = provider.logos.iter();
        let logos = logos.filter(|logo| is_private_logo(&logo.url, consumer));
        // The page has room for a square, and the smallest logos are icons for lists.
        let logo = logos.max_by_key(|logo| logo.width.min(logo.height));
        ServiceInfo {
            name: text(&provider.display_names).unwrap_or(own.name),
            description: text(&provider.descriptions).or(own.description),
            logo: logo.map(|logo| logo.url.clone()).or(own.logo),
            information_url: text(&provider.information_urls).or(own.information_url),
            privacy_url: text(&provider.privacy_urls).or(own.privacy_url),
        }
    }
}

fn is_private_logo(logo: &str, consumer: &str) -> bool {
    let origin = |url| {
        Url::parse(url)
            .filter(|url| url.user_info().is_none())?
            .origin()
    };
    logo.starts_with("data:") || origin(logo).is_some_and(|logo| Some(logo) == origin(consumer))
}

/// The text in the first of these languages that it has, else in English, else in any.
pub(crate) fn in_language<'a>(texts: &'a Texts, languages: &[Tag]) -> Option<&'a str> {
    let tagged: Vec<_> = texts
        .iter()
        .filter_map(|(tag, text)| Some((Tag::parse(tag)?, text)))
        .collect();
    let english = Tag::parse("en");
    let mut wanted = languages.iter().chain(&english);
    let found =
        wanted.find_map(|wanted| wanted.choose(tagged.iter().map(|(tag, text)| (tag, *text))));
    found.or(texts.values().next()).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_in_the_first_language_of_the_person_that_it_has() {
        for (has, wanted, expected) in [
            ("de en sv", "fr sv de", Some("sv")),
            ("de en", "de-AT en", Some("de")),
            ("pt pt-BR", "pt-br", Some("pt-BR")),
            ("de-CH en-GB", "fr", Some("en-GB")),
            ("zh zh-HK zh-TW", "zh-Hant-TW", Some("zh-TW")),
            ("fi sv", "", Some("fi")),
            ("", "de", None),
        ] {
            let texts = has.split_whitespace();
            let texts = texts.map(|tag| (tag.to_owned(), tag.to_owned())).collect();
            let tags: Vec<Tag> = wanted.split(' ').filter_map(Tag::parse).collect();
            assert_eq!(in_language(&texts, &tags), expected, "{has}: {wanted}");
        }
    }

    #[test]
    fn no_third_host_is_asked_for_a_logo() {
        for (logo, is_shown) in [
            ("data:image/png;base64,AAAA", true),
            ("https://WIKI.example.edu/logo.png", true),
            ("https://cdn.example.com/logo.png", false),
            ("https://wiki.example.edu.example.com/logo.png", false),
            ("https://wiki.example.edu@example.com/logo.png", false),
            ("https://wiki.example.edu;@example.com/logo.png", false),
        ] {
            let shown = is_private_logo(logo, "https://wiki.example.edu/acs");
            assert_eq!(shown, is_shown, "{logo}");
        }
    }
}
