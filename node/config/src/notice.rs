//! `[web.notice]`: a notice above the login form.

use std::collections::BTreeMap;
use std::path::Path;

use super::federation::{as_in_the_file, by_language};
use super::schema::{Reader, section};
use super::value::{Mismatch, Value, from_string};

/// Most characters of a notice.
const CHARACTERS_MAX: usize = 1_000;

section! {
    /// A notice above the login form, for example to announce maintenance.
    pub struct WebNotice("web.notice") {
        /// When the notice appears. If unset, it appears immediately.
        from: Option<Moment> = "", Shared;
        /// When the notice disappears. If unset, it is shown indefinitely.
        until: Option<Moment> = "", Shared;
    }
    sections {
        /// The text of the notice.
        text: WebNoticeText,
    }
}

section! {
    /// The text of the notice. If there is no text in the language of the page, the one in
    /// `web.default_language` is shown, or else any other. HTML is displayed as plain text.
    pub struct WebNoticeText("web.notice.text") {
        /// English text of the notice.
        en: Option<Note> = "", Shared;
        /// German text of the notice.
        de: Option<Note> = "", Shared;
        /// French text of the notice.
        fr: Option<Note> = "", Shared;
        /// Spanish text of the notice.
        es: Option<Note> = "", Shared;
        /// Portuguese text of the notice.
        pt: Option<Note> = "", Shared;
        /// Chinese text of the notice.
        zh: Option<Note> = "", Shared;
        /// Texts of the notice in the languages that `web.template_folder` adds.
        other: Option<Notes> = "", Shared;
    }
}

impl WebNotice {
    /// The language and text of each version, if the notice is shown at a date and time in milliseconds since 1970.
    pub fn at(&self, now: u64) -> Vec<(String, String)> {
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
        let other = text.other.iter().flat_map(|notes| notes.0.clone());
        built_in
            .into_iter()
            .filter_map(|(language, text)| Some((language.to_owned(), text.as_ref()?.0.clone())))
            .chain(other)
            .collect()
    }

    /// Notes values that do not fit together.
    pub(super) fn check(&self, reader: &mut Reader<'_>) {
        if let (Some(from), Some(until)) = (self.from, self.until)
            && until.0 <= from.0
        {
            reader.note_key("web.notice.until", "must be later than web.notice.from");
        }
    }
}

/// A date and time, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment(pub u64);

impl Value for Moment {
    const EXPECTED: &'static str =
        "a date and time with its offset, such as \"2026-12-24 18:00+01:00\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, Mismatch> {
        let text = match value {
            toml::Value::String(text) => text.clone(),
            toml::Value::Datetime(date) => date.to_string(),
            _ => return Err(Mismatch::default()),
        };
        let moment: jiff::Timestamp = text.parse().map_err(|_| Mismatch::default())?;
        let moment = u64::try_from(moment.as_millisecond());
        moment.map(Self).map_err(|_| Mismatch::default())
    }
}

/// A short plain text, perhaps of several lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note(pub String);

impl Value for Note {
    const EXPECTED: &'static str = "a string of 1 to 1000 characters";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, Mismatch> {
        from_string(value, |text| {
            let text = text.trim();
            let length = text.chars().count();
            let is_plain = text.chars().all(|c| c == '\n' || !c.is_control());
            if (1..=CHARACTERS_MAX).contains(&length) && is_plain {
                Ok(Self(text.to_owned()))
            } else {
                Err(Mismatch::default())
            }
        })
    }
}

/// Short plain texts by language.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notes(pub BTreeMap<String, String>);

impl Value for Notes {
    const EXPECTED: &'static str =
        "strings of 1 to 1000 characters by language, such as { it = \"Chiuso\" }";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, Mismatch> {
        let table = value.as_table().ok_or_else(Mismatch::default)?;
        let notes = by_language(table, |text| {
            let note = Note::from_toml(text, Path::new(""));
            note.map(|note| note.0)
                .map_err(|_| Mismatch::because(format!("not {}", Note::EXPECTED)))
        });
        notes.map(Self)
    }

    fn text_to_toml(text: &str) -> toml::Value {
        as_in_the_file(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Sources;
    use crate::load_text;

    fn notice(text: &str) -> Result<WebNotice, String> {
        let sources = Sources {
            file: Some("castor.toml".into()),
            ..Sources::default()
        };
        let loaded = load_text(&sources, &format!("[web.notice]\n{text}"));
        loaded
            .map(|loaded| loaded.config.web.notice)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn a_notice_is_shown_between_its_moments() {
        let notice = notice(
            "from = 1970-01-01T01:00:10+01:00\nuntil = \"1970-01-01 00:00:20Z\"\ntext.de = \"Hallo\"",
        )
        .unwrap();
        for (now, count) in [(0, 0), (9_999, 0), (10_000, 1), (19_999, 1), (20_000, 0)] {
            assert_eq!(notice.at(now).len(), count, "{now}");
        }
        assert_eq!(notice.at(10_000), [("de".to_owned(), "Hallo".to_owned())]);
    }

    #[test]
    fn a_notice_can_be_in_any_language() {
        let notice = notice("text.fr = \"Fermé\"\ntext.other = { it = \"Chiuso\" }").unwrap();
        let expected = [("fr", "Fermé"), ("it", "Chiuso")];
        assert_eq!(
            notice.at(0),
            expected.map(|(tag, text)| (tag.to_owned(), text.to_owned()))
        );
    }

    #[test]
    fn a_notice_that_cannot_be_meant_is_refused() {
        for (text, says) in [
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
            let error = notice(text).unwrap_err();
            assert!(error.contains(says), "{text}: {error}");
        }
    }
}
