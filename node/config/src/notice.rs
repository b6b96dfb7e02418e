//! `[web.notice]`: a notice above the login form.

use std::collections::BTreeMap;
use std::path::Path;

use castor_proto::time::WallMs;

use super::federation::{parse_inline_toml, parse_translations};
use super::schema::{SettingReader, section};
use super::value::{SettingValue, ValueError, from_string};

const MAX_NOTICE_CHARS: usize = 1_000;

section! {
    /// A notice above the login form, for example to announce maintenance.
    pub struct NoticeConfig("web.notice") {
        /// When the notice appears. If unset, it appears immediately.
        from: Option<ConfigTimestamp> = "", Shared;
        /// When the notice disappears. If unset, it is shown indefinitely.
        until: Option<ConfigTimestamp> = "", Shared;
    }
    sections {
        /// The text of the notice.
        text: NoticeTextConfig,
    }
}

section! {
    /// The text of the notice. If there is no text in the language of the page, the one in
    /// `web.default_language` is shown, or else any other. HTML is displayed as plain text.
    pub struct NoticeTextConfig("web.notice.text") {
        /// English text of the notice.
        en: Option<NoticeMessage> = "", Shared;
        /// German text of the notice.
        de: Option<NoticeMessage> = "", Shared;
        /// French text of the notice.
        fr: Option<NoticeMessage> = "", Shared;
        /// Spanish text of the notice.
        es: Option<NoticeMessage> = "", Shared;
        /// Portuguese text of the notice.
        pt: Option<NoticeMessage> = "", Shared;
        /// Chinese text of the notice.
        zh: Option<NoticeMessage> = "", Shared;
        /// Texts of the notice in the languages that `web.template_folder` adds.
        other: Option<NoticeTranslations> = "", Shared;
    }
}

impl NoticeConfig {
    /// Returns each language with its text, or nothing if the notice is inactive at `now` (Unix
    /// milliseconds).
    pub fn active_texts(&self, now: WallMs) -> Vec<(String, String)> {
        let has_begun = self.from.is_none_or(|from| from.0 <= now);
        let has_ended = self.until.is_some_and(|until| until.0 <= now);
        if !has_begun || has_ended {
            return Vec::new();
        }
        let text = &self.text;
        let built_in = [
            ("en", &text.en),
            ("de", &text.de),
            ("fr", &text.fr),
            ("es", &text.es),
            ("pt", &text.pt),
            ("zh", &text.zh),
        ];
        let other = text
            .other
            .iter()
            .flat_map(|translations| translations.0.clone());
        built_in
            .into_iter()
            .filter_map(|(language, text)| Some((language.to_owned(), text.as_ref()?.0.clone())))
            .chain(other)
            .collect()
    }

    pub(super) fn validate(&self, reader: &mut SettingReader<'_>) {
        if let (Some(from), Some(until)) = (self.from, self.until)
            && until.0 <= from.0
        {
            reader.report("web.notice.until", "must be later than web.notice.from");
        }
    }
}

/// A point in time, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConfigTimestamp(pub WallMs);

impl SettingValue for ConfigTimestamp {
    const EXPECTED: &'static str =
        "a date and time with its offset, such as \"2026-12-24 18:00+01:00\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        let text = match value {
            toml::Value::String(text) => text.clone(),
            toml::Value::Datetime(date) => date.to_string(),
            _ => return Err(ValueError::default()),
        };
        let timestamp: jiff::Timestamp = text.parse().map_err(|_| ValueError::default())?;
        let timestamp = u64::try_from(timestamp.as_millisecond());
        timestamp
            .map(WallMs::from_millis)
            .map(Self)
            .map_err(|_| ValueError::default())
    }
}

/// Plain text, which may contain line breaks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoticeMessage(pub String);

impl SettingValue for NoticeMessage {
    const EXPECTED: &'static str = "a string of 1 to 1000 characters";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        from_string(value, |text| {
            let text = text.trim();
            let length = text.chars().count();
            let is_plain = text.chars().all(|c| c == '\n' || !c.is_control());
            if (1..=MAX_NOTICE_CHARS).contains(&length) && is_plain {
                Ok(Self(text.to_owned()))
            } else {
                Err(ValueError::default())
            }
        })
    }
}

/// Notice texts by language tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoticeTranslations(pub BTreeMap<String, String>);

impl SettingValue for NoticeTranslations {
    const EXPECTED: &'static str =
        "strings of 1 to 1000 characters by language, such as { it = \"Chiuso\" }";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        let table = value.as_table().ok_or_else(ValueError::default)?;
        let translations = parse_translations(table, |text| {
            let message = NoticeMessage::from_toml(text, Path::new(""));
            message
                .map(|message| message.0)
                .map_err(|_| ValueError::with_detail(format!("not {}", NoticeMessage::EXPECTED)))
        });
        translations.map(Self)
    }

    fn text_to_toml(text: &str) -> toml::Value {
        parse_inline_toml(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ConfigSources;
    use crate::load_text;

    fn load_notice(text: &str) -> Result<NoticeConfig, String> {
        let sources = ConfigSources {
            file: Some("castor.toml".into()),
            ..ConfigSources::default()
        };
        let loaded = load_text(&sources, &format!("[web.notice]\n{text}"));
        loaded
            .map(|loaded| loaded.config.web.notice)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn notice_is_shown_only_within_its_period() {
        let notice = load_notice(
            "from = 1970-01-01T01:00:10+01:00\nuntil = \"1970-01-01 00:00:20Z\"\ntext.de = \"Hallo\"",
        )
        .unwrap();
        for (now, count) in [(0, 0), (9_999, 0), (10_000, 1), (19_999, 1), (20_000, 0)] {
            assert_eq!(
                notice.active_texts(WallMs::from_millis(now)).len(),
                count,
                "{now}"
            );
        }
        assert_eq!(
            notice.active_texts(WallMs::from_millis(10_000)),
            [("de".to_owned(), "Hallo".to_owned())]
        );
    }

    #[test]
    fn notice_supports_additional_languages() {
        let notice = load_notice("text.fr = \"Fermé\"\ntext.other = { it = \"Chiuso\" }").unwrap();
        let expected = [("fr", "Fermé"), ("it", "Chiuso")];
        assert_eq!(
            notice.active_texts(WallMs::ZERO),
            expected.map(|(tag, text)| (tag.to_owned(), text.to_owned()))
        );
    }

    #[test]
    fn invalid_notices_are_rejected() {
        for (text, expected) in [
            (
                "from = 2026-12-24T18:00:00",
                "web.notice.from: expected a date",
            ),
            ("until = \"tomorrow\"", "web.notice.until: expected a date"),
            (
                "from = 2026-12-24T18:00:00Z\nuntil = 2026-12-24T18:00:00Z",
                "must be later",
            ),
            ("text.en = \" \"", "web.notice.text.en: expected a string"),
            (
                "text.en = \"a\\u0007\"",
                "web.notice.text.en: expected a string",
            ),
        ] {
            let error = load_notice(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
