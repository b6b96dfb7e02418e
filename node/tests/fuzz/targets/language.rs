//! Fuzzes language negotiation by the `locale` parameter and `Accept-Language`.

use castor_web::language::{LanguagePreferences, LocaleTag, locale_from_query};

/// The first line is a query, the rest a header.
pub fn language(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let (query, header) = text.split_once('\n').unwrap_or((&text, ""));
    let tags = super::with_memory_limit(64 * 1024, || {
        let locale = locale_from_query(query);
        let preferences = LanguagePreferences {
            locale: locale.as_ref(),
            accept_language: Some(header),
        };
        let tags = preferences.tags();
        assert!(locale.is_none_or(|locale| tags.first() == Some(&locale)));
        tags
    });
    assert!(tags.len() <= 33, "{} languages", tags.len());
    for tag in tags {
        let text = tag.as_str();
        let is_url_safe = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
        // Castor's own links contain the tag without escapes.
        assert!(text.len() <= 35 && text.bytes().all(is_url_safe), "{text}");
        assert_eq!(LocaleTag::parse(text).as_ref(), Some(&tag));
        assert!(
            tag.parent()
                .is_none_or(|parent| text.starts_with(parent.as_str()))
        );
    }
}
