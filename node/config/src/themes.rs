//! `[web.themes.NAME]`: what the login pages of some services show instead of the settings in `[web]`.

use std::collections::BTreeMap;
use std::path::Path;

use super::federation::as_in_the_file;
use super::types::Color;
use super::value::{Mismatch, Value};

const THEMES_MAX: usize = 64;
/// Longest name of a theme, in bytes.
const NAME_MAX: usize = 64;

/// Themes by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Themes(pub BTreeMap<String, WebTheme>);

/// One theme. Each field replaces the setting of the same name in `[web]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WebTheme {
    /// Name of the organization.
    pub title: Option<String>,
    /// File name of the logo.
    pub logo: Option<String>,
    /// Whether the title appears beside the logo.
    pub show_title: Option<bool>,
    /// Color of buttons and links.
    pub primary_color: Option<Color>,
    /// File name of the background image; empty for none.
    pub background: Option<String>,
    /// Whether pages follow the dark mode of the user's system.
    pub dark_mode: Option<bool>,
    /// File name of the logo in dark mode.
    pub dark_logo: Option<String>,
    /// Color of buttons and links in dark mode.
    pub dark_color: Option<Color>,
}

impl Value for Themes {
    const EXPECTED: &'static str =
        "themes by name, such as { library = { logo = \"library.svg\" } }";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, Mismatch> {
        let table = value.as_table().ok_or_else(Mismatch::default)?;
        if table.len() > THEMES_MAX {
            return Err(Mismatch::because(format!("more than {THEMES_MAX} themes")));
        }
        let mut themes = BTreeMap::new();
        for (name, value) in table {
            // The name becomes part of the URL of a style sheet.
            let is_plain = |b: u8| b.is_ascii_alphanumeric() || b"-_.".contains(&b);
            if !(1..=NAME_MAX).contains(&name.len()) || !name.bytes().all(is_plain) {
                return Err(Mismatch::because(format!(
                    "{name}: a name has 1 to {NAME_MAX} letters, digits, dots, dashes and underscores"
                )));
            }
            themes.insert(name.clone(), read_theme(name, value)?);
        }
        Ok(Self(themes))
    }

    fn text_to_toml(text: &str) -> toml::Value {
        as_in_the_file(text)
    }
}

fn read_theme(name: &str, value: &toml::Value) -> Result<WebTheme, Mismatch> {
    let Some(table) = value.as_table() else {
        return Err(Mismatch::because(format!("{name}: expected a table")));
    };
    let mut theme = WebTheme::default();
    for (key, value) in table {
        let place = format!("{name}.{key}");
        match key.as_str() {
            "title" => theme.title = read(&place, value)?,
            "logo" => theme.logo = read(&place, value)?,
            "show_title" => theme.show_title = read(&place, value)?,
            "primary_color" => theme.primary_color = read(&place, value)?,
            "background" => theme.background = read(&place, value)?,
            "dark_mode" => theme.dark_mode = read(&place, value)?,
            "dark_logo" => theme.dark_logo = read(&place, value)?,
            "dark_color" => theme.dark_color = read(&place, value)?,
            _ => {
                return Err(Mismatch::because(format!(
                    "{place}: unknown setting; a theme has title, logo, show_title, primary_color, \
                     background, dark_mode, dark_logo and dark_color"
                )));
            }
        }
    }
    Ok(theme)
}

fn read<T: Value>(place: &str, value: &toml::Value) -> Result<T, Mismatch> {
    T::from_toml(value, Path::new(""))
        .map_err(|_| Mismatch::because(format!("{place}: expected {}", T::EXPECTED)))
}

#[cfg(test)]
mod tests {
    use crate::{Sources, load};

    #[test]
    fn themes_are_read_from_the_file_and_mistakes_are_named() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("castor.toml");
        let read = |text: &str| {
            std::fs::write(&file, text).unwrap();
            let sources = Sources {
                file: Some(file.clone()),
                ..Sources::default()
            };
            let loaded = load(&sources).map_err(|error| error.to_string());
            loaded.map(|loaded| loaded.config.web.themes)
        };
        let themes = read("[web.themes.law]\ndark_mode = false\n");
        assert_eq!(themes.unwrap().unwrap().0["law"].dark_mode, Some(false));
        for (text, part) in [
            ("[web.themes.law]\ncolour = 1\n", "law.colour: unknown"),
            (
                "[web.themes.law]\ndark_color = 1\n",
                "law.dark_color: expected",
            ),
            ("[web.themes.\"a/b\"]\nlogo = \"x\"\n", "a/b: a name has"),
            ("[web.themes]\nlaw = 1\n", "web.themes"),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
